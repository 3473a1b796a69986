"""Selects a baseline or model for each series and horizon, and computes the upper quantile.

Each forecast is kept until its target time, and then scored against the actual values. The scores guide later
selections.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

import numpy as np

from sprawl.intelligence.forecast.grid import Array, Grid, Integers, Mask
from sprawl.intelligence.forecast.trees import UPPER

_QUANTILE_LEARNING_RATE: Final = 0.05
"""Step size of the calibration, as a fraction of the typical error."""
_ERROR_SMOOTHING: Final = 0.01
_HALF_LIFE_DAYS: Final = 1.5
_PRIOR_DAYS: Final = 0.5
_PRIOR_ERRORS: Final = (0.95, 1.0, 0.96, 0.95, 0.9)
"""Assumed error of each `ForecastSource` before its own errors are known, relative to the best baseline."""
_MAX_ERROR: Final = 100.0
"""Cap on a single error, as a multiple of the typical error. With a lower cap, a source would get no credit for
predicting periodic bursts."""
_MIN_ERROR: Final = 0.005
"""Floor for errors, as a fraction of the load, so that noise does not decide which source forecasts a steady load."""
_MISSES_FOR_TAKEOVER: Final = 2
_MIN_MISS: Final = 0.02
"""Smallest error that `ShiftDetector` counts as a miss, as a fraction of the actual traffic."""
_MISS_ERROR_RATIO: Final = 3.0
"""An error above this multiple of the typical error is a miss, however wide the prediction interval was."""
_WIDENING_ERROR: Final = 0.05
"""Smallest error that widens the prediction interval, as a fraction of the actual traffic."""
_WIDENING_DECAY: Final = 0.6
_TAKEOVER_STEPS: Final = 4
_TAKEOVER_ERROR: Final = 0.7
"""After a shift, another source is used only if its recent error is below this fraction of the selected source's."""


@dataclass(frozen=True, slots=True)
class SourceForecasts:
    """The forecasts of all sources for all horizons, made at one step."""

    baselines: Array
    """[horizon, baseline, series]"""
    model: Array
    """[horizon, series]: forecast of the trees; NaN without trees."""
    spread: Array
    """[horizon, series]: distance from the median to the upper quantile, before calibration."""
    scale: Array
    """[series]"""
    summed: Array | None = None
    """[horizon, series]: forecast of the linear model (`sums.py`), if there is one."""
    shipped: Array | None = None
    """[horizon, series]: forecast of the pretrained model, if there is one."""
    shipped_spread: Array | None = None
    """Replaces `spread` where the pretrained model is selected, or the cluster has no trees."""

    def at(self, horizon: int) -> tuple[Array, Array, Array | None, Array | None]:
        """Returns the forecasts of the baselines, the trees, the linear model and the pretrained model."""
        summed, shipped = (None if source is None else source[horizon] for source in (self.summed, self.shipped))
        return self.baselines[horizon], self.model[horizon], summed, shipped


@dataclass(frozen=True, slots=True)
class LoadForecast:
    median: Array
    """[horizon, series]"""
    upper: Array
    source: Integers
    """[horizon, series]: the `ForecastSource` of each forecast."""
    baseline: Integers
    """[horizon, series]: number of the baseline with the smallest recent errors."""


class ForecastSelector:
    def __init__(self, series: int, baselines: int, grid: Grid) -> None:
        self._horizons = grid.horizons
        self._selection = Selection(len(self._horizons), baselines, series, grid)
        self._calibration = Calibration(len(self._horizons), series)
        self._shifts = ShiftDetector(len(self._horizons), series)
        self._past: deque[tuple[SourceForecasts, LoadForecast]] = deque(maxlen=max(self._horizons))

    def step(self, actual: Array, forecasts: SourceForecasts) -> LoadForecast:
        if self._past:
            earlier, predicted = self._past[-1]
            by_source = self._selection.by_source(0, *earlier.at(0))
            selected = self._selection.sources(0, ~np.isnan(by_source))
            self._shifts.learn(actual, by_source, selected, predicted, self._selection.typical_error(0))
        for index, horizon in enumerate(self._horizons):
            if len(self._past) >= horizon:
                earlier, predicted = self._past[-horizon]
                baselines, model, summed, shipped = earlier.at(index)
                self._selection.learn(index, baselines, model, actual, summed, shipped)
                self._calibration.learn(index, predicted.upper[index], actual, earlier.scale)
                self._shifts.learn_bound(index, predicted, actual)
        forecast = self._forecast(forecasts)
        self._past.append((forecasts, forecast))
        return forecast

    def revise(self, forecasts: SourceForecasts) -> LoadForecast:
        """Repeats the selection for the latest step with new source forecasts, without scoring anything again."""
        forecast = self._forecast(forecasts)
        self._past[-1] = forecasts, forecast
        return forecast

    def _forecast(self, forecasts: SourceForecasts) -> LoadForecast:
        horizons = range(len(self._horizons))
        best = np.stack([self._selection.best(index) for index in horizons])
        by_source = np.stack([self._selection.by_source(index, *forecasts.at(index)) for index in horizons])
        source = np.stack([self._selection.sources(index, ~np.isnan(by_source[index])) for index in horizons])
        source = self._shifts.sources(source, ~np.isnan(by_source[0]))
        median = np.maximum(np.take_along_axis(by_source, source[:, None], axis=1)[:, 0], 0.0)
        spread = forecasts.spread
        if forecasts.shipped_spread is not None:
            is_shipped = np.isnan(forecasts.model) | (source == ForecastSource.SHIPPED)
            spread = np.where(is_shipped, forecasts.shipped_spread, spread)
        spread = spread + self._calibration.offset * forecasts.scale
        upper = median + np.maximum(spread, np.minimum(self._shifts.min_spread(), 2 * median))
        return LoadForecast(median, np.maximum(upper, 0.0), source, best)


class ShiftDetector:
    """Reacts to a sudden change in traffic, to which `Selection` and `Calibration` would take hours to adapt.

    After two consecutive large errors (misses) in the same direction, it temporarily switches to the source whose
    latest errors are clearly the smallest. Only one-step-ahead forecasts count for that. After two consecutive values
    above a horizon's upper quantile, it raises the quantile to cover such an error, and the increase decays within half
    an hour.
    """

    def __init__(self, horizons: int, series: int) -> None:
        self._widening = np.zeros((horizons, series))
        self._bound_error = np.zeros((horizons, series))
        self._misses = np.zeros(series)
        """Consecutive misses of the selected source; negative if it predicted too much."""
        self._steps_left = np.zeros(series)
        self._errors = np.zeros((len(ForecastSource), series))

    def learn(
        self, actual: Array, by_source: Array, selected: Integers, predicted: LoadForecast, typical_error: Array
    ) -> None:
        """Updates the recent errors and consecutive misses with the actual values.

        `by_source` is `[source, series]`, and `selected` the choice of `Selection`.
        """
        error = actual - np.take_along_axis(by_source, selected[None], axis=0)[0]
        bound = np.minimum(predicted.upper[0] - predicted.median[0], _MISS_ERROR_RATIO * typical_error)
        direction = np.where(np.abs(error) > np.maximum(bound, _MIN_MISS * actual), np.sign(error), 0.0)
        self._misses = direction + np.where(direction * self._misses > 0, self._misses, 0.0)
        self._steps_left = np.where(np.abs(self._misses) >= _MISSES_FOR_TAKEOVER, _TAKEOVER_STEPS, self._steps_left - 1)
        self._errors = self._errors / 2 + np.nan_to_num(
            np.abs(np.where(np.isnan(by_source), error, actual - by_source))
        )

    def learn_bound(self, horizon: int, predicted: LoadForecast, actual: Array) -> None:
        error = actual - predicted.median[horizon]
        error = np.where((actual > predicted.upper[horizon]) & (error > _WIDENING_ERROR * actual), error, 0.0)
        repeated = np.minimum(error, 2 * self._bound_error[horizon])
        self._widening[horizon] = np.maximum(_WIDENING_DECAY * self._widening[horizon], repeated)
        self._bound_error[horizon] = error

    def min_spread(self) -> Array:
        """Returns the minimum distance from the median to the upper quantile after recent misses: `[horizon, series]`.

        A miss also widens all longer horizons, by the square root of time as in a random walk.
        """
        steps = np.sqrt(np.arange(1, len(self._widening) + 1))[:, None]
        return np.asarray(np.maximum.accumulate(self._widening / steps) * steps)

    def sources(self, selected: Integers, available: Mask) -> Integers:
        """Returns `selected`, `[horizon, series]`, overridden where another source is clearly better after a shift.

        `available` is `[source, series]`.
        """
        errors = np.where(available, self._errors, np.inf)
        is_better = errors.min(axis=0) < _TAKEOVER_ERROR * np.take_along_axis(errors, selected, axis=0)
        return np.where(is_better & (self._steps_left > 0), errors.argmin(axis=0), selected)


class Calibration:
    """Calibrates the upper quantile, so that nine in ten values stay below it.

    This is adaptive conformal inference (Gibbs and Candès, 2021), with one offset per horizon and series, in units of
    the series' scale. Each value above the quantile raises the offset, and each value below lowers it by a ninth as
    much. The caller passes only outcomes that were known at that time.
    """

    def __init__(self, horizons: int, series: int) -> None:
        self.offset = np.zeros((horizons, series))
        self._typical_error = np.ones((horizons, series))

    def learn(self, horizon: int, predicted: Array, actual: Array, scale: Array) -> None:
        """Adjusts the offset by comparing the `predicted` upper quantile with the actual value, if both are known."""
        known = ~(np.isnan(predicted) | np.isnan(actual))
        miss = np.where(known, np.abs(actual - predicted) / scale, 0.0)
        typical = self._typical_error[horizon]
        typical += np.where(known, _ERROR_SMOOTHING * (np.minimum(miss, 10 * typical) - typical), 0.0)
        above = (actual > predicted).astype(np.float64)
        self.offset[horizon] += np.where(
            known, _QUANTILE_LEARNING_RATE * np.maximum(typical, 0.05) * (above - (1 - UPPER)), 0.0
        )


class ForecastSource(IntEnum):
    MODEL = 0
    BASELINE = 1
    SUM = 2
    BOTH = 3
    """The mean of the trees' and the linear model's forecasts."""
    SHIPPED = 4


class Selection:
    """Selects the forecast source with the smallest recent errors, for each series and horizon.

    The sources are the trees, the linear model, the mean of both, the pretrained model, and the best recent baseline.
    They become available at different times, so each is compared with the baseline only on the steps that it has
    forecast.

    Errors decay exponentially, so a model that has become worse than the baseline is replaced within hours, and can be
    selected again later. An unexpected burst says little about a source's quality, but could dominate the selection for
    days, so each error is capped at `_MAX_ERROR` times the typical error.

    If a series has only had integer values, its forecasts are rounded, because its median is an integer and any other
    forecast has a larger error.
    """

    def __init__(self, horizons: int, baselines: int, series: int, grid: Grid) -> None:
        self._decay = 0.5 ** (1 / (_HALF_LIFE_DAYS * grid.day))
        self._prior_steps = _PRIOR_DAYS * grid.day
        self._baseline_errors = np.zeros((horizons, baselines, series))
        self._source_errors = np.zeros((horizons, len(ForecastSource), series))
        self._reference_errors = np.zeros(self._source_errors.shape)
        """Errors of the baseline on the steps that each source has forecast."""
        self._steps = np.zeros(self._source_errors.shape)
        self._typical_error = np.zeros((horizons, series))
        """Decayed sum of the square roots of the sources' mean error. Square roots dampen the effect of a burst."""
        self._is_integer = np.ones(series, dtype=np.bool_)

    def learn(
        self,
        horizon: int,
        baselines: Array,
        model: Array,
        actual: Array,
        summed: Array | None = None,
        shipped: Array | None = None,
    ) -> None:
        """Scores one horizon's forecasts against the actual values. NaN marks an unknown value.

        `baselines` is `[baseline, series]`. `model` (of the trees), `summed` and `shipped` are `[series]`.
        """
        self._is_integer &= np.isnan(actual) | (actual == np.rint(actual))
        known = ~(np.isnan(actual) | np.isnan(baselines).any(axis=0))
        errors = np.maximum(
            np.abs(self.by_source(horizon, baselines, model, summed, shipped) - actual), _MIN_ERROR * actual
        )
        scored = known & ~np.isnan(errors)
        mean = np.where(scored, errors, 0.0).sum(axis=0) / np.maximum(scored.sum(axis=0), 1)
        self._accumulate(self._baseline_errors[horizon], np.abs(baselines - actual), known)
        self._accumulate(self._typical_error[horizon], np.sqrt(mean), known)
        self._accumulate(self._steps[horizon], np.ones(len(actual)), scored)
        errors = np.minimum(errors, _MAX_ERROR * self.typical_error(horizon))
        self._accumulate(self._source_errors[horizon], errors, scored)
        self._accumulate(self._reference_errors[horizon], errors[ForecastSource.BASELINE], scored)

    def typical_error(self, horizon: int) -> Array:
        return np.asarray(
            (self._typical_error[horizon] / np.maximum(self._steps[horizon, ForecastSource.BASELINE], 1e-9)) ** 2
        )

    def by_source(
        self, horizon: int, baselines: Array, model: Array, summed: Array | None, shipped: Array | None = None
    ) -> Array:
        """Returns the forecast of each `ForecastSource`: `[source, series]`; NaN where it has none."""
        best = np.take_along_axis(baselines, self.best(horizon)[None], axis=0)[0]
        summed = model if summed is None else summed
        shipped = np.full(len(model), np.nan) if shipped is None else shipped
        by_source = np.stack([model, best, summed, (model + summed) / 2, shipped])
        return np.where(self._is_integer, np.rint(by_source), by_source)

    def best(self, horizon: int) -> Integers:
        """Returns for each series the number of the baseline with the smallest recent errors."""
        best: Integers = self._baseline_errors[horizon].argmin(axis=0)
        return best

    def sources(self, horizon: int, available: Mask) -> Integers:
        """Returns the best available `ForecastSource` for each series. `available` is `[source, series]`."""
        baseline = ForecastSource.BASELINE
        typical = self._source_errors[horizon, baseline] / np.maximum(self._steps[horizon, baseline], 1e-9)
        prior_weight = self._prior_steps * np.where(typical > 0, typical, 1.0)
        ratios = (self._source_errors[horizon] + np.array(_PRIOR_ERRORS)[:, None] * prior_weight) / (
            self._reference_errors[horizon] + prior_weight
        )
        best: Integers = np.where(
            available.any(axis=0), np.where(available, ratios, np.inf).argmin(axis=0), int(baseline)
        )
        return best

    def _accumulate(self, errors: Array, latest: Array, known: Mask) -> None:
        errors[...] = np.where(known, self._decay * errors + latest, errors)
