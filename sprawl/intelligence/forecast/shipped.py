"""The LightGBM model that ships with Sprawl. It forecasts a partition from its second step on.

`python -m tools.forecast.ship` trains it on public traces, which `shipped.LICENSE` names. Its features describe the
last day, relative to the latest value and to the usual change. Features that need more history than there is are NaN.
It knows no calendar, because the hours of those traces say nothing about another cluster.
"""

from __future__ import annotations

import gzip
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Final

import numpy as np

from sprawl.intelligence.forecast.features import ago, around
from sprawl.intelligence.forecast.grid import Array, Grid
from sprawl.intelligence.forecast.trees import Trees

FILE: Final = "shipped.trees.gz"
GRID: Final = Grid()
"""The only grid that the model knows."""
WINDOW: Final = GRID.day + GRID.hour
"""Steps that the features use."""
LEAST_STEPS: Final = 2
_LAGS: Final = (1, 2, 3, 4, 5, 8, 11, 23)
_WIDTHS: Final = (3, 6, 12, 36)
_LEAST_CHANGE: Final = 0.005
"""Added to the usual change, as a part of the level, so that steady load has a scale."""


@dataclass(frozen=True, slots=True)
class LastDay:
    """The features that all horizons share."""

    window: Array
    scale: Array
    shared: Array

    @classmethod
    def of(cls, window: Array) -> LastDay:
        """`window` is `[row, WINDOW]`, with gaps filled, and at least `LEAST_STEPS` known steps at its end."""
        now, hours = window[:, -1], window[:, -36:]
        changes = np.abs(np.diff(hours, axis=1))
        level = np.nanmean(hours, axis=1) + 1e-9
        scale = np.nanmean(changes, axis=1) + _LEAST_CHANGE * level
        loads = [ago(window, lag) for lag in _LAGS]
        loads += [middle(window[:, -width:], axis=1) for width in _WIDTHS for middle in (np.mean, np.median)]
        loads += [level, window[:, -GRID.day :].mean(axis=1)]
        loads += [np.nanmin(window[:, -12:], axis=1), np.nanmax(window[:, -12:], axis=1)]
        relative = [(load - now) / scale for load in loads]
        shape = [
            scale / level,
            now / level,
            np.median(changes[:, -11:], axis=1) / scale,
            (~np.isnan(hours)).sum(axis=1),
        ]
        return cls(window, scale, np.stack([*relative, *shape], axis=1))

    def features(self, horizon: int) -> Array:
        """Returns `[row, feature]`, with the load an hour, two hours and a day before the step `horizon` ahead."""
        window, now = self.window, self.window[:, -1]
        yesterday = around(window, GRID.day - horizon)
        repeats = [ago(window, steps - horizon) - now for steps in (GRID.hour, 2 * GRID.hour, GRID.day)]
        repeats += [
            yesterday - now,
            yesterday - around(window, GRID.day),
            around(window, GRID.day) - now,
            ago(window, GRID.hour - horizon) - ago(window, GRID.hour),
        ]
        return np.hstack([self.shared, np.stack(repeats, axis=1) / self.scale[:, None]])


def forecast(trees: Trees, window: Array) -> tuple[Array, Array]:
    """Returns the medians, and their distances to the upper quantiles: `[horizon, row]`.

    `window` is `[row, WINDOW]`. A row with too little history gets NaN and 0.
    """
    median = np.full((len(GRID.horizons), len(window)), np.nan)
    spread = np.zeros(median.shape)
    rows = np.flatnonzero(~np.isnan(window[:, -LEAST_STEPS]))
    if rows.size:
        day = LastDay.of(window[rows])
        for number, horizon in enumerate(GRID.horizons):
            middle, upper = trees.quantiles(number, day.features(horizon))
            median[number, rows] = np.maximum(window[rows, -1] + middle * day.scale, 0.0)
            spread[number, rows] = (upper - middle) * day.scale
    return median, spread


@cache
def load() -> Trees:
    """Raises `TreesUnavailableError`."""
    return Trees.from_text(gzip.decompress(files(__package__).joinpath(FILE).read_bytes()).decode())
