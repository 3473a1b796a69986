"""The log of one partition replica, which assigns offsets to batches and buffers them in its tail.

    log_start_offset <= local_start_offset <= durable_offset <= servable_offset <= log_end_offset
      first record kept   first one on disk     may count toward   in a segment, or     next record
                                                the high watermark in the write-ahead log

Records below `local_start_offset` are in the cloud tier. Without a tier there are none.

A leader appends with `append_batch`, and a follower with `append_replicated`. The log's components do everything else:

    flusher      writes batches to files, and decides when they are durable
    reader       finds batches in the tail and in the segments
    start        advances `log_start_offset`, and drops segments
    truncation   moves the log end back
    replacement  swaps segments for compacted or repaired ones
    checkpoints  save the next startup from reading the log
    bounds       record where the log starts and ends, so that missing files are detected
    damage       records corruption and its repair

The `LogOwner` is notified of each step.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.storage.files.directories import PartitionDirectory
from sprawl.storage.files.log_bounds import BoundsFile, LogBounds
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.bounds import RecordedBounds
from sprawl.storage.log.checkpoints import LogCheckpoints
from sprawl.storage.log.damage import LogDamage
from sprawl.storage.log.flusher import DISK_FULL, LogFlusher
from sprawl.storage.log.log_reader import LogReader
from sprawl.storage.log.log_start import LogStart
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.reading import LogFiles
from sprawl.storage.log.segment_replacement import SegmentReplacement
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.tail import MemoryBudget, Tail
from sprawl.storage.log.truncation import Truncation
from sprawl.storage.log.write_ahead import WriteAheadLog
from sprawl.storage.log.writing import LogWriter
from sprawl_protocol.batches import CONTROL, stamped
from sprawl_protocol.buffers import cut, writable
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import BatchHeader, newest_timestamp, stamp_log_append_time
from sprawl_protocol.transaction_markers import read_marker

log_ = logging.getLogger("sprawl.storage.log")

_NO_TIMESTAMP: Final = -1


def _ignore(*_: object) -> None:
    pass


class LogOwner:
    """Receives a log's events, each in the event loop iteration in which it happened."""

    def log_advanced(self) -> None:
        """`Log.durable_offset` has advanced, or the log has failed."""

    def log_written(self) -> None:
        """Records were written and are available to followers, but are not durable yet."""

    def log_rejected(self, first_offset: int, reason: ApiError) -> None:
        """The log rolled back all records from `first_offset` onward, because the disk is full."""

    def log_damaged(self) -> None:
        """A read has found new damage."""

    def log_changed(self) -> None:
        """Other replicated state has changed: the log start, the log end without an append, damage, or disk space."""


class LogCallbacks(LogOwner):
    """An adapter for an owner that is not compiled, and therefore cannot inherit from `LogOwner`."""

    def __init__(
        self, advanced: Callable[[], None] = _ignore, rejected: Callable[[int, ApiError], None] = _ignore
    ) -> None:
        self._advanced = advanced
        self._rejected = rejected

    def log_advanced(self) -> None:
        self._advanced()

    def log_rejected(self, first_offset: int, reason: ApiError) -> None:
        self._rejected(first_offset, reason)


@dataclass(slots=True)
class AppendInfo:
    base_offset: int
    last_offset: int
    log_append_time_ms: int
    """The broker's append time, or -1 if the topic uses CreateTime."""


class Log:
    """An open log. `LogManager.open` builds it from the recovered state."""

    __slots__ = (
        "__weakref__",
        "_clock",
        "_on_full_or_failed",
        "_state",
        "_sync",
        "_writer",
        "aborted",
        "bounds",
        "checkpoints",
        "closed",
        "config",
        "damage",
        "damaged",
        "damaged_from",
        "damaged_segments",
        "directory",
        "durable_offset",
        "epochs",
        "failed",
        "fillers_until",
        "flusher",
        "full",
        "generation",
        "high_watermark",
        "index",
        "log_end_offset",
        "log_start_offset",
        "maintenance_faults",
        "make_room",
        "may_use_reserve",
        "owner",
        "partition",
        "producers",
        "reader",
        "replacement",
        "retention_hold_offset",
        "round",
        "rules",
        "segments",
        "start",
        "stored_start_offset",
        "tail",
        "topic",
        "topic_id",
        "truncation",
        "volume",
        "was_opened_damaged",
    )

    def __init__(
        self,
        directory: PartitionDirectory,
        config: TopicConfig,
        state: LogState,
        *,
        bounds: LogBounds,
        bounds_file: BoundsFile | None,
        damaged: str | None,
        budget: MemoryBudget,
        roll_jitter_ms: int,
        full: bool,
        make_room: Callable[[], bool],
        may_use_reserve: Callable[[], bool],
        on_full_or_failed: Callable[[Log], None],
        page_cache_id: str | None,
        write_ahead: WriteAheadLog,
    ) -> None:
        """Assembles the log's components.

        `make_room` releases the disk reserve, and returns False if there is none. `may_use_reserve` returns True if
        this log may write to a full disk, because some of its records free space. `on_full_or_failed` is called when
        the log becomes `full` or `failed`. See `LogIndex.mark_written` for `page_cache_id`, which is None if the system
        has no boot ID.
        """
        self.topic_id = directory.topic_id
        self.topic = directory.topic
        self.partition = directory.partition
        self.directory = directory.path
        self.config = config
        self.rules = config.append_rules

        segments = state.segments
        self.segments = segments
        self.index = state.index
        self.epochs = state.epochs
        self.retention_hold_offset: int | None = 0
        """First offset that a group in `sprawl.retention.wait.groups` has not consumed; None if disk space is low."""
        self.producers = state.producers
        self.aborted = state.aborted
        self.log_start_offset = min(bounds.start, segments.active.next_offset)  # a damaged log may end earlier
        self.stored_start_offset = self.log_start_offset
        """The log start offset on stable storage. It trails `log_start_offset` by one fsync."""

        self.damaged = damaged
        """Description of the damage, or None if the log is intact. A damaged log rejects appends."""
        self.damaged_from = segments.active.next_offset if damaged is not None else -1
        """First damaged offset; -1 for an undamaged log."""
        self.damaged_segments: set[int] = set()
        """Base offsets of the segments in which damage was found since the log was opened."""
        self.was_opened_damaged = damaged is not None
        """True if the log was already damaged when it was opened.

        Either the segments after the damage are not open, or the last batches have an impossible leader epoch.
        """
        self.failed: str | None = None
        """Why the log is unusable until the broker restarts, or None if it has not failed."""
        self.full = full
        """True while the disk is full. The log then rejects appends, unless it `may_use_reserve`."""
        self.closed = False
        self.maintenance_faults: dict[str, str] = {}
        """The type of the exception with which each kind of background work has last failed (`cleanup/faults.py`)."""

        end = segments.active.next_offset
        self.log_end_offset = end
        self.durable_offset = end
        self.fillers_until = 0
        """End of the last empty batch that was appended since the log was opened. Later records in memory have none."""
        self.high_watermark = 0
        """End of the records that are known to be committed. The log's replica raises it, and the log stores it."""

        self.owner = LogOwner()
        """Receives the log's events. The log's single owner assigns itself here."""
        self.round = write_ahead.round
        self.volume = write_ahead.volume
        self.may_use_reserve = may_use_reserve
        self.make_room = make_room
        self._on_full_or_failed = on_full_or_failed
        self._state = state
        self._clock = state.clock

        self.tail = Tail(budget, lambda: self.flusher.write_for_eviction(), end)
        log_files = LogFiles(segments, state.index, state.epochs, state.in_thread)
        sync = LogSync(
            state,
            lambda: self.checkpoints.checkpoint_callback_if_due(),
            lambda offset: self.flusher.became_stable(offset),
            self._on_sync_error,
        )
        self._sync = sync
        writer = LogWriter(state, self.tail, sync, roll_jitter_ms, log_files.recent)
        self._writer = writer
        self.flusher: LogFlusher = LogFlusher(self, writer, sync, write_ahead, budget)
        self.generation = write_ahead.generation_of(directory, state.disk, self.flusher.sync_logged)
        self.reader = LogReader(self, state, self.tail, log_files)
        self.start = LogStart(self, state, log_files, sync)
        self.truncation = Truncation(self, state, log_files, sync, writer)
        self.replacement = SegmentReplacement(self, state, log_files, self.tail, sync)
        self.checkpoints: LogCheckpoints = LogCheckpoints(self, sync, writer, page_cache_id)
        self.damage = LogDamage(self, state, sync)
        self.bounds: RecordedBounds = RecordedBounds(self, sync, bounds, bounds_file)

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"

    @property
    def location(self) -> PartitionDirectory:
        return PartitionDirectory(self.topic_id, self.topic, self.partition, self.directory)

    @property
    def size_bytes(self) -> int:
        return self.segments.size_bytes + self.tail.logged_bytes

    @property
    def local_start_offset(self) -> int:
        """Returns the offset of the first record on this broker's disk."""
        return max(self.log_start_offset, self.segments.all[0].base_offset)

    @property
    def written_offset(self) -> int:
        """Returns the end offset of the segments."""
        return self.tail.written_offset

    @property
    def servable_offset(self) -> int:
        """The end of the records that followers may have fetched, which a full disk therefore never rolls back."""
        return self.log_end_offset if self.flusher.durability is Durability.MEMORY else self.tail.logged_offset

    @property
    def last_epoch(self) -> int:
        """The leader epoch of the last record, or -1 if there is none or it is unknown."""
        return self.epochs.epoch_of(self.log_end_offset - 1) if self.log_end_offset > self.log_start_offset else -1

    def last_stable_offset(self, high_watermark: int) -> int:
        """Returns the offset below which every record is committed and every transaction is decided (KIP-98)."""
        unstable = self.producers.unstable.first_offset
        if unstable is None or unstable >= high_watermark:
            return high_watermark
        return max(unstable, self.log_start_offset)

    def transactions_replicated(self, high_watermark: int) -> None:
        """Marks the transactions whose markers are below `high_watermark` as final."""
        self.producers.unstable.replicated(high_watermark)

    def aborted_transactions(self, start: int, end: int) -> list[TransactionIndexEntry]:
        """Returns the aborted transactions that have offsets from `start` up to `end`, exclusive."""
        return self.aborted.overlapping(start, end)

    def forget_aborted(self, transactions: Iterable[TransactionIndexEntry]) -> None:
        """Drops aborted transactions whose records compaction has removed. They must be in marker order."""
        # The log may have been truncated since the scan, and have other transactions at these offsets.
        markers = [
            transaction.last_offset
            for transaction in transactions
            if self.aborted.ended_at(transaction.last_offset) == transaction
        ]
        self.aborted.forget(markers)
        self.index.forget_aborted(markers)

    # -- appending ------------------------------------------------------------------------------------------

    def append(
        self, buffer: memoryview, batches: list[tuple[int, BatchHeader]], leader_epoch: int, now_ms: int
    ) -> AppendInfo:
        """Appends several batches, as `append_batch` does."""
        first = self.log_end_offset
        for pos, header in batches:
            self.append_batch(buffer[pos : pos + header.size], header, leader_epoch, now_ms)
        return AppendInfo(first, self.log_end_offset - 1, now_ms if self.config.log_append_time else _NO_TIMESTAMP)

    def append_batch(
        self, batch: Buffer, header: BatchHeader, leader_epoch: int, now_ms: int, last_seen_ms: int | None = None
    ) -> None:
        """Assigns offsets to a validated batch and its `header`. It may modify `batch`, and keep a reference to it.

        `now_ms` is needed for LogAppendTime topics. `last_seen_ms` is the clock's `expiry_ms`, if the caller has read
        it once for the whole request.

        Raises `ApiError` with KAFKA_STORAGE_ERROR, leaving the log unchanged, if it cannot accept records now. The same
        error is raised if the log has records of a newer epoch, because either they are corrupt or this leader has been
        replaced.
        """
        self.check_appendable()

        offset = self.log_end_offset
        if leader_epoch != (latest := self.epochs.latest):
            if leader_epoch < latest:
                message = f"{self} has records of leader epoch {latest}, and rejects records of epoch {leader_epoch}"
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, message)
            self.epochs.assign(leader_epoch, offset)

        if self.rules.log_append_time:
            batch = writable(batch)
            stamp_log_append_time(batch, 0, header, now_ms)
        header.base_offset = offset
        header.partition_leader_epoch = leader_epoch
        self._add_to_tail(stamped(batch, offset, leader_epoch), header, last_seen_ms)

    def append_replicated(
        self,
        buffer: Buffer,
        batches: list[tuple[int, BatchHeader]],
        *,
        after_gap: bool = False,
        last_seen_ms: int | None = None,
    ) -> None:
        """Appends a leader's batches, which the caller has verified, with their offsets, epochs and timestamps.

        It keeps a reference to `buffer`. The first batch must start at the log end, or later with `after_gap`. The
        others may also follow gaps, which compaction leaves.

        Raises `ValueError` if the batches do not fit, `ProtocolError` for an unreadable transaction marker, and
        `ApiError` like `append_batch`. The log is then unchanged.
        """
        self.check_appendable()

        expected_offset = self.log_end_offset
        epoch = self.last_epoch
        allows_gap = after_gap
        for pos, header in batches:
            if header.max_timestamp < header.base_timestamp:
                header.max_timestamp = newest_timestamp(buffer, pos, header)
            if header.partition_leader_epoch < epoch:
                reason = f"a batch of leader epoch {header.partition_leader_epoch} cannot follow one of epoch {epoch}"
                raise ValueError(f"{self}: {reason}")
            if header.base_offset != expected_offset and not (allows_gap and header.base_offset > expected_offset):
                reason = f"a batch at offset {header.base_offset} is out of sequence"
                raise ValueError(f"{self}: {reason}; the next offset is {expected_offset}")
            if header.attributes & CONTROL and header.producer_id >= 0:
                read_marker(buffer, pos, header)
            expected_offset = header.next_offset
            epoch = header.partition_leader_epoch
            allows_gap = True

        for pos, header in batches:
            if header.base_offset != self.log_end_offset:
                self.flusher.writes_directly = True  # only a checkpoint confirms a gap (`syncing.py`)
            self.epochs.assign(header.partition_leader_epoch, header.base_offset)
            self._add_to_tail(cut(buffer, pos, pos + header.size), header, last_seen_ms)

    def _add_to_tail(self, batch: Buffer, header: BatchHeader, last_seen_ms: int | None) -> None:
        end = header.base_offset + header.last_offset_delta + 1
        self.log_end_offset = end
        self.tail.append(header.base_offset, end, header.max_timestamp, batch)
        if not header.record_count:
            self.fillers_until = end

        if header.producer_id >= 0:
            if last_seen_ms is None:
                # A timestamp from a wrong clock would expire the producer as soon as the clock is corrected.
                last_seen_ms = self._clock.expiry_ms()
            if not header.attributes & CONTROL:
                self.producers.update(header, last_seen_ms)
            elif (aborted := self.producers.observe(header, batch, 0, last_seen_ms)) is not None:
                self.aborted.add(aborted)

        self.checkpoints.is_outdated = True
        self.flusher.schedule(header.size)

    def mark_durable(self, end: int) -> None:
        """Sets `durable_offset`, which has no other writer. It decreases only together with the log end."""
        assert min(self.durable_offset, self.log_end_offset) <= end <= self.log_end_offset, f"{self}: durable at {end}"
        self.durable_offset = end

    def write_pending(self) -> None:
        """Writes all records that are not in the segments yet."""
        self.flusher.write_pending()

    async def make_stable(self) -> None:
        """Waits until everything appended so far is on stable storage. Raises `ApiError`."""
        await self.flusher.make_stable()

    def write_index(self) -> None:
        self._writer.write_index()

    def roll(self) -> None:
        """Rolls a new segment, unless the active one is empty or cannot be written now. Raises `ApiError`."""
        self.write_pending()
        if self.is_steady() and not self.segments.active.is_empty and not self.tail.logged_bytes:
            self.checkpoints.is_outdated = True
            try:
                self._writer.roll()
                self._writer.write_index()  # an upload of the closed segment needs the producer states at its end
            except OSError as error:
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: cannot create a new segment: {error}") from None

    def apply_config(self, config: TopicConfig) -> None:
        self.config = config
        self.rules = config.append_rules
        self.flusher.config_changed()
        self.bounds.observe()

    # -- rollback and truncation ----------------------------------------------------------------------------

    def drop_unwritten(self, offset: int) -> None:
        """Drops the batches that are only in memory, starting with the first that ends after `offset`."""
        end = self.tail.drop_unlogged(offset)
        if end is not None:
            self.epochs.truncate_end(end)
            self.producers.roll_back(end)
            self.aborted.truncate(end)
            self._move_end(end)

    def end_at(self, offset: int, producers: ProducerStates) -> None:
        """Updates the in-memory state after a truncation to `offset`.

        `producers` has the producer states at that offset.
        """
        self.epochs.truncate_end(offset)
        self.producers.restore(producers)
        self.aborted.truncate(offset)
        self.tail.truncate(offset)
        self._sync.truncated(offset)
        self._on_truncated(offset)

    def begin_at(self, offset: int, start: int) -> None:
        """Updates the in-memory state after a reset to `offset`.

        Records from `start` up to there are in the cloud tier.
        """
        self.epochs.truncate_end(0)
        self.producers.clear()
        self.aborted.clear()
        self.tail.begin_at(offset)
        self._sync.reset(offset)

        self.log_start_offset = start
        self.stored_start_offset = start
        self.damage.emptied(offset)
        self._on_truncated(offset)
        self.damage.truncated(offset)
        self.mark_durable(offset)

    def _on_truncated(self, offset: int) -> None:
        self._move_end(offset)
        self.high_watermark = min(self.high_watermark, offset)
        self.checkpoints.is_outdated = True
        self.flusher.truncated()

    def _move_end(self, end: int) -> None:
        self.log_end_offset = end
        self.mark_durable(min(self.durable_offset, end))

    def truncated(self) -> None:
        self.owner.log_changed()
        self.owner.log_advanced()

    # -- health ---------------------------------------------------------------------------------------------

    def is_steady(self) -> bool:
        """Returns True if the log has not failed, is not damaged, and is not being truncated."""
        return self.failed is None and self.damaged is None and self.truncation.running is None

    def check_appendable(self) -> None:
        """Checks that the log accepts appends now. Raises `ApiError`."""
        if self.failed is not None or self.closed:
            self.check_usable()
        if self.damaged is not None:
            raise ApiError(
                ErrorCode.KAFKA_STORAGE_ERROR,
                f"{self} is damaged and rejects records until it is repaired: {self.damaged}",
            )
        if self.truncation.running is not None:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self} is being truncated: retry")
        if self.full and not self.may_use_reserve():
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {DISK_FULL}")

    def check_usable(self) -> None:
        """Checks that the log is open and has not failed. Raises `ApiError`."""
        if self.failed is not None or self.closed:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {self.failed or 'the log is closed'}")

    def may_replace(self, *, is_repair: bool) -> bool:
        """Returns whether segments may be replaced now. A damaged log allows only a replacement that repairs it."""
        if self.closed or self.failed is not None or self.truncation.running is not None:
            return False
        return self.damaged is None or is_repair

    def mark_full(self) -> None:
        """Records that the disk is full, so that the log rejects appends."""
        self.full = True
        self._on_full_or_failed(self)
        self.owner.log_changed()

    def fail(self, reason: str) -> None:
        """Fails the log permanently, because the state of its files is unknown."""
        self.failed = reason
        self.index.forget_written()
        log_.critical("%s: %s", self, reason)
        self.owner.log_advanced()
        self._on_full_or_failed(self)

    def _on_sync_error(self, error: BaseException) -> None:
        if not self.closed:
            self.fail(f"sync failed, so the disk may lack any unsynced record: {error}")

    def close(self) -> None:
        """Releases all resources. Call `checkpoints.sync_and_store` first, so that a restart has nothing to read."""
        self.closed = True
        self.owner = LogOwner()
        self._sync.close()
        self.truncation.close()
        self.generation.close()
        self.start.close()
        self.tail.clear()
        self.segments.close()

    async def until_closed(self) -> None:
        """Waits until no thread is using the closed log's directory."""
        await self._state.disk.ended()
