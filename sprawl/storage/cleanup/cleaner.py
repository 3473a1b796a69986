"""The log cleaner, which chooses the next log to compact and rewrites its segments by the rules of `compaction.py`.

It compacts one log at a time, one run of segments at a time, and yields the event loop every few milliseconds.

A log is due when its dirty ratio reaches `min.cleanable.dirty.ratio`, or when a record has waited for
`max.compaction.lag.ms` (KIP-354). Records are left alone in the active segment, from the last stable offset onward, and
while they are younger than `min.compaction.lag.ms`. Compaction also waits for the topic's Iceberg table.

`erase` removes single records immediately, from any log and regardless of these limits.

A coordinator's log is compacted only below its load offset (`snapshots.py`). That also happens with
`log.cleaner.enable=false`, because nothing else limits its size.

The index of aborted transactions stays consistent with the segments after a crash at any step. Aborted records are
removed by a segment swap (`log/segment_replacement.py`). A later run removes the transaction from the index, and the
run after that removes the marker, in a swap that starts by flushing the index.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence, Set
from dataclasses import dataclass, replace
from typing import Final, Self
from uuid import UUID
from weakref import WeakValueDictionary

from sprawl.base.config.log_settings import CleanerConfig
from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime import Buffer, Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.storage.cleanup.compaction import Compactor, Rules
from sprawl.storage.cleanup.faults import confined_to, record_fault
from sprawl.storage.cleanup.key_map import KeyMap
from sprawl.storage.cleanup.log_retention import (
    aging_since,
    expire_together,
    expires_by_age,
    must_stay_apart,
    tombstones_kept_from,
)
from sprawl.storage.cleanup.snapshots import SNAPSHOT_TOPICS, find_replay_range
from sprawl.storage.cleanup.walking import IoThrottler, batches
from sprawl.storage.files.large_batches import InThread, inspect_content
from sprawl.storage.files.segment import DamagedError, Segment
from sprawl.storage.files.segments import MAX_OFFSET_DELTA
from sprawl.storage.files.tombstones import WaitingTombstones
from sprawl.storage.files.transactions import AbortedBatches
from sprawl.storage.log.log import Log
from sprawl.storage.log.reading import ReadInvalidatedError
from sprawl.storage.log.segment_replacement import Replacement
from sprawl_protocol.compression import TooLargeError
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.records import BatchHeader, read_header

log_ = logging.getLogger(__name__)

_WRITE_BUFFER_BYTES: Final = 512 * 1024
_MIN_BACKOFF_SECONDS: Final = 0.05
"""Minimum interval between scans of all logs, because each scan runs on the event loop."""
_MAX_SLEEP_SECONDS: Final = 5.0
"""Time after which the settings are read again."""
_RETRY_SECONDS: Final = (10.0, 30.0, 90.0, 600.0)
_ERASURE_WAIT_SECONDS: Final = 30.0
"""Longest wait until a segment can be replaced."""
_ERASURE_POLL_SECONDS: Final = 0.1
FindErased = Callable[[Buffer], Awaitable[Set[int]]]
"""Returns the offsets of the records to erase from some batches."""


def retry_seconds(failures: int) -> float:
    """Returns the backoff after this many consecutive failures. The first is short, because erasures have deadlines."""
    return _RETRY_SECONDS[min(failures, len(_RETRY_SECONDS)) - 1]


@dataclass(frozen=True, slots=True)
class CleanerSettings:
    enabled: bool
    backoff: float
    """Seconds between checks for logs to compact."""
    memory_bytes: int
    """Memory for the keys of one run."""
    bytes_per_second: float
    """I/O limit for reads and writes combined."""

    @classmethod
    def of(cls, config: CleanerConfig) -> Self:
        return cls(
            enabled=config.log_cleaner_enable,
            backoff=config.log_cleaner_backoff_ms / 1000,
            memory_bytes=config.log_cleaner_dedupe_buffer_size,
            bytes_per_second=config.log_cleaner_io_max_bytes_per_second,
        )


@dataclass(slots=True)
class CleanerCounters:
    runs: int = 0
    bytes_freed: int = 0
    failures: int = 0


@dataclass(frozen=True, slots=True)
class CleanableLog:
    """A log that may be compacted up to `until`."""

    log: Log
    start: int
    """First offset that was never compacted."""
    until: int
    """End offset of the cleanable range, exclusive."""
    stable_offset: int
    ratio: float
    overdue: bool
    active: Segment
    """The active segment at the time of the check. A reset removes it, as does a truncation of the range."""
    precedes_snapshot: bool = False
    """True if the range ends before the load offset of a coordinator's log."""

    @property
    def is_outdated(self) -> bool:
        """True if the log cannot be compacted any more, or if other records may take the offsets of the range."""
        return not (self.log.may_replace(is_repair=False) and self.log.segments.has([self.active]))


def is_uncleanable(config: TopicConfig, age_ms: int, stored_ms: int, end: int, table_end_offset: int | None) -> bool:
    """Returns True if records before offset `end` must not be compacted yet.

    `table_end_offset` is the first offset that is not in the topic's Iceberg table, or None without a table. The wait
    for it counts `stored_ms`, the time since the records were written, because backfilled ones are old on arrival.
    """
    if table_end_offset is not None and end > table_end_offset and stored_ms < config.max_compaction_lag_ms:
        return True
    return config.min_compaction_lag_ms > max(age_ms, 0)


def due(
    log: Log, stable_offset: int, now_ms: int, table_end_offset: int | None = None, *, for_tombstones: bool = False
) -> CleanableLog | None:
    """Returns how far a log can be compacted now, or None. See `is_uncleanable` for `table_end_offset`."""
    config = log.config
    if not config.compacts or log.damaged is not None or log.failed is not None:
        return None

    start = max(min(log.index.compacted_until(), log.log_end_offset), log.local_start_offset)
    clean = 0
    dirty = 0
    oldest = now_ms
    until = start
    for segment in log.segments:
        if segment is log.segments.active or segment.next_offset > stable_offset:
            break
        newest_ms = aging_since(segment.newest_ms, segment.modified_ms, now_ms)
        if segment.next_offset <= start:
            clean += segment.size
            continue
        if is_uncleanable(
            config, now_ms - newest_ms, now_ms - segment.modified_ms, segment.next_offset, table_end_offset
        ):
            break
        dirty += segment.size
        oldest = min(oldest, segment.created_ms, newest_ms)
        until = segment.next_offset

    if not dirty and not for_tombstones:
        return None

    ratio = dirty / max(clean + dirty, 1)
    overdue = now_ms - oldest > config.max_compaction_lag_ms
    if not overdue and not for_tombstones and ratio < config.min_cleanable_dirty_ratio:
        return None
    return CleanableLog(log, start, until, stable_offset, ratio, overdue, log.segments.active)


async def add_to_key_map(
    keys: KeyMap, batch: memoryview, header: BatchHeader, start: int, aborted: AbortedBatches, in_thread: InThread
) -> None:
    """Adds a batch's keys to the key map, unless it is a control batch or aborted. Raises `ProtocolError`."""
    if header.is_control or not header.record_count or aborted.transaction_of(header) is not None:
        return
    if keys.must_pack:
        await in_thread(keys.pack)
    try:
        await inspect_content(batch, header, lambda content: keys.observe(content, header, start), in_thread)
    except TooLargeError:
        keys.has_skipped_records = True


async def compacted(
    compactor: Compactor, batch: memoryview, header: BatchHeader, in_thread: InThread
) -> Iterator[Buffer]:
    """Compacts one batch, and returns the output that is ready to be written. Raises `ProtocolError`."""
    retained: Buffer | None = batch
    if compactor.must_read(header):
        try:
            retained = await inspect_content(
                batch, header, lambda content: compactor.compacted(batch, header, content), in_thread
            )
        except TooLargeError:
            compactor.mark_skipped()
    return compactor.take(batch, header, retained)


class Cleaner:
    def __init__(
        self,
        settings: Callable[[], CleanerSettings],
        runtime: Runtime,
        logs: Callable[[], Sequence[Log]],
        high_watermark_of: Callable[[Log], int],
        unwritten: Callable[[Log], int | None],
        expirable_until: Callable[[Log], int],
    ) -> None:
        """Creates the cleaner.

        `settings` returns the current settings. See `RetentionLimits` for `unwritten`. `expirable_until` returns the
        offset from which another copy of the log may still need tombstones and markers.
        """
        self._expirable_until = expirable_until
        self._waiting: dict[Log, WaitingTombstones] = {}
        self._settings = settings
        self._clock = runtime.clock
        self._in_thread = runtime.in_thread
        self._logs = logs
        self._high_watermark_of = high_watermark_of
        self._table_end_offset = unwritten
        self.counters = CleanerCounters()
        self._throttler = IoThrottler(lambda: settings().bytes_per_second)
        self._retry_at: dict[tuple[UUID, int], float] = {}
        """Time of the next attempt for each log whose compaction failed."""
        self._failures: dict[Log, int] = {}
        self._load_offsets: dict[Log, int] = {}
        """The load offsets of the coordinators' logs that had dirty segments at the last scan."""
        self._locks: WeakValueDictionary[Log, asyncio.Lock] = WeakValueDictionary()
        """Held while a log is rewritten, because compaction and an erasure would use the same temporary file."""

    @property
    def set_aside(self) -> int:
        """The number of logs that failed to compact, and are waiting for a retry."""
        now = self._clock.monotonic()
        return sum(until > now for until in self._retry_at.values())

    def max_dirty_percent(self) -> float:
        """The highest dirty ratio among the logs that are due, or 0 if none is."""
        return 100.0 * max((work.ratio for log in self._logs() if (work := self._due(log)) is not None), default=0.0)

    async def run(self) -> None:
        """Compacts logs as they become due, until the broker stops."""
        while True:
            await self._back_off()
            while (work := await self._dirtiest()) is not None and await self.clean(work):
                pass

    async def _back_off(self) -> None:
        """Sleeps while rereading the settings, so that an excessive backoff can be corrected."""
        started_at = self._clock.monotonic()
        while True:
            remaining = started_at + max(self._settings().backoff, _MIN_BACKOFF_SECONDS) - self._clock.monotonic()
            if remaining <= 0:
                return
            await sleep(min(remaining, _MAX_SLEEP_SECONDS))

    async def _dirtiest(self) -> CleanableLog | None:
        self._waiting = {log: waiting for log, waiting in self._waiting.items() if not log.closed}
        self._failures = {log: count for log, count in self._failures.items() if not log.closed}
        await self._find_load_offsets()
        found: list[CleanableLog] = []
        async for log in cooperatively(self._logs()):
            if log.config.compacts and not log.closed:
                with confined_to(log, "the compaction check"):
                    if (work := self._due(log)) is not None:
                        found.append(work)
            else:
                log.maintenance_faults.pop("compaction", None)
        return max(found, key=lambda work: (work.overdue, work.ratio), default=None)

    async def _find_load_offsets(self) -> None:
        self._load_offsets = {}
        async for log in cooperatively(self._logs()):
            if log.topic in SNAPSHOT_TOPICS and not log.closed:
                with confined_to(log, "the snapshot search"):
                    try:
                        if self._due_below(log, self._stable_offset(log)):
                            self._load_offsets[log] = await self._load_offset(log)
                    except (ApiError, ProtocolError) as error:
                        self._record_failure(log, error)

    async def _load_offset(self, log: Log) -> int:
        """Returns the start of the latest snapshot that a `read_committed` consumer can read completely."""
        return (await find_replay_range(log, self._stable_offset(log))).load_offset

    def _stable_offset(self, log: Log) -> int:
        return log.last_stable_offset(self._high_watermark_of(log))

    def _due(self, log: Log) -> CleanableLog | None:
        if not log.config.compacts:
            return None
        if log.topic not in SNAPSHOT_TOPICS:
            return self._due_below(log, self._stable_offset(log)) if self._settings().enabled else None
        work = self._due_below(log, self._load_offsets.get(log, 0))
        return None if work is None else replace(work, precedes_snapshot=True)

    def _due_below(self, log: Log, stable_offset: int) -> CleanableLog | None:
        if self._clock.in_doubt:  # tombstones expire by age
            return None
        now = self._clock.monotonic()
        if self._retry_at.get((log.topic_id, log.partition), now) > now:
            return None

        waiting = self._waiting.get(log)
        now_ms = self._clock.wall_ms()
        for_tombstones = waiting is not None and waiting.are_due(self._expirable_until(log), now_ms)
        return due(log, stable_offset, now_ms, self._table_end_offset(log), for_tombstones=for_tombstones)

    async def clean(self, work: CleanableLog) -> bool:
        """Compacts one log once. On failure, it logs the reason, schedules a retry and returns False."""
        async with self._locks.setdefault(work.log, asyncio.Lock()):
            return await self._clean(work)

    async def erase(self, log: Log, find: FindErased) -> None:
        """Rewrites the segments in which `find` finds records, including the active one.

        Raises `ApiError`, `DamagedError`, `ProtocolError`, `OSError`.
        """
        async with self._locks.setdefault(log, asyncio.Lock()):
            await log.make_stable()
            end = log.log_end_offset
            erased_until = 0
            while erased_until < end and (
                segment := next((later for later in log.segments.all if later.next_offset > erased_until), None)
            ):
                next_offset = segment.next_offset
                try:
                    await self._erase_from(log, segment, find)
                except ReadInvalidatedError, ValueError:
                    if log.closed or log.segments.has([segment]):  # otherwise retention has deleted it
                        raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log} was truncated or closed") from None
                erased_until = next_offset

    async def _erase_from(self, log: Log, segment: Segment, find: FindErased) -> None:
        truncations = segment.truncations
        offsets: set[int] = set()
        chunk = bytearray()
        async for batch, _ in batches(log, segment, self._throttler):
            chunk += batch
            if len(chunk) >= _WRITE_BUFFER_BYTES:
                offsets |= await find(bytes(chunk))
                chunk.clear()
        offsets |= await find(bytes(chunk))
        if not offsets:
            return

        await log.bounds.record_compaction()
        deadline = self._clock.monotonic() + _ERASURE_WAIT_SECONDS
        while True:
            if segment.truncations != truncations or not log.segments.has([segment]):
                raise ReadInvalidatedError
            if segment is log.segments.active:
                log.roll()
            if not (obstacle := self._why_not_replaceable(log, segment)):
                await log.replacement.reindex_swapped(log.config.index_interval_bytes)
                if await self._compact(log, [segment], Rules.for_erasure(offsets, log.producers.last_offsets()), set()):
                    log_.info("%s: erased %d records from the segment at %d", log, len(offsets), segment.base_offset)
                    return
            if self._clock.monotonic() >= deadline:
                raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"{log} {obstacle or 'is busy with an upload or fsync'}")
            await sleep(_ERASURE_POLL_SECONDS)

    def _why_not_replaceable(self, log: Log, segment: Segment) -> str | None:
        if not log.is_steady() or segment is log.segments.active:
            return "is damaged, or cannot be written"
        if segment.next_offset > self._stable_offset(log):
            return "has an open transaction, or records that are not replicated yet"
        return None

    async def _clean(self, work: CleanableLog) -> bool:
        log = work.log
        before = work.log.size_bytes
        local_start = log.local_start_offset
        try:
            await log.replacement.reindex_swapped(log.config.index_interval_bytes)
            keys, until = await self._build_key_map(work)
            emptied = await self._emptied_segments(log, until)
            if work.is_outdated:
                return False
            rules = self._rules(work, keys, until)

            runs = self._group_segments(log, until, emptied)
            if work.precedes_snapshot and not await self._sync_snapshot(log, until):
                return False

            unfinished: set[int] = set()
            for run in runs:
                if not await self._compact(log, run, rules, unfinished):
                    return False  # otherwise, a later tombstone could be removed before the records that it deletes

            if work.is_outdated:
                return False  # no later run would map the keys of the new records
            log.index.mark_compacted(until)
            if log.config.remote_storage_enable:
                self._waiting[log] = rules.tally.waiting
            else:
                self._waiting.pop(log, None)
                log.index.mark_tombstones(rules.tally)
        except ReadInvalidatedError:
            return False
        except (ApiError, DamagedError, ProtocolError, OSError) as error:
            self._record_failure(log, error)
            return False
        except Exception as error:  # noqa: BLE001 - the event loop logs it
            if isinstance(error, ValueError) and (work.is_outdated or log.local_start_offset != local_start):
                return False  # a segment's file was closed meanwhile
            record_fault(log, "compaction", error)
            self._record_failure(log, error)
            return False

        self._failures.pop(log, None)
        log.maintenance_faults.pop("compaction", None)
        self.counters.runs += 1
        self.counters.bytes_freed += max(before - log.size_bytes, 0)
        log_.info("%s: compacted up to offset %d: the log is now %d bytes (was %d)", log, until, log.size_bytes, before)
        return True

    def _record_failure(self, log: Log, error: Exception) -> None:
        self.counters.failures += 1
        self._failures[log] = self._failures.get(log, 0) + 1
        backoff = retry_seconds(self._failures[log])
        self._retry_at[log.topic_id, log.partition] = self._clock.monotonic() + backoff
        log_.error("%s: compaction failed, retrying in %d s: %s", log, backoff, error)

    async def _sync_snapshot(self, log: Log, until: int) -> bool:
        """Fsyncs the snapshot that replaces the records below `until`, so that a power failure cannot lose both.

        Returns False if the log was reset after the scan, and no longer has such a snapshot.
        """
        if await self._load_offset(log) < until:
            return False
        await log.make_stable()
        return True

    async def _build_key_map(self, work: CleanableLog) -> tuple[KeyMap, int]:
        """Builds the key map of the dirty records. Returns it, and the offset at which its memory limit was reached."""
        keys = KeyMap(self._settings().memory_bytes)
        for segment in work.log.segments.all[:]:
            if segment.next_offset <= work.start or segment.next_offset > work.until:
                continue
            aborted = _aborted_in(work.log, [segment])
            async for batch, header in batches(work.log, segment, self._throttler):
                if header.last_offset < work.start:
                    continue
                if not keys.has_room_for(header):
                    return keys, header.base_offset
                await add_to_key_map(keys, batch, header, work.start, aborted, self._in_thread)
                if keys.full_at is not None:
                    return keys, keys.full_at
        return keys, work.until

    async def _emptied_segments(self, log: Log, until: int) -> set[int]:
        """Returns the base offsets of the closed segments that have neither timestamps nor records."""
        emptied: set[int] = set()
        for segment in log.segments.all[:-1]:
            if segment.base_offset < until and segment.max_timestamp <= 0:
                async for _, header in batches(log, segment, self._throttler):
                    if header.record_count:
                        break
                else:
                    emptied.add(segment.base_offset)
        return emptied

    def _group_segments(self, log: Log, until: int, emptied: Set[int]) -> list[list[Segment]]:
        """Groups the segments into runs, each of which is merged into one segment."""
        runs: list[list[Segment]] = []
        size = 0
        newest = log.segments[0]  # the segment that determines the age of the last run
        for segment in log.segments.all[:]:
            if segment.base_offset >= until or segment is log.segments.active:
                break
            fits = runs and size + segment.size <= log.config.max_segment_bytes
            fits = fits and _may_merge(log.config, newest, segment, emptied, self._clock.wall_ms())
            if fits and segment.next_offset - runs[-1][0].base_offset <= MAX_OFFSET_DELTA:
                runs[-1].append(segment)
                size += segment.size
                newest = newest if segment.base_offset in emptied else segment
            else:
                runs.append([segment])
                size = segment.size
                newest = segment
        return runs

    def _rules(self, work: CleanableLog, keys: KeyMap, until: int) -> Rules:
        log = work.log
        return Rules(
            newest=keys,
            until=until,
            now_ms=self._clock.wall_ms(),
            delete_retention_ms=log.config.delete_retention_ms,
            dated_from=until,
            dated_until=min(self._expirable_until(log), until),
            producer_last_offsets=log.producers.last_offsets(),
            epochs_without_batches=log.producers.epochs_without_batches(),
            stable_end=work.stable_offset,
            tombstones_kept_from=tombstones_kept_from(log, self._table_end_offset(log)),
            keeps_markers=log.config.remote_storage_enable,
            precedes_snapshot=work.precedes_snapshot,
        )

    async def _compact(self, log: Log, run: Sequence[Segment], rules: Rules, unfinished: set[int]) -> bool:
        """Compacts one run. Returns False if its segments have changed, or cannot be replaced now."""
        compactor = Compactor(rules, run[0].base_offset, log.epochs.within, _aborted_in(log, run), unfinished)
        new = log.replacement.begin(run)
        try:
            await self._write(log, run, compactor, new)
            if len(run) == 1 and not compactor.changed:
                log.replacement.drop(new)
                log.forget_aborted(compactor.expired_aborts)
                return True
            await new.segment.file.sync()
            if not await self._record_expiry(log, compactor.expired_until):
                log.replacement.drop(new)
                return False
        except BaseException:
            log.replacement.drop(new)
            raise

        log.index.forget_aborted(compactor.removed_abort_markers)  # again, because a reopened store may restore them
        swapped = await log.replacement.swap(run, new)
        if swapped:
            log.forget_aborted(compactor.expired_aborts)
        return swapped

    async def _record_expiry(self, log: Log, until: int) -> bool:
        """Records removed tombstones and markers for `LeaderChecks`. Returns False if they must stay after all.

        A replica that was assigned during the run may have asked before, so the replicas are checked afterward.
        """
        if not until:
            return True
        await log.bounds.record_expiry(until)
        return until <= self._expirable_until(log)

    async def _write(self, log: Log, run: Sequence[Segment], compactor: Compactor, new: Replacement) -> None:
        buffered: list[Buffer] = []
        size = 0
        async for batch in self._retained_batches(log, run, compactor):
            new.record_batch(read_header(batch), log.index, log.config.index_interval_bytes)
            buffered.append(batch)
            size += len(batch)
            if size >= _WRITE_BUFFER_BYTES:
                await self._flush(log, new, buffered, size)
                buffered = []
                size = 0

        await self._flush(log, new, buffered, size)
        if new.segment.next_offset != run[-1].next_offset:
            raise ProtocolError(f"{log}: offsets from {new.segment.next_offset} on would be lost")

    async def _retained_batches(self, log: Log, run: Sequence[Segment], compactor: Compactor) -> AsyncIterator[Buffer]:
        for segment in run:
            async for batch, header in batches(log, segment, self._throttler):
                for retained in await compacted(compactor, batch, header, self._in_thread):
                    yield retained
        for retained in compactor.finish():
            yield retained

    async def _flush(self, log: Log, new: Replacement, buffered: list[Buffer], size: int) -> None:
        if buffered:
            await log.replacement.write(new, buffered)
            await self._throttler.throttle(size)


def _may_merge(config: TopicConfig, first: Segment, second: Segment, emptied: Set[int], now_ms: int) -> bool:
    """An emptied segment takes the age of any with timestamps. Records without timestamps must keep their own age."""
    if must_stay_apart(config, max(first.max_timestamp, second.max_timestamp), now_ms):
        return False
    if expires_by_age(config) and (first.max_timestamp > 0) != (second.max_timestamp > 0):
        return first.base_offset in emptied or second.base_offset in emptied
    return expire_together(config, first.newest_ms, second.newest_ms)


def _aborted_in(log: Log, run: Sequence[Segment]) -> AbortedBatches:
    return AbortedBatches(log.aborted_transactions(run[0].base_offset, run[-1].next_offset))
