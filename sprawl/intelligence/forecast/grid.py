"""Defines the time steps and horizons of forecasts, and the ring buffers that hold the last week of each series."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

Array = NDArray[np.float64]
Mask = NDArray[np.bool_]
Integers = NDArray[np.int64]

AHEAD_MINUTES: Final = (5, 10, 15, 20, 25, 30)
"""The horizons of a forecast."""
HORIZON_MINUTES: Final = (5, 15, 30)
"""The main horizons: the balancer and the metrics use them, and the cluster's own models learn from them."""
MAIN_HORIZONS: Final = [AHEAD_MINUTES.index(minutes) for minutes in HORIZON_MINUTES]
NEAREST_MAIN: Final = (0, 1, 1, 1, 2, 2)
"""For each horizon, the index of the main horizon whose trained models it uses."""
DAY_SECONDS: Final = 86_400


@dataclass(frozen=True, slots=True)
class Grid:
    step_seconds: int = 300

    @property
    def day(self) -> int:
        """Number of steps in a day."""
        return max(1, DAY_SECONDS // self.step_seconds)

    @property
    def hour(self) -> int:
        return max(1, 3600 // self.step_seconds)

    @property
    def week(self) -> int:
        return 7 * self.day

    @property
    def horizons(self) -> tuple[int, ...]:
        """Horizons in steps, at least 1."""
        return tuple(max(1, round(minutes * 60 / self.step_seconds)) for minutes in AHEAD_MINUTES)

    @property
    def history(self) -> int:
        """Number of past steps that the features use."""
        return self.week + self.hour


class SeriesRings:
    """Keeps the last week of every series in ring buffers of equal steps.

    Each step takes one value per series, NaN where none was counted. In the returned window, gaps are filled with the
    last known value. The time before a series began is NaN.
    """

    def __init__(self, series: int, steps: int) -> None:
        self._ring = np.full((series, steps), np.nan)
        self._next = 0
        self._last = np.full(series, np.nan)
        self._steps_without_value = np.zeros(series, dtype=np.int64)

    def add(self, values: Array) -> None:
        known = ~np.isnan(values)
        self._last = np.where(known, values, self._last)
        self._steps_without_value = np.where(known, 0, self._steps_without_value + 1)
        self._ring[:, self._next] = self._last
        self._next = (self._next + 1) % self._ring.shape[1]

    def window(self, last: int | None = None) -> Array:
        """Returns `[series, step]`, oldest step first: all steps, or only the `last` ones."""
        if last is not None:
            return self._ring[:, np.arange(self._next - last, self._next) % self._ring.shape[1]]
        return np.concatenate([self._ring[:, self._next :], self._ring[:, : self._next]], axis=1)

    def silent(self, steps: int) -> Mask:
        """Returns the series without a known value for more than `steps` steps."""
        silent: Mask = (self._steps_without_value > steps) | np.isnan(self._last)
        return silent


def forward_filled(values: Array) -> Array:
    """Returns `[series, step]` with gaps filled by the last known value, as in the ring buffers."""
    last_known = np.where(np.isnan(values), 0, np.arange(values.shape[1]))
    np.maximum.accumulate(last_known, axis=1, out=last_known)
    filled: Array = np.take_along_axis(values, last_known, axis=1)
    return filled
