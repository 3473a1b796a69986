"""Reads a log's segment files by offset and by timestamp, and verifies every batch.

Recent read positions are cached, so a sequential reader needs no index lookup.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections import OrderedDict
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec import Struct

from sprawl.base.runtime import Buffer, FilePart
from sprawl.base.runtime.interface import is_damage
from sprawl.storage.files.batches_in_file import BatchesInFile
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.index import LogIndex, SegmentSummary
from sprawl.storage.files.large_batches import InThread, TimestampMatch, first_record, max_timestamp_from
from sprawl.storage.files.segment import DamagedError, Segment, TornError, UnreadableError, checked, size_at
from sprawl.storage.files.segments import Segments
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.recent_places import RecentPositions
from sprawl_protocol.batches import between_fillers, in_a_row
from sprawl_protocol.records import HEADER_SIZE, BatchHeader, newest_timestamp

log_ = logging.getLogger(__name__)

_MAX_CACHED_POSITIONS: Final = 64
_MIN_READ_BYTES: Final = 16 * 1024
_MIN_REGION_BYTES: Final = 64 * 1024
"""Size from which sending a file region is faster than sending its bytes from memory."""
SCAN_CHUNK: Final = 256 * 1024
_READ_RETRY_SECONDS: Final = (0.01, 0.02, 0.1)
"""Delays before a failed read is repeated. An error that outlasts them is damage."""
_SEARCH_BYTES: Final = 2 * 1024 * 1024
"""Bytes that a read skips before it lets other tasks run. Only a segment without index entries needs more."""
_BATCHES_PER_ITERATION: Final = 500
"""Number of batches that are verified before other tasks run: 2 ms for the smallest batches."""


class LogRead(Struct):
    """Whole batches. The first may start before the requested offset, and clients skip the extra records."""

    buffers: list[Buffer]
    size: int
    next_offset: int
    aborted: Sequence[TransactionIndexEntry] = ()
    """Aborted transactions that have records in the batches, wherever their markers are (KIP-98)."""
    location: tuple[Segment, int] | None = None
    """Segment and position of the batches; None for those that come from memory or from the cloud tier."""


@dataclass(slots=True)
class LogRegion:
    """Whole batches as a file region, to be sent without being read."""

    buffers: list[FilePart]
    size: int
    next_offset: int
    aborted: Sequence[TransactionIndexEntry] = ()


class ReadInvalidatedError(Exception):
    """Segments were removed or truncated during a read, so the result may be stale and the read must be retried."""


def has_filler(read: LogRead) -> bool:
    return sum([len(run) for buffer in read.buffers for run in between_fillers(buffer)]) < read.size


async def read_segment(segment: Segment, position: int, size: int) -> Buffer:
    """Reads from a segment's file. Raises `UnreadableError` after a persistent error, `OSError` and `ValueError`."""
    delays = iter(_READ_RETRY_SECONDS)
    while True:
        try:
            return await segment.file.read(position, size)
        except OSError as error:
            if not is_damage(error):
                raise
            if (delay := next(delays, None)) is None:
                raise UnreadableError(segment, position, f"the disk cannot read it: {error}") from None
        await sleep(delay)


class LogFiles:
    def __init__(self, segments: Segments, index: LogIndex, epochs: LeaderEpochs, in_thread: InThread) -> None:
        self._segments = segments
        self._index = index
        self._epochs = epochs
        self._in_thread = in_thread
        self._invalidations = 0
        self.recent = RecentPositions()
        self._cached_positions: OrderedDict[int, tuple[int, int]] = OrderedDict()
        """The (segment, position) at which recent reads ended, by offset."""

    def invalidate_reads(self) -> None:
        """Invalidates reads in progress, because segments were removed or truncated."""
        self._invalidations += 1
        self._cached_positions.clear()
        self.recent.clear()

    def read_now(self, offset: int, max_bytes: int, until: int, minimum_one: bool) -> LogRead | None:
        """Reads without blocking, or returns None if the disk is needed. Raises `DamagedError`."""
        segment, position, expected_offset = self._locate(offset)
        search_end = position + _SEARCH_BYTES
        needed_bytes = 0
        while position <= search_end:
            size = min(max(needed_bytes, max_bytes, _MIN_READ_BYTES), segment.size - position)
            try:
                data: Buffer | None = segment.file.read_now(position, size) if size > 0 else b""
            except OSError:
                return None  # `read` retries, and reports the error
            if data is None or len(data) < size:
                return None

            order = BatchOrderCheck(segment, self._epochs, expected_offset)
            found = batches_in(order, segment, data, position, offset, until, max_bytes, minimum_one)
            next_read = self._next_read(found, segment, position, until, minimum_one)
            if next_read is None:
                return self._result(found, offset, segment)
            segment, position, expected_offset, needed_bytes = next_read
        return None

    def file_region_now(self, offset: int, max_bytes: int, until: int, now_ms: int) -> LogRegion | None:
        """Returns a file region with recently written batches from `offset` onward, or None if there are none."""
        found = self.recent.part(offset, max_bytes, until, now_ms)
        if found is None or found.size < _MIN_REGION_BYTES:
            return None
        part = found.segment.file.part(found.position, found.size)
        if part is None:
            return None
        found.segment.reads += 1
        return LogRegion([part], found.size, found.next_offset)

    def as_file_region(self, read: LogRead) -> LogRegion | None:
        """Converts batches that were read to a file region, which takes no memory while it waits to be sent."""
        if read.location is None or read.size < _MIN_REGION_BYTES:
            return None
        segment, position = read.location
        part = segment.file.part(position, read.size)
        return None if part is None else LogRegion([part], read.size, read.next_offset, read.aborted)

    async def read(self, offset: int, max_bytes: int, until: int, minimum_one: bool) -> LogRead:
        """Like `read_now`, but waits for the disk. Raises `DamagedError`, `OSError`, `ReadInvalidatedError`."""
        segment, position, expected_offset = self._locate(offset)
        search_end = position + _SEARCH_BYTES
        needed_bytes = 0
        while True:
            size = min(max(needed_bytes, max_bytes, _MIN_READ_BYTES), segment.size - position)
            data = await self._read_bytes(segment, position, size, yields=position > search_end) if size > 0 else b""

            order = BatchOrderCheck(segment, self._epochs, expected_offset)
            found = batches_in(order, segment, data, position, offset, until, max_bytes, minimum_one)
            if len(data) < size and not len(found.data):
                raise TornError(segment, found.position)
            next_read = self._next_read(found, segment, position, until, minimum_one)
            if next_read is None:
                return self._result(found, offset, segment)
            segment, position, expected_offset, needed_bytes = next_read

    def batches_in_file(self, offset: int, max_bytes: int, until: int) -> BatchesInFile | None:
        """Locates about `max_bytes` of batches from the one containing `offset`.

        Returns None if there are far fewer bytes.
        """
        segment, position, begin = self._locate(offset)
        if segment.next_offset <= until and segment.size - position <= max_bytes:
            end_position = segment.size
            end = segment.next_offset
        else:
            records = (segment.next_offset - segment.base_offset) * max_bytes // max(segment.size, 1)
            end_position, end = self._index.position_of(segment.base_offset, min(until, offset + records))

        epochs = self._epochs.within(begin, end)
        size = end_position - position
        if len(epochs) != 1 or not max_bytes // 32 <= size <= 2 * max_bytes:
            return None

        segment.reads += 1
        self._cache_position(end, segment, end_position)
        return BatchesInFile(segment.file.path, position, size, begin, end, epochs[0][0])

    async def _read_bytes(self, segment: Segment, position: int, size: int, *, yields: bool = False) -> Buffer:
        invalidations = self._invalidations
        try:
            if yields:
                await sleep(0)
            data = await read_segment(segment, position, size)
        except UnreadableError, OSError, ValueError:
            if invalidations == self._invalidations:
                raise
            raise ReadInvalidatedError from None
        if invalidations != self._invalidations:
            raise ReadInvalidatedError
        return data

    def _locate(self, offset: int) -> tuple[Segment, int, int]:
        """Returns the position at which to start reading, and the offset expected there."""
        segment = self._segments[self._segments.index_for_offset(offset)]
        cached = self._cached_positions.get(offset)
        if cached is not None and cached[0] == segment.base_offset:
            return segment, cached[1], offset
        return segment, *self._index.position_of(segment.base_offset, offset)

    def _next_read(
        self, found: BatchesRead, segment: Segment, position: int, until: int, minimum_one: bool
    ) -> tuple[Segment, int, int, int] | None:
        """Returns the next read's position, expected offset and size, or None if there is enough or nothing is left."""
        if len(found.data):
            return None
        if found.needed_bytes:
            return (segment, found.position, found.expected_offset, found.needed_bytes) if minimum_one else None
        if found.position >= segment.size:
            next_segment = self._segments.after(segment)
            if next_segment is None or next_segment.base_offset >= until:
                return None
            return next_segment, 0, next_segment.base_offset, 0
        if found.position > position:
            return segment, found.position, found.expected_offset, 0  # these batches lie before the offset
        return None

    def _result(self, found: BatchesRead, offset: int, segment: Segment) -> LogRead:
        segment.reads += 1
        if not len(found.data):
            return LogRead([], 0, offset)
        self._cache_position(found.next_offset, segment, found.position + len(found.data))
        return LogRead([found.data], len(found.data), found.next_offset, location=(segment, found.position))

    def _cache_position(self, offset: int, segment: Segment, position: int) -> None:
        if position >= segment.size and segment is not self._segments.active:
            return
        self._cached_positions[offset] = (segment.base_offset, position)
        self._cached_positions.move_to_end(offset)
        if len(self._cached_positions) > _MAX_CACHED_POSITIONS:
            self._cached_positions.popitem(last=False)

    async def first_at_or_after(self, timestamp: int, from_offset: int) -> TimestampMatch | None:
        """Returns the first record at or after `from_offset` whose timestamp is at least `timestamp`.

        Raises `DamagedError`, `OSError` or `ReadInvalidatedError`, as does `newest`.
        """
        for segment in list(self._segments):
            if segment.next_offset <= from_offset:
                continue
            await self._load_max_timestamp(segment)
            if segment.max_timestamp < timestamp:
                continue

            location = self._index.position_before(segment.base_offset, timestamp)
            found = await self._scan(segment, location, timestamp, from_offset)
            if found is not None:
                return found
        return None

    async def newest(self, from_offset: int) -> TimestampMatch | None:
        """Returns the first record with the largest timestamp."""
        best: Segment | None = None
        largest = -1
        for segment in list(self._segments):
            if segment.next_offset <= from_offset:
                continue
            await self._load_max_timestamp(segment)
            if segment.max_timestamp <= largest:
                continue
            timestamp = segment.max_timestamp
            if segment.max_timestamp_base < from_offset:
                timestamp = await self._max_timestamp_from(segment, from_offset)
            if timestamp > largest:
                best = segment
                largest = timestamp

        if best is None:
            return None
        scan_from = max(best.max_timestamp_base, from_offset) if largest == best.max_timestamp else from_offset
        return await self._scan(best, self._index.position_of(best.base_offset, scan_from), largest, from_offset)

    async def _load_max_timestamp(self, segment: Segment) -> None:
        """Finds the largest timestamp of a segment that appears to have none.

        The index may lack it only because the batch headers did (see `newest_timestamp`). For such a log, the last
        batches are a good enough estimate, which avoids reading the whole segment.
        """
        if segment.max_timestamp > 0 or segment.lacks_timestamps or segment.is_empty:
            return

        last = self._index.position_of(segment.base_offset, segment.next_offset - 1)
        async for _, header, _ in self.walk(segment, last):
            if header.max_timestamp > segment.max_timestamp:
                segment.max_timestamp = header.max_timestamp
                segment.max_timestamp_base = header.base_offset

        segment.lacks_timestamps = segment.max_timestamp <= 0
        if not segment.lacks_timestamps and segment is not self._segments.active:
            self._index.write(self._index.closed(segment.base_offset, SegmentSummary.of(segment)))

    async def _max_timestamp_from(self, segment: Segment, from_offset: int) -> int:
        """Returns a segment's largest timestamp from `from_offset` onward. Its overall maximum may come earlier."""
        largest = -1
        async for data, header, _ in self.walk(segment, self._index.position_of(segment.base_offset, from_offset)):
            if header.last_offset < from_offset or header.max_timestamp <= largest:
                continue
            if header.base_offset >= from_offset:
                largest = header.max_timestamp
            else:
                largest = max(largest, await max_timestamp_from(data, header, from_offset, self._in_thread))
        return largest

    async def _scan(
        self, segment: Segment, location: tuple[int, int], timestamp: int, from_offset: int
    ) -> TimestampMatch | None:
        async for data, header, _ in self.walk(segment, location):
            if header.max_timestamp >= timestamp and header.last_offset >= from_offset:
                found = await first_record(data, header, timestamp, from_offset, self._in_thread)
                if found is not None:
                    return found
        return None

    async def position_of(self, segment: Segment, offset: int) -> int:
        """Returns the position of the first batch that ends after `offset`. Raises like `first_at_or_after`."""
        async for _, header, position in self.walk(segment, self._index.position_of(segment.base_offset, offset)):
            if header.next_offset > offset:
                return position
        return segment.size

    async def walk(
        self, segment: Segment, location: tuple[int, int]
    ) -> AsyncIterator[tuple[memoryview, BatchHeader, int]]:
        """Yields each batch with its header and position.

        `location` is the first position and the offset expected there.
        """
        position, expected_offset = location
        while position < segment.size:
            data, batches = await self.batches_at(segment, position, expected_offset)
            for pos, header in batches:
                yield data[pos : pos + header.size], header, position
                position = position + header.size
                expected_offset = header.next_offset

    async def batches_at(
        self, segment: Segment, position: int, expected_offset: int
    ) -> tuple[memoryview, list[tuple[int, BatchHeader]]]:
        """Reads at least one batch from `position`, which must be before the segment's end.

        No batch may have an offset below `expected_offset`. The headers have the correct `max_timestamp`, even if the
        file does not. Raises like `first_at_or_after`.
        """
        remaining = segment.size - position
        data = memoryview(await self._read_bytes(segment, position, min(SCAN_CHUNK, remaining)))
        found = self._verified_batches(segment, data, position, expected_offset)
        if not found and len(data) < remaining:
            # The first batch is large, or verifying it requires the next batch's header.
            needed_bytes = min(size_at(data, 0) + HEADER_SIZE, remaining)
            data = memoryview(await self._read_bytes(segment, position, needed_bytes))
            found = self._verified_batches(segment, data, position, expected_offset)
        if not found:
            raise TornError(segment, position)

        if suspect := [(pos, header) for pos, header in found if _has_suspect_timestamp(header)]:
            await self._in_thread(lambda: _correct_timestamps(data, suspect))
        if len(found) == _BATCHES_PER_ITERATION:
            await sleep(0)
        return data, found

    def _verified_batches(
        self, segment: Segment, data: memoryview, position: int, expected_offset: int
    ) -> list[tuple[int, BatchHeader]]:
        found: list[tuple[int, BatchHeader]] = []
        order = BatchOrderCheck(segment, self._epochs, expected_offset)
        remaining = segment.size - position
        pos = 0

        while len(data) - pos >= HEADER_SIZE and not len(data) - pos < size_at(data, pos) <= remaining - pos:
            if len(found) == _BATCHES_PER_ITERATION:
                break
            try:
                header = checked(segment, data, position, pos)
                if not order.admit(data, position, pos, header):
                    break
            except DamagedError:
                if found:
                    break
                raise
            found.append((pos, header))
            pos += header.size
        return found


def _has_suspect_timestamp(header: BatchHeader) -> bool:
    return header.max_timestamp < header.base_timestamp and not (header.log_append_time or header.has_delete_horizon)


def _correct_timestamps(data: memoryview, batches: list[tuple[int, BatchHeader]]) -> None:
    for pos, header in batches:
        header.max_timestamp = newest_timestamp(data, pos, header)


_OFFSET_SIZE = 8


class BatchOrderCheck:
    """Verifies the base offsets and leader epochs of batches, which their checksums do not cover.

    It takes batches in segment order, and raises `DamagedError` if one does not fit. Offsets must ascend, although gaps
    from compaction are allowed, and each epoch must match the log's epoch cache.
    """

    def __init__(self, segment: Segment, epochs: LeaderEpochs, expected_offset: int) -> None:
        """Starts a check. `expected_offset` is the lowest offset at which the first batch may start."""
        self._segment = segment
        self._epochs = epochs
        self.expected_offset = expected_offset

    def admit(self, data: memoryview, position: int, pos: int, header: BatchHeader) -> bool:
        """Verifies the next batch, at `pos` in `data`, which was read at `position` in the segment.

        Returns False if that needs the start of the following batch, which has not been read. Raises `DamagedError`.
        """
        if not self.expected_offset <= header.base_offset <= header.last_offset < self._segment.next_offset:
            self._reject(position + pos, f"{_offsets(header)} instead of {self.expected_offset}")

        epoch = self._epochs.epoch_of(header.last_offset)
        if epoch >= 0 and header.partition_leader_epoch != epoch:
            self._reject(position + pos, f"leader epoch {header.partition_leader_epoch}, not {epoch}")

        if header.base_offset > self.expected_offset:
            end_position = pos + header.size
            if position + end_position < self._segment.size:
                if end_position + _OFFSET_SIZE > len(data):
                    return False
                next_base_offset = int.from_bytes(data[end_position : end_position + _OFFSET_SIZE], "big")
                if header.last_offset >= next_base_offset:
                    reason = f"{_offsets(header)} instead of {self.expected_offset}, followed by {next_base_offset}"
                    self._reject(position + pos, reason)

        self.expected_offset = header.next_offset
        return True

    def admit_contiguous(self, data: memoryview, pos: int, end: int, until: int) -> int:
        """Accepts the batches between `pos` and `end` that are in order and below offset `until`.

        Returns their end position. The next batch must go through `admit`.
        """
        until = min(until, self._segment.next_offset)
        epochs = self._epochs.within(self.expected_offset, until)
        if not epochs or epochs[0][1] != self.expected_offset:
            return pos
        if len(epochs) > 1:
            until = epochs[1][1]

        end, self.expected_offset = in_a_row(data, pos, end, self.expected_offset, epochs[0][0], until)
        return end

    def _reject(self, position: int, reason: str) -> None:
        raise DamagedError(self._segment, position, reason)


def _offsets(header: BatchHeader) -> str:
    return f"offsets {header.base_offset} to {header.last_offset}"


@dataclass(slots=True)
class BatchesRead:
    """The whole batches from one read."""

    data: memoryview
    position: int
    """Position of `data` in the file."""
    next_offset: int
    needed_bytes: int
    """Bytes to read to get the whole first batch, or 0 if no larger read is needed."""
    expected_offset: int = -1
    """The offset expected at `position`. Set only if `data` is empty."""


def batches_in(
    order: BatchOrderCheck,
    segment: Segment,
    data: Buffer,
    position: int,
    offset: int,
    until: int,
    max_bytes: int,
    minimum_one: bool,
) -> BatchesRead:
    """Returns up to `max_bytes` bytes of batches, from the one containing `offset` up to `until`.

    `data` was read at `position`. Each returned batch has a valid checksum and follows its predecessor, and the result
    stops before any damage. Raises `DamagedError` if there is no intact batch to return.
    """
    view = memoryview(data)
    begin = 0
    end = 0
    needed_bytes = 0
    pos = order.admit_contiguous(view, 0, len(view), min(offset, until))
    next_offset = offset
    expected_offset = order.expected_offset

    while len(view) - pos >= HEADER_SIZE:
        size = size_at(view, pos)
        if size > len(view) - pos and HEADER_SIZE <= size <= segment.size - position - pos:
            break  # the rest of it was not read

        try:
            header = checked(segment, view, position, pos)
            is_admitted = order.admit(view, position, pos, header)
        except DamagedError:
            if end:
                break  # the next read reports the damage
            raise
        if not is_admitted:
            needed_bytes = header.size + HEADER_SIZE
            break

        if header.base_offset >= until:
            break
        if header.last_offset >= offset:
            if end == 0:
                begin = pos
            if pos + header.size - begin > max_bytes and (end or not minimum_one):
                return BatchesRead(view[begin:end], position + begin, next_offset, 0)
            end = order.admit_contiguous(view, pos + header.size, min(len(view), begin + max_bytes), until)
            pos = end
            next_offset = order.expected_offset
        else:
            pos += header.size
        expected_offset = order.expected_offset

    if end:
        return BatchesRead(view[begin:end], position + begin, next_offset, 0)

    remaining = len(view) - pos
    if remaining < HEADER_SIZE and position + pos + HEADER_SIZE <= segment.size:
        needed_bytes = HEADER_SIZE
    elif remaining >= HEADER_SIZE and not needed_bytes:
        size = size_at(view, pos)
        needed_bytes = size if size > remaining else 0
    return BatchesRead(view[:0], position + pos, offset, needed_bytes, expected_offset)
