"""Computes the features of a forecast: the past of a series, time of day and week, its topic, and the baselines.

Each row is a window of the past whose last column is the present. Gaps are filled with the last known value. Features
and target are normalized by the row's *level* (its mean of the last half hour) and *scale* (its typical change per
step), so one model serves partitions with three or three million records per step. Features use nothing outside the
window.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np

from sprawl.intelligence.forecast.grid import Array, Grid, Integers, Mask

_LAGS: Final = (1, 2, 3, 4, 5, 6, 8, 11)
_MEAN_WIDTHS: Final = (3, 6, 12, 36)
_MEDIAN_WIDTHS: Final = (5, 15)
_SLOPE_WIDTHS: Final = (4, 8, 16)
_DAYS: Final = (1, 2, 3, 7)
_MAX_SPIKE_RATIO: Final = 40.0
_MIN_KNOWN_STEPS: Final = 12
"""A series needs values for this many of the latest steps."""


@dataclass(frozen=True, slots=True)
class SharedFeatures:
    """Features that all horizons share."""

    window: Array
    """[row, step], with gaps filled."""
    level: Array
    scale: Array
    shared: Array
    """[row, feature]: deviations from `level`, in units of `scale`."""

    def at(self, rows: slice) -> SharedFeatures:
        return SharedFeatures(self.window[rows], self.level[rows], self.scale[rows], self.shared[rows])


def recent_history(window: Array, grid: Grid) -> SharedFeatures:
    """Computes the features that do not depend on the horizon. `window` is `[row, grid.history]`."""
    day = window[:, -grid.day :]
    hours = window[:, -36:]
    now = window[:, -1]
    level = _mean(window[:, -6:])
    daily_mean = _mean(day)
    scale = scale_of(window, grid)
    columns = [now, *(window[:, -1 - lag] for lag in _LAGS)]
    columns += [_mean(window[:, -width:]) for width in _MEAN_WIDTHS]
    columns += [np.median(window[:, -width:], axis=1) for width in _MEDIAN_WIDTHS]
    columns += [
        daily_mean,
        window[:, -12:].max(axis=1),
        window[:, -12:].min(axis=1),
        hours.max(axis=1),
        day.max(axis=1),
    ]
    normalized = (np.stack(columns, axis=1) - level[:, None]) / scale[:, None]
    spreads = np.stack(
        [window[:, -6:].std(axis=1), window[:, -12:].std(axis=1), hours.std(axis=1), day.std(axis=1)]
        + [_slope(window[:, -width:]) * width for width in _SLOPE_WIDTHS],
        axis=1,
    )
    logs = np.stack(
        [np.log1p(daily_mean), np.log(level / (daily_mean + 1e-9) + 1e-3), np.log(daily_mean / scale + 1e-3)], axis=1
    )
    return SharedFeatures(window, level, scale, np.hstack([normalized, spreads / scale[:, None], logs]))


def scale_of(window: Array, grid: Grid) -> Array:
    """Returns each row's scale: its typical absolute change per step. Only the last day of `window` is used."""
    day, hours = window[:, -grid.day :], window[:, -36:]
    changes = 0.5 * _typical_size(np.diff(day, axis=1)) + 0.5 * _typical_size(np.diff(hours, axis=1))
    return changes + 0.01 * _typical_size(day) + 1e-9


def horizon_features(
    recent: SharedFeatures, times: Array, horizon: int, grid: Grid, topic: Array, baselines: Array
) -> Array:
    """Returns all features for one horizon.

    `times` has each row's forecast origin in UTC seconds. `topic` is the result of `topic_context`. `baselines` has the
    baseline forecasts: `[row, baseline]`.
    """
    window, level, scale = recent.window, recent.level[:, None], recent.scale[:, None]
    columns = []
    changes, seasons = [], []
    for days in range(1, 8):
        near_origin = lagged_mean(window, days * grid.day)
        at_target = lagged(window, days * grid.day - horizon)
        near_target = lagged_mean(window, days * grid.day - horizon)
        changes.append(near_target - near_origin)
        seasons.append(near_target)
        if days in _DAYS:
            columns += [at_target - level[:, 0], near_target - near_origin, near_target - level[:, 0]]
    daily_changes = np.stack(changes, axis=1)
    known = np.maximum((~np.isnan(daily_changes)).sum(axis=1), 1)
    columns += [
        np.nansum(daily_changes[:, :3], axis=1) / np.minimum(known, 3),
        np.nansum(daily_changes, axis=1) / known,
    ]
    columns.append(np.nansum(np.stack(seasons, axis=1) - level, axis=1) / known)
    hours = np.stack([lagged(window, hours * grid.hour - horizon % grid.hour) for hours in range(1, 25)], axis=1)
    columns += [hours[:, 0] - level[:, 0], hours[:, 1] - level[:, 0]]
    columns += [hours[:, :6].mean(axis=1) - level[:, 0], hours.mean(axis=1) - _mean(window[:, -grid.day :])]
    normalized = np.stack(columns, axis=1) / scale
    target_times = times + horizon * grid.step_seconds
    clock = 2 * np.pi * (target_times % 86_400) / 86_400
    calendar = np.stack([np.sin(clock), np.cos(clock), target_times // 86_400 % 7, target_times % 3600 / 60], axis=1)
    return np.hstack([recent.shared, normalized, calendar, topic, (baselines - level) / scale])


def topic_context(last: Array, topics: Integers) -> Array:
    """Returns two features that relate each series to its topic: `[series, 2]`.

    The first is the series' share of the topic's traffic. The second is the average normalized deviation of the topic's
    other series from their means of the last hour.

    `last` has at least the latest 37 steps of each series, and `topics` has each series' topic index.
    """
    now = last[:, -1]
    unit = np.abs(np.diff(last[:, -37:], axis=1)).mean(axis=1) + 0.01 * last[:, -37:].mean(axis=1) + 1e-9
    deviation = np.clip((now - last[:, -13:-1].mean(axis=1)) / unit, -20, 20)
    level = last[:, -6:].mean(axis=1)
    known = ~np.isnan(deviation)
    count = np.bincount(topics, weights=known)
    total = np.bincount(topics, weights=np.where(known, deviation, 0.0))
    topic_level = np.bincount(topics, weights=np.where(known, level, 0.0))
    others = (total[topics] - np.where(known, deviation, 0.0)) / np.maximum(count[topics] - known, 1)
    return np.stack([level / np.maximum(topic_level[topics], 1e-9), others], axis=1)


def feature_names(baseline_count: int) -> list[str]:
    """Returns the names of the columns of `horizon_features`."""
    shared = ["now", *(f"lag {lag}" for lag in _LAGS), *(f"mean {width}" for width in _MEAN_WIDTHS)]
    shared += [*(f"median {width}" for width in _MEDIAN_WIDTHS), "mean day", "max 12", "min 12", "max 36", "max day"]
    shared += [
        "deviation 6",
        "deviation 12",
        "deviation 36",
        "deviation day",
        *(f"slope {width}" for width in _SLOPE_WIDTHS),
    ]
    shared += ["log day's mean", "log level to day's mean", "log day's mean to scale"]
    daily = [f"{what} {days}d ago" for days in _DAYS for what in ("target", "change", "season")]
    rest = [
        "mean change 3 days",
        "mean change",
        "mean season",
        "hour ago",
        "two hours ago",
        "six hours",
        "hour's shape",
    ]
    calendar = ["clock sine", "clock cosine", "weekday", "minute", "share of topic", "topic's deviation"]
    return [*shared, *daily, *rest, *calendar, *(f"baseline {number}" for number in range(baseline_count))]


def has_enough_history(window: Array) -> Mask:
    is_complete: Mask = np.all(~np.isnan(window[:, -_MIN_KNOWN_STEPS:]), axis=1)
    return is_complete


def lagged(window: Array, steps: int) -> Array:
    """Returns the value `steps` ago."""
    value: Array = window[:, -1 - steps]
    return value


def lagged_mean(window: Array, steps: int) -> Array:
    """Returns a three-step moving average centered `steps` ago. It is truncated at the present."""
    last = max(0, steps - 1)
    mean: Array = window[:, -1 - steps - 1 : window.shape[1] - last].mean(axis=1)
    return mean


def _mean(values: Array) -> Array:
    """Returns the mean of the known values. NaN occurs only at the start of a window, before the series began."""
    mean: Array = values.mean(axis=1)
    incomplete = np.flatnonzero(np.isnan(mean))
    if incomplete.size:
        known = ~np.isnan(values[incomplete])
        mean[incomplete] = np.where(known, values[incomplete], 0.0).sum(axis=1) / np.maximum(known.sum(axis=1), 1)
    return mean


def _typical_size(values: Array) -> Array:
    """Returns the mean absolute value, with spikes limited to `_MAX_SPIKE_RATIO` times a robust mean."""
    sizes = np.abs(values)
    robust = _mean(np.sqrt(sizes)) ** 2
    return _mean(np.minimum(sizes, _MAX_SPIKE_RATIO * robust[:, None], out=sizes))


def _slope(points: Array) -> Array:
    x = np.arange(points.shape[1]) - (points.shape[1] - 1) / 2
    slope: Array = points @ x / (x @ x)
    return slope
