"""Computes the features of a forecast: the past of a series, time of day and week, its topic, and the baselines.

Each row is a window of the past whose last column is the present. Gaps are filled with the last known value. Features
and target are relative to the level and scale of the row, so one model serves partitions with three or three million
records per step. Features use nothing outside the window.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

import numpy as np

from sprawl.intelligence.forecast.grid import Array, Grid, Integers, Mask

_LAGS: Final = (1, 2, 3, 4, 5, 6, 8, 11)
_MEANS: Final = (3, 6, 12, 36)
_MEDIANS: Final = (5, 15)
_LINES: Final = (4, 8, 16)
_DAYS: Final = (1, 2, 3, 7)
_SPIKE: Final = 40.0
_MINIMUM: Final = 12
"""Number of latest columns that must be known."""


@dataclass(frozen=True, slots=True)
class Recent:
    """Features that all horizons share."""

    window: Array
    """[row, step], with gaps filled."""
    level: Array
    scale: Array
    shared: Array
    """[row, feature], in scales relative to the level."""

    def at(self, rows: slice) -> Recent:
        return Recent(self.window[rows], self.level[rows], self.scale[rows], self.shared[rows])


def recent_history(window: Array, grid: Grid) -> Recent:
    """Computes the features that do not depend on the horizon. `window` is `[row, grid.history]`."""
    day = window[:, -grid.day :]
    hours = window[:, -36:]
    now = window[:, -1]
    level = _mean(window[:, -6:])
    typical = _mean(day)
    scale = scale_of(window, grid)
    columns = [now, *(window[:, -1 - lag] for lag in _LAGS)]
    columns += [_mean(window[:, -width:]) for width in _MEANS]
    columns += [np.median(window[:, -width:], axis=1) for width in _MEDIANS]
    columns += [typical, window[:, -12:].max(axis=1), window[:, -12:].min(axis=1), hours.max(axis=1), day.max(axis=1)]
    about = (np.stack(columns, axis=1) - level[:, None]) / scale[:, None]
    spreads = np.stack(
        [window[:, -6:].std(axis=1), window[:, -12:].std(axis=1), hours.std(axis=1), day.std(axis=1)]
        + [_slope(window[:, -width:]) * width for width in _LINES],
        axis=1,
    )
    logs = np.stack(
        [np.log1p(typical), np.log(level / (typical + 1e-9) + 1e-3), np.log(typical / scale + 1e-3)], axis=1
    )
    return Recent(window, level, scale, np.hstack([about, spreads / scale[:, None], logs]))


def scale_of(window: Array, grid: Grid) -> Array:
    """Returns the usual change of each row from step to step. One day of the window is enough."""
    day, hours = window[:, -grid.day :], window[:, -36:]
    changes = 0.5 * _usual(np.diff(day, axis=1)) + 0.5 * _usual(np.diff(hours, axis=1))
    return changes + 0.01 * _usual(day) + 1e-9


def ahead(recent: Recent, times: Array, horizon: int, grid: Grid, topic: Array, simple: Array) -> Array:
    """Returns all features for one horizon.

    `times` are the present in UTC seconds. `topic` is [row, 2]: the row's share of its topic, and the deviation of the
    topic's other partitions from their levels, in scales. `simple` is [row, baseline]: the forecasts of the baselines.
    """
    window, level, scale = recent.window, recent.level[:, None], recent.scale[:, None]
    columns = []
    changes, seasons = [], []
    for days in range(1, 8):
        then = around(window, days * grid.day)
        at = ago(window, days * grid.day - horizon)
        near = around(window, days * grid.day - horizon)
        changes.append(near - then)
        seasons.append(near)
        if days in _DAYS:
            columns += [at - level[:, 0], near - then, near - level[:, 0]]
    every = np.stack(changes, axis=1)
    known = np.maximum((~np.isnan(every)).sum(axis=1), 1)
    columns += [np.nansum(every[:, :3], axis=1) / np.minimum(known, 3), np.nansum(every, axis=1) / known]
    columns.append(np.nansum(np.stack(seasons, axis=1) - level, axis=1) / known)
    hours = np.stack([ago(window, hours * grid.hour - horizon % grid.hour) for hours in range(1, 25)], axis=1)
    columns += [hours[:, 0] - level[:, 0], hours[:, 1] - level[:, 0]]
    columns += [hours[:, :6].mean(axis=1) - level[:, 0], hours.mean(axis=1) - _mean(window[:, -grid.day :])]
    about = np.stack(columns, axis=1) / scale
    then = times + horizon * grid.step_seconds
    clock = 2 * np.pi * (then % 86_400) / 86_400
    calendar = np.stack([np.sin(clock), np.cos(clock), then // 86_400 % 7, then % 3600 / 60], axis=1)
    return np.hstack([recent.shared, about, calendar, topic, (simple - level) / scale])


def topic_context(last: Array, topics: Integers) -> Array:
    """Returns `[series, 2]`: each series' share of its topic, and the deviation of the topic's other series from their
    last hour.

    `last` is `[series, >= 37]`, the end of each window. `topics` is the number of each series' topic.
    """
    now = last[:, -1]
    unit = np.abs(np.diff(last[:, -37:], axis=1)).mean(axis=1) + 0.01 * last[:, -37:].mean(axis=1) + 1e-9
    off = np.clip((now - last[:, -13:-1].mean(axis=1)) / unit, -20, 20)
    level = last[:, -6:].mean(axis=1)
    known = ~np.isnan(off)
    count = np.bincount(topics, weights=known)
    total = np.bincount(topics, weights=np.where(known, off, 0.0))
    whole = np.bincount(topics, weights=np.where(known, level, 0.0))
    others = (total[topics] - np.where(known, off, 0.0)) / np.maximum(count[topics] - known, 1)
    return np.stack([level / np.maximum(whole[topics], 1e-9), others], axis=1)


def names(simple: int) -> list[str]:
    """Returns the names of the columns of `ahead`."""
    shared = ["now", *(f"lag {lag}" for lag in _LAGS), *(f"mean {width}" for width in _MEANS)]
    shared += [*(f"median {width}" for width in _MEDIANS), "mean day", "max 12", "min 12", "max 36", "max day"]
    shared += ["deviation 6", "deviation 12", "deviation 36", "deviation day", *(f"slope {width}" for width in _LINES)]
    shared += ["log day's mean", "log level to day's mean", "log day's mean to scale"]
    of_days = [f"{what} {days}d ago" for days in _DAYS for what in ("target", "change", "season")]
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
    return [*shared, *of_days, *rest, *calendar, *(f"baseline {number}" for number in range(simple))]


def usable(window: Array) -> Mask:
    usable: Mask = np.all(~np.isnan(window[:, -_MINIMUM:]), axis=1)
    return usable


def ago(window: Array, steps: int) -> Array:
    """Returns the value `steps` ago."""
    value: Array = window[:, -1 - steps]
    return value


def around(window: Array, steps: int) -> Array:
    """Returns the mean of three values at about `steps` ago, without using the future."""
    last = max(0, steps - 1)
    mean: Array = window[:, -1 - steps - 1 : window.shape[1] - last].mean(axis=1)
    return mean


def _mean(part: Array) -> Array:
    """Returns the mean of the known values. NaN occurs only at the start of a window, before the series began."""
    mean: Array = part.mean(axis=1)
    begun = np.flatnonzero(np.isnan(mean))
    if begun.size:
        known = ~np.isnan(part[begun])
        mean[begun] = np.where(known, part[begun], 0.0).sum(axis=1) / np.maximum(known.sum(axis=1), 1)
    return mean


def _usual(part: Array) -> Array:
    """Returns the mean absolute value, with spikes limited to `_SPIKE` times a robust mean."""
    sizes = np.abs(part)
    robust = _mean(np.sqrt(sizes)) ** 2
    return _mean(np.minimum(sizes, _SPIKE * robust[:, None], out=sizes))


def _slope(points: Array) -> Array:
    x = np.arange(points.shape[1]) - (points.shape[1] - 1) / 2
    slope: Array = points @ x / (x @ x)
    return slope
