"""Compacts the cloud tier, by rewriting a led partition's segments without their superseded records.

Each new segment has the same offsets, and replaces the old one in the catalog (`catalog/catalog.py`). The rules are the
same as on disk (`storage/cleanup/compaction.py`). A broker has one run at a time, and handles one segment per step, so
that uploads and deletions continue in between:

    learn    find each key's latest offset in the segments that were never compacted
    rewrite  rewrite each segment that has a removable record, oldest first, merging small ones

A segment is replaced only once its successor is complete in the bucket, so an earlier failure changes nothing.

A tombstone may be removed only when no reader can find an older record of its key. Replicas compact their disks
independently, however, so a consumer may still read a record there that the tier has removed, and a damaged segment may
be uploaded again from there. A tombstone's `delete.retention.ms` therefore starts with the first run after all disks
have compacted or dropped it (`compacted_replicas.py`). That run learns those tombstones' keys again, which removes any
records that have reappeared. The same applies to transaction markers and aborted records. The tombstone's time on the
disks starts only after that run.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Container, Iterable, Sequence, Set
from contextlib import aclosing
from dataclasses import dataclass, field, replace
from typing import Final

from crc32c import crc32c

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Buffer, Runtime
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.cleanup.cleaner import CleanerSettings, add_to_key_map, compacted, is_uncleanable, retry_seconds
from sprawl.storage.cleanup.compaction import Compactor, Rules
from sprawl.storage.cleanup.key_map import KeyMap
from sprawl.storage.cleanup.log_retention import (
    aging_since,
    expire_together,
    expires_by_age,
    must_stay_apart,
    tombstones_kept_from,
)
from sprawl.storage.cleanup.walking import IoThrottler
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.large_batches import cost_of
from sprawl.storage.files.segment import size_at
from sprawl.storage.files.tombstones import TombstoneTally, WaitingTombstones
from sprawl.storage.files.transactions import AbortedBatches
from sprawl.storage.log.log import Log
from sprawl.tiers.catalog.catalog import Catalog, Entry
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.catalog.segments import LOG, MANIFEST, epochs_of, object_name
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import stream
from sprawl.tiers.objects.uploading import take
from sprawl.tiers.upload.uploads import Uploads
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import HEADER_SIZE, BatchHeader, check_crc, read_header

log = logging.getLogger(__name__)

_WORK_PER_YIELD: Final = 32 * 1024
"""Work to do before yielding to other tasks, in the units of `cost_of`."""
_RUN_TIMEOUT_SECONDS: Final = 600.0
"""Seconds without a step after which a run has ended, as when its partition's uploads keep failing."""


@dataclass(slots=True)
class _CompactionRun:
    key: TopicIdPartition
    leader_epoch: int
    start: int
    """The first offset for the key map. Later records were never compacted in the tier, or were not yet compacted on
    every replica's disk at the last run."""
    until: int
    dated_from: int
    dated_until: int
    """Tombstones and markers from `dated_from` up to this offset get their delete horizon."""
    last_step_at: float
    newest: KeyMap
    unfinished: set[int] = field(default_factory=set)
    """Producers with a retained batch whose transaction marker has not been reached yet."""
    tally: TombstoneTally = field(default_factory=TombstoneTally)
    is_mapping_keys: bool = True
    next_offset: int = 0
    """The current phase has processed all segments below this offset."""


@dataclass(frozen=True, slots=True)
class Compacted:
    """The result of a run: the offsets for the catalog's `COMPACTED` record."""

    until: int
    dated_until: int


class _MergedSegments:
    """Consecutive segments that are merged into one."""

    def __init__(self, sources: Sequence[tuple[Entry, Manifest]]) -> None:
        self.sources = sources
        self.aborted = _aborted_in(manifest for _, manifest in sources)


class TierCompaction:
    def __init__(
        self,
        settings: Callable[[], CleanerSettings],
        store: ObjectStore,
        uploads: Uploads,
        runtime: Runtime,
        unwritten: Callable[[Log], int | None],
        compacted_on_disks: Callable[[Partition], int],
    ) -> None:
        """Starts with no compaction in progress. For `unwritten`, see `RetentionLimits`."""
        self._compacted_on_disks = compacted_on_disks
        self._waiting_tombstones: dict[TopicIdPartition, WaitingTombstones] = {}
        self._unwritten = unwritten
        self._settings = settings
        self._store = store
        self._uploads = uploads
        self._runtime = runtime
        self._throttler = IoThrottler(lambda: settings().bytes_per_second)
        self._run: _CompactionRun | None = None
        self._failures: dict[TopicIdPartition, int] = {}
        self._next_check: dict[TopicIdPartition, float] = {}

    def due(self, partition: Partition, catalog: Catalog) -> bool:
        """Returns True if `step` has work. Called often."""
        config, now = partition.config, self._runtime.clock.monotonic()
        if not self._settings().enabled or not config.compacts or not config.remote_storage_enable:
            return False
        if self._runtime.clock.in_doubt:
            return False  # tombstones expire by age
        key = (partition.topic_id, partition.index)
        if self._run is not None and now - self._run.last_step_at < _RUN_TIMEOUT_SECONDS:
            return self._run.key == key
        if config.remote_log_copy_disable or self._next_check.get(key, 0.0) > now:
            return False
        self._next_check[key] = now + self._settings().backoff
        now_ms, on_disks = self._runtime.clock.wall_ms(), self._compacted_on_disks(partition)
        until = dirty_until(partition, catalog, now_ms, self._unwritten(partition.log))
        if until is None:
            if key not in self._waiting_tombstones or not self._waiting_tombstones[key].are_due(on_disks, now_ms):
                return False
            until = catalog.compacted_until
        dated_from = catalog.dated_until
        dated_until = max(min(on_disks, until), dated_from)
        start = dated_from if dated_until > dated_from else catalog.compacted_until
        keys = KeyMap(self._settings().memory_bytes)
        self._run = _CompactionRun(key, partition.leader_epoch, start, until, dated_from, dated_until, now, keys)
        return True

    def is_running(self, key: TopicIdPartition) -> bool:
        run = self._run
        return (
            run is not None
            and run.key == key
            and self._runtime.clock.monotonic() - run.last_step_at < _RUN_TIMEOUT_SECONDS
        )

    def keep(self, led: Container[TopicIdPartition]) -> None:
        """Forgets partitions that were deleted, or that other brokers lead now."""
        if self._run is not None and self._run.key not in led:
            self._run = None  # or it would block all other partitions
        self._next_check = {key: time for key, time in self._next_check.items() if key in led}
        self._failures = {key: count for key, count in self._failures.items() if key in led}
        self._waiting_tombstones = {key: waiting for key, waiting in self._waiting_tombstones.items() if key in led}

    async def step(self, partition: Partition, catalog: Catalog, leader_epoch: int) -> Compacted | None:
        """Runs one step of compaction. Returns None until the run is complete. Raises `Uploads.publish`'s errors."""
        run = self._run
        if run is not None and run.key != (partition.topic_id, partition.index):
            return None  # this partition's run was dropped while it waited for a slot
        if run is None or (run.leader_epoch, run.dated_from) != (leader_epoch, catalog.dated_until):
            self._run = None
            return None
        run.last_step_at = self._runtime.clock.monotonic()
        entry = catalog.at_or_after(run.next_offset)
        try:
            if entry is not None and entry.segment.base_offset < run.until:
                await (
                    self._map_keys(run, entry) if run.is_mapping_keys else self._rewrite(run, catalog, entry, partition)
                )
                if (
                    run.newest.has_skipped_records and not run.is_mapping_keys
                ):  # the disks must keep later tombstones, too
                    run.dated_until = min(run.dated_until, entry.segment.base_offset)
                return None
        except BaseException as problem:
            self._run = None
            self._failures[run.key] = self._failures.get(run.key, 0) + 1
            self._next_check[run.key] = run.last_step_at + retry_seconds(self._failures[run.key])
            if isinstance(problem, ProtocolError):
                raise BadSegment(f"{partition} cannot be compacted in the tier: {problem}") from problem
            raise
        if run.is_mapping_keys:
            run.is_mapping_keys, run.next_offset = False, 0
            return None
        self._run = None
        self._failures.pop(run.key, None)
        self._waiting_tombstones[run.key] = WaitingTombstones() if run.newest.has_skipped_records else run.tally.waiting
        if not partition.log.closed:
            partition.log.index.mark_tombstones(run.tally)
        log.info("%s: compacted the tier up to offset %d", partition, run.until)
        return Compacted(run.until, min(run.dated_until, run.until))

    async def _map_keys(self, run: _CompactionRun, entry: Entry) -> None:
        """Records each key's latest offset. If memory runs out, the run's range ends there."""
        run.next_offset = entry.end_offset
        if entry.end_offset <= run.start:
            return
        manifest = await self._manifest(run.key, entry)
        aborted = _aborted_in([manifest])
        async for data, header in self._batches(entry, manifest, run.key):
            if header.last_offset < run.start or header.base_offset >= entry.end_offset:
                continue
            if not run.newest.has_room_for(header):
                run.until = header.base_offset
                return
            await add_to_key_map(run.newest, data, header, run.start, aborted, self._runtime.in_thread)
            if run.newest.full_at is not None:
                run.until = min(run.until, run.newest.full_at)
                return

    async def _rewrite(self, run: _CompactionRun, catalog: Catalog, entry: Entry, partition: Partition) -> None:
        """Writes a segment again, or several small ones as one."""
        run.next_offset = entry.end_offset
        if entry.end_offset != entry.segment.end_offset:
            run.newest.has_skipped_records = True
            return  # the log was truncated within the segment
        sources: list[tuple[Entry, Manifest]] = []
        for neighbor in mergeable_entries(catalog, entry, run.until, partition.config, self._runtime.clock.wall_ms()):
            manifest = await self._manifest(run.key, neighbor)
            if sources and manifest.chunks[0].offset < neighbor.segment.base_offset:
                break  # its first batch is also the last one of the segment before
            sources.append((neighbor, manifest))
        last, manifest = sources[-1]
        run.next_offset = last.end_offset
        rules = Rules(
            newest=run.newest,
            until=run.until,
            now_ms=self._runtime.clock.wall_ms(),
            delete_retention_ms=partition.config.delete_retention_ms,
            dated_from=run.dated_from,
            dated_until=min(run.dated_until, run.until),
            producer_last_offsets=partition.log.producers.last_offsets(),
            epochs_without_batches=partition.log.producers.epochs_without_batches(),
            stable_end=partition.last_stable_offset,
            tombstones_kept_from=tombstones_kept_from(partition.log, self._unwritten(partition.log)),
            tally=run.tally,
        )
        part, unfinished = _MergedSegments(sources), set(run.unfinished)
        if last is entry and not await self._would_change(run, part, rules, unfinished):
            run.unfinished = unfinished
        elif not await self._replace(run, partition, part, rules):
            self._run = None

    async def erase(self, partition: Partition, entry: Entry, leader_epoch: int, offsets: Set[int]) -> bool:
        """Replaces a segment with one that lacks these records. Returns False if the leadership has moved.

        Raises `ProtocolError`, and the errors of `Uploads.publish`.
        """
        key = (partition.topic_id, partition.index)
        rules = Rules.for_erasure(offsets, partition.log.producers.last_offsets())
        run = _CompactionRun(key, leader_epoch, 0, rules.until, 0, 0, self._runtime.clock.monotonic(), rules.newest)
        return await self._replace(run, partition, _MergedSegments([(entry, await self._manifest(key, entry))]), rules)

    async def _replace(self, run: _CompactionRun, partition: Partition, part: _MergedSegments, rules: Rules) -> bool:
        entry, _ = part.sources[0]
        last, manifest = part.sources[-1]
        segment = replace(
            entry.segment,
            id=self._uploads.new_id(),
            end_offset=last.end_offset,
            epochs=epochs_of(source.segment for source, _ in part.sources),
            manifest_crc32c=-1,
        )
        unfinished = set(run.unfinished)
        async with aclosing(take(self._rewritten(run, part, rules, unfinished), self._uploads.chunk_bytes)) as pieces:
            published = await self._uploads.publish(
                partition,
                segment,
                pieces,
                manifest.producers,
                run.leader_epoch,
                part.aborted,
                replaces=entry.segment.id,
            )
        run.unfinished = unfinished
        return published

    async def _would_change(
        self, run: _CompactionRun, part: _MergedSegments, rules: Rules, unfinished: set[int]
    ) -> bool:
        """Returns whether compaction would remove a record, so that no unchanged segment is uploaded."""
        async with aclosing(self._compacted(run, part, rules, unfinished)) as batches:
            async for _, changed in batches:
                if changed:
                    return True
        return False

    async def _rewritten(
        self, run: _CompactionRun, part: _MergedSegments, rules: Rules, unfinished: set[int]
    ) -> AsyncIterator[Buffer]:
        end, expected_end = -1, part.sources[-1][0].end_offset
        async with aclosing(self._compacted(run, part, rules, unfinished)) as batches:
            async for batch, _ in batches:
                end = read_header(batch).next_offset
                yield batch
        if end != expected_end:
            raise BadSegment(f"after compaction, the segment would end at offset {end}, not {expected_end}")

    async def _compacted(
        self, run: _CompactionRun, part: _MergedSegments, rules: Rules, unfinished: set[int]
    ) -> AsyncGenerator[tuple[Buffer, bool]]:
        """Yields each compacted batch, and whether compaction has changed anything so far."""
        compactor: Compactor | None = None
        epochs = LeaderEpochs(epochs_of(entry.segment for entry, _ in part.sources)).within
        for entry, manifest in part.sources:
            async for data, header in self._batches(entry, manifest, run.key):
                if compactor is None:  # its first batch may begin before it
                    start = min(entry.segment.base_offset, header.base_offset)
                    compactor = Compactor(rules, start, epochs, part.aborted, unfinished)
                for batch in await compacted(compactor, data, header, self._runtime.in_thread):
                    yield batch, compactor.changed
        if compactor is not None:
            for batch in compactor.finish():
                yield batch, compactor.changed

    # -- reading segments -----------------------------------------------------------------------------------

    async def _manifest(self, key: TopicIdPartition, entry: Entry) -> Manifest:
        packed = await self._store.get(object_name(*key, entry.segment) + MANIFEST)
        if crc32c(packed) != entry.segment.manifest_crc32c:
            raise BadSegment(f"the manifest of segment {entry.segment.id} is damaged")
        return await self._runtime.in_thread(lambda: Manifest.parse(packed))

    async def _batches(
        self, entry: Entry, manifest: Manifest, key: TopicIdPartition
    ) -> AsyncGenerator[tuple[memoryview, BatchHeader]]:
        """Yields each batch, and its header. Raises `StoreError`, `BadSegment`."""
        name = object_name(*key, entry.segment) + LOG
        partial_batch, work = b"", 0
        async for piece in stream(self._store, name, crc32c=manifest.crc32c):
            await self._throttler.throttle(len(piece))
            data = memoryview(partial_batch + piece)
            position = 0
            while (size := _size_of_batch(data, position)) is not None:
                batch = data[position : position + size]
                header = _validated_header(batch, name)
                yield batch, header
                position, work = position + size, work + cost_of(header)
                if work >= _WORK_PER_YIELD:
                    work = 0
                    await sleep(0)
            partial_batch = bytes(data[position:])
        if partial_batch:
            raise BadSegment(f"{name} ends within a batch")


def _aborted_in(manifests: Iterable[Manifest]) -> AbortedBatches:
    return AbortedBatches(aborted for manifest in manifests for aborted in manifest.aborted)


def mergeable_entries(catalog: Catalog, first: Entry, until: int, config: TopicConfig, now_ms: int) -> list[Entry]:
    """Returns `first` and the following entries that can be merged with it into one segment. Pure.

    Only entries smaller than half of `segment.bytes` are merged, and only if retention would delete them together.
    """
    segment_bytes = config.max_segment_bytes
    newest_ms = first.segment.max_timestamp
    run, size = [first], first.segment.size
    for following in (entry for entry in catalog.chain if entry.segment.base_offset > first.segment.base_offset):
        size += following.segment.size
        follows = (
            run[-1].end_offset == following.segment.base_offset and following.end_offset == following.segment.end_offset
        )
        small = 2 * max(run[-1].segment.size, following.segment.size) < segment_bytes and size <= segment_bytes
        if not follows or not small or following.end_offset > until:
            break
        following_ms = following.segment.max_timestamp
        if must_stay_apart(config, max(newest_ms, following_ms), now_ms):
            break
        if expires_by_age(config) and (_ages_from_upload(first) or _ages_from_upload(following)):
            break
        if following_ms > 0:
            if newest_ms > 0 and not expire_together(config, newest_ms, following_ms):
                break
            newest_ms = following_ms
        run.append(following)
    return run


def _ages_from_upload(entry: Entry) -> bool:
    """Returns True if a segment may have records, but has no timestamps. Every merge would renew its age."""
    return entry.segment.max_timestamp <= 0 and entry.segment.size > HEADER_SIZE


def dirty_until(partition: Partition, catalog: Catalog, now_ms: int, table_end_offset: int | None) -> int | None:
    """Returns the offset up to which the tier should be compacted now. Pure.

    Returns None if the dirty ratio is too low and `max.compaction.lag.ms` has not passed. For `table_end_offset`, see
    `RetentionLimits`.
    """
    config, until = partition.config, catalog.compacted_until
    clean = dirty = 0
    is_overdue = False
    for entry in catalog.chain:
        if entry.end_offset <= catalog.compacted_until:
            clean += entry.segment.size
            continue
        newest = entry.segment.max_timestamp if entry.segment.max_timestamp >= 0 else entry.since_ms
        newest = aging_since(newest, entry.since_ms, now_ms)
        if is_uncleanable(config, now_ms - newest, now_ms - entry.since_ms, entry.end_offset, table_end_offset):
            break
        dirty += entry.segment.size
        until = entry.end_offset
        is_overdue = is_overdue or now_ms - min(newest, entry.since_ms) > config.max_compaction_lag_ms
    return until if dirty and (is_overdue or dirty / (clean + dirty) >= config.min_cleanable_dirty_ratio) else None


def _size_of_batch(data: memoryview, position: int) -> int | None:
    """Returns the size of the batch at `position`, or None if it is incomplete."""
    if len(data) - position < HEADER_SIZE:
        return None
    size = size_at(data, position)
    if size < HEADER_SIZE:
        raise BadSegment(f"no batch at byte {position}")
    return size if len(data) - position >= size else None


def _validated_header(batch: memoryview, name: str) -> BatchHeader:
    try:
        header = read_header(batch)
    except ProtocolError as problem:
        raise BadSegment(f"{name}: {problem}") from problem
    if not check_crc(batch, 0, header):
        raise BadSegment(f"{name}: the batch at offset {header.base_offset} has a wrong checksum")
    return header
