"""The log of one partition replica, which assigns offsets to batches and buffers them in its tail.

    log_start_offset <= local_start_offset <= durable_offset <= servable_offset <= log_end_offset
      first record kept   first one on disk     may count toward   in a segment, or     next record
                                                the high watermark in the write-ahead log

Records below `local_start_offset` are in the cloud tier. Without a tier there are none.

A leader appends with `append_batch`, and a follower with `append_replicated`. The log's components do everything else.
Each uses the `LogCore`, and only the components above it in this list:

    flusher      writes batches to files, and decides when they are durable
    bounds       record where the log starts and ends, so that missing files are detected
    damage       records corruption and its repair
    reader       finds batches in the tail and in the segments
    start        advances `log_start_offset`, and drops segments
    checkpoints  save the next startup from reading the log
    replacement  swaps segments for compacted or repaired ones
    truncation   moves the log end back

The `LogOwner` is notified of each step.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from sprawl.base.config.topics import Durability, TopicConfig
from sprawl.storage.files.directories import PartitionDirectory
from sprawl.storage.files.log_bounds import BoundsFile, LogBounds
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.bounds import RecordedBounds
from sprawl.storage.log.checkpoints import LogCheckpoints
from sprawl.storage.log.damage import LogDamage
from sprawl.storage.log.flusher import DISK_FULL, LogFlusher
from sprawl.storage.log.log_core import LogCore, LogOwner
from sprawl.storage.log.log_reader import LogReader
from sprawl.storage.log.log_start import LogStart
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.reading import LogFiles
from sprawl.storage.log.repair_copies import RepairCopies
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

_NO_TIMESTAMP: Final = -1


def _ignore(*_: object) -> None:
    pass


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


class Log(LogCore):
    """An open log. `LogManager.open` builds it from the recovered state."""

    __slots__ = (
        "__weakref__",
        "_clock",
        "_state",
        "_sync",
        "_writer",
        "bounds",
        "checkpoints",
        "damage",
        "flusher",
        "reader",
        "replacement",
        "round",
        "start",
        "truncation",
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
        segments = state.segments
        super().__init__(
            directory,
            config,
            state,
            bounds=bounds,
            damaged=damaged,
            full=full,
            tail=Tail(budget, lambda: self.flusher.write_for_eviction(), segments.active.next_offset),
            volume=write_ahead.volume,
            generation=write_ahead.generation_of(directory, state.disk, lambda: self.flusher.sync_logged()),
            make_room=make_room,
            may_use_reserve=may_use_reserve,
            on_full_or_failed=lambda: on_full_or_failed(self),
        )
        self.round = write_ahead.round
        self._state = state
        self._clock = state.clock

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
        flusher = LogFlusher(
            self,
            writer,
            sync,
            write_ahead,
            budget,
            on_written=lambda: self.checkpoints.mark_written_if_due(),
            restore_directory=lambda: self.damage.restore_directory(),
        )
        self.flusher: LogFlusher = flusher
        self.bounds: RecordedBounds = RecordedBounds(self, flusher, sync, bounds, bounds_file)
        self.damage = LogDamage(self, state, sync, writer, self.bounds, RepairCopies(self, state, flusher))
        self.reader = LogReader(self, state, log_files, flusher, self.damage)
        self.start = LogStart(self, state, log_files, sync, flusher, self.bounds, self.damage)
        self.checkpoints: LogCheckpoints = LogCheckpoints(self, sync, writer, flusher, self.start, page_cache_id)
        self.replacement = SegmentReplacement(self, state, log_files, sync, writer, self.damage)
        self.truncation = Truncation(
            self, state, log_files, sync, writer, flusher, self.bounds, self.damage, self.reader, self.checkpoints
        )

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

        self.is_checkpoint_outdated = True
        self.flusher.schedule(header.size)

    def write_pending(self) -> None:
        """Writes all records that are not in the segments yet."""
        self.flusher.write_pending()

    async def make_stable(self) -> None:
        """Waits until everything appended so far is on stable storage. Raises `ApiError`."""
        await self.flusher.make_stable()

    def write_index(self) -> None:
        self._writer.write_index()

    def roll(self) -> None:
        self.flusher.roll()

    def apply_config(self, config: TopicConfig) -> None:
        self.config = config
        self.rules = config.append_rules
        self.flusher.config_changed()
        self.bounds.observe()

    # -- health ---------------------------------------------------------------------------------------------

    def check_appendable(self) -> None:
        """Checks that the log accepts appends now. Raises `ApiError`."""
        if self.failed is not None or self.closed:
            self.check_usable()
        if self.damaged is not None:
            raise ApiError(
                ErrorCode.KAFKA_STORAGE_ERROR,
                f"{self} is damaged and rejects records until it is repaired: {self.damaged}",
            )
        if self.truncating is not None:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self} is being truncated: retry")
        if self.full and not self.may_use_reserve():
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self}: {DISK_FULL}")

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
