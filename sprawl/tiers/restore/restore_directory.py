"""Writes the data directory for the first broker of a restored cluster, without accessing the bucket.

From a `RestorePlan` and the producer and group states, it writes a metadata snapshot, `__sprawl_tier` with the bucket's
segments, and the topics of groups. Each log is empty and starts where its tiered part ends, like that of a replica
whose older segments are only in the tier. The broker then starts normally.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from typing import Final
from uuid import UUID

from sprawl.base.config.identity import SECRET_FILE, Identity, establish, new_secret, open_kept_twice
from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.base.runtime import Runtime
from sprawl.broker.share import state_service
from sprawl.broker.share.partition_state import PartitionState, StateRecord
from sprawl.cluster.controller.topic_rules.gate import TopicAdmission, admit_restored
from sprawl.cluster.controller.wanted_replicas import Shortage, WantedReplicas
from sprawl.cluster.metadata.cluster_state import schema_id_floor_record
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.image import (
    INTERNAL_TOPICS,
    METADATA_TOPIC,
    METADATA_TOPIC_ID,
    SCHEMAS_TOPIC,
    TIER_TOPIC,
    ConfigKind,
    MetadataImage,
    PartitionImage,
    TopicIdPartition,
    TopicImage,
)
from sprawl.cluster.metadata.kept_settings import InheritedDefaults
from sprawl.cluster.metadata.own_settings import setting_records
from sprawl.cluster.metadata.records import (
    MetadataRecord,
    TopicRecord,
)
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot, partition_record, write_snapshot
from sprawl.cluster.metadata.voters import ReplicaKey, Voters
from sprawl.cluster.raft.metadata_log import MetadataLog
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.log.log import Log
from sprawl.storage.manager import LogManager, logs_to_restore
from sprawl.tiers.backup.backup import SharesBody
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.topic import CONFIGS, PARTITIONS, partition_of
from sprawl.tiers.diskless.tail_copy import write_now
from sprawl.tiers.restore.restore import (
    GROUP_TOPICS,
    OFFSETS_TOPIC,
    SHARES_TOPIC,
    RestoredPartition,
    RestorePlan,
    tier_records,
)
from sprawl_protocol.identifiers import new_uuid, uuid_of
from sprawl_protocol.primitives import NO_ID
from sprawl_protocol.records import Record, build_batch, headers

_FSYNC_CONFIG: Final = replace(TopicConfig(), retention_ms=-1, retention_bytes=-1, sprawl_durability=Durability.FSYNC)
_REPLICAS: Final = 3
"""Replication factor of internal topics, if there are enough brokers."""
_MAX_OPEN_LOGS: Final = 500
"""Maximum number of open logs, because each needs several file descriptors."""
_RECORDS_PER_BATCH: Final = 500
"""Records in one batch."""
_METADATA_EPOCH: Final = 1
"""Leader epoch of the metadata log."""


@dataclass(frozen=True, slots=True)
class RestoredState:
    """Contents of the new directory besides the topics' data."""

    cluster_id: str
    node_id: int
    others: Sequence[int]
    """Nodes that will join, and get replicas."""
    producers: Mapping[TopicIdPartition, bytes]
    """Producer states at the end of the tier."""
    groups: Mapping[int, Sequence[tuple[bytes, bytes]]]
    """Records of `__consumer_offsets`, by its partition."""
    shares: Mapping[int, SharesBody]
    """Start offsets of share partitions, by partition of `__share_group_state`."""
    metadata: Sequence[MetadataRecord]
    """Feature levels, users, ACLs, quotas, and the record of the restore."""


class _RestorePlacement:
    """Places a replica of every partition on the first broker, and rotates the other replicas and the leaders."""

    def __init__(self, identity: Identity, others: Sequence[int], replicas: int) -> None:
        self.node_id = identity.node_id
        self.directory = uuid_of(identity.directory_id)
        self._others = others
        self._count = min(replicas, 1 + len(others))

    def of(self, index: int) -> tuple[int, ...]:
        others = [self._others[(index + n) % len(self._others)] for n in range(self._count - 1)]
        position = index % self._count
        return (*others[:position], self.node_id, *others[position:])


async def build_directory(runtime: Runtime, directory: str, plan: RestorePlan, restored: RestoredState) -> Identity:
    """Writes the data directory, which must be missing or empty. Raises `OSError`, `ApiError`, `ConfigError`."""
    runtime.files.make_dirs(directory)
    identity = _create_identity(runtime, directory, restored)
    image = _image(runtime, plan, restored, identity)
    partitions = [(topic.topic, partition) for topic in plan.topics for partition in topic.partitions]
    for first in range(0, len(partitions), _MAX_OPEN_LOGS):
        async with logs_to_restore(runtime, directory) as logs:
            for topic, partition in partitions[first : first + _MAX_OPEN_LOGS]:
                log = await logs.open(topic.id, topic.name, partition.index, _FSYNC_CONFIG)
                await begin_log(log, partition, restored.producers.get((topic.id, partition.index), b""))
    async with logs_to_restore(runtime, directory) as logs:
        tier = image.topics[TIER_TOPIC]
        now_ms = runtime.clock.wall_ms()
        records: dict[int, list[tuple[bytes, bytes]]] = {}
        for topic, partition in partitions:
            catalog_records = tier_records(
                topic.id, partition, identity.node_id, now_ms, lambda: runtime.token_bytes(16).hex()
            )
            index = partition_of(tier, topic.id, partition.index)
            records.setdefault(index, []).extend((record.key(), record.pack()) for record in catalog_records)
        await _fill_topic(runtime, logs, tier, records)
        offsets = image.topics.get(OFFSETS_TOPIC)
        if offsets is not None:
            await _fill_topic(runtime, logs, offsets, restored.groups)
        if (states := image.topics.get(SHARES_TOPIC)) is not None:
            share_records = {index: _share_records(body, now_ms) for index, body in restored.shares.items()}
            await _fill_topic(runtime, logs, states, share_records)
        await _write_metadata(runtime, logs, image, identity)
    return identity


def _share_records(body: SharesBody, now_ms: int) -> list[tuple[bytes, bytes]]:
    records = []
    for key, start in body.starts.items():
        state = PartitionState(state_epoch=0, start_offset=start, finished_records=0, created_ms=now_ms)
        encoded_key, value = state_service.encode(StateRecord(key, state))
        assert value is not None, "no tombstone"
        records.append((encoded_key, value))
    return records


def _create_identity(runtime: Runtime, directory: str, restored: RestoredState) -> Identity:
    with closing(open_kept_twice(runtime, directory)) as state:
        identity = establish(state, runtime, node_id=restored.node_id, cluster_id=restored.cluster_id)
    runtime.files.write_atomic(f"{directory}/{SECRET_FILE}", new_secret(runtime))
    return identity


# -- metadata --------------------------------------------------------------------------------------------------


def _image(runtime: Runtime, plan: RestorePlan, restored: RestoredState, identity: Identity) -> MetadataImage:
    records = [*restored.metadata, schema_id_floor_record(plan.backup.cluster.schema_id_floor)]
    for topic in plan.topics:
        epochs = [partition.leader_epoch for partition in topic.partitions]
        placement = _RestorePlacement(identity, restored.others, topic.topic.replicas)
        records += _topic_records(topic.topic.name, topic.topic.id, epochs, placement)
        if len(placement.of(0)) < topic.topic.replicas and topic.topic.name != SCHEMAS_TOPIC:
            records.append(WantedReplicas(topic.topic.id, topic.topic.replicas, Shortage.RECOVERY).to_record())
    used_ids = {topic.topic.id for topic in plan.topics}
    internal_placement = _RestorePlacement(identity, restored.others, _REPLICAS)
    records += _topic_records(TIER_TOPIC, new_uuid(runtime.token_bytes, used_ids), [0] * PARTITIONS, internal_placement)
    for backed in plan.backup.cluster.topics:
        if backed.name in GROUP_TOPICS:
            records += _topic_records(backed.name, backed.id, [0] * len(backed.leader_epochs), internal_placement)
    records += restored_settings(plan).records
    return apply(MetadataImage(identity.cluster_id), records, offset=len(records), epoch=_METADATA_EPOCH)


def restored_settings(plan: RestorePlan) -> TopicAdmission:
    """Returns the records of all settings, and the adjustments that `admit` reports for topics."""
    cluster = plan.backup.cluster
    records = [
        record
        for kind, resources in cluster.configs.items()
        for resource, settings in resources.items()
        for record in setting_records(ConfigKind(kind), resource, settings)
    ]
    defaults = InheritedDefaults.of(cluster.defaults)
    records += defaults.records
    topics = [restored.topic for restored in plan.topics]
    topics += [topic for topic in cluster.topics if topic.name in GROUP_TOPICS]
    placeholders = {
        topic.name: _placeholder_topic(topic.name, len(topic.leader_epochs), topic.replicas) for topic in topics
    }
    placeholders[TIER_TOPIC] = _placeholder_topic(TIER_TOPIC, PARTITIONS, _REPLICAS)
    image = apply(MetadataImage(plan.backup.cluster_id, topics=placeholders), records, offset=0)
    admission = admit_restored(image, {TIER_TOPIC: CONFIGS} | {topic.name: topic.configs for topic in topics})
    return TopicAdmission(records + admission.records, [*defaults.report, *admission.report])


def _placeholder_topic(name: str, partitions: int, replicas: int) -> TopicImage:
    """Returns a topic with placeholder broker IDs, because replicas are not assigned yet."""
    partition = PartitionImage(0, -1, 0, 0, tuple(range(replicas)), ())
    return TopicImage(name, NO_ID, (partition,) * partitions, name in INTERNAL_TOPICS)


def _topic_records(
    name: str, id_: UUID, leader_epochs: Sequence[int], placement: _RestorePlacement
) -> Iterable[MetadataRecord]:
    """Yields the records that create a topic without leaders. The controller elects the broker once it has started."""
    topic = TopicImage(name, id_, (), name in INTERNAL_TOPICS)
    yield TopicRecord(name=name, topic_id=id_)
    for index, epoch in enumerate(leader_epochs):
        replicas = placement.of(index)
        directories = tuple(placement.directory if replica == placement.node_id else NO_ID for replica in replicas)
        partition = PartitionImage(index, -1, epoch, 0, replicas, (placement.node_id,), directories=directories)
        yield partition_record(topic, partition)


async def _write_metadata(runtime: Runtime, logs: LogManager, image: MetadataImage, identity: Identity) -> None:
    replica = await logs.open(METADATA_TOPIC_ID, METADATA_TOPIC, 0, _FSYNC_CONFIG)
    voters = Voters({ReplicaKey(identity.node_id, uuid_of(identity.directory_id)): None})
    data = write_snapshot(Snapshot(image, voters.to_record()), runtime.clock.wall_ms())
    metadata = MetadataLog(replica, replica.directory, runtime, identity.cluster_id)
    await metadata.install(data, MetadataSnapshotId(image.offset + 1, _METADATA_EPOCH))


# -- logs ------------------------------------------------------------------------------------------------------


async def begin_log(log: Log, partition: RestoredPartition, producers: bytes) -> None:
    """Starts an empty log at the end of the restored records. `producers` is the producer snapshot at that offset."""
    if partition.batches:
        await fill_with_batches(log, partition.batches)
        return
    if not partition.segments or partition.left is not None:  # its leader deletes the files of a diskless log
        await log.truncation.reset_to(partition.end)
        return
    catalog = Catalog()
    for record in tier_records(log.topic_id, partition, 0, 0, lambda: ""):
        rejection = catalog.apply(record)
        assert rejection is None, f"the backup has a chain that can be read: {rejection}"
    states = ProducerStates.load(producers) if producers else ProducerStates()
    # A marker may not have been uploaded, but the manifests list the aborted transactions among the records.
    states.end_open_transactions()
    await log.truncation.reset_to_tier_end(partition.end, partition.start, catalog.epochs(), states)


async def _fill_topic(
    runtime: Runtime, logs: LogManager, topic: TopicImage, records: Mapping[int, Sequence[tuple[bytes, bytes]]]
) -> None:
    now_ms = runtime.clock.wall_ms()
    for partition in topic.partitions:
        log = await logs.open(topic.id, topic.name, partition.index, _FSYNC_CONFIG)
        await append_records(log, records.get(partition.index, ()), 0, now_ms)


async def append_records(log: Log, records: Sequence[tuple[bytes, bytes]], epoch: int, now_ms: int) -> None:
    for first in range(0, len(records), _RECORDS_PER_BATCH):
        batch_records = records[first : first + _RECORDS_PER_BATCH]
        batch = build_batch([Record(n, now_ms, key, value, []) for n, (key, value) in enumerate(batch_records)])
        log.append(memoryview(batch), headers(batch), epoch, now_ms)
        await log.make_stable()


async def fill_with_batches(log: Log, batches: bytes) -> None:
    """Replaces all records of the log. The batches keep their offsets."""
    buffer = memoryview(bytearray(batches))
    batch_headers = headers(buffer)
    await log.truncation.reset_to(batch_headers[0][1].base_offset)
    write_now(log, buffer, batch_headers)
    await log.make_stable()
