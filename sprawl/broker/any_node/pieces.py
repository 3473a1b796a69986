"""Flow control for records that a broker fetches for its consumers: it reserves memory first (after RFC 9113, 5.2).

- A consumer may always request `INITIAL_WINDOW` bytes from a leader. Only such a request waits there for new records.
- A lagging consumer requests pieces, whose memory is reserved in advance. Pieces use a separate relay, so they do not
  delay consumers that keep up.
- A leader does not send a batch that exceeds the request's limit. It reports the batch's size, and the next piece has
  that size.
"""

from __future__ import annotations

from typing import Final

from sprawl.base.wire.memory import INITIAL_WINDOW, MEMORY_WAIT_SECONDS, FetchedRecordsMemory, ResponseMemory

FIRST_PIECE: Final = 1024 * 1024
_SMALLEST_PIECE: Final = 128 * 1024
_PIECE_SECONDS: Final = 0.25
"""Target duration of a piece, so that consumers take turns on a slow link, and saturate a high-latency one."""


def next_piece(size: int, seconds: float) -> int:
    """Returns the size of a consumer's next piece, from the size and time of its last one."""
    return max(int(size * _PIECE_SECONDS / max(seconds, _PIECE_SECONDS / 4)), _SMALLEST_PIECE)


class PieceWindows:
    """Limits the pieces in flight from one leader to a quarter of the memory, because that leader may be slow."""

    def __init__(self, memory: ResponseMemory) -> None:
        self.memory = memory
        self._windows: dict[int, ResponseMemory] = {}

    @property
    def is_idle(self) -> bool:
        """True if no piece holds or waits for a part of any leader's window."""
        return all(window.is_idle for window in self._windows.values())

    def of(self, leader: int) -> ResponseMemory:
        return self._windows.setdefault(leader, ResponseMemory(self.memory.budget // 4))


class PieceReservation:
    """The window share and the memory reserved for one piece until it arrives."""

    def __init__(self, windows: PieceWindows, leader: int) -> None:
        self._memory = windows.memory
        self._turn = FetchedRecordsMemory(windows.of(leader))
        self._records = FetchedRecordsMemory(windows.memory)

    async def reserve(self, wanted: int, batch: int) -> int:
        """Returns the bytes to ask for; 0 if they were not free in time. `batch` is the least useful size.

        While memory is short, pieces shrink to the initial window. So only large batches wait for memory."""
        size = wanted
        for budget in (self._turn, self._records):
            size = max(min(size, max(self._memory.spare, INITIAL_WINDOW)), batch)
            if size > INITIAL_WINDOW and not await budget.reserve(size, MEMORY_WAIT_SECONDS):
                return 0
        return size

    def end(self) -> None:
        self._records.clear()
        self._turn.clear()
