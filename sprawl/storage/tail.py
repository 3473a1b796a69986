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

    __slots__ = ("_offsets", "_positions", "base_offset", "data", "next_offset", "pinned", "room", "tail")

    def __init__(self, tail: Tail, base_offset: int, data: memoryview) -> None:
        self.base_offset = self.next_offset = base_offset
        self.data = data
        self.room = len(data)
        """Bytes that further batches may take."""
        self.pinned = _kept_by(data) + _OVERHEAD
        self.tail: Tail | None = tail
        """None once the piece is evicted, so that it keeps no deleted log in memory."""
        self._offsets = array("q", [base_offset])
        self._positions = array("q", [0])
        """Start of each batch, then the end of the last batch: as offsets, and as positions in `data`."""

    def add(self, next_offset: int, size: int) -> memoryview:
        """Returns the next `size` bytes, which are a batch from now on."""
        begin = self._positions[-1]
        end = begin + size
        self._offsets.append(next_offset)
        self._positions.append(end)
        self.next_offset = next_offset
        self.room -= size
        return self.data[begin:end]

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
        self.next_offset = self._offsets[-1]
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

    __slots__ = ("_budget", "_forgotten", "_pieces", "write_logged", "written_offset")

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
        size = len(batch)
        if size >= _SMALL:
            if _kept_by(batch) > 2 * size:
                batch = memoryview(bytes(batch))  # a small part must not keep a large request alive
            return self._begin(base_offset, batch).add(next_offset, size)
        piece = self._pieces[-1] if self._pieces else None
        if piece is None or piece.room < size or piece.next_offset != base_offset:
            room = _FIRST_PIECE if piece is None else min(2 * len(piece.data), _PIECE)
            piece = self._begin(base_offset, memoryview(bytearray(max(room, size))))
        kept = piece.add(next_offset, size)
        kept[:] = batch
        return kept

    def _begin(self, base_offset: int, data: memoryview) -> _Piece:
        piece = _Piece(self, base_offset, data)
        self._pieces.append(piece)
        self._budget.add(piece)
        return piece

    def newest(self, offset: int, until: int) -> memoryview | None:
        """Returns the batches from the one with `offset` up to `until`, if the last piece has them; else None."""
        if self._pieces and offset >= self._forgotten:
            piece = self._pieces[-1]
            if piece.base_offset <= offset < until <= piece.next_offset:
                return piece.between(offset, until)
        return None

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
            piece = self._pieces[-1]
            piece.truncate(offset)
            if piece.next_offset > piece.base_offset:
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
