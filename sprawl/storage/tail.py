"""The hot tail: the newest batches of each log, in memory, under one budget for the node.

In: batches as they are appended. Out: runs of them, to readers and to the files. The tail is the only copy of new
batches, and two cursors tell how far the files have them:

    written_offset <= logged_offset <= the end of the log
    in their segment  in the write-ahead log

Over budget the oldest batches of all logs go first, but no batch that is not in its segment yet. A log writes such
batches then, if the write-ahead log has them.

Small batches lie together in pieces of up to 64 KB. With objects for each of them, Python's garbage collector stopped a
node for 100 ms after each 30,000 records.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable, Iterator
from itertools import takewhile
from operator import attrgetter
from typing import Final

from sprawl.runtime import Buffer
from sprawl.storage.reading import LogRead
from sprawl_protocol.framing import ReusedMemory

_BASE_OFFSET: Final = attrgetter("base_offset")
_OVERHEAD: Final = 600
"""About what a piece costs beside its bytes: the objects around it."""
_PIECE: Final = 64 * 1024
_FIRST_PIECE: Final = 1024
_SMALL: Final = 8 * 1024
"""Batches below this size are copied into a piece. Each larger one is a piece by itself."""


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
        "next_offset",
        "pinned",
        "room",
        "size",
        "tail",
    )

    def __init__(self, tail: Tail, base_offset: int, data: memoryview) -> None:
        self.base_offset = self.next_offset = base_offset
        self.data = data
        self.size = 0
        self.room = len(data)
        """Bytes that further batches may take."""
        self.pinned = _kept_by(data) + _OVERHEAD
        self.tail: Tail | None = tail
        """None once the piece is evicted, so that it keeps no deleted log in memory."""
        self._offsets = array("q", [base_offset])
        self._positions = array("q", [0])
        """Start of each batch, then the end of the last batch: as offsets, and as positions in `data`."""
        self._timestamps = array("q")
        """Newest timestamp of each batch."""

    def add(self, next_offset: int, timestamp: int, size: int) -> None:
        """Takes the next `size` bytes of `data` for a batch."""
        self.size += size
        self.room -= size
        self.next_offset = next_offset
        self._offsets.append(next_offset)
        self._positions.append(self.size)
        self._timestamps.append(timestamp)

    def batches(self, offset: int) -> Iterator[Stretch]:
        """Yields each batch from `offset` on."""
        offsets, positions = self._offsets, self._positions
        for at in range(bisect_left(offsets, offset), len(self._timestamps)):
            data = self.data[positions[at] : positions[at + 1]]
            yield Stretch(offsets[at], offsets[at + 1], self._timestamps[at], data)

    def stretch(self, offset: int, until: int) -> Stretch:
        """Returns the batches from `offset` up to `until` as one. The piece must have one of them."""
        offsets, positions = self._offsets, self._positions
        first = bisect_left(offsets, offset)
        stop = bisect_left(offsets, min(until, self.next_offset))
        timestamps = self._timestamps[first:stop]
        stretch = Stretch(offsets[first], offsets[stop], max(timestamps), self.data[positions[first] : positions[stop]])
        stretch.max_timestamp_base = offsets[first + timestamps.index(stretch.max_timestamp)]
        stretch.first_timestamp = next((timestamp for timestamp in timestamps if timestamp >= 0), -1)
        return stretch

    def between(self, offset: int, until: int) -> memoryview:
        """Returns the batches that have the offsets from `offset` up to `until`. The piece must have both."""
        offsets, positions = self._offsets, self._positions
        return self.data[positions[bisect_right(offsets, offset) - 1] : positions[bisect_left(offsets, until)]]

    def part(self, offset: int, until: int, max_bytes: int, minimum_one: bool) -> tuple[memoryview, int]:
        """Returns batches from the one with `offset` on, and the next offset."""
        offsets, positions = self._offsets, self._positions
        first = bisect_right(offsets, offset) - 1
        begin = positions[first]
        stop = bisect_left(offsets, min(until, self.next_offset))
        if positions[stop] - begin > max_bytes:
            stop = min(stop, max(bisect_right(positions, begin + max_bytes) - 1, first + minimum_one))
        if stop <= first:
            return _NOTHING, offset
        return self.data[begin : positions[stop]], offsets[stop]

    def truncate(self, offset: int) -> None:
        """Forgets batches that end behind `offset`."""
        while len(self._offsets) > 1 and self._offsets[-1] > offset:
            self._offsets.pop()
            self._positions.pop()
            self._timestamps.pop()
        self.next_offset = self._offsets[-1]
        self.size = self._positions[-1]
        self.room = 0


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
        self._pieces: deque[_Piece] = deque()
        self._forgotten = 0
        """Records below this offset are no longer served."""

    @property
    def start_offset(self) -> int | None:
        """The first offset held; None if nothing is."""
        return max(self._pieces[0].base_offset, self._forgotten) if self._pieces else None

    @property
    def size_bytes(self) -> int:
        return sum([piece.size for piece in self._pieces])

    def append(self, base_offset: int, next_offset: int, timestamp: int, batch: memoryview) -> None:
        """Keeps a batch whose newest record has this timestamp. `batch` may change from now on if it is small."""
        size = len(batch)
        if size >= _SMALL:
            if _kept_by(batch) > 2 * size:
                batch = memoryview(bytes(batch))  # a small part must not keep a large request alive
            piece = self._begin(base_offset, batch)
        else:
            last = self._pieces[-1] if self._pieces else None
            if last is not None and last.room >= size and last.next_offset == base_offset:
                piece = last
            else:
                room = _FIRST_PIECE if last is None else min(2 * len(last.data), _PIECE)
                piece = self._begin(base_offset, memoryview(bytearray(max(room, size))))
            piece.data[piece.size : piece.size + size] = batch
        piece.add(next_offset, timestamp, size)
        self.unwritten_bytes += size
        if timestamp > self.max_timestamp:
            self.max_timestamp = timestamp

    def _begin(self, base_offset: int, data: memoryview) -> _Piece:
        piece = _Piece(self, base_offset, data)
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
            return last.data[last.size - size : last.size]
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
        behind = list(takewhile(lambda piece: piece.next_offset > offset, reversed(self._pieces)))
        behind.reverse()
        return behind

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
        while self._pieces:
            piece = self._pieces.popleft()
            self._drop(piece)
            if piece is last:
                break

    def forget_before(self, offset: int) -> None:
        """Serve no records below `offset`, because the file says it otherwise now."""
        self._forgotten = max(self._forgotten, offset)
        while self._pieces and self._pieces[0].next_offset <= offset:
            self._drop(self._pieces.popleft())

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
        owner, piece.data = piece.data.obj, _NOTHING
        self._budget.used -= piece.pinned
        if isinstance(owner, bytearray):
            self._budget.frames.give_back(owner)


_NOTHING: Final = memoryview(b"")


def _kept_by(view: memoryview) -> int:
    """Returns the size of the whole buffer that the view lies in."""
    return len(view.obj) if isinstance(view.obj, (bytes, bytearray)) else view.nbytes
