"""Defines a hotspot, computes its probability from a forecast, and tracks the accuracy of warnings.

A partition is a hotspot in a step if it is among the busiest, and its traffic is 25% above its mean of the previous
hour. The busiest are the top 20% of partitions, at least one and at most ten. `tools.forecast` evaluates the same rules
on traces.
"""

from __future__ import annotations

from collections.abc import Hashable, Set
from typing import Final

import numpy as np

from sprawl.base.contract.hotspots import MAX_HOTSPOTS, HotspotReason, HotspotRecord
from sprawl.intelligence.forecast.grid import Array, Grid, Mask

MIN_RISE_RATIO: Final = 1.25
WARNING_CHANCE: Final = 0.45
"""Probability from which a partition gets a warning. On real traces, more than half of these warnings come true."""
_MAX_PROBABILITY: Final = 0.9
"""Cap on the probability. On real traces, even the clearest warnings fail at least one time in ten."""
_LAPLACE_P90: Final = float(np.log(5))
"""Distance from the median to the p90 of a Laplace distribution, in units of its scale parameter."""
_RISING: Final = 1.05
_EXPECTED_RISE: Final = 1.1
_WARNED_RISE: Final = 1.2
_WARNING_TTL_MS: Final = 45 * 60_000
_SAME_HOTSPOT_MS: Final = 15 * 60_000
"""A partition that is hot again within this time continues its hotspot."""


def top_count(partitions: int) -> int:
    return min(MAX_HOTSPOTS, max(1, partitions // 5))


def hot_now(past: Array, grid: Grid, minimum: float = 0.0) -> Mask:
    """Returns the rows that are hotspots in the last step.

    `past` is `[row, step]` with over an hour of steps, NaN before a series began. Load below `minimum` is never hot.
    """
    now = past[:, -1]
    floor = np.maximum(_rank_cutoff(now), minimum)
    return np.asarray(now >= np.maximum(floor, MIN_RISE_RATIO * hourly_mean(past[:, :-1], grid)))


def chances(past: Array, median: Array, upper: Array, grid: Grid, minimum: float = 0.0) -> Array:
    """Returns `[horizon, row]`: the probability of a hotspot in the step at each horizon.

    Each step is compared with the mean of the hour before it, using the median forecast for the part that is still in
    the future. The probability is 0 unless the median is 20% above that mean, because a wide prediction interval alone,
    as in a new cluster, is no evidence of a hotspot.
    """
    hour = past[:, -grid.hour :]
    _, distinct_horizons = np.unique(grid.horizons, return_index=True)  # horizons share the steps of a coarse trace
    series = np.hstack([np.where(np.isnan(hour), hourly_mean(past, grid)[:, None], hour), median[distinct_horizons].T])
    before = np.stack([series[:, horizon - 1 : horizon - 1 + grid.hour].mean(axis=1) for horizon in grid.horizons])
    cutoffs = np.stack([_rank_cutoff(loads) for loads in median])
    threshold = np.maximum(np.maximum(cutoffs, minimum), MIN_RISE_RATIO * before)
    deviations = (median - threshold) * _LAPLACE_P90 / np.maximum(upper - median, 1e-9)
    tail = 0.5 * np.exp(-np.abs(deviations))
    is_expected = median >= _WARNED_RISE * before
    return np.asarray(np.where(deviations > 0, 1 - tail, tail) * is_expected)


def chance_soon(by_horizon: Array) -> Array:
    """Returns `[row]`: the probability of a hotspot within half an hour.

    Two steps count as one trial, because the forecasts of adjacent steps have correlated errors.
    """
    return np.asarray(np.minimum(1 - np.sqrt((1 - by_horizon).prod(axis=0)), _MAX_PROBABILITY))


def hourly_mean(past: Array, grid: Grid) -> Array:
    """Returns each row's mean over the last hour, ignoring NaN. Each row needs at least one value."""
    return np.asarray(np.nanmean(past[:, -grid.hour :], axis=1))


def onset(week: Array, by_horizon: Array, grid: Grid) -> tuple[int, HotspotReason]:
    """Returns the number of steps until a partition's predicted hotspot, and the traffic pattern that explains it.

    `week` is the partition's history, and `by_horizon` is its hotspot probability at each horizon.
    """
    horizon = grid.horizons[int(np.argmax(by_horizon >= by_horizon.max() / 2))]
    for reason, lags in (
        (HotspotReason.HOURLY, (grid.hour, 2 * grid.hour, 3 * grid.hour)),
        (HotspotReason.YESTERDAY, (grid.day,)),
        (HotspotReason.LAST_WEEK, (grid.week,)),
    ):
        if all(_rose_one_period_ago(week, lag, horizon, grid) for lag in lags):
            return horizon, reason
    is_rising = week[-1] >= week[-2] and week[-1] >= _RISING * hourly_mean(week[None], grid)[0]
    return horizon, HotspotReason.RISING if is_rising else HotspotReason.UNSTEADY


def steady_growth(past: Array, median: Array) -> Array:
    """Returns each row's growth per step, or 0 unless it rose in the last three steps and is predicted to continue."""
    changes = np.diff(past[:, -4:], axis=1)
    expected = (median[-1] - past[:, -1]) / len(median)
    is_steady = (changes > 0).all(axis=1) & (median[-1] >= _EXPECTED_RISE * past[:, -1])
    # Excludes periodic jobs.
    is_steady &= (np.diff(median, axis=0).max(axis=0) < 3 * expected) & (expected < 10 * changes[:, -1])
    growth: Array = np.where(is_steady, np.maximum(changes.mean(axis=1), expected), 0.0)
    return growth


def _rose_one_period_ago(week: Array, lag: int, step: int, grid: Grid) -> bool:
    """Returns True if the predicted rise also occurred one period (`lag` steps) earlier.

    It compares the load `step` steps after that earlier origin with the mean of the hour before the origin. Returns
    False if the history is too short.
    """
    origin = len(week) - lag
    return bool(week[origin - 1 + step] > MIN_RISE_RATIO * week[origin - grid.hour : origin].mean())


def _rank_cutoff(loads: Array) -> Array:
    """Returns the load that each row needs to rank among the busiest: the cutoff among all other rows."""
    top = top_count(len(loads))
    ranked = np.sort(np.append(loads, 0.0))
    return np.asarray(np.where(loads >= ranked[-top], ranked[-top - 1], ranked[-top]))


class WarningLedger:
    """Counts each hotspot as predicted or missed, and each warning that no hotspot follows as false."""

    def __init__(self, now_ms: int) -> None:
        self.record = HotspotRecord(now_ms)
        self._warned_at: dict[Hashable, int] = {}
        self._hot_at: dict[Hashable, int] = {}

    def step(self, now_ms: int, hot: Set[Hashable], warned: Set[Hashable]) -> None:
        """Updates the counts with the hotspots and warnings of the step that ended at `now_ms`.

        It is safe to call this again for the same step.
        """
        record = self.record
        self._hot_at = {key: at for key, at in self._hot_at.items() if now_ms - at <= _SAME_HOTSPOT_MS}
        for key in hot:
            if self._warned_at.pop(key, None) is not None:
                record.foreseen += 1
            elif key not in self._hot_at and now_ms > record.since:
                record.missed += 1
            self._hot_at[key] = now_ms
        for key in [key for key, at in self._warned_at.items() if now_ms - at >= _WARNING_TTL_MS]:
            del self._warned_at[key]
            record.false += 1
        for key in warned - self._hot_at.keys():
            self._warned_at.setdefault(key, now_ms)
        record.open = len(self._warned_at)
