"""The hot tail: the newest batches of each log, in memory, under one budget for the node.

In: batches as they are appended. Out: runs of them, to readers. Over budget the oldest batches of all logs go first,
but no batch that is not in its file yet. A log writes such batches then, if the write-ahead log has them.

Small batches lie together in pieces of up to 64 KB. With objects for each of them, Python's garbage collector stopped a
node for 100 ms after each 30,000 records.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable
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


class _Piece:
    """Batches that follow each other without gaps. Their bytes never change, because readers may still send them."""

    __slots__ = ("_bases", "_ends", "_is_full", "base_offset", "data", "next_offset", "pinned", "size", "tail")

    def __init__(self, tail: Tail, base_offset: int, data: memoryview) -> None:
        self.base_offset = self.next_offset = base_offset
        self.data = data
        self.size = 0
        self.pinned = _kept_by(data) + _OVERHEAD
        self.tail: Tail | None = tail
        """None once the piece is evicted, so that it keeps no deleted log in memory."""
        self._is_full = False
        self._bases = array("q")
        self._ends = array("q")
        """Positions behind the batches."""

    def has_room(self, base_offset: int, size: int) -> bool:
        return base_offset == self.next_offset and not self._is_full and self.size + size <= len(self.data)

    def note(self, next_offset: int, size: int) -> None:
        """The next `size` bytes are a batch."""
        self.size += size
        self._bases.append(self.next_offset)
        self._ends.append(self.size)
        self.next_offset = next_offset

    def part(self, offset: int, until: int, max_bytes: int, minimum_one: bool) -> tuple[memoryview, int]:
        """Returns batches from the one with `offset` on, and the next offset."""
        bases, ends = self._bases, self._ends
        first = bisect_right(bases, offset) - 1
        begin = ends[first - 1] if first else 0
        stop = len(bases)
        if self.next_offset > until:
            stop = bisect_left(bases, until)
        if self.size - begin > max_bytes:
            stop = min(stop, max(bisect_right(ends, begin + max_bytes), first + minimum_one))
        if stop <= first:
            return _NOTHING, offset
        return self.data[begin : ends[stop - 1]], self.next_offset if stop == len(bases) else bases[stop]

    def truncate(self, offset: int) -> None:
        """Forgets batches that end behind `offset`."""
        while self._bases and self.next_offset > offset:
            self.next_offset = self._bases.pop()
            self._ends.pop()
        self.size = self._ends[-1] if self._ends else 0
        self._is_full = True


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

    def __init__(self, budget: MemoryBudget, write_logged: Callable[[], None] = lambda: None) -> None:
        self.write_logged = write_logged
        self.written_offset = 0
        """Records below it are in their file, and may be evicted."""
        self._budget = budget
        self._pieces: deque[_Piece] = deque()
        self._forgotten = 0
        """Records below this offset are no longer served."""

    @property
    def start_offset(self) -> int | None:
        """The first offset held; None if nothing is."""
        return max(self._pieces[0].base_offset, self._forgotten) if self._pieces else None

    def append(self, base_offset: int, next_offset: int, batch: memoryview) -> memoryview:
        """Returns the batch as it is kept. `batch` may change from now on if it is small."""
        size = batch.nbytes
        piece = self._pieces[-1] if self._pieces else None
        if size >= _SMALL:
            if _kept_by(batch) > 2 * size:
                batch = memoryview(bytes(batch))  # a small part must not keep a large request alive
            piece = self._begin(base_offset, batch)
        else:
            if piece is None or not piece.has_room(base_offset, size):
                room = _FIRST_PIECE if piece is None else min(2 * len(piece.data), _PIECE)
                piece = self._begin(base_offset, memoryview(bytearray(max(room, size))))
            begin = piece.size
            piece.data[begin : begin + size] = batch
            batch = piece.data[begin : begin + size]
        piece.note(next_offset, size)
        return batch

    def _begin(self, base_offset: int, data: memoryview) -> _Piece:
        piece = _Piece(self, base_offset, data)
        self._pieces.append(piece)
        self._budget.add(piece)
        return piece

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
        """Forget batches that end behind `offset`."""
        self.written_offset = min(self.written_offset, offset)
        self._forgotten = min(self._forgotten, offset)
        while self._pieces and self._pieces[-1].next_offset > offset:
            self._pieces[-1].truncate(offset)
            if self._pieces[-1].size:
                break
            self._drop(self._pieces.pop())

    def clear(self) -> None:
        self.truncate(0)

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
