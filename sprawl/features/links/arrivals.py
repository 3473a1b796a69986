"""Counts the records that reach a source partition directly, because their producer has not been migrated.

It takes the partition's end offsets at the source and the offsets of forwarded records, and returns the number of other
records in the last few seconds. It does no I/O.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import Final

_WINDOW_SECONDS: Final = 60.0
"""Time for which end offsets are kept, at most two samples per second."""
_IN_FLIGHT_SECONDS: Final = 2.0


class Arrivals:
    def __init__(self) -> None:
        self._ends: list[tuple[float, int]] = []
        """Samples of time and end offset."""
        self._forwarded_ranges: list[tuple[int, int]] = []
        """Offset ranges of forwarded records, ascending, with exclusive ends."""

    def record_end(self, end: int, now: float) -> None:
        """Records the partition's current end offset at the source."""
        ends = self._ends
        if ends and ends[-1][1] == end:
            return
        if len(ends) > 1 and now - ends[-2][0] < 1:
            ends.pop()
        ends.append((now, end))
        while len(ends) > 1 and ends[1][0] < now - _WINDOW_SECONDS - 1:
            del ends[0]

    def mark_forwarded(self, first: int, behind: int) -> None:
        """Records that the source assigned the offsets from `first` up to `behind` (exclusive) to forwarded records."""
        passed = self._forwarded_ranges
        if passed and passed[-1][1] == first:
            passed[-1] = passed[-1][0], behind
            return
        index = bisect_left(passed, (first, behind))
        if (index < len(passed) and passed[index][0] <= first) or (index and passed[index - 1][1] > first):
            return  # a retried batch
        passed.insert(index, (first, behind))
        oldest = self._ends[0][1] if self._ends else 0
        while passed and passed[0][1] <= oldest:
            del passed[0]

    def rate(self, now: float) -> float | None:
        """Returns directly produced records/s over the last minute or since the first sample; None if that is too
        recent.

        The last few seconds are excluded, because a forwarded record may be mirrored before its response arrives.
        """
        seconds = min(now - self._ends[0][0] - 1, _WINDOW_SECONDS) if self._ends else 0
        if seconds < 2 * _IN_FLIGHT_SECONDS:
            return None
        end = next(offset for time, offset in reversed(self._ends) if time <= now - _IN_FLIGHT_SECONDS)
        return (self.direct(seconds, end, now) or 0) / (seconds - _IN_FLIGHT_SECONDS)

    def direct(self, seconds: float, end: int, now: float) -> int | None:
        """Returns the number of directly produced records before offset `end` that arrived in the last `seconds`.

        Returns None if the partition has not been watched for that long.
        """
        start = next((offset for time, offset in reversed(self._ends) if time <= now - seconds), None)
        if start is None:
            return None
        passed = sum(max(min(behind, end) - max(first, start), 0) for first, behind in self._forwarded_ranges)
        return max(end - start - passed, 0)
