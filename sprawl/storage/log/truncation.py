"""Truncates or resets a log.

    truncate_to          the leader's log diverges at some offset
    reset_to             the leader's log starts after the end of this one
    begin_behind_tier    all earlier records are in the cloud tier

One truncation runs at a time. Meanwhile the log neither accepts nor writes records, and other tasks cannot change its
segments. The log first voids its entries in the write-ahead log (`wal/generation.py`).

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
from typing import TYPE_CHECKING, Final

from sprawl.storage.files.directories import STRAY
from sprawl.storage.files.index import Checkpoint
from sprawl.storage.files.log_start_file import begin_reset, finish_reset, forget_tier_start, save_tier_start
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.segment import DamagedError, Segment, file_name
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.reading import LogFiles
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.writing import LogWriter
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader, read_header

if TYPE_CHECKING:
    from sprawl.storage.log.log import Log

_ASIDE_BYTES: Final = 4 * 1024 * 1024


class Truncation:
    __slots__ = ("_index", "_log", "_reading", "_segments", "_state", "_sync", "_writer", "running")

    def __init__(self, log: Log, state: LogState, reading: LogFiles, sync: LogSync, writer: LogWriter) -> None:
        self.running: asyncio.Task[None] | None = None
        self._log = log
        self._state = state
        self._segments = state.segments
        self._index = state.index
        self._reading = reading
        self._sync = sync
        self._writer = writer

    async def truncate_to(self, offset: int) -> None:
        """Drops every batch with a record at or after `offset`, so that the log ends after the last remaining batch.

        That is `offset`, unless it is inside a batch or a gap. If nothing remains, the log is empty at
        `log_start_offset`. A damaged log is intact again if the damage was truncated (`damaged_from`). After `ApiError`
        or `OSError`, the log is either unchanged or `failed`.
        """
        await self._others_done()
        log = self._log
        target = max(offset, log.log_start_offset)
        log.drop_unwritten(target)
        mends = log.damaged is not None and target <= log.damaged_from
        if target < self._segments[0].base_offset:
            await self._run(lambda: self._reset(target, log.log_start_offset))  # earlier records are in the cloud tier
        elif target < log.written_offset or mends:
            await self._run(lambda: self._truncate(target))
        elif log.log_end_offset < log.log_start_offset:
            await self._run(lambda: self._reset(log.log_start_offset))
        else:
            self._state.epochs.truncate_end(target)
        log.truncated()

    async def copy_aside(self, offset: int) -> str:
        """Copies the records from `offset` onward to a directory that `topic import` can read, and returns its path.

        Raises `ApiError`, `OSError`.
        """
        log, files, disk = self._log, self._state.files, self._state.disk
        offset, end = max(offset, log.local_start_offset), log.log_end_offset
        root, name = posixpath.split(self._state.directory)
        aside = f"{root}/cut.{log.topic_id.hex}.{log.partition}.{offset}.{self._state.clock.wall_ms()}{STRAY}"
        path = f"{aside}/{name}"
        await disk.run(files.make_dirs, path)
        try:
            while offset < end:
                read = await log.reader.read(offset, _ASIDE_BYTES, end)
                if read.size:
                    batches = b"".join(read.buffers)
                    await disk.run(files.write_atomic, f"{path}/{file_name(read_header(batches).base_offset)}", batches)
                offset = max(read.next_offset, offset + 1)
            for parent in (aside, root):
                await disk.run(files.sync_dir, parent)
        except (ApiError, OSError):
            await disk.run(files.remove_tree, aside)
            raise
        return path

    async def reset_to(self, offset: int) -> None:
        """Drops everything, leaving an intact, empty log at `offset`. Raises like `truncate_to`."""
        await self._others_done()
        self._log.drop_unwritten(-1)
        await self._run(lambda: self._reset(offset))
        self._log.truncated()

    async def begin_behind_tier(
        self, offset: int, start: int, epochs: Iterable[tuple[int, int]], producers: ProducerStates
    ) -> None:
        """Drops all local records. The log continues at `offset`, and the cloud tier has the records from `start`.

        `epochs` and `producers` are the state at `offset`. Raises like `truncate_to`.
        """
        await self._others_done()
        self._log.drop_unwritten(-1)
        await self._run(lambda: self._reset(offset, start))
        self._log.truncated()
        self._state.epochs.precede(entry for entry in epochs if entry[1] < offset)
        self._state.epochs.truncate_start(self._log.log_start_offset)
        self._state.producers.restore(producers)
        self._log.checkpoints.store()

    def close(self) -> None:
        if self.running is not None:
            self.running.cancel()

    async def _others_done(self) -> None:
        """Waits for other truncations, and voids the log's entries in the write-ahead log."""
        while self.running is not None or self._log.generation.has_entries:
            if self.running is not None:
                await asyncio.wait({self.running})
            else:
                await self._log.generation.void()
        self._log.reject_if_beyond_use()

    async def _run(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs work to completion, even if the caller is cancelled."""
        self.running = asyncio.create_task(self._between_syncs(work), name=f"truncate {self._log}")
        self.running.add_done_callback(self._ended)
        await asyncio.shield(self.running)

    async def _between_syncs(self, work: Callable[[], Awaitable[None]]) -> None:
        async with self._state.lock:
            await self._sync.until_synced()
            self._log.reject_if_beyond_use()
            await work()
            await self._sync.until_synced()  # the notes of a damage may be gone

    def _ended(self, task: asyncio.Task[None]) -> None:
        self.running = None
        if not task.cancelled():
            task.exception()  # the caller has it too, unless it was cancelled meanwhile

    async def _truncate(self, target: int) -> None:
        log = self._log
        try:
            place = await self._find(target, None if log.damaged is None else log.damaged_from)
        except DamagedError as error:
            raise log.damage.observe(error) from None
        if target == log.log_start_offset or place.offset < log.log_start_offset:
            await self._reset(log.log_start_offset)
            return
        self._writer.write_index()
        self._lower_index(place)
        await self._flush_index()
        try:
            await self._state.disk.run(self._segments.remove_files_behind, place.segment)
            await self._sync.until_synced()  # a reader may have found damage meanwhile
            self._cut_last_file(place)
            log.end_at(place.offset, place.producers)
            await place.segment.file.sync()
            await self._sync.until_synced()  # notes of damage are gone for good before new records come
        except (OSError, ValueError) as error:
            log.reject_if_beyond_use()
            raise self._half_done(error) from None

    async def _find(self, target: int, damaged_from: int | None) -> LogPlace:
        """Returns the last batch boundary at or before `target`. Raises `DamagedError`, `OSError`.

        The log is known to be damaged from `damaged_from` onward. Damage after `target` raises nothing.
        """
        last, now_ms = self._segments.holding(target), self._state.clock.expiry_ms()
        place, first = self._known_before(last, target)
        for at in range(first, last + 1):
            segment = self._segments[at]
            if at > first:
                place.enter(segment)
            while place.position < segment.size and place.offset < target:
                try:
                    data, batches = await self._reading.batches_at(segment, place.position, place.offset)
                except DamagedError:
                    if damaged_from is not None and target <= damaged_from:
                        return place
                    raise
                for pos, header in batches:
                    if header.next_offset > target:
                        return place
                    place.pass_by(header, data, pos, now_ms)
                place.producers.commit()
        return place

    def _known_before(self, last: int, target: int) -> tuple[LogPlace, int]:
        """Returns the nearest position before `target` with stored producer states, and its segment's index."""
        known = self._index.last_checkpoint()
        for at in range(last, -1, -1):
            segment = self._segments[at]
            try:
                if known is not None:
                    mark, dumped = known
                    if mark.segment == segment.base_offset and mark.offset <= target and mark.position <= segment.size:
                        producers = ProducerStates.load(dumped)
                        times = mark.max_timestamp, mark.max_timestamp_base
                        return LogPlace(segment, mark.position, mark.offset, *times, producers), at
                recorded = self._index.producers_at(segment.base_offset)
                if recorded is not None:
                    return LogPlace(segment, 0, segment.base_offset, -1, -1, ProducerStates.load(recorded)), at
            except ValueError:
                continue  # another version wrote this state: try the one before
        oldest = self._segments[0]
        return LogPlace(oldest, 0, oldest.base_offset, -1, -1, ProducerStates()), 0

    def _lower_index(self, place: LogPlace) -> None:
        """Truncates the index to `place`."""
        segment = place.segment.base_offset
        checkpoint = Checkpoint(
            place.offset,
            segment,
            place.position,
            place.max_timestamp,
            place.max_timestamp_base,
            self._state.epochs.before(place.offset),
        )
        aborted = [each for each in self._state.aborted if each.last_offset < place.offset]
        # First, because the node may be killed between two changes. The next start forgets everything behind it.
        self._index.checkpoint(checkpoint, place.producers.dump(), aborted)
        self._index.forget_behind(segment, place.offset)
        self._index.forget_compacted(place.offset)
        if not self._index.broken:
            self._index.confirm(checkpoint)

    def _cut_last_file(self, place: LogPlace) -> None:
        """Truncates the files to `place`. The caller fsyncs the segment that ends there. Raises `OSError`."""
        segment = place.segment
        self._segments.end_with(segment)
        if segment.file.size > place.position:
            segment.file.truncate(place.position)
        segment.size = place.position
        segment.next_offset = place.offset
        segment.max_timestamp = place.max_timestamp
        segment.max_timestamp_base = place.max_timestamp_base
        segment.last_indexed = min(segment.last_indexed, place.position)
        segment.synced = min(segment.synced, place.position)
        if segment.is_empty:
            segment.first_timestamp = -1
        self._reading.cut()

    async def _reset(self, offset: int, start: int | None = None) -> None:
        """Makes the log start and end at `offset`. With `start`, it starts there instead, in the cloud tier."""
        files, directory = self._state.files, self._state.directory
        if start is not None:
            await self._state.disk.run(save_tier_start, files, directory, start)
        self._writer.begin_anew()
        self._index.forget()
        await self._flush_index()

        def reset_files() -> None:
            begin_reset(files, directory, offset)
            finish_reset(files, directory)
            if start is None:
                forget_tier_start(files, directory)

        try:
            await self._state.disk.run(reset_files)
            await self._sync.until_synced()  # a reader may have found damage meanwhile
            self._segments.begin_anew(offset, self._state.clock.wall_ms())
            self._reading.cut()
        except OSError as error:
            raise self._half_done(error) from None
        self._log.begin_at(offset, offset if start is None else start)

    async def _flush_index(self) -> None:
        """Flushes the index. Raises `ApiError` if its changes are not durable."""
        await self._index.flush()
        if self._index.broken:
            raise ApiError(
                ErrorCode.KAFKA_STORAGE_ERROR, f"{self._log} cannot be truncated, because writing the log index failed"
            )
        self._log.reject_if_beyond_use()

    def _half_done(self, error: Exception) -> ApiError:
        """Fails the log, because only the next startup can complete the truncation."""
        reason = f"cannot be truncated: {error}"
        self._log.fail(reason)
        return ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self._log}: {reason}")


@dataclass(slots=True)
class LogPlace:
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
        self.max_timestamp = self.max_timestamp_base = -1

    def pass_by(self, header: BatchHeader, data: memoryview, pos: int, now_ms: int) -> None:
        if header.max_timestamp > self.max_timestamp:
            self.max_timestamp = header.max_timestamp
            self.max_timestamp_base = header.base_offset
        self.position += header.size
        self.offset = header.next_offset
        self.producers.observe(header, data, pos, now_ms)
