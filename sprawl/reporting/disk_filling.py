"""Forecasts the day on which a disk is full, at the rate of the last hours.

The forecast needs three hours of history, because a start, an import or a burst says nothing about the next days.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection
from typing import Final

DAY: Final = 86_400.0
_SAMPLE_SECONDS: Final = 60.0
_SAMPLES: Final = 360
"""Six hours of free disk space."""
_HISTORY_SECONDS: Final = 3 * 3600.0
_RECENT_SECONDS: Final = 3600.0


class DiskFilling:
    def __init__(self) -> None:
        self._seen: deque[tuple[float, int]] = deque(maxlen=_SAMPLES)

    def note(self, now: float, free_bytes: int | None) -> None:
        if free_bytes is not None and (not self._seen or now - self._seen[-1][0] >= _SAMPLE_SECONDS):
            self._seen.append((now, free_bytes))

    def days_left(self) -> float | None:
        """Returns the days until the disk is full: infinity if it does not fill, None if the history is too short.

        Takes the slower of two rates, that of all samples and that of the last hour: a burst that is over does not
        count, and neither does one that has just begun.
        """
        if not self._seen or self._seen[-1][0] - self._seen[0][0] < _HISTORY_SECONDS:
            return None
        newest, free = self._seen[-1]
        recent = [sample for sample in self._seen if newest - sample[0] <= _RECENT_SECONDS]
        rate = max(_slope(self._seen), _slope(recent))
        return math.inf if rate >= 0 else free / -rate / DAY


def _slope(points: Collection[tuple[float, int]]) -> float:
    """Returns the slope of the least-squares line through the points."""
    count = len(points)
    mean_x = sum(x for x, _ in points) / count
    mean_y = sum(y for _, y in points) / count
    spread = sum((x - mean_x) ** 2 for x, _ in points)
    return sum((x - mean_x) * (y - mean_y) for x, y in points) / spread if spread else 0.0
