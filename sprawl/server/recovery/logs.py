"""Compares the survivors' logs with the bucket, and plans the changes that add the records that only the bucket has."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import pairwise
from typing import Final

from sprawl.base.runtime import Runtime
from sprawl.broker.groups.records import OffsetRecord, encode
from sprawl.cluster.controller.survivors import PartitionFate, SurvivingPartition, Survivors, surviving_partitions
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC, TIER_TOPIC, MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl.operations.groups.restored_groups import restore_groups
from sprawl.registry.state import highest_schema_id
from sprawl.server.recovery.bucket import SurvivingBucket
from sprawl.server.recovery.stopped_nodes import StoppedNode
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.log.log import Log
from sprawl.tiers.backup.backup_history import OFFSET_KEYS
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.divergence import divergence
from sprawl.tiers.catalog.topic import catalogs_in, partition_of
from sprawl.tiers.restore.restorable import read_manifest
from sprawl.tiers.restore.restore import OFFSETS_TOPIC, without_open_transactions
from sprawl.tiers.restore.restore_directory import append_records, fill_with_batches
from sprawl.tiers.restore.restore_moment import find_moment
from sprawl_protocol.records import headers, records_of
from sprawl_protocol.transaction_markers import read_marker

_READ_BYTES: Final = 1024 * 1024
_ANY_OFFSET: Final = 2**62


@dataclass(frozen=True, slots=True)
class _SurvivingLog:
    epochs: Sequence[tuple[int, int]] = ()
    start: int = 0
    local_start: int = 0
    end: int = 0
    catalogs: Mapping[TopicIdPartition, Catalog] = field(default_factory=dict)
    """The content, for a partition of the tier's topic."""
    keys: Set[bytes] = frozenset()
    """The keys that have a value, for a partition of committed offsets."""

    @property
    def position(self) -> tuple[int, int]:
        return self.epochs[-1][0] if self.epochs else -1, self.end


@dataclass(frozen=True, slots=True)
class LogAmendment:
    node_id: int
    write: Callable[[Log], Awaitable[None]]
    sets_aside: bool
    """True if the present files may have records that the bucket lacks. They stay, under another name."""


class RecoveredLogs:
    def __init__(self, runtime: Runtime, image: MetadataImage, home: int, bucket: SurvivingBucket | None) -> None:
        """Creates an empty plan. `home` is the broker that gets the partitions without a replica on this host."""
        self._runtime = runtime
        self._image = image
        self._home = home
        self._bucket = bucket
        self._logs: dict[TopicIdPartition, dict[int, _SurvivingLog]] = defaultdict(dict)
        self.partitions: dict[TopicIdPartition, SurvivingPartition] = {}
        self.catalogs: dict[TopicIdPartition, Catalog] = {}
        self.amendments: dict[TopicIdPartition, LogAmendment] = {}
        self.highest_schema_id = 0
        self.unchecked: list[str] = []
        """Tiered partitions whose first leader is on another machine, and may be behind the bucket."""
        self.moved_offsets: dict[tuple[str, str, int], int] = {}
        """Offsets that are rewound from the backup's last commit, by group, topic and partition."""

    async def plan(self, nodes: Mapping[int, StoppedNode], survivors: Survivors) -> None:
        """Reads the surviving logs, and plans how to reconcile them with the bucket.

        Raises `OSError`, `ApiError`, `StoreError`, `BadSegment`.
        """
        await self._read_logs(nodes, survivors)
        ends = {key: {node: log.position for node, log in logs.items()} for key, logs in self._logs.items()}
        epochs = {} if self._bucket is None else self._bucket.leader_epochs(self._image)
        self.partitions = {part.key: part for part in surviving_partitions(self._image, survivors, ends, epochs)}
        for part in self._of_topic(TIER_TOPIC):
            self.catalogs |= self._best_here(part)[1].catalogs
        if self._bucket is not None:
            await self._repair_catalogs(self._bucket)
        for key, catalog in self.catalogs.items():
            if (
                catalog.chain
                and key in self.partitions
                and not topic_settings(self._image, self.partitions[key].topic.name).is_diskless
            ):
                await self._follow_tier(self.partitions[key], catalog)
        if self._bucket is not None:
            self._take_schemas(self._bucket)
            self._name_shorter_logs(self._bucket)
            self._take_log_starts(self._bucket)
            self._take_offsets(self._bucket)

    async def _read_logs(self, nodes: Mapping[int, StoppedNode], survivors: Survivors) -> None:
        topics = [
            topic for topic in self._image.topics.values() if not topic_settings(self._image, topic.name).is_diskless
        ]
        holders = {
            (topic.id, part.index): survivors.holders(topic, part) for topic in topics for part in topic.partitions
        }
        for node_id, node in nodes.items():
            async for key, log in node.open_logs(self._image, [key for key in holders if node_id in holders[key]]):
                catalogs = await catalogs_in(log) if log.topic == TIER_TOPIC and log.damaged is None else {}
                keys = await _live_keys(log) if log.topic == OFFSETS_TOPIC else frozenset()
                self._logs[key][node_id] = _SurvivingLog(
                    log.epochs.entries, log.log_start_offset, log.local_start_offset, log.log_end_offset, catalogs, keys
                )
                if log.topic == SCHEMAS_TOPIC:
                    async for batches in _batches_in(log):
                        self.highest_schema_id = max(self.highest_schema_id, highest_schema_id(batches))

    def _of_topic(self, name: str) -> list[SurvivingPartition]:
        return [part for part in self.partitions.values() if part.topic.name == name]

    def _best_here(self, part: SurvivingPartition) -> tuple[int, _SurvivingLog]:
        """Returns the node of this machine that should lead, with its log. That is empty if there is no replica."""
        logs = self._logs[part.key]
        if not logs:
            return part.eligible[0] if part.fate is PartitionFate.NO_REPLICA else self._home, _SurvivingLog()
        return max(logs.items(), key=lambda pair: (pair[0] in part.eligible, pair[1].position))

    def _amend(
        self, part: SurvivingPartition, write: Callable[[Log], Awaitable[None]], *, sets_aside: bool = False
    ) -> None:
        node_id, _ = self._best_here(part)
        replicas = part.replicas if node_id in part.replicas else (node_id,)
        self.partitions[part.key] = replace(part, replicas=replicas, eligible=(node_id,))
        self.amendments[part.key] = LogAmendment(node_id, write, sets_aside or not self._logs[part.key])

    def _append(self, part: SurvivingPartition, records: Sequence[tuple[bytes, bytes]]) -> None:
        """Appends records with an epoch that no leader had, so that other replicas detect the divergence."""
        now_ms = self._runtime.clock.wall_ms()
        self._amend(part, partial(append_records, records=records, epoch=part.leader_epoch - 1, now_ms=now_ms))

    async def _repair_catalogs(self, bucket: SurvivingBucket) -> None:
        parts = self._of_topic(TIER_TOPIC)
        records = defaultdict[int, list[tuple[bytes, bytes]]](list)
        for record in await bucket.repair(self._runtime, self._image, self.catalogs, self._home) if parts else ():
            records[partition_of(parts[0].topic, record.topic_id, record.partition)].append(
                (record.key(), record.pack())
            )
        for part in parts:
            if part.index in records or self._logs[part.key]:  # the log that was compared must lead
                self._append(part, records[part.index])

    async def _follow_tier(self, part: SurvivingPartition, catalog: Catalog) -> None:
        """Lets a log that lacks uploaded records continue at the tier's end."""
        node_id, log = self._best_here(part)
        split = divergence(catalog.epochs(), catalog.end_offset, log.epochs, log.local_start, log.end)
        if node_id not in part.eligible:
            if split is not None:
                self.unchecked.append(f"{part.topic.name}-{part.index}")
            return
        if split is None:
            self.partitions[part.key] = replace(part, eligible=(node_id,))
            return
        start, last, producers = max(catalog.start_offset, log.start), catalog.chain[-1], ProducerStates()
        if self._bucket is not None:
            start = max(start, self._bucket.log_start(part.key))
            if last.end_offset == last.segment.end_offset:
                manifest = await read_manifest(self._bucket.store, part.key, last.segment)
                producers = ProducerStates.load(manifest.producers or b"")
                producers.end_open_transactions()  # only decided ones are uploaded

        async def begin(log: Log) -> None:
            await log.truncation.reset_to_tier_end(
                last.end_offset, min(start, last.end_offset), catalog.epochs(), producers
            )

        has_gaps = any(left.end_offset < right.segment.base_offset for left, right in pairwise(catalog.chain))
        has_more = split < log.end or has_gaps or log.local_start < catalog.start_offset
        self._amend(part.ending_at(last.end_offset, from_bucket=last.end_offset - split), begin, sets_aside=has_more)

    def _take_schemas(self, bucket: SurvivingBucket) -> None:
        batches = without_open_transactions(bucket.backup.schemas or b"")
        self.highest_schema_id = max(self.highest_schema_id, highest_schema_id(batches))
        backed = next((topic for topic in bucket.backup.cluster.topics if topic.name == SCHEMAS_TOPIC), None)
        if not batches or backed is None or backed.diskless or (part := self.partitions.get((backed.id, 0))) is None:
            return
        (node_id, log), (_, last) = self._best_here(part), headers(batches)[-1]
        if (last.partition_leader_epoch, last.next_offset) <= log.position:
            return
        if node_id not in part.eligible:
            self.unchecked.append(SCHEMAS_TOPIC)
        elif not part.from_bucket or last.next_offset > (part.end_offset or 0):
            longer = part.ending_at(last.next_offset, from_bucket=max(last.next_offset - log.end, 0))
            self._amend(longer, partial(fill_with_batches, batches=batches), sets_aside=True)

    def _name_shorter_logs(self, bucket: SurvivingBucket) -> None:
        """Marks logs that are shorter than in the backup, which has the committed end even of untiered topics."""
        for key, extent in bucket.backup.extents.items():
            part = self.partitions.get(key)
            if part is not None and part.fate is PartitionFate.COMPLETE and self._logs[key]:
                node_id, log = self._best_here(part)
                if node_id in part.eligible and log.end < extent.committed:
                    self.partitions[key] = replace(part.ending_at(log.end), eligible=(node_id,))

    def _take_log_starts(self, bucket: SurvivingBucket) -> None:
        """Applies the backup's log start offsets, so that deleted records do not reappear."""
        for key, part in list(self.partitions.items()):
            if part.topic.name in STATE_TOPICS or key in self.amendments or not self._logs[key]:
                continue
            node_id, log = self._best_here(part)
            start = bucket.log_start(key)
            if node_id in part.eligible and start > log.start:
                self._amend(part.ending_at(start) if start > log.end else part, partial(_begin_at, start=start))

    def _take_offsets(self, bucket: SurvivingBucket) -> None:
        """Adds the offsets that the survivors lack, as a restore would have them. Their own offsets stay, because these
        fit the surviving records."""
        behind = [part for part in self._of_topic(OFFSETS_TOPIC) if self._may_lack_offsets(part, bucket)]
        if not behind:
            return
        logs = {
            (part.topic.name, part.index): range(
                bucket.log_start(part.key), _ANY_OFFSET if part.end_offset is None else part.end_offset
            )
            for part in self.partitions.values()
        }
        moment = find_moment(bucket.contents.plan, has_journals=bucket.contents.has_journals)
        moment_ms = None if moment is None else moment.time_ms
        groups = restore_groups(bucket.backup, logs, moment_ms, self._runtime.clock.wall_ms())
        taken: set[bytes] = set()
        for part in behind:
            _, log = self._best_here(part)
            records = groups.records.get(part.index, [])
            if self._logs[part.key]:
                records = [
                    (key, value) for key, value in records if key.startswith(OFFSET_KEYS) and key not in log.keys
                ]
            if records:
                self._append(part.ending_at(log.end + len(records), from_bucket=len(records)), records)
                taken.update(key for key, _ in records)
        for move in (*groups.drawn_back, *groups.rewound):
            place = move.group, move.topic, move.partition
            key, _ = encode(OffsetRecord(*place, None))
            if key in taken:
                self.moved_offsets[place] = move.restored

    def _may_lack_offsets(self, part: SurvivingPartition, bucket: SurvivingBucket) -> bool:
        """The offsets may be newer than the backup's end of their log, so the metadata counts too."""
        if part.fate is PartitionFate.NO_REPLICA:
            return True
        went_on = part.fate is not PartitionFate.COMPLETE or bucket.position > (self._image.epoch, self._image.offset)
        return went_on and bool(self._logs[part.key]) and self._best_here(part)[0] in part.eligible


async def _batches_in(log: Log) -> AsyncIterator[bytes]:
    offset = max(log.local_start_offset, log.log_start_offset)
    while log.damaged is None and offset < log.log_end_offset:
        read = await log.reader.read(offset, _READ_BYTES, log.log_end_offset)
        yield b"".join(read.buffers)
        offset = max(read.next_offset, offset + 1)


async def _live_keys(log: Log) -> frozenset[bytes]:
    """Returns the keys that have a value, ignoring aborted and open transactions."""
    has_value: dict[bytes, bool] = {}
    pending = defaultdict[int, dict[bytes, bool]](dict)
    async for batches in _batches_in(log):
        for position, header in headers(batches):
            if header.is_control:
                decided = pending.pop(header.producer_id, {})
                if (marker := read_marker(batches, position, header)) is not None and marker.commit:
                    has_value |= decided
            else:
                written = pending[header.producer_id] if header.is_transactional else has_value
                written.update(
                    (bytes(record.key or b""), record.value is not None) for record in records_of(batches, position)
                )
    return frozenset(key for key, is_live in has_value.items() if is_live)


async def _begin_at(log: Log, start: int) -> None:
    if start > log.log_end_offset:
        await log.truncation.reset_to(start)
    else:
        log.start.advance(start)
        await log.start.until_stored()
