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
from sprawl.cluster.metadata.cluster_state import schema_id_floor, schema_id_floor_record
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
    recoveries_of,
    schema_id_after_recovery,
)
from sprawl.cluster.metadata.voters import ReplicaKey
from sprawl.cluster.raft.history import image_after
from sprawl_protocol.identifiers import text_of

_BANNED_DIRECTORIES: Final = MetadataMap("given up directories", key_type=str, value_type=int)
"""The broker ID of each lost directory, by directory ID."""
_RECOVERED_BROKERS: Final = MetadataMap("recovered machine", key_type=int, value_type=bool)
"""The keys are the IDs of the brokers on the host that ran the last recovery."""

LogEnds = Mapping[int, tuple[int, int]]
"""The last leader epoch and the end offset of the surviving logs of one partition, by node."""


class PartitionFate(Enum):
    COMPLETE = auto()
    """Complete as of the survivors' last contact with a controller."""
    MAY_LACK_RECORDS = auto()
    """No surviving replica was in sync, or the bucket shows that the log had later records."""
    NO_REPLICA = auto()
    """The partition starts with an empty log on a surviving broker."""


@dataclass(frozen=True, slots=True)
class Survivors:
    here: Set[int]
    """The nodes of the machine that runs the recovery."""
    elsewhere: Set[int]
    """Surviving brokers on other hosts, whose disks are not inspected."""
    directories: Mapping[int, Set[TopicIdPartition]]
    """The partitions that have a directory on each broker of this host."""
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
    """The first offset that may be lost, or None if only a broker on another host can determine it."""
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
    local_brokers = sorted(survivors.here)
    for number, (topic, partition) in enumerate(all_partitions(image)):
        index, holders = partition.index, survivors.holders(topic, partition)
        new_replicas = (local_brokers[number % len(local_brokers)],)
        logs = ends.get((topic.id, index), {})
        known_epochs = [
            partition.leader_epoch,
            epochs.get((topic.id, index), 0),
            *(epoch for epoch, _ in logs.values()),
        ]
        surviving = partial(SurvivingPartition, topic, index, max(known_epochs) + LEADER_EPOCHS_SKIPPED)
        if topic_settings(image, topic.name).is_diskless:
            yield surviving(PartitionFate.COMPLETE, new_replicas, ())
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
            yield surviving(PartitionFate.NO_REPLICA, new_replicas, new_replicas, 0)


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
    records: list[MetadataRecord] = [_BANNED_DIRECTORIES.put(text_of(key.directory_id), key.node_id) for key in lost]
    for broker in image.brokers.values():
        if ReplicaKey(broker.id, image.only_directory(broker.id)) in lost:
            records.append(UnregisterBrokerRecord(broker_id=broker.id, broker_epoch=broker.epoch))
        else:
            records.append(FenceBrokerRecord(id=broker.id, epoch=broker.epoch))
    records += _RECOVERED_BROKERS.clear(image)
    records += [_RECOVERED_BROKERS.put(node, True) for node in sorted(here)]
    records += _former_replica_records(image, partitions)
    records += [_recovery_change(image, partition) for partition in partitions]
    records += recovery.records(len(recoveries_of(image)))
    floor = schema_id_after_recovery(max(schema_id_floor(image), highest_schema_id), recovery.id)
    records.append(schema_id_floor_record(floor))
    epoch = max(image.epoch, reached[0]) + QUORUM_EPOCHS_SKIPPED
    return apply(image, records, offset=max(image.offset, reached[1]) + QUORUM_OFFSETS_SKIPPED, epoch=epoch)


def partitions_crc32c(image: MetadataImage) -> int:
    return crc32c(
        b"".join(sorted(b"%s%d," % (topic.id.bytes, len(topic.partitions)) for topic in image.topics.values()))
    )


def has_advanced_past(recovery: ClusterRecovery, image: MetadataImage) -> bool:
    """Returns True if another survivor's metadata shows partitions or records that the recovered broker may lack."""
    if (image.epoch, image.offset) <= recovery.position:
        return False
    source = image.brokers.get(recovery.node_id)
    if source is None or source.fenced or partitions_crc32c(image) != recovery.partitions_crc32c:
        return True
    replicated = (partition for _, partition in all_partitions(image) if source.id in partition.replicas)
    return not source.shutting_down and any(source.id not in partition.isr for partition in replicated)


def _former_replica_records(image: MetadataImage, partitions: Collection[SurvivingPartition]) -> list[MetadataRecord]:
    """Returns records with the former replication factors.

    Omits internal topics, which grow with the cluster anyway.
    """
    wanted: dict[UUID, int] = {}
    for surviving in partitions:
        before = len(Move.of(surviving.topic.partitions[surviving.index]).target)
        if len(surviving.replicas) < before and not surviving.topic.is_own:
            recorded = wanted.get(surviving.topic.id, former_replicas_of(image, surviving.topic.id))
            wanted[surviving.topic.id] = max(before, recorded)
    return [WantedReplicas(topic_id, count, Shortage.RECOVERY).to_record() for topic_id, count in wanted.items()]


def _recovery_change(image: MetadataImage, surviving: SurvivingPartition) -> PartitionChangeRecord:
    before = surviving.topic.partitions[surviving.index]
    directories = dict(zip(before.replicas, before.directories, strict=False))
    return PartitionChangeRecord(
        topic_id=surviving.topic.id,
        partition_id=surviving.index,
        leader=NO_LEADER,
        leader_epoch=surviving.leader_epoch,
        leader_recovery_state=0,
        replicas=list(surviving.replicas),
        directories=[
            directories[node] if node in directories and node not in surviving.eligible else image.only_directory(node)
            for node in surviving.replicas
        ],
        isr=[],
        eligible_leader_replicas=list(surviving.eligible),
        last_known_elr=[],
        adding_replicas=[],
        removing_replicas=[],
    )


def given_up_directories(image: MetadataImage) -> Collection[str]:
    return _BANNED_DIRECTORIES.read(image).keys()


def recovered_nodes(image: MetadataImage) -> frozenset[int]:
    """Returns the nodes of the machine on which the last recovery ran."""
    return frozenset(_RECOVERED_BROKERS.read(image))
