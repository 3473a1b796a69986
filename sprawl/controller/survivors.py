"""Decides what becomes of the metadata when the surviving nodes of a lost majority become the cluster.

Pure: the newest image of the survivors and their replicas in, the next image and the fate of each partition out.

- The lost nodes are unregistered, and their directories are given up for good (`wire/given_up.py`).
- Each partition keeps only its surviving replicas, so that it takes records at once. A note has the former number of
  replicas, until new nodes have them (`wanted_replicas.py`).
- The lost voters may have committed records that no survivor has. So every counter that they may have raised skips
  ahead: the quorum's epoch and offset, leader epochs, producer ids.

Notes are stored like those of deleted topics, so that earlier versions carry them without effect.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final
from uuid import UUID

from sprawl.controller.leadership import all_partitions
from sprawl.controller.wanted_replicas import Shortage, WantedReplicas, former_replicas_of
from sprawl.metadata.cluster_state import above_lost_schemas, floor_record, schema_id_floor
from sprawl.metadata.delta import apply
from sprawl.metadata.image import (
    SCHEMAS_TOPIC,
    MetadataImage,
    Move,
    PartitionImage,
    TopicIdPartition,
    TopicImage,
)
from sprawl.metadata.notes import Notes
from sprawl.metadata.own_settings import topic_settings
from sprawl.metadata.records import (
    NO_LEADER,
    BrokerRegistrationChangeRecord,
    FenceBrokerRecord,
    MetadataBatch,
    MetadataRecord,
    PartitionChangeRecord,
    ProducerIdsRecord,
    UnregisterBrokerRecord,
)
from sprawl.metadata.voters import ReplicaKey
from sprawl.raft.history import image_after
from sprawl_protocol.identifiers import text_of

_GIVEN_UP: Final = Notes("given up directories", key_type=str, value_type=int)
"""Has the id of a directory as key, and the id of its node as value."""
_RECOVERED: Final = Notes("recovered machine", key_type=int, value_type=bool)
"""Has the ids of the nodes on the machine of the last recovery as keys."""
_EPOCHS_SKIPPED: Final = 100_000
_OFFSETS_SKIPPED: Final = 100_000_000
_LEADER_EPOCHS_SKIPPED: Final = 1_000
_PRODUCER_IDS_SKIPPED: Final = 1_000_000

LogEnds = Mapping[int, tuple[int, int]]
"""The last leader epoch and the end offset of the surviving logs of one partition, by node."""


class PartitionFate(Enum):
    COMPLETE = auto()
    MAY_LACK_RECORDS = auto()
    """No surviving replica was in sync."""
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

    A controller that has just lost its majority still takes a stopping broker out of all in-sync sets. These records
    are never committed, so the broker's replicas stay complete. `batches` lead from `first` to `newest`.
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
    fate: PartitionFate
    replicas: tuple[int, ...]
    eligible: tuple[int, ...]
    """The replicas that may lead first."""
    end_offset: int | None = None
    """The first offset that a partition with a loss lacks; None if only a node of another machine knows it."""

    @property
    def key(self) -> TopicIdPartition:
        return self.topic.id, self.index


def surviving_partitions(
    image: MetadataImage, survivors: Survivors, ends: Mapping[TopicIdPartition, LogEnds]
) -> Iterator[SurvivingPartition]:
    """`ends` has the partitions without a complete replica."""
    homes = sorted(survivors.here)
    for number, (topic, partition) in enumerate(all_partitions(image)):
        index, holders = partition.index, survivors.holders(topic, partition)
        home = (homes[number % len(homes)],)
        logs = ends.get((topic.id, index), {})
        if topic_settings(image, topic.name).is_diskless:
            yield SurvivingPartition(topic, index, PartitionFate.COMPLETE, home, ())
        elif complete := survivors.complete(topic, partition):
            # The former leader also has the records that were acknowledged with acks=1.
            leader = (survivors.before_stop.partition(topic.id, index) or partition).leader
            eligible = (leader,) if leader in complete else complete
            yield SurvivingPartition(topic, index, PartitionFate.COMPLETE, holders, eligible)
        elif logs:
            longest = max(logs, key=logs.__getitem__)
            fate = PartitionFate.MAY_LACK_RECORDS
            yield SurvivingPartition(topic, index, fate, holders, (longest,), logs[longest][1])
        elif holders:
            yield SurvivingPartition(topic, index, PartitionFate.MAY_LACK_RECORDS, holders, holders)
        else:
            yield SurvivingPartition(topic, index, PartitionFate.NO_REPLICA, home, home, 0)


def recovered_image(
    image: MetadataImage, here: Set[int], lost: Collection[ReplicaKey], partitions: Collection[SurvivingPartition]
) -> MetadataImage:
    """Returns the first image of the survivors' cluster. All brokers are fenced, and no partition has a leader yet."""
    records: list[MetadataRecord] = [_GIVEN_UP.put(text_of(key.directory_id), key.node_id) for key in lost]
    for broker in image.brokers.values():
        if ReplicaKey(broker.id, image.only_directory(broker.id)) in lost:
            records.append(UnregisterBrokerRecord(broker_id=broker.id, broker_epoch=broker.epoch))
        else:
            records.append(FenceBrokerRecord(id=broker.id, epoch=broker.epoch))
    records += _RECOVERED.clear(image)
    records += [_RECOVERED.put(node, True) for node in sorted(here)]
    records += _notes_of_replicas(image, partitions)
    records += [_change(image, partition) for partition in partitions]
    next_id = image.next_producer_id + _PRODUCER_IDS_SKIPPED
    records.append(ProducerIdsRecord(broker_id=-1, broker_epoch=-1, next_producer_id=next_id))
    if any(part.topic.name == SCHEMAS_TOPIC and part.fate is not PartitionFate.COMPLETE for part in partitions):
        records.append(floor_record(above_lost_schemas(schema_id_floor(image))))
    return apply(image, records, offset=image.offset + _OFFSETS_SKIPPED, epoch=image.epoch + _EPOCHS_SKIPPED)


def _notes_of_replicas(image: MetadataImage, partitions: Collection[SurvivingPartition]) -> list[MetadataRecord]:
    """Leaves out internal topics, because they grow with the cluster anyway."""
    wanted: dict[UUID, int] = {}
    for part in partitions:
        before = len(Move.of(part.topic.partitions[part.index]).target)
        if len(part.replicas) < before and not part.topic.is_own:
            wanted[part.topic.id] = max(before, wanted.get(part.topic.id, former_replicas_of(image, part.topic.id)))
    return [WantedReplicas(topic_id, count, Shortage.RECOVERY).note() for topic_id, count in wanted.items()]


def _change(image: MetadataImage, part: SurvivingPartition) -> PartitionChangeRecord:
    before = part.topic.partitions[part.index]
    known = dict(zip(before.replicas, before.directories, strict=False))
    return PartitionChangeRecord(
        topic_id=part.topic.id,
        partition_id=part.index,
        leader=NO_LEADER,
        leader_epoch=before.leader_epoch + _LEADER_EPOCHS_SKIPPED,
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
