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

from sprawl.intelligence.forecast.features import SharedFeatures, lagged, lagged_mean
from sprawl.intelligence.forecast.grid import Array, Grid

_LAGS: Final = 6
_ALPHAS: Final = (0.12, 0.5, 0.25, 0.06, 0.02)
"""Smoothing factors of the EWMAs. The first EWMA is the level to which all values are relative."""
_DAYS: Final = (1, 2, 3, 7)
_HOURS: Final = (1, 2, 3)
_HARMONICS: Final = (1, 2, 3)
_LOG_OFFSET: Final = 0.3
_MIN_UNIT: Final = 0.002
_MAX_NORMALIZED_VALUE: Final = 200.0
"""Normalized values are clipped to this magnitude, because after an idle day they are too extreme to train on."""
_MAX_LOG_RATIO: Final = 5.0
"""Maximum natural logarithm of the ratio between forecast and level."""
_RIDGE_PENALTY: Final = 100.0
"""Strength of the regularization, as an equivalent number of training rows. With less, the model overfits three days of
one series. With more, daily patterns are lost."""
_HUBER_ITERATIONS: Final = 3
_HUBER_THRESHOLD: Final = 1.5


@dataclass(frozen=True, slots=True)
class LogFeatures:
    """Values that all horizons share."""

    window: Array
    offset: Array
    level: Array
    unit: Array
    """Usual change of the logarithms from step to step."""
    recent: Array
    """[row, feature]"""

    def of(self, values: Array) -> Array:
        """Normalizes traffic values: returns their logarithms minus `level`, divided by `unit`."""
        units = (np.log(values + self.offset) - self.level) / self.unit
        return np.asarray(np.clip(units, -_MAX_NORMALIZED_VALUE, _MAX_NORMALIZED_VALUE))

    def to_values(self, units: Array) -> Array:
        log_ratio = np.clip(units * self.unit, -_MAX_LOG_RATIO, _MAX_LOG_RATIO)
        return np.maximum(np.exp(self.level + log_ratio) - self.offset, 0.0)


@dataclass(frozen=True, slots=True)
class SumRows:
    """Training data of one horizon."""

    features: Array
    target: Array


def recent_history(past: SharedFeatures, grid: Grid) -> LogFeatures:
    offset = _LOG_OFFSET * past.scale
    logs = np.log(past.window[:, -grid.day :] + offset[:, None])
    unknown = np.isnan(logs)
    if unknown.any():
        known = np.maximum((~unknown).sum(axis=1), 1)
        logs = np.where(unknown, (np.where(unknown, 0.0, logs).sum(axis=1) / known)[:, None], logs)
    decay = np.array([(1 - alpha) ** np.arange(grid.day - 1.0, -1.0, -1.0) for alpha in _ALPHAS])
    level, *means = np.einsum("ks,rs->kr", decay / decay.sum(axis=1, keepdims=True), logs)
    changes = np.diff(logs, axis=1)
    unit = np.abs(changes, out=changes).mean(axis=1) + _MIN_UNIT
    recent = np.stack([*(logs[:, -1 - lag] for lag in range(_LAGS)), *means], axis=1)
    return LogFeatures(past.window, offset, level, unit, (recent - level[:, None]) / unit[:, None])


def horizon_features(logs: LogFeatures, times: Array, horizon: int, grid: Grid) -> Array:
    """Returns one horizon's regressors, `[row, feature]`. `times` has each row's forecast origin in UTC seconds."""
    columns = []
    for days in _DAYS:
        near = logs.of(lagged_mean(logs.window, days * grid.day - horizon))
        columns += [logs.of(lagged(logs.window, days * grid.day - horizon)), near]
        columns.append(near - logs.of(lagged_mean(logs.window, days * grid.day)))
    columns += [logs.of(lagged(logs.window, hours * grid.hour - horizon % grid.hour)) for hours in _HOURS]
    target_times = times + horizon * grid.step_seconds
    clock = 2 * np.pi * (target_times % 86_400) / 86_400
    waves = [wave(harmonic * clock) for harmonic in _HARMONICS for wave in (np.sin, np.cos)]
    step_of_hour = target_times % 3600 // grid.step_seconds
    one_hot = [step_of_hour == step for step in range(grid.hour)]
    return np.hstack([logs.recent, np.nan_to_num(np.stack([*columns, *waves, *one_hot], axis=1))])


def concatenate_rows(parts: Sequence[SumRows]) -> SumRows | None:
    """Concatenates training rows, or returns None if there are none."""
    if not parts:
        return None
    features = np.vstack([part.features for part in parts]).astype(np.float64)
    return SumRows(features, np.hstack([part.target for part in parts]))


def learn(horizons: Sequence[SumRows]) -> Array:
    """Fits the model, and returns its weights: `[horizon, weight]`."""
    return np.stack([_weights(rows) for rows in horizons])


def _weights(rows: SumRows) -> Array:
    features, target = rows.features, rows.target
    penalty = np.diag(_RIDGE_PENALTY * (features.var(axis=0) + 1e-4))
    row_weights = np.ones(len(target))
    for _ in range(_HUBER_ITERATIONS):
        weighted = features * row_weights[:, None]
        weights = np.linalg.solve(weighted.T @ features + penalty, weighted.T @ target)
        residuals = np.abs(target - features @ weights)
        row_weights = np.minimum(1.0, _HUBER_THRESHOLD * float(np.median(residuals)) / np.maximum(residuals, 1e-9))
    return np.asarray(weights)
