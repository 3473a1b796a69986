"""Truncates or resets a log.

    truncate_to          the leader's log diverges at some offset
    reset_to             the leader's log starts after the end of this one
    reset_to_tier_end    all earlier records are in the cloud tier

One truncation runs at a time. Meanwhile the log neither accepts nor writes records, and other tasks cannot change its
segments. The log first voids its entries in the write-ahead log (`wal/generation.py`), and it records its new bounds
(`bounds.py`) before it changes a segment.

After a crash at any point, the log is a gapless prefix of the old one that ends at or after the target, because each
step is durable before the next starts:

    `truncate_to`                                          `reset_to`
    1. fsync everything written                            1. remove the log from the index
    2. truncate the index to the target, and write a       2. write `reset-to` (`files/log_start_file.py`), after which
       checkpoint there                                       the next startup completes the reset
    3. remove later segments, newest first                 3. remove the segments, and create a new one
    4. truncate and fsync the target's segment             4. remove `reset-to`

The index therefore never refers to data that the files lack, and once anything new has been appended, no truncated byte
can reappear after a power failure.
"""

from __future__ import annotations

import asyncio
import posixpath
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Final

from sprawl.base.runtime.tasks import shielded
from sprawl.storage.files.index import Checkpoint
from sprawl.storage.files.log_start_file import reset_files, save_tier_start
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.segment import DamagedError, Segment, file_name
from sprawl.storage.files.stray_copies import stray_path
from sprawl.storage.log.bounds import RecordedBounds
from sprawl.storage.log.checkpoints import LogCheckpoints
from sprawl.storage.log.damage import LogDamage
from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.log_reader import LogReader
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.reading import LogFiles
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.writing import LogWriter
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader, read_header

_COPY_CHUNK_BYTES: Final = 4 * 1024 * 1024


class Truncation:
    __slots__ = (
        "_bounds",
        "_checkpoints",
        "_damage",
        "_flusher",
        "_index",
        "_log",
        "_log_files",
        "_reader",
        "_segments",
        "_state",
        "_sync",
        "_writer",
    )

    def __init__(
        self,
        log: LogCore,
        state: LogState,
        log_files: LogFiles,
        sync: LogSync,
        writer: LogWriter,
        flusher: LogFlusher,
        bounds: RecordedBounds,
        damage: LogDamage,
        reader: LogReader,
        checkpoints: LogCheckpoints,
    ) -> None:
        self._log = log
        self._flusher = flusher
        self._bounds = bounds
        self._damage = damage
        self._reader = reader
        self._checkpoints = checkpoints
        self._state = state
        self._segments = state.segments
        self._index = state.index
        self._log_files = log_files
        self._sync = sync
        self._writer = writer

    async def truncate_to(self, offset: int) -> None:
        """Drops every batch with a record at or after `offset`, so that the log ends after the last remaining batch.

        That is `offset`, unless it is inside a batch or a gap. If nothing remains, the log is empty at
        `log_start_offset`. A damaged log is intact again if the damage was truncated (`damaged_from`). After `ApiError`
        or `OSError`, the log is either unchanged or `failed`.
        """
        await self._prepare()
        log = self._log
        target = max(offset, log.log_start_offset)
        log.drop_unwritten(target)

        removes_damage = log.damaged is not None and target <= log.damaged_from
        if target < self._segments[0].base_offset:
            await self._run(lambda: self._reset(target, log.log_start_offset))  # earlier records are in the cloud tier
        elif target < log.written_offset or removes_damage:
            await self._run(lambda: self._truncate(target))
        elif log.log_end_offset < log.log_start_offset:
            await self._run(lambda: self._reset(log.log_start_offset))
        else:
            self._state.epochs.truncate_end(target)
        self._notify_owner()

    async def export_from(self, offset: int) -> str:
        """Copies the records from `offset` onward to a directory that `topic import` can read, and returns its path.

        Raises `ApiError`, `OSError`.
        """
        log = self._log
        files = self._state.files
        disk = self._state.disk
        offset = max(offset, log.local_start_offset)
        end = log.log_end_offset
        path = stray_path(log.location, offset, self._state.clock.wall_ms())
        stray_directory = posixpath.dirname(path)
        root = posixpath.dirname(stray_directory)

        await disk.run(files.make_dirs, path)
        try:
            while offset < end:
                read = await self._reader.read(offset, _COPY_CHUNK_BYTES, end)
                if read.size:
                    batches = b"".join(read.buffers)
                    await disk.run(files.write_atomic, f"{path}/{file_name(read_header(batches).base_offset)}", batches)
                offset = max(read.next_offset, offset + 1)
            for parent in (stray_directory, root):
                await disk.run(files.sync_dir, parent)
        except ApiError, OSError:
            await disk.run(files.remove_tree, stray_directory)
            raise
        return path

    async def splits_transaction(self, offset: int) -> bool:
        """Returns True if truncating the damage at `offset` would leave a transaction open. Raises `OSError`."""
        self._flusher.write_pending()
        async with self._state.lock:
            boundary = await self._find_boundary(offset, offset)
        return bool(boundary.producers.unstable.open)

    async def reset_to(self, offset: int, *, keep_in: str | None = None) -> None:
        """Drops everything, leaving an intact, empty log at `offset`. Raises like `truncate_to`.

        With `keep_in`, the segment files move to that existing directory.
        """
        await self._prepare()
        self._log.drop_unwritten(-1)
        await self._run(lambda: self._reset(offset, keep_in=keep_in))
        self._notify_owner()

    async def reset_to_tier_end(
        self, offset: int, start: int, epochs: Iterable[tuple[int, int]], producers: ProducerStates
    ) -> None:
        """Drops all local records. The log continues at `offset`, and the cloud tier has the records from `start`.

        `epochs` and `producers` are the state at `offset`. Raises like `truncate_to`.
        """
        await self._prepare()
        self._log.drop_unwritten(-1)
        await self._run(lambda: self._reset(offset, start))
        self._notify_owner()

        self._state.epochs.precede(entry for entry in epochs if entry[1] < offset)
        self._state.epochs.truncate_start(self._log.log_start_offset)
        self._state.producers.restore(producers)
        self._checkpoints.store()

    def close(self) -> None:
        if self._log.truncating is not None:
            self._log.truncating.cancel()

    async def _prepare(self) -> None:
        """Waits for other truncations, and voids the log's entries in the write-ahead log."""
        self._damage.restore_directory()
        while self._log.truncating is not None or self._log.generation.has_entries:
            if self._log.truncating is not None:
                await asyncio.wait({self._log.truncating})
            else:
                await self._log.generation.void()
        self._log.check_usable()

    async def _run(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs work to completion, even if the caller is cancelled."""
        self._log.truncating = asyncio.create_task(self._between_syncs(work), name=f"truncate {self._log}")
        self._log.truncating.add_done_callback(self._on_done)
        await shielded(self._log.truncating)

    async def _between_syncs(self, work: Callable[[], Awaitable[None]]) -> None:
        async with self._state.lock:
            await self._sync.until_synced()
            self._log.check_usable()
            await work()
            await self._sync.until_synced()  # damage markers may have been removed

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._log.truncating = None
        if not task.cancelled():
            task.exception()  # the caller has it too, unless it was cancelled meanwhile

    async def _truncate(self, target: int) -> None:
        log = self._log
        try:
            boundary = await self._find_boundary(target, None if log.damaged is None else log.damaged_from)
        except DamagedError as error:
            raise self._damage.observe(error) from None

        if target == log.log_start_offset or boundary.offset < log.log_start_offset:
            await self._reset(log.log_start_offset)
            return

        await self._bounds.record_truncation(boundary.offset)
        self._writer.write_index()
        self._truncate_index(boundary)
        await self._flush_index()

        try:
            await self._state.disk.run(self._segments.remove_files_after, boundary.segment)
            await self._sync.until_synced()  # a reader may have found damage meanwhile
            truncate_file = self._truncate_segments(boundary)
            self._end_at(boundary.offset, boundary.producers)
            if truncate_file is not None:
                await self._state.disk.run(truncate_file)
            await boundary.segment.file.sync()
            self._damage.truncated(boundary.offset)
            await self._sync.until_synced()  # the removal of damage markers must be durable before any append
        except (OSError, ValueError) as error:
            log.check_usable()
            raise self._fail_log(error) from None

    async def _find_boundary(self, target: int, damaged_from: int | None) -> BatchBoundary:
        """Returns the last batch boundary at or before `target`. Raises `DamagedError`, `OSError`.

        The log is known to be damaged from `damaged_from` onward. Damage after `target` raises nothing.
        """
        last = self._segments.index_for_offset(target)
        now_ms = self._state.clock.expiry_ms()
        boundary, first = self._snapshot_before(last, target)
        for index in range(first, last + 1):
            segment = self._segments[index]
            if index > first:
                boundary.enter(segment)
            while boundary.position < segment.size and boundary.offset < target:
                try:
                    data, batches = await self._log_files.batches_at(segment, boundary.position, boundary.offset)
                except DamagedError:
                    if damaged_from is not None and target <= damaged_from:
                        return boundary
                    raise
                for pos, header in batches:
                    if header.next_offset > target:
                        return boundary
                    boundary.record_batch(header, data, pos, now_ms)
                boundary.producers.commit()
        return boundary

    def _snapshot_before(self, last: int, target: int) -> tuple[BatchBoundary, int]:
        """Returns the nearest position before `target` with stored producer states, and its segment's index."""
        stored = self._index.last_checkpoint()
        for index in range(last, -1, -1):
            segment = self._segments[index]
            try:
                if stored is not None:
                    checkpoint, snapshot = stored
                    is_in_segment = checkpoint.segment == segment.base_offset
                    if is_in_segment and checkpoint.offset <= target and checkpoint.position <= segment.size:
                        producers = ProducerStates.load(snapshot)
                        timestamps = checkpoint.max_timestamp, checkpoint.max_timestamp_base
                        found = BatchBoundary(segment, checkpoint.position, checkpoint.offset, *timestamps, producers)
                        return found, index
                recorded = self._index.producers_at(segment.base_offset)
                if recorded is not None:
                    return BatchBoundary(segment, 0, segment.base_offset, -1, -1, ProducerStates.load(recorded)), index
            except ValueError:
                continue  # another version wrote this state: try the one before

        oldest = self._segments[0]
        return BatchBoundary(oldest, 0, oldest.base_offset, -1, -1, ProducerStates()), 0

    def _truncate_index(self, boundary: BatchBoundary) -> None:
        """Truncates the index to `boundary`."""
        segment = boundary.segment.base_offset
        checkpoint = Checkpoint(
            boundary.offset,
            segment,
            boundary.position,
            boundary.max_timestamp,
            boundary.max_timestamp_base,
            self._state.epochs.before(boundary.offset),
        )
        aborted = [transaction for transaction in self._state.aborted if transaction.last_offset < boundary.offset]

        # Checkpoint first, because the broker may be killed between two changes. Recovery drops all later entries.
        self._index.checkpoint(checkpoint, boundary.producers.dump(), aborted)
        self._index.truncate_from(segment, boundary.offset)
        self._index.forget_compacted(boundary.offset)
        if not self._index.broken:
            self._index.confirm(checkpoint)

    def _truncate_segments(self, boundary: BatchBoundary) -> Callable[[], None] | None:
        """Ends the segments at `boundary`, and returns the blocking step that truncates the last one's file, if any."""
        segment = boundary.segment
        self._segments.end_with(segment)

        segment.truncations += 1
        segment.size = boundary.position
        segment.next_offset = boundary.offset
        segment.max_timestamp = boundary.max_timestamp
        segment.max_timestamp_base = boundary.max_timestamp_base
        segment.last_indexed = min(segment.last_indexed, boundary.position)
        segment.synced = min(segment.synced, boundary.position)
        if segment.is_empty:
            segment.first_timestamp = -1
        self._log_files.invalidate_reads()
        return segment.file.begin_truncation(boundary.position) if segment.file.size > boundary.position else None

    async def _reset(self, offset: int, start: int | None = None, *, keep_in: str | None = None) -> None:
        """Makes the log start and end at `offset`. With `start`, it starts there instead, in the cloud tier."""
        state = self._state
        bounds = self._bounds
        start = offset if start is None else start
        if start < offset:  # first, so that a full disk leaves the log unchanged
            await state.disk.run(save_tier_start, state.files, state.directory, start)

        self._writer.reset()
        self._index.forget()
        await self._flush_index()
        if keep_in is not None:
            await state.disk.run(self._segments.move_files_to, keep_in)

        try:
            await bounds.begin_reset(offset, start)
            await state.disk.run(reset_files, state.files, state.directory, offset, start)
            await bounds.finish_reset()
            await self._sync.until_synced()  # a reader may have found damage meanwhile
            self._segments.reset(offset, self._state.clock.wall_ms())
            self._log_files.invalidate_reads()
        except OSError as error:
            raise self._fail_log(error) from None

        self._begin_at(offset, start)

    def _end_at(self, offset: int, producers: ProducerStates) -> None:
        """Updates the in-memory state after a truncation to `offset`.

        `producers` has the producer states at that offset.
        """
        self._log.epochs.truncate_end(offset)
        self._log.producers.restore(producers)
        self._log.aborted.truncate(offset)
        self._log.tail.truncate(offset)
        self._sync.truncated(offset)
        self._on_truncated(offset)

    def _begin_at(self, offset: int, start: int) -> None:
        """Updates the in-memory state after a reset to `offset`.

        Records from `start` up to there are in the cloud tier.
        """
        self._log.epochs.truncate_end(0)
        self._log.producers.clear()
        self._log.aborted.clear()
        self._log.tail.begin_at(offset)
        self._sync.reset(offset)

        self._log.log_start_offset = start
        self._log.stored_start_offset = start
        self._damage.emptied(offset)
        self._on_truncated(offset)
        self._damage.truncated(offset)
        self._log.mark_durable(offset)

    def _on_truncated(self, offset: int) -> None:
        self._log.move_end(offset)
        self._log.high_watermark = min(self._log.high_watermark, offset)
        self._log.is_checkpoint_outdated = True
        self._flusher.truncated()

    def _notify_owner(self) -> None:
        self._log.owner.log_changed()
        self._log.owner.log_advanced()

    async def _flush_index(self) -> None:
        """Flushes the index. Raises `ApiError` if its changes are not durable."""
        await self._index.flush()
        if self._index.broken:
            raise ApiError(
                ErrorCode.KAFKA_STORAGE_ERROR, f"{self._log} cannot be truncated, because writing the log index failed"
            )
        self._log.check_usable()

    def _fail_log(self, error: Exception) -> ApiError:
        """Fails the log, because only the next startup can complete the truncation."""
        reason = f"cannot be truncated: {error}"
        self._log.fail(reason)
        return ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self._log}: {reason}")


@dataclass(slots=True)
class BatchBoundary:
    """A batch boundary, with the log's state at that point."""

    segment: Segment
    position: int
    offset: int
    max_timestamp: int
    max_timestamp_base: int
    producers: ProducerStates

    def enter(self, segment: Segment) -> None:
        self.segment = segment
        self.position = 0
        self.offset = segment.base_offset
        self.max_timestamp = -1
        self.max_timestamp_base = -1

    def record_batch(self, header: BatchHeader, data: memoryview, pos: int, now_ms: int) -> None:
        if header.max_timestamp > self.max_timestamp:
            self.max_timestamp = header.max_timestamp
            self.max_timestamp_base = header.base_offset
        self.position += header.size
        self.offset = header.next_offset
        self.producers.observe(header, data, pos, now_ms)
