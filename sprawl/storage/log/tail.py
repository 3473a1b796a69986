"""The hot tail, which keeps each log's latest batches in memory under one broker-wide budget.

The tail is the only copy of new batches, and two cursors track how far they have reached the files:

    written_offset <= logged_offset <= the end of the log
    in their segment  in the write-ahead log

Over budget, the oldest batches across all logs are evicted first, but never one that is not in its segment yet. A log
then writes such batches if they are in the write-ahead log, or if its durability is `memory`.

Small batches are packed into pieces of up to 64 KB, because an object per batch would make Python's garbage collector
pause the broker for 100 ms every 30,000 records. Each large batch is its own piece.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterator
from operator import attrgetter
from typing import Final

from librt.vecs import append, vec
from mypy_extensions import i64

from sprawl.base.runtime import Buffer
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.buffers import SMALL_BYTES, cut
from sprawl_protocol.framing import ReusedMemory

_BASE_OFFSET: Final = attrgetter("base_offset")
_NEXT_OFFSET: Final = attrgetter("next_offset")
_PIECE_OVERHEAD_BYTES: Final = 600
"""Approximate memory that a piece's Python objects take, in addition to its data."""
_MAX_PIECE_BYTES: Final = 64 * 1024
_FIRST_PIECE_BYTES: Final = 1024


class BatchRange:
    """Batches that are contiguous in memory, with the metadata that their segment keeps about them."""

    __slots__ = ("base_offset", "data", "first_timestamp", "max_timestamp", "max_timestamp_base", "next_offset")

    def __init__(self, base_offset: int, next_offset: int, timestamp: int, data: memoryview) -> None:
        self.base_offset = base_offset
        self.next_offset = next_offset
        self.data = data
        self.first_timestamp = timestamp
        self.max_timestamp = timestamp
        self.max_timestamp_base = base_offset


class _Piece:
    """Contiguous batches. Their bytes are immutable, because readers may still be sending them."""

    __slots__ = (
        "_offsets",
        "_positions",
        "_timestamps",
        "base_offset",
        "data",
        "free_bytes",
        "memory",
        "next_offset",
        "pinned",
        "size",
        "tail",
    )

    def __init__(self, tail: Tail, base_offset: int, memory: Buffer) -> None:
        self.base_offset = base_offset
        self.next_offset = base_offset
        self.memory = memory
        self.data = memoryview(memory)
        self.size = 0
        self.free_bytes = len(memory)
        """Capacity left for more batches."""
        self.pinned = _pinned_bytes(self.data) + _PIECE_OVERHEAD_BYTES
        self.tail: Tail | None = tail
        """The owning tail. Eviction clears it, so that the piece keeps no deleted log in memory."""
        self._offsets = vec[i64]([base_offset])
        self._positions = vec[i64]([0])
        """The batch boundaries, including the end of the last batch, as offsets and as positions in `data`."""
        self._timestamps = vec[i64]()
        """Largest timestamp of each batch."""

    def add(self, next_offset: int, timestamp: int, size: int) -> None:
        """Claims the next `size` bytes of `data` for a batch."""
        self.size += size
        self.free_bytes -= size
        self.next_offset = next_offset
        self._offsets = append(self._offsets, next_offset)
        self._positions = append(self._positions, self.size)
        self._timestamps = append(self._timestamps, timestamp)

    def batches(self, offset: int) -> Iterator[BatchRange]:
        """Yields each batch from `offset` onward."""
        offsets = self._offsets
        positions = self._positions
        for index in range(_count_below(offsets, offset), len(self._timestamps)):
            data = self.data[positions[index] : positions[index + 1]]
            yield BatchRange(offsets[index], offsets[index + 1], self._timestamps[index], data)

    def batch_range(self, offset: int, until: int) -> BatchRange:
        """Returns the batches from `offset` up to `until` as one stretch. The piece must contain at least one."""
        offsets = self._offsets
        positions = self._positions
        first = _count_below(offsets, offset)
        stop = _count_below(offsets, min(until, self.next_offset))
        data = self.data[positions[first] : positions[stop]]
        batch_range = BatchRange(offsets[first], offsets[stop], self._timestamps[first], data)

        batch_range.first_timestamp = -1
        for index in range(first, stop):
            timestamp: int = self._timestamps[index]
            if batch_range.first_timestamp < 0 <= timestamp:
                batch_range.first_timestamp = timestamp
            if timestamp > batch_range.max_timestamp:
                batch_range.max_timestamp = timestamp
                batch_range.max_timestamp_base = offsets[index]
        return batch_range

    def between(self, offset: int, until: int) -> Buffer:
        """Returns the batches with the offsets from `offset` up to `until`. The piece must contain both."""
        offsets = self._offsets
        positions = self._positions
        first = _count_below(offsets, offset + 1) - 1
        return cut(self.memory, positions[first], positions[_count_below(offsets, until)])

    def part(self, offset: int, until: int, max_bytes: int, minimum_one: bool) -> tuple[memoryview, int]:
        """Returns batches starting with the one that contains `offset`, and the next offset."""
        offsets = self._offsets
        positions = self._positions
        first = _count_below(offsets, offset + 1) - 1
        begin: int = positions[first]
        stop = _count_below(offsets, min(until, self.next_offset))
        if positions[stop] - begin > max_bytes:
            stop = min(stop, max(_count_below(positions, begin + max_bytes + 1) - 1, first + minimum_one))

        if stop <= first:
            return _EMPTY, offset
        return self.data[begin : positions[stop]], offsets[stop]

    def truncate(self, offset: int) -> None:
        """Drops the batches that end after `offset`."""
        kept = max(_count_below(self._offsets, offset + 1) - 1, 0)
        self._offsets = self._offsets[: kept + 1]
        self._positions = self._positions[: kept + 1]
        self._timestamps = self._timestamps[:kept]
        self.next_offset = self._offsets[-1]
        self.size = self._positions[-1]
        self.free_bytes = 0


def _count_below(column: vec[i64], value: i64) -> int:
    """Counts the numbers below `value` in an ascending column, searching from the end, where most readers are."""
    high: int = len(column)
    step = 1
    while step <= high and column[high - step] >= value:
        high -= step
        step *= 2

    low = max(high - step + 1, 0)
    while low < high:
        middle = (low + high) // 2
        if column[middle] < value:
            low = middle + 1
        else:
            high = middle
    return low


class MemoryBudget:
    """The memory limit for all of a broker's tails, in bytes."""

    def __init__(self, limit: int, frames: ReusedMemory | None = None) -> None:
        """Creates an unused budget.

        `frames` receives the buffers of evicted batches for reuse. Pooled buffers count toward the budget too.
        """
        self.limit = limit
        self.frames = frames or ReusedMemory()
        self.used = 0
        self._eviction_queue: deque[_Piece] = deque()
        self._prune_at = 0
        """Queue length at which to prune the pieces that compaction or deletion has already dropped."""

    def add(self, piece: _Piece) -> None:
        if len(self._eviction_queue) > self._prune_at:
            self._eviction_queue = deque(kept for kept in self._eviction_queue if kept.tail is not None)
            self._prune_at = 2 * len(self._eviction_queue)
        self.used += piece.pinned
        self._eviction_queue.append(piece)

    def shrink(self) -> None:
        """Evicts the oldest written pieces until the budget is met."""
        queue = self._eviction_queue
        while self.used + self.frames.size > self.limit and queue:
            piece = queue[0]
            if (tail := piece.tail) is not None:
                if piece.next_offset > tail.written_offset:
                    tail.write_for_eviction()
                if piece.next_offset > tail.written_offset:
                    return
                tail.evict_through(piece)
            queue.popleft()


class Tail:
    """One log's tail, which has all batches from some offset up to the log end."""

    __slots__ = (
        "_budget",
        "_min_served_offset",
        "_pieces",
        "logged_bytes",
        "logged_offset",
        "max_timestamp",
        "unwritten_bytes",
        "write_for_eviction",
        "written_offset",
    )

    def __init__(
        self, budget: MemoryBudget, write_for_eviction: Callable[[], None] = lambda: None, end: int = 0
    ) -> None:
        """Creates an empty tail. `end` is the end offset of the segments."""
        self.write_for_eviction = write_for_eviction
        self.written_offset = end
        """End offset of the records that are in their segment, and may therefore be evicted."""
        self.logged_offset = end
        """End offset of the records that are in their segment or in the write-ahead log."""
        self.unwritten_bytes = 0
        """Size of the batches after `written_offset`."""
        self.logged_bytes = 0
        """Size of the batches between `written_offset` and `logged_offset`."""
        self.max_timestamp = -1
        """Upper bound on the timestamps of the unwritten batches."""
        self._budget = budget
        self._pieces: list[_Piece] = []
        self._min_served_offset = 0
        """Records below this offset are no longer served."""

    @property
    def start_offset(self) -> int | None:
        """The first offset in the tail, or None if it is empty."""
        return max(self._pieces[0].base_offset, self._min_served_offset) if self._pieces else None

    @property
    def size_bytes(self) -> int:
        return sum([piece.size for piece in self._pieces])

    def append(self, base_offset: int, next_offset: int, timestamp: int, batch: Buffer) -> None:
        """Appends a batch with this largest timestamp.

        A small `batch` is copied, so the caller may reuse its buffer.
        """
        size = len(batch)
        if size >= SMALL_BYTES:
            if _pinned_bytes(memoryview(batch)) > 2 * size:
                batch = bytes(batch)  # a small part must not keep a large request alive
            piece = self._new_piece(base_offset, batch)
        else:
            last = self._pieces[-1] if self._pieces else None
            if last is not None and last.free_bytes >= size and last.next_offset == base_offset:
                piece = last
            else:
                free_bytes = _FIRST_PIECE_BYTES if last is None else min(2 * len(last.data), _MAX_PIECE_BYTES)
                piece = self._new_piece(base_offset, bytearray(max(free_bytes, size)))
            piece.data[piece.size : piece.size + size] = batch

        piece.add(next_offset, timestamp, size)
        self.unwritten_bytes += size
        if timestamp > self.max_timestamp:
            self.max_timestamp = timestamp

    def _new_piece(self, base_offset: int, memory: Buffer) -> _Piece:
        piece = _Piece(self, base_offset, memory)
        self._pieces.append(piece)
        self._budget.add(piece)
        return piece

    def newest(self, offset: int, until: int, max_bytes: int) -> Buffer | None:
        """Returns the batches from the one containing `offset` up to `until`, or None if evicted or too large."""
        if not self._pieces or offset < self._min_served_offset:
            return None

        piece = self._pieces[-1]
        if piece.base_offset <= offset < until <= piece.next_offset:
            batches = piece.between(offset, until)
            return batches if len(batches) <= max_bytes else None

        read = self.find(offset, until, max_bytes, False)
        if read is None or read.next_offset < until or not read.size:
            return None
        return read.buffers[0] if len(read.buffers) == 1 else b"".join(read.buffers)

    def find(self, offset: int, until: int, max_bytes: int, minimum_one: bool) -> LogRead | None:
        """Returns the batches from the one containing `offset` onward, or None if it is not in the tail."""
        pieces = self._pieces
        if not pieces or offset < pieces[0].base_offset or offset < self._min_served_offset:
            return None

        index = len(pieces) - 1
        if pieces[index].base_offset > offset:  # followers nearly always ask for the last one
            index = bisect_right(pieces, offset, hi=index, key=_BASE_OFFSET) - 1

        buffers: list[Buffer] = []
        size = 0
        next_offset = offset
        while index < len(pieces) and (piece := pieces[index]).base_offset < until:
            if piece.next_offset > offset:  # after a gap, the next piece starts later
                part, part_end = piece.part(max(offset, piece.base_offset), until, max_bytes - size, minimum_one)
                if not part:
                    break
                buffers.append(part)
                size += part.nbytes
                next_offset = part_end
                minimum_one = False
                if part_end < piece.next_offset:
                    break
            index += 1
        return LogRead(buffers, size, next_offset)

    def unlogged(self) -> Buffer:
        """Returns the batches that are not in any file. There must be at least one."""
        size = self.unwritten_bytes - self.logged_bytes
        last = self._pieces[-1]
        if size <= last.size:
            return cut(last.memory, last.size - size, last.size)
        return b"".join([batch_range.data for batch_range in self._ranges(self.logged_offset, last.next_offset)])

    def logged(self) -> list[BatchRange]:
        """Returns the batches that are in the write-ahead log but not in the segments."""
        return self._ranges(self.written_offset, self.logged_offset)

    def unwritten(self) -> Iterator[BatchRange]:
        """Yields each batch that is not in the segments."""
        for piece in self._pieces_after(self.written_offset):
            yield from piece.batches(self.written_offset)

    def _ranges(self, offset: int, until: int) -> list[BatchRange]:
        if offset >= until:
            return []
        return [piece.batch_range(offset, until) for piece in self._pieces_after(offset) if piece.base_offset < until]

    def _pieces_after(self, offset: int) -> list[_Piece]:
        first = len(self._pieces)
        while first and self._pieces[first - 1].next_offset > offset:
            first -= 1
        return self._pieces[first:]

    def mark_written(self, offset: int, size: int) -> None:
        """Records that `size` more bytes are in the segments, which end at `offset` and include all logged batches."""
        assert offset >= self.logged_offset, "logged batches are written together"
        self.written_offset = offset
        self.logged_offset = offset
        self.logged_bytes = 0
        self.unwritten_bytes -= size
        if not self.unwritten_bytes:
            self.max_timestamp = -1

    def drop_unlogged(self, offset: int) -> int | None:
        """Drops the batches that are in no file and end after `offset`. Returns the new end, or None if unchanged."""
        offset = max(offset, self.logged_offset)
        if not self._pieces or self._pieces[-1].next_offset <= offset:
            return None
        self.truncate(offset)
        return max(self.logged_offset, self._pieces[-1].next_offset if self._pieces else 0)

    def evict_through(self, last: _Piece) -> None:
        self._drop_first(self._pieces.index(last) + 1)

    def _drop_first(self, count: int) -> None:
        for piece in self._pieces[:count]:
            self._drop(piece)
        del self._pieces[:count]

    def forget_before(self, offset: int) -> None:
        """Stops serving the records below `offset`, because their file has been rewritten."""
        self._min_served_offset = max(self._min_served_offset, offset)
        self._drop_first(bisect_right(self._pieces, offset, key=_NEXT_OFFSET))

    def truncate(self, offset: int) -> None:
        """Drops the batches that end after `offset`. None of them may be logged but unwritten."""
        assert offset >= self.logged_offset or not self.logged_bytes, "a log voids its entries before a truncation"
        self.written_offset = min(self.written_offset, offset)
        self.logged_offset = min(self.logged_offset, offset)
        self._min_served_offset = min(self._min_served_offset, offset)

        while self._pieces and self._pieces[-1].next_offset > offset:
            piece = self._pieces[-1]
            piece.truncate(offset)
            if piece.next_offset > piece.base_offset:
                break
            self._drop(self._pieces.pop())

        self.unwritten_bytes = sum(len(batch_range.data) for batch_range in self._ranges(self.written_offset, offset))

    def begin_at(self, offset: int) -> None:
        """Drops all batches, because the log is empty and ends at `offset`."""
        self.clear()
        self.written_offset = offset
        self.logged_offset = offset

    def clear(self) -> None:
        while self._pieces:
            self._drop(self._pieces.pop())
        self.logged_offset = self.written_offset
        self.unwritten_bytes = 0
        self.logged_bytes = 0
        self._min_served_offset = 0
        self.max_timestamp = -1

    def _drop(self, piece: _Piece) -> None:
        piece.tail = None
        owner = piece.data.obj
        piece.memory = _EMPTY
        piece.data = _EMPTY
        self._budget.used -= piece.pinned
        if isinstance(owner, bytearray):
            self._budget.frames.give_back(owner)


_EMPTY: Final = memoryview(b"")


def _pinned_bytes(view: memoryview) -> int:
    """Returns the size of the whole buffer that the view keeps alive."""
    return len(view.obj) if isinstance(view.obj, (bytes, bytearray)) else view.nbytes
