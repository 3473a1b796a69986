"""Flow control for the records that this node fetches for its consumers: reserve, then ask (after RFC 9113, 5.2).

- A consumer may always ask a leader for `INITIAL_WINDOW` bytes. Only such a request waits there for news.
- A consumer that is behind asks for pieces. Each piece has its memory before it is requested. Pieces have a relay of
  their own, so they delay no consumer that keeps up.
- A leader sends no batch beyond the request's limit. It tells the batch's size, and the next piece is that large.
"""

from __future__ import annotations

from typing import Final

from sprawl.base.wire.memory import INITIAL_WINDOW, MEMORY_SECONDS, AnswerMemory, AnswerRecords

FIRST_PIECE: Final = 1024 * 1024
_SMALLEST_PIECE: Final = 128 * 1024
_PIECE_SECONDS: Final = 0.25
"""Time that a piece should take, so that consumers take turns on a slow link, and fill a long one."""


def next_piece(size: int, seconds: float) -> int:
    """Returns the size of a consumer's next piece, from the size and time of its last one."""
    return max(int(size * _PIECE_SECONDS / max(seconds, _PIECE_SECONDS / 4)), _SMALLEST_PIECE)


class PieceWindows:
    """Limits the pieces on their way from one leader to a quarter of the memory, because that leader may be slow."""

    def __init__(self, memory: AnswerMemory) -> None:
        self.memory = memory
        self._windows: dict[int, AnswerMemory] = {}

    def of(self, leader: int) -> AnswerMemory:
        return self._windows.setdefault(leader, AnswerMemory(self.memory.budget // 4))


class PieceReservation:
    """The turn and the memory of one piece, until it has arrived."""

    def __init__(self, windows: PieceWindows, leader: int) -> None:
        self._memory = windows.memory
        self._turn = AnswerRecords(windows.of(leader))
        self._records = AnswerRecords(windows.memory)

    async def reserve(self, wanted: int, batch: int) -> int:
        """Returns the bytes to ask for; 0 if they were not free in time. `batch` is the least useful size.

        While memory is short, pieces shrink to the initial window. So only large batches wait for memory."""
        size = wanted
        for budget in (self._turn, self._records):
            size = max(min(size, max(self._memory.spare, INITIAL_WINDOW)), batch)
            if size > INITIAL_WINDOW and not await budget.reserve(size, MEMORY_SECONDS):
                return 0
        return size

    def end(self) -> None:
        self._records.clear()
        self._turn.clear()
