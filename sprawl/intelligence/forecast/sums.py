"""The second learned forecast: a linear model over the logarithms of past values, shared by all partitions.

Load is often a count whose mean changes slowly and proportionally. A linear model smooths such load better than trees,
which mistake noise for structure, while trees are better for load with distinct shapes. `judge` chooses between them.

Values are relative to a smoothed level, in units of the typical change in the row's logarithms. A fraction of the scale
is added first, so that zero has a logarithm. The weights are fitted by ridge regression, with Huber loss to limit the
effect of outliers.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from sprawl.intelligence.forecast.features import Recent, ago, around
from sprawl.intelligence.forecast.grid import Array, Grid

_LAGS: Final = 6
_ALPHAS: Final = (0.12, 0.5, 0.25, 0.06, 0.02)
"""Weights of exponential means; the first is the level to which all values are relative."""
_DAYS: Final = (1, 2, 3, 7)
_HOURS: Final = (1, 2, 3)
_WAVES: Final = (1, 2, 3)
_ADDED: Final = 0.3
_MIN_UNIT: Final = 0.002
_MAX_UNITS: Final = 200.0
"""Limit of a value in units. After a day without load, a series is too far from its level to learn from."""
_FARTHEST: Final = 5.0
"""Limit of the distance between forecast and level, as an exponent of e."""
_HELD_BACK: Final = 100.0
"""Strength of the regularization, in rows. With less, the model overfits three days of one series. With more, daily
patterns are lost."""
_TURNS: Final = 3
_NEAR: Final = 1.5


@dataclass(frozen=True, slots=True)
class Logs:
    """Values that all horizons share."""

    window: Array
    added: Array
    level: Array
    unit: Array
    """Usual change of the logarithms from step to step."""
    recent: Array
    """[row, feature]"""

    def of(self, values: Array) -> Array:
        """Converts values to units relative to the level."""
        units = (np.log(values + self.added) - self.level) / self.unit
        return np.asarray(np.clip(units, -_MAX_UNITS, _MAX_UNITS))

    def back(self, units: Array) -> Array:
        far = np.clip(units * self.unit, -_FARTHEST, _FARTHEST)
        return np.maximum(np.exp(self.level + far) - self.added, 0.0)


@dataclass(frozen=True, slots=True)
class SumRows:
    """Training data of one horizon."""

    features: Array
    target: Array


def recent_history(past: Recent, grid: Grid) -> Logs:
    added = _ADDED * past.scale
    logs = np.log(past.window[:, -grid.day :] + added[:, None])
    unknown = np.isnan(logs)
    if unknown.any():
        known = np.maximum((~unknown).sum(axis=1), 1)
        logs = np.where(unknown, (np.where(unknown, 0.0, logs).sum(axis=1) / known)[:, None], logs)
    fading = np.array([(1 - alpha) ** np.arange(grid.day - 1.0, -1.0, -1.0) for alpha in _ALPHAS])
    level, *means = np.einsum("ks,rs->kr", fading / fading.sum(axis=1, keepdims=True), logs)
    changes = np.diff(logs, axis=1)
    unit = np.abs(changes, out=changes).mean(axis=1) + _MIN_UNIT
    recent = np.stack([*(logs[:, -1 - lag] for lag in range(_LAGS)), *means], axis=1)
    return Logs(past.window, added, level, unit, (recent - level[:, None]) / unit[:, None])


def ahead(logs: Logs, times: Array, horizon: int, grid: Grid) -> Array:
    """Returns the summands for one horizon, `[row, feature]`. `times` are the present in UTC seconds."""
    columns = []
    for days in _DAYS:
        near = logs.of(around(logs.window, days * grid.day - horizon))
        columns += [logs.of(ago(logs.window, days * grid.day - horizon)), near]
        columns.append(near - logs.of(around(logs.window, days * grid.day)))
    columns += [logs.of(ago(logs.window, hours * grid.hour - horizon % grid.hour)) for hours in _HOURS]
    then = times + horizon * grid.step_seconds
    clock = 2 * np.pi * (then % 86_400) / 86_400
    waves = [wave(turns * clock) for turns in _WAVES for wave in (np.sin, np.cos)]
    place = then % 3600 // grid.step_seconds
    places = [place == each for each in range(grid.hour)]
    return np.hstack([logs.recent, np.nan_to_num(np.stack([*columns, *waves, *places], axis=1))])


def joined(parts: Sequence[SumRows]) -> SumRows | None:
    """Concatenates training rows, or returns None if there are none."""
    if not parts:
        return None
    features = np.vstack([part.features for part in parts]).astype(np.float64)
    return SumRows(features, np.hstack([part.target for part in parts]))


def learn(horizons: Sequence[SumRows]) -> Array:
    """Returns `[horizon, weight]`."""
    return np.stack([_weights(rows) for rows in horizons])


def _weights(rows: SumRows) -> Array:
    features, target = rows.features, rows.target
    held_back = np.diag(_HELD_BACK * (features.var(axis=0) + 1e-4))
    trust = np.ones(len(target))
    for _ in range(_TURNS):
        trusted = features * trust[:, None]
        weights = np.linalg.solve(trusted.T @ features + held_back, trusted.T @ target)
        off = np.abs(target - features @ weights)
        trust = np.minimum(1.0, _NEAR * float(np.median(off)) / np.maximum(off, 1e-9))
    return np.asarray(weights)
