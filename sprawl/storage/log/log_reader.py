"""Reads one log's records, by offset and by timestamp.

The latest records come from memory (`tail.py`), and all others from the segment files (`reading.py`). A read restarts
if segments were removed or truncated meanwhile. The reader reports corrupt batches to the log, which then stops
accepting records.

Replicas roll their segments at different offsets, so a new leader may resume an upload in the middle of a segment.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from sprawl.base.runtime import Buffer
from sprawl.storage.files.batches_in_file import BatchesInFile
from sprawl.storage.files.large_batches import TimestampMatch
from sprawl.storage.files.segment import DamagedError, Segment
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.files.volume import Volume
from sprawl.storage.log.damage import LogDamage
from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.reading import LogFiles, LogRead, LogRegion, ReadInvalidatedError, has_filler, read_segment
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader


@dataclass(frozen=True, slots=True)
class ClosedPart:
    """An immutable part of a log, with the metadata needed to copy it."""

    segment: Segment
    position: int
    """Position in the segment's file at which the part begins."""
    size: int
    base_offset: int
    end_offset: int
    """End offset of the part, exclusive."""
    epochs: tuple[tuple[int, int], ...]
    """(leader epoch, first offset in this part), ascending."""
    producers: bytes | None
    """Serialized producer states at `end_offset`, or None if they were not stored."""
    aborted: tuple[TransactionIndexEntry, ...]
    """Aborted transactions with records in the part, wherever their markers are.

    The list is complete if the part is below the last stable offset.
    """
    volume: Volume
    on_damage: Callable[[DamagedError], ApiError]

    async def read(self, start: int, size: int) -> Buffer:
        """Reads from `start`, relative to the part's start.

        Raises `ApiError` at damage, and `OSError` or `ValueError` once the segment is removed.
        """
        position = self.position + start
        size = min(size, self.size - start)
        await self.volume.prefetch(self.segment.file, position, size)
        try:
            return await read_segment(self.segment, position, size)
        except DamagedError as error:
            raise self.on_damage(error) from None


@dataclass(frozen=True, slots=True)
class SegmentEnd:
    """A snapshot of a segment's end, at which a copy can stop while the segment keeps growing."""

    segment: Segment
    position: int
    offset: int
    producers: bytes | None


class LogReader:
    """Reads a log from its tail or its segments.

    All methods raise `ApiError` with KAFKA_STORAGE_ERROR for corrupt or unreadable records.
    """

    def __init__(self, log: LogCore, state: LogState, files: LogFiles, flusher: LogFlusher, damage: LogDamage) -> None:
        self._log = log
        self._flusher = flusher
        self._damage = damage
        self._state = state
        self._tail = log.tail
        self._files = files

    # -- by offset ------------------------------------------------------------------------------------------

    def in_memory(self, offset: int) -> bool:
        """Returns True if a record is in the in-memory tail."""
        start = self._tail.start_offset
        return start is not None and offset >= start

    def read_now(self, offset: int, max_bytes: int, until: int, minimum_one: bool = True) -> LogRead | None:
        """Returns whole batches from the one containing `offset` up to `until`, or None if that would block.

        They total at most `max_bytes`, except that `minimum_one` returns the first batch regardless of its size. Raises
        `ApiError` with OFFSET_OUT_OF_RANGE or OFFSET_MOVED_TO_TIERED_STORAGE.
        """
        self._check_offset(offset)

        tail = self._tail
        found = tail.find(offset, until, max_bytes, minimum_one)
        if found is None and offset >= self._log.written_offset and tail.start_offset is not None:
            # The offset is in a gap after the last segment, and the next record is in memory.
            found = tail.find(tail.start_offset, until, max_bytes, minimum_one)
        if found is not None:
            if not found.size:
                found.next_offset = offset
            return found

        try:
            return self._files.read_now(offset, max_bytes, until, minimum_one)
        except DamagedError as error:
            raise self._damage.observe(error) from None
        except (OSError, ValueError) as error:
            raise self._read_error(error) from None

    def file_region_now(
        self, offset: int, max_bytes: int, until: int, now_ms: int, *, minimum_one: bool, verify: bool = False
    ) -> LogRegion | LogRead | None:
        """Returns recently written batches as a file region, or None if `read_now` must read them.

        From an offset between two region boundaries, it returns the batches up to the next boundary. With `verify`, it
        also reads and verifies all other batches, unless one is empty. It has the limits and errors of
        `read_now`.
        """
        self._check_offset(offset)
        if self._log.damaged is not None:
            return None

        try:
            part = self._files.file_region_now(offset, max_bytes, until, now_ms)
            if part is None and verify:
                part = self._verified_region_now(offset, max_bytes, until, minimum_one)
        except ValueError as error:
            raise self._read_error(error) from None
        if part is not None or verify:
            return part

        boundary = self._files.recent.next_after(offset)
        if boundary is None or boundary >= until:
            return None
        return self.read_now(offset, max_bytes, boundary, minimum_one)

    def _verified_region_now(self, offset: int, max_bytes: int, until: int, minimum_one: bool) -> LogRegion | None:
        log = self._log
        if offset >= log.written_offset:
            return None

        try:
            found = self._files.read_now(offset, max_bytes, min(until, log.written_offset), minimum_one)
        except DamagedError as error:
            raise self._damage.observe(error) from None
        except OSError as error:
            raise self._read_error(error) from None
        return None if found is None or has_filler(found) else self._files.as_file_region(found)

    def as_file_region(self, read: LogRead) -> LogRegion | None:
        """Converts batches that were just read to a file region, which takes no memory, if possible."""
        return self._files.as_file_region(read)

    async def read(self, offset: int, max_bytes: int, until: int, minimum_one: bool = True) -> LogRead:
        """Like `read_now`, but reads from the disk if necessary."""

        async def read() -> LogRead:
            found = self.read_now(offset, max_bytes, until, minimum_one)
            if found is None:
                found = await self._files.read(offset, max_bytes, until, minimum_one)
            return found

        return await self._with_retries(read)

    def batches_in_file(self, offset: int, max_bytes: int, until: int) -> BatchesInFile | None:
        """Like `LogFiles.batches_in_file`, but also returns None for records that are no longer on disk."""
        log = self._log
        if log.damaged is not None or not log.local_start_offset <= offset < log.written_offset:
            return None
        return self._files.batches_in_file(offset, max_bytes, until)

    def _check_offset(self, offset: int) -> None:
        log = self._log
        if log.log_start_offset <= offset <= log.log_end_offset:
            if log.damaged is not None and offset == log.log_end_offset:
                raise ApiError(
                    ErrorCode.KAFKA_STORAGE_ERROR, f"{log} is damaged from this offset onward: {log.damaged}"
                )
            if offset < log.local_start_offset:
                raise ApiError(
                    ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE,
                    f"the local log of {log} starts at offset {log.local_start_offset}; offset {offset} is in the "
                    "cloud tier",
                )
            return

        if log.damaged is not None and offset > log.log_end_offset:
            # OFFSET_OUT_OF_RANGE would make consumers that have already reached this offset reset their position.
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log} is damaged before {offset}: {log.damaged}")
        raise ApiError(
            ErrorCode.OFFSET_OUT_OF_RANGE,
            f"{log} has offsets {log.log_start_offset} to {log.log_end_offset}, not {offset}",
        )

    # -- by time --------------------------------------------------------------------------------------------

    async def offset_for_timestamp(self, timestamp: int) -> TimestampMatch | None:
        """Returns the first record whose timestamp is at least `timestamp`."""
        self._flusher.write_pending()
        return await self._with_retries(lambda: self._files.first_at_or_after(timestamp, self._log.log_start_offset))

    async def max_timestamp_offset(self) -> TimestampMatch | None:
        """Returns the first record with the largest timestamp."""
        self._flusher.write_pending()
        return await self._with_retries(lambda: self._files.newest(self._log.log_start_offset))

    # -- by segment -----------------------------------------------------------------------------------------

    def next_closed(self, offset: int, until: int) -> Segment | None:
        """Returns the closed segment containing `offset`, or the next one, if all its records are below `until`."""
        segments = self._state.segments
        segment = segments[segments.index_for_offset(offset)]
        if segment.next_offset <= offset and segment is not segments.active:
            next_segment = segments.after(segment)
            assert next_segment is not None, "behind a closed segment there is another"
            segment = next_segment
        if segment is segments.active or segment.is_empty or segment.next_offset > until:
            return None
        return segment

    async def closed_part(self, offset: int, until: int) -> ClosedPart | None:
        """Returns the segment of `next_closed`, starting at the batch that contains `offset`."""
        return await self._with_retries(lambda: self._closed_part(offset, until))

    async def _closed_part(self, offset: int, until: int) -> ClosedPart | None:
        segment = self.next_closed(offset, until)
        if segment is None:
            return None
        producers = self._state.index.producers_at(segment.next_offset)
        return await self._closed_part_from(offset, SegmentEnd(segment, segment.size, segment.next_offset, producers))

    def active_end(self) -> SegmentEnd:
        """Writes buffered records to the active segment, and returns its end."""
        self._flusher.write_pending()
        active = self._state.segments.active
        producers = self._state.producers.as_of(active.next_offset).dump()
        return SegmentEnd(active, active.size, active.next_offset, producers)

    async def part_before(self, offset: int, end: SegmentEnd) -> ClosedPart | None:
        """Returns the batches from `offset` up to `end`, an earlier result of `active_end`.

        `end` must be below the last stable offset.

        Returns None if its segment has since been replaced or deleted.
        """

        async def read() -> ClosedPart | None:
            return await self._closed_part_from(offset, end) if self._state.segments.has([end.segment]) else None

        return await self._with_retries(read)

    async def _closed_part_from(self, offset: int, end: SegmentEnd) -> ClosedPart:
        segment = end.segment
        state = self._state
        base = max(offset, segment.base_offset)
        position = 0 if base == segment.base_offset else await self._files.position_of(segment, base)
        return ClosedPart(
            segment,
            position,
            end.position - position,
            base,
            end.offset,
            state.epochs.within(base, end.offset),
            end.producers,
            tuple(state.aborted.overlapping(base, end.offset)),
            self._log.volume,
            self._damage.observe,
        )

    async def batches_at(
        self, segment: Segment, position: int, expected_offset: int
    ) -> tuple[memoryview, list[tuple[int, BatchHeader]]]:
        """Reads batches for a segment scan, like `LogFiles.batches_at`.

        Also raises `OSError` and `ReadInvalidatedError`.
        """
        try:
            return await self._files.batches_at(segment, position, expected_offset)
        except DamagedError as error:
            raise self._damage.observe(error) from None

    async def batches_for_repair(
        self, segment: Segment, position: int, expected_offset: int
    ) -> tuple[memoryview, list[tuple[int, BatchHeader]]]:
        """Like `batches_at`, but raises `DamagedError` for damage, which the log has already recorded."""
        return await self._files.batches_at(segment, position, expected_offset)

    # -- errors ---------------------------------------------------------------------------------------------

    async def _with_retries[T](self, read: Callable[[], Awaitable[T]]) -> T:
        while True:
            try:
                return await read()
            except ReadInvalidatedError:
                continue
            except DamagedError as error:
                raise self._damage.observe(error) from None
            except (OSError, ValueError) as error:
                raise self._read_error(error) from None

    def _read_error(self, error: Exception) -> ApiError:
        return ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self._log} cannot be read: {error}")
