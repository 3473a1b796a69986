"""The pretrained LightGBM model, which forecasts a partition from its second step onward.

`python -m tools.forecast.ship` trains it on synthetic shapes and on the public traces listed in `shipped.LICENSE`. Most
features are candidate predictions for the target step: a mean, an extrapolated trend, or the traffic one period
earlier. Candidates and result are log ratios to the current value, scaled by the most extreme candidate, so the trees
choose among candidates regardless of their magnitude. Features that need more history than is available are NaN.
"""

from __future__ import annotations

import gzip
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from sprawl.intelligence.forecast.grid import Array, Grid, Integers
from sprawl.intelligence.forecast.trees import Trees

FILE: Final = "shipped.trees.gz"
GRID: Final = Grid()
"""The time grid on which the model was trained. It supports no other."""
WINDOW: Final = 2 * (GRID.day + GRID.hour)
"""Steps that the features use."""
MIN_STEPS: Final = 2
_HORIZON_STEPS: Final = np.array(GRID.horizons)[:, None]
_FLOOR: Final = 0.05
"""Fraction of the mean traffic that is added before taking logarithms, so that 0 has a logarithm."""
_MIN_UNIT: Final = 0.003
_MAX_LOG_RATIO: Final = 10.0
"""Maximum natural logarithm of the ratio of a forecast to the current value."""
_MAX_UPPER_RATIO: Final = 2.5
"""Cap on the p90, as a multiple of the median or the past peak, whichever is higher, because autoscaling acts on it."""
_FFT_LENGTH: Final = 1024
"""Length of the Fourier transform: more than the window and the longest period."""


@dataclass(frozen=True, slots=True)
class ShapeFeatures:
    now: Array
    floor: Array
    unit: Array
    """[horizon, row]"""
    table: Array
    """[horizon * row, feature]"""

    @classmethod
    def of(cls, window: Array) -> ShapeFeatures:
        """Computes the model's features.

        `window` is `[row, WINDOW]`, with gaps filled, and at least `MIN_STEPS` known steps at its end.
        """
        now, floor = window[:, -1], _FLOOR * np.nanmean(window, axis=1) + 1e-9
        logs: NDArray[Any] = np.log((window + floor[:, None]) / (now + floor)[:, None], dtype=np.float32)
        changes = np.diff(logs[:, -37:], axis=1)
        noise = np.nanmean(np.sqrt(np.abs(changes)), axis=1) ** 2 + _MIN_UNIT
        levels = [_median(logs[:, -width:]) for width in (3, 6, 12, 36, GRID.day)]
        levels += [np.nanmean(logs[:, -width:], axis=1) for width in (3, 6, 12, 36)]
        levels += [extreme(logs[:, -width:], axis=1) for width in (12, WINDOW) for extreme in (np.nanmin, np.nanmax)]
        increments = np.diff(window[:, -9:], axis=1)
        slopes = [
            _median(increments[:, -3:]),
            _median(increments),
            *(_slope(window[:, -width:]) for width in (3, 6, 12)),
        ]
        trends = [
            np.log((np.maximum(now + _HORIZON_STEPS * slope, now / 2) + floor) / (now + floor)) for slope in slopes
        ]
        period, correlation, daily_correlation = _periods(logs)
        periodic = _seasonal_candidates(logs, period, 5)
        daily = _seasonal_candidates(logs, np.full(len(logs), GRID.day), 2)
        hourly = _seasonal_candidates(logs, np.full(len(logs), GRID.hour), 5)
        main_candidates = [
            levels[2],
            trends[0],
            periodic[0] * np.minimum(2 * correlation, 1),
            daily[0] * np.clip(2 * daily_correlation, 0, 1),
        ]
        unit = noise + np.nanmax(np.abs(np.broadcast_arrays(*main_candidates)), axis=0)
        candidates = [noise, *changes[:, -5:].T, *levels, *trends, *periodic, *daily, *hourly[:2]]
        shape = [
            _HORIZON_STEPS,
            unit,
            noise,
            period,
            correlation,
            daily_correlation,
            (~np.isnan(logs)).sum(axis=1),
            *_steadiness(changes),
        ]
        shape += [now / (now + floor), np.nanmean(np.abs(np.diff(logs[:, -GRID.day :], axis=1)), axis=1) / noise]
        shape += [_trend_strength(increments[:, -3:], floor), _trend_strength(increments, floor)]
        table = np.stack(np.broadcast_arrays(*(candidate / unit for candidate in candidates), *shape), dtype=np.float32)
        return cls(now, floor, unit, np.asarray(table.reshape(-1, unit.size).T))

    def in_units(self, traffic: Array) -> Array:
        """Converts traffic, `[horizon, row]`, to the training target for each row of `table`.

        The target is the log ratio of the traffic to the current value, divided by `unit`.
        """
        return np.ravel(np.log((traffic + self.floor) / (self.now + self.floor)) / self.unit)

    def traffic(self, units: Array) -> Array:
        """Converts the model's output to traffic, `[horizon, row]`. This is the inverse of `in_units`."""
        logs = np.minimum(units.reshape(self.unit.shape) * self.unit, _MAX_LOG_RATIO)
        traffic: Array = np.maximum((self.now + self.floor) * np.exp(logs) - self.floor, 0.0)
        return traffic


def _periods(logs: Array) -> tuple[Integers, Array, Array]:
    """Returns each row's dominant period, the autocorrelation at that lag, and the autocorrelation at one day.

    The rows are detrended first. Periods from half an hour to a day are considered, so a shorter period is found as one
    of its multiples.
    """
    detrended = np.nan_to_num(logs[:, 3:] - (logs[:, 1:-2] + logs[:, :-3]) / 2)
    spectrum = np.fft.rfft(detrended, _FFT_LENGTH)
    products = np.fft.irfft(spectrum.real**2 + spectrum.imag**2)[:, : GRID.day + 1]
    correlations = np.round(products / (products[:, :1] + _MIN_UNIT**2), 6)
    shortest = GRID.horizons[-1]
    return (
        correlations[:, shortest:].argmax(axis=1) + shortest,
        correlations[:, shortest:].max(axis=1),
        correlations[:, -1],
    )


def _seasonal_candidates(logs: Array, period: Integers, count: int) -> list[Array]:
    """Returns seasonal forecasts from the values at the same phase of the last `count` periods.

    The first is the seasonal median, adjusted to the current level. The last item is not a forecast, but the seasonal
    median's mean absolute error over the last half hour.
    """
    steps = np.arange(1 - GRID.hour, len(_HORIZON_STEPS) + 2)[:, None, None]
    indexes = WINDOW - 1 + steps - period[:, None] * np.arange(1, count + 1)
    earlier = np.where(indexes >= 0, logs[np.arange(len(logs))[:, None], np.clip(indexes, 0, WINDOW - 1)], np.nan)
    """[step, row, period]"""
    typical, ahead = _median(earlier), slice(GRID.hour, -1)
    residuals = logs[:, -GRID.hour :] - typical[: GRID.hour].T
    return [
        typical[ahead] + np.nan_to_num(_median(residuals)),
        typical[ahead] + residuals[:, -2:].mean(axis=1),
        earlier[ahead, :, 0],
        np.fmin.reduce(earlier[ahead, :, :3], axis=2),
        np.fmax(typical[GRID.hour - 1 : -2], typical[GRID.hour + 1 :]),
        np.abs(residuals[:, -6:]).mean(axis=1),
    ]


def _steadiness(changes: Array) -> list[Array]:
    """Returns features that distinguish steady growth from a jump and from noise."""
    measures: list[NDArray[Any]] = [np.cumprod(changes[:, ::-1] > 0, axis=1).sum(axis=1)]
    for width in (2, 3, 6, 12):
        latest = changes[:, -width:]
        measures.append(np.nanmean(latest, axis=1) / (np.nanstd(latest, axis=1) + _MIN_UNIT))
    return measures


def _trend_strength(increments: Array, floor: Array) -> Array:
    """Returns the median increment per step, relative to its deviation. It is robust to a single outlier."""
    typical = _median(increments)
    deviation = np.nanmean(np.sqrt(np.abs(increments - typical[:, None])), axis=1) ** 2
    return np.where(np.isnan(increments[:, -2]), 0.0, typical / (deviation + _MIN_UNIT * floor))


def _median(values: Array) -> Array:
    """Returns the median of the known values along the last axis, or NaN. `np.nanmedian` is slow, and warns."""
    rows = np.sort(values).reshape(-1, values.shape[-1])
    known, row = np.count_nonzero(~np.isnan(rows), axis=1), np.arange(len(rows))
    return np.reshape((rows[row, (known - 1) // 2] + rows[row, known // 2]) / 2, values.shape[:-1])


def _slope(points: Array) -> Array:
    steps = np.arange(points.shape[1]) - (points.shape[1] - 1) / 2
    return np.asarray(points @ steps / (steps @ steps))


def _continued_rise(window: Array) -> Array:
    """Returns a lower bound for the p90 of rows that are at a new peak, and 0 for the others: `[horizon, row]`.

    A new peak exceeds every level that was sustained for ten minutes before. The trees underestimate the p90 at the
    start of growth, because most such rises are noise. The bound therefore extrapolates the rise of the last 15 minutes
    at twice its rate, and with its recent acceleration.
    """
    quarter = GRID.hour // 4
    now, before, first = (window[:, -1 - quarters * quarter] for quarters in range(3))
    is_new_peak = now > np.fmax.reduce(np.minimum(window[:, 1:], window[:, :-1])[:, :-quarter], axis=1)
    acceleration = np.clip((now - before) / np.fmax(before - first, 1e-9), 1, 3)
    rise = 2 * (now - before) * _HORIZON_STEPS / quarter * acceleration ** (_HORIZON_STEPS / len(_HORIZON_STEPS))
    ceiling: Array = np.where(is_new_peak, now + rise, 0.0)
    return ceiling


def forecast(trees: Trees, window: Array) -> tuple[Array, Array]:
    """Returns the medians, and their distances to the upper quantiles: `[horizon, row]`.

    `window` is `[row, WINDOW]`. A row with too little history gets NaN and 0.
    """
    median = np.full((len(GRID.horizons), len(window)), np.nan)
    spread = np.zeros(median.shape)
    rows = np.flatnonzero(~np.isnan(window[:, -MIN_STEPS]))
    if rows.size:
        features = ShapeFeatures.of(window[rows])
        middle, upper = map(features.traffic, trees.quantiles(0, features.table))
        upper = np.maximum(upper, _continued_rise(window[rows]))
        upper = np.minimum(upper, _MAX_UPPER_RATIO * np.maximum(middle, np.nanmax(window[rows], axis=1)))
        median[:, rows], spread[:, rows] = middle, upper - middle
    return median, spread


@cache
def load() -> Trees:
    """Loads the pretrained model. Raises `TreesUnavailableError`."""
    return Trees.from_text(gzip.decompress(files(__package__).joinpath(FILE).read_bytes()).decode())
