"""The hot tail: the newest batches of each log, in memory, under one budget for the node.

In: batches as they are appended. Out: runs of them, to readers and to the files. The tail is the only copy of new
batches, and two cursors tell how far the files have them:

    written_offset <= logged_offset <= the end of the log
    in their segment  in the write-ahead log

Over budget the oldest batches of all logs go first, but no batch that is not in its segment yet. A log writes such
batches then, if the write-ahead log has them.

Small batches lie together in pieces of up to 64 KB. With objects for each of them, Python's garbage collector stopped a
node for 100 ms after each 30,000 records. Each large batch is a piece by itself.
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
_OVERHEAD: Final = 600
"""About what a piece costs beside its bytes: the objects around it."""
_PIECE: Final = 64 * 1024
_FIRST_PIECE: Final = 1024


class Stretch:
    """Batches that lie together in memory, with the facts that their segment keeps about them."""

    __slots__ = ("base_offset", "data", "first_timestamp", "max_timestamp", "max_timestamp_base", "next_offset")

    def __init__(self, base_offset: int, next_offset: int, timestamp: int, data: memoryview) -> None:
        self.base_offset = base_offset
        self.next_offset = next_offset
        self.data = data
        self.first_timestamp = timestamp
        self.max_timestamp = timestamp
        self.max_timestamp_base = base_offset


class _Piece:
    """Batches that follow each other without gaps. Their bytes never change, because readers may still send them."""

    __slots__ = (
        "_offsets",
        "_positions",
        "_timestamps",
        "base_offset",
        "data",
        "memory",
        "next_offset",
        "pinned",
        "room",
        "size",
        "tail",
    )

    def __init__(self, tail: Tail, base_offset: int, memory: Buffer) -> None:
        self.base_offset = self.next_offset = base_offset
        self.memory = memory
        self.data = memoryview(memory)
        self.size = 0
        self.room = len(memory)
        """Bytes that further batches may take."""
        self.pinned = _kept_by(self.data) + _OVERHEAD
        self.tail: Tail | None = tail
        """None once the piece is evicted, so that it keeps no deleted log in memory."""
        self._offsets = vec[i64]([base_offset])
        self._positions = vec[i64]([0])
        """Start of each batch, then the end of the last batch: as offsets, and as positions in `data`."""
        self._timestamps = vec[i64]()
        """Newest timestamp of each batch."""

    def add(self, next_offset: int, timestamp: int, size: int) -> None:
        """Takes the next `size` bytes of `data` for a batch."""
        self.size += size
        self.room -= size
        self.next_offset = next_offset
        self._offsets = append(self._offsets, next_offset)
        self._positions = append(self._positions, self.size)
        self._timestamps = append(self._timestamps, timestamp)

    def batches(self, offset: int) -> Iterator[Stretch]:
        """Yields each batch from `offset` on."""
        offsets, positions = self._offsets, self._positions
        for at in range(_count_below(offsets, offset), len(self._timestamps)):
            data = self.data[positions[at] : positions[at + 1]]
            yield Stretch(offsets[at], offsets[at + 1], self._timestamps[at], data)

    def stretch(self, offset: int, until: int) -> Stretch:
        """Returns the batches from `offset` up to `until` as one. The piece must have one of them."""
        offsets, positions = self._offsets, self._positions
        first = _count_below(offsets, offset)
        stop = _count_below(offsets, min(until, self.next_offset))
        data = self.data[positions[first] : positions[stop]]
        stretch = Stretch(offsets[first], offsets[stop], self._timestamps[first], data)
        stretch.first_timestamp = -1
        for at in range(first, stop):
            timestamp: int = self._timestamps[at]
            if stretch.first_timestamp < 0 <= timestamp:
                stretch.first_timestamp = timestamp
            if timestamp > stretch.max_timestamp:
                stretch.max_timestamp = timestamp
                stretch.max_timestamp_base = offsets[at]
        return stretch

    def between(self, offset: int, until: int) -> Buffer:
        """Returns the batches that have the offsets from `offset` up to `until`. The piece must have both."""
        offsets, positions = self._offsets, self._positions
        first = _count_below(offsets, offset + 1) - 1
        return cut(self.memory, positions[first], positions[_count_below(offsets, until)])

    def part(self, offset: int, until: int, max_bytes: int, minimum_one: bool) -> tuple[memoryview, int]:
        """Returns batches from the one with `offset` on, and the next offset."""
        offsets, positions = self._offsets, self._positions
        first = _count_below(offsets, offset + 1) - 1
        begin: int = positions[first]
        stop = _count_below(offsets, min(until, self.next_offset))
        if positions[stop] - begin > max_bytes:
            stop = min(stop, max(_count_below(positions, begin + max_bytes + 1) - 1, first + minimum_one))
        if stop <= first:
            return _NOTHING, offset
        return self.data[begin : positions[stop]], offsets[stop]

    def truncate(self, offset: int) -> None:
        """Forgets batches that end behind `offset`."""
        kept = max(_count_below(self._offsets, offset + 1) - 1, 0)
        self._offsets = self._offsets[: kept + 1]
        self._positions = self._positions[: kept + 1]
        self._timestamps = self._timestamps[:kept]
        self.next_offset = self._offsets[-1]
        self.size = self._positions[-1]
        self.room = 0


def _count_below(column: vec[i64], value: i64) -> int:
    """Returns how many numbers of an ascending column are below `value`. Begins at the end, where most readers are."""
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
    """Limit for the memory of all tails of a node, in bytes."""

    def __init__(self, limit: int, frames: ReusedMemory | None = None) -> None:
        """`frames` gets the memory of evicted batches. What waits there counts, too."""
        self.limit = limit
        self.frames = frames or ReusedMemory()
        self.used = 0
        self._oldest: deque[_Piece] = deque()
        self._prune_at = 0
        """Length of `_oldest` at which pieces leave it that compaction or a deletion has dropped."""

    def add(self, piece: _Piece) -> None:
        if len(self._oldest) > self._prune_at:
            self._oldest = deque(kept for kept in self._oldest if kept.tail is not None)
            self._prune_at = 2 * len(self._oldest)
        self.used += piece.pinned
        self._oldest.append(piece)

    def shrink(self) -> None:
        """Evict the oldest written pieces until the budget holds."""
        oldest = self._oldest
        while self.used + self.frames.size > self.limit and oldest:
            piece = oldest[0]
            if (tail := piece.tail) is not None:
                if piece.next_offset > tail.written_offset:
                    tail.write_logged()
                if piece.next_offset > tail.written_offset:
                    return
                tail.evict_through(piece)
            oldest.popleft()


class Tail:
    """One log's part: all batches from some offset on, up to the log end."""

    __slots__ = (
        "_budget",
        "_forgotten",
        "_pieces",
        "logged_bytes",
        "logged_offset",
        "max_timestamp",
        "unwritten_bytes",
        "write_logged",
        "written_offset",
    )

    def __init__(self, budget: MemoryBudget, write_logged: Callable[[], None] = lambda: None, end: int = 0) -> None:
        """`end` is that of the segments."""
        self.write_logged = write_logged
        self.written_offset = end
        """Records below it are in their segment, and may be evicted."""
        self.logged_offset = end
        """Records below it are in their segment or in the write-ahead log."""
        self.unwritten_bytes = 0
        """Size of the batches behind `written_offset`."""
        self.logged_bytes = 0
        """Size of the batches between the two cursors."""
        self.max_timestamp = -1
        """No unwritten batch has a newer record."""
        self._budget = budget
        self._pieces: list[_Piece] = []
        self._forgotten = 0
        """Records below this offset are no longer served."""

    @property
    def start_offset(self) -> int | None:
        """The first offset held; None if nothing is."""
        return max(self._pieces[0].base_offset, self._forgotten) if self._pieces else None

    @property
    def size_bytes(self) -> int:
        return sum([piece.size for piece in self._pieces])

    def append(self, base_offset: int, next_offset: int, timestamp: int, batch: Buffer) -> None:
        """Keeps a batch whose newest record has this timestamp. `batch` may change from now on if it is small."""
        size = len(batch)
        if size >= SMALL_BYTES:
            if _kept_by(memoryview(batch)) > 2 * size:
                batch = bytes(batch)  # a small part must not keep a large request alive
            piece = self._begin(base_offset, batch)
        else:
            last = self._pieces[-1] if self._pieces else None
            if last is not None and last.room >= size and last.next_offset == base_offset:
                piece = last
            else:
                room = _FIRST_PIECE if last is None else min(2 * len(last.data), _PIECE)
                piece = self._begin(base_offset, bytearray(max(room, size)))
            piece.data[piece.size : piece.size + size] = batch
        piece.add(next_offset, timestamp, size)
        self.unwritten_bytes += size
        if timestamp > self.max_timestamp:
            self.max_timestamp = timestamp

    def _begin(self, base_offset: int, memory: Buffer) -> _Piece:
        piece = _Piece(self, base_offset, memory)
        self._pieces.append(piece)
        self._budget.add(piece)
        return piece

    def newest(self, offset: int, until: int, max_bytes: int) -> Buffer | None:
        """Returns all batches from the one with `offset` up to `until`; None unless they are here and fit."""
        if not self._pieces or offset < self._forgotten:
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
        """The batches from the one that holds `offset` on; None if that one is not here."""
        pieces = self._pieces
        if not pieces or offset < pieces[0].base_offset or offset < self._forgotten:
            return None
        at = len(pieces) - 1
        if pieces[at].base_offset > offset:  # followers nearly always ask for the last one
            at = bisect_right(pieces, offset, hi=at, key=_BASE_OFFSET) - 1
        buffers: list[Buffer] = []
        size, next_offset = 0, offset
        while at < len(pieces) and (piece := pieces[at]).base_offset < until:
            if piece.next_offset > offset:  # behind a gap the next piece begins later
                part, following = piece.part(max(offset, piece.base_offset), until, max_bytes - size, minimum_one)
                if not part:
                    break
                buffers.append(part)
                size += part.nbytes
                next_offset, minimum_one = following, False
                if following < piece.next_offset:
                    break
            at += 1
        return LogRead(buffers, size, next_offset)

    def unlogged(self) -> Buffer:
        """Returns the batches that no file has. There must be one."""
        size, last = self.unwritten_bytes - self.logged_bytes, self._pieces[-1]
        if size <= last.size:
            return cut(last.memory, last.size - size, last.size)
        return b"".join([stretch.data for stretch in self._stretches(self.logged_offset, last.next_offset)])

    def logged(self) -> list[Stretch]:
        """Returns the batches that the write-ahead log has and the segments lack."""
        return self._stretches(self.written_offset, self.logged_offset)

    def unwritten(self) -> Iterator[Stretch]:
        """Yields each batch that the segments lack."""
        for piece in self._pieces_behind(self.written_offset):
            yield from piece.batches(self.written_offset)

    def _stretches(self, offset: int, until: int) -> list[Stretch]:
        if offset >= until:
            return []
        return [piece.stretch(offset, until) for piece in self._pieces_behind(offset) if piece.base_offset < until]

    def _pieces_behind(self, offset: int) -> list[_Piece]:
        first = len(self._pieces)
        while first and self._pieces[first - 1].next_offset > offset:
            first -= 1
        return self._pieces[first:]

    def note_written(self, offset: int, size: int) -> None:
        """Notes that `size` more bytes are in the segments, which end at `offset` and have all logged batches."""
        assert offset >= self.logged_offset, "logged batches are written together"
        self.written_offset = self.logged_offset = offset
        self.logged_bytes = 0
        self.unwritten_bytes -= size
        if not self.unwritten_bytes:
            self.max_timestamp = -1

    def drop_unlogged(self, offset: int) -> int | None:
        """Drops the batches that no file has and that end behind `offset`. Returns the new end; None if it stays."""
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
        """Serve no records below `offset`, because the file says it otherwise now."""
        self._forgotten = max(self._forgotten, offset)
        self._drop_first(bisect_right(self._pieces, offset, key=_NEXT_OFFSET))

    def truncate(self, offset: int) -> None:
        """Forgets batches that end behind `offset`. None of them may be logged and unwritten."""
        assert offset >= self.logged_offset or not self.logged_bytes, "a log voids its entries before a truncation"
        self.written_offset = min(self.written_offset, offset)
        self.logged_offset = min(self.logged_offset, offset)
        self._forgotten = min(self._forgotten, offset)
        while self._pieces and self._pieces[-1].next_offset > offset:
            piece = self._pieces[-1]
            piece.truncate(offset)
            if piece.next_offset > piece.base_offset:
                break
            self._drop(self._pieces.pop())
        self.unwritten_bytes = sum(len(stretch.data) for stretch in self._stretches(self.written_offset, offset))

    def begin_at(self, offset: int) -> None:
        """Forgets all batches, because the log is empty and ends at `offset`."""
        self.clear()
        self.written_offset = self.logged_offset = offset

    def clear(self) -> None:
        while self._pieces:
            self._drop(self._pieces.pop())
        self.logged_offset = self.written_offset
        self.unwritten_bytes = self.logged_bytes = self._forgotten = 0
        self.max_timestamp = -1

    def _drop(self, piece: _Piece) -> None:
        piece.tail = None
        owner = piece.data.obj
        piece.memory = piece.data = _NOTHING
        self._budget.used -= piece.pinned
        if isinstance(owner, bytearray):
            self._budget.frames.give_back(owner)


_NOTHING: Final = memoryview(b"")


def _kept_by(view: memoryview) -> int:
    """Returns the size of the whole buffer that the view lies in."""
    return len(view.obj) if isinstance(view.obj, (bytes, bytearray)) else view.nbytes
