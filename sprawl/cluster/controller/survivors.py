"""Rewrites the metadata when the surviving brokers take over after the loss of the quorum's majority. It does no I/O.

It takes the survivors' newest image and their replicas, and returns the next image and the outcome for each partition.

- The lost brokers are unregistered, and their directories are permanently banned (`base/wire/given_up.py`).
- Each partition keeps only its surviving replicas, so that it accepts writes immediately. The former replication factor
  is stored until new brokers restore it (`wanted_replicas.py`).
- The lost voters may have committed records that no survivor has, so every counter that they may have advanced skips
  ahead (`cluster/metadata/recoveries.py`).

This state is stored like that of deleted topics, so that earlier versions preserve it without acting on it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import partial
from typing import Final
from uuid import UUID

from crc32c import crc32c

from sprawl.cluster.controller.leadership import all_partitions
from sprawl.cluster.controller.wanted_replicas import Shortage, WantedReplicas, former_replicas_of
from sprawl.cluster.metadata.cluster_state import floor_record, schema_id_floor
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import (
    MetadataImage,
    Move,
    PartitionImage,
    TopicIdPartition,
    TopicImage,
)
from sprawl.cluster.metadata.metadata_map import MetadataMap
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.cluster.metadata.records import (
    NO_LEADER,
    BrokerRegistrationChangeRecord,
    FenceBrokerRecord,
    MetadataBatch,
    MetadataRecord,
    PartitionChangeRecord,
    UnregisterBrokerRecord,
)
from sprawl.cluster.metadata.recoveries import (
    LEADER_EPOCHS_SKIPPED,
    QUORUM_EPOCHS_SKIPPED,
    QUORUM_OFFSETS_SKIPPED,
    ClusterRecovery,
    above_lost_schemas,
    recoveries_of,
)
from sprawl.cluster.metadata.voters import ReplicaKey
from sprawl.cluster.raft.history import image_after
from sprawl_protocol.identifiers import text_of

_GIVEN_UP: Final = MetadataMap("given up directories", key_type=str, value_type=int)
"""Has the id of a directory as key, and the id of its node as value."""
_RECOVERED: Final = MetadataMap("recovered machine", key_type=int, value_type=bool)
"""Has the ids of the nodes on the machine of the last recovery as keys."""

LogEnds = Mapping[int, tuple[int, int]]
"""The last leader epoch and the end offset of the surviving logs of one partition, by node."""


class PartitionFate(Enum):
    COMPLETE = auto()
    """Complete as of the survivors' last contact with a controller."""
    MAY_LACK_RECORDS = auto()
    """No surviving replica was in sync, or the bucket shows that the log went on."""
    NO_REPLICA = auto()
    """The partition begins anew on a survivor."""


@dataclass(frozen=True, slots=True)
class Survivors:
    here: Set[int]
    """The nodes of the machine that runs the recovery."""
    elsewhere: Set[int]
    """Nodes of other machines, whose disks are not looked at."""
    directories: Mapping[int, Set[TopicIdPartition]]
    """The partitions of which each node of this machine has a directory."""
    damaged: Set[tuple[int, TopicIdPartition]]
    before_stop: MetadataImage
    """See `image_before_failed_stop`; the newest image if there was no such stop."""

    def holders(self, topic: TopicImage, partition: PartitionImage) -> tuple[int, ...]:
        key = (topic.id, partition.index)
        return tuple(
            node for node in partition.replicas if node in self.elsewhere or key in self.directories.get(node, ())
        )

    def complete(self, topic: TopicImage, partition: PartitionImage) -> tuple[int, ...]:
        """Returns the surviving replicas that have all committed records, as far as the metadata knows."""
        key = (topic.id, partition.index)
        before = self.before_stop.partition(*key) or partition
        complete = {*partition.isr, *partition.eligible_leader_replicas, *before.isr, *before.eligible_leader_replicas}
        holders = self.holders(topic, partition)
        return tuple(node for node in holders if node in complete and (node, key) not in self.damaged)


def image_before_failed_stop(
    first: MetadataImage, batches: Iterable[MetadataBatch], newest: MetadataImage
) -> MetadataImage | None:
    """Returns the image before a broker's orderly stop that the controller never completed; None without such a stop.

    A controller that has just lost its majority still takes a stopping broker out of all ISRs. These records are never
    committed, so the broker's replicas stay complete. `batches` lead from `first` to `newest`.
    """
    stopping = {
        (broker.id, broker.epoch) for broker in newest.brokers.values() if broker.shutting_down and not broker.fenced
    }
    image = first
    for batch in batches if stopping else ():
        changes = [record for record in batch.records if isinstance(record, BrokerRegistrationChangeRecord)]
        if any(
            change.in_controlled_shutdown and (change.broker_id, change.broker_epoch) in stopping for change in changes
        ):
            return image if batch.epoch == newest.epoch else None
        image = image_after(image, batch.records, batch.controls, offset=batch.last_offset, epoch=batch.epoch)
    return None


@dataclass(frozen=True, slots=True)
class SurvivingPartition:
    topic: TopicImage
    index: int
    leader_epoch: int
    """After the recovery."""
    fate: PartitionFate
    replicas: tuple[int, ...]
    eligible: tuple[int, ...]
    """The replicas that may lead first."""
    end_offset: int | None = None
    """The first offset that a partition with a loss lacks; None if only a node of another machine knows it."""
    from_bucket: int = 0
    """Number of offsets that only the bucket had."""
    may_diverge: bool = False
    """True if a later leader may have acknowledged other records at the last offsets of the surviving log."""

    def ending_at(self, end_offset: int, from_bucket: int = 0) -> SurvivingPartition:
        fate = PartitionFate.MAY_LACK_RECORDS if self.fate is PartitionFate.COMPLETE else self.fate
        return replace(self, fate=fate, end_offset=end_offset, from_bucket=from_bucket, may_diverge=False)

    @property
    def key(self) -> TopicIdPartition:
        return self.topic.id, self.index


def surviving_partitions(
    image: MetadataImage,
    survivors: Survivors,
    ends: Mapping[TopicIdPartition, LogEnds],
    epochs: Mapping[TopicIdPartition, int],
) -> Iterator[SurvivingPartition]:
    """Yields each partition's replicas and outcome after a recovery.

    `ends` has the last epochs and end offsets of the logs on this host, and `epochs` the leader epochs in the bucket.
    """
    homes = sorted(survivors.here)
    for number, (topic, partition) in enumerate(all_partitions(image)):
        index, holders = partition.index, survivors.holders(topic, partition)
        home = (homes[number % len(homes)],)
        logs = ends.get((topic.id, index), {})
        known = [partition.leader_epoch, epochs.get((topic.id, index), 0), *(epoch for epoch, _ in logs.values())]
        surviving = partial(SurvivingPartition, topic, index, max(known) + LEADER_EPOCHS_SKIPPED)
        if topic_settings(image, topic.name).is_diskless:
            yield surviving(PartitionFate.COMPLETE, home, ())
        elif complete := survivors.complete(topic, partition):
            # The former leader also has the records that were acknowledged with acks=1.
            leader = (survivors.before_stop.partition(topic.id, index) or partition).leader
            eligible = (leader,) if leader in complete else complete
            yield surviving(PartitionFate.COMPLETE, holders, eligible)
        elif logs:
            longest = max(logs, key=logs.__getitem__)
            fate = PartitionFate.MAY_LACK_RECORDS
            last_epoch, end = logs[longest]
            yield surviving(fate, holders, (longest,), end, may_diverge=last_epoch < partition.leader_epoch)
        elif holders:
            yield surviving(PartitionFate.MAY_LACK_RECORDS, holders, holders)
        else:
            yield surviving(PartitionFate.NO_REPLICA, home, home, 0)


def recovered_image(
    image: MetadataImage,
    here: Set[int],
    lost: Collection[ReplicaKey],
    partitions: Collection[SurvivingPartition],
    recovery: ClusterRecovery,
    highest_schema_id: int,
    reached: tuple[int, int],
) -> MetadataImage:
    """Returns the first image of the survivors' cluster. All brokers are fenced, and no partition has a leader yet.

    `reached`: the highest epoch and offset of the metadata that the bucket shows."""
    records: list[MetadataRecord] = [_GIVEN_UP.put(text_of(key.directory_id), key.node_id) for key in lost]
    for broker in image.brokers.values():
        if ReplicaKey(broker.id, image.only_directory(broker.id)) in lost:
            records.append(UnregisterBrokerRecord(broker_id=broker.id, broker_epoch=broker.epoch))
        else:
            records.append(FenceBrokerRecord(id=broker.id, epoch=broker.epoch))
    records += _RECOVERED.clear(image)
    records += [_RECOVERED.put(node, True) for node in sorted(here)]
    records += _replica_entries(image, partitions)
    records += [_change(image, partition) for partition in partitions]
    records += recovery.records(len(recoveries_of(image)))
    records.append(floor_record(above_lost_schemas(max(schema_id_floor(image), highest_schema_id), recovery.id)))
    epoch = max(image.epoch, reached[0]) + QUORUM_EPOCHS_SKIPPED
    return apply(image, records, offset=max(image.offset, reached[1]) + QUORUM_OFFSETS_SKIPPED, epoch=epoch)


def partitions_crc32c(image: MetadataImage) -> int:
    return crc32c(
        b"".join(sorted(b"%s%d," % (topic.id.bytes, len(topic.partitions)) for topic in image.topics.values()))
    )


def went_on_without(recovery: ClusterRecovery, image: MetadataImage) -> bool:
    """Returns True if the metadata of a kept node shows partitions or records that the recovered node may lack."""
    if (image.epoch, image.offset) <= recovery.position:
        return False
    source = image.brokers.get(recovery.node_id)
    if source is None or source.fenced or partitions_crc32c(image) != recovery.partitions_crc32c:
        return True
    replicated = (partition for _, partition in all_partitions(image) if source.id in partition.replicas)
    return not source.shutting_down and any(source.id not in partition.isr for partition in replicated)


def _replica_entries(image: MetadataImage, partitions: Collection[SurvivingPartition]) -> list[MetadataRecord]:
    """Returns records with the former replication factors.

    Omits internal topics, which grow with the cluster anyway.
    """
    wanted: dict[UUID, int] = {}
    for part in partitions:
        before = len(Move.of(part.topic.partitions[part.index]).target)
        if len(part.replicas) < before and not part.topic.is_own:
            wanted[part.topic.id] = max(before, wanted.get(part.topic.id, former_replicas_of(image, part.topic.id)))
    return [WantedReplicas(topic_id, count, Shortage.RECOVERY).to_record() for topic_id, count in wanted.items()]


def _change(image: MetadataImage, part: SurvivingPartition) -> PartitionChangeRecord:
    before = part.topic.partitions[part.index]
    known = dict(zip(before.replicas, before.directories, strict=False))
    return PartitionChangeRecord(
        topic_id=part.topic.id,
        partition_id=part.index,
        leader=NO_LEADER,
        leader_epoch=part.leader_epoch,
        leader_recovery_state=0,
        replicas=list(part.replicas),
        directories=[
            known[node] if node in known and node not in part.eligible else image.only_directory(node)
            for node in part.replicas
        ],
        isr=[],
        eligible_leader_replicas=list(part.eligible),
        last_known_elr=[],
        adding_replicas=[],
        removing_replicas=[],
    )


def given_up_directories(image: MetadataImage) -> Collection[str]:
    return _GIVEN_UP.read(image).keys()


def recovered_nodes(image: MetadataImage) -> frozenset[int]:
    """Returns the nodes of the machine on which the last recovery ran."""
    return frozenset(_RECOVERED.read(image))
