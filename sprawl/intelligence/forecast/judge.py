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

_QUANTILE_PACE: Final = 0.05
"""Change per outcome, as a part of the usual error."""
_MEMORY: Final = 0.01
_HALF_LIFE_DAYS: Final = 1.5
_CREDIT_DAYS: Final = 0.5
_CREDIT: Final = (0.95, 1.0, 0.96, 0.95, 0.9)
"""Assumed error of each `ForecastSource` before its own errors are known, relative to the best baseline."""
_MAX_ERROR: Final = 100.0
"""Limit of a single error, in usual errors. With a lower limit, forecasts of periodic bursts would get no credit."""
_MIN_ERROR: Final = 0.005
"""Errors below this part of the load count as equal, so that steady load does not choose its source by chance."""
_MISSES: Final = 2
_MIN_MISS: Final = 0.02
"""Smallest error that is a miss, as a part of the traffic."""
_USUAL_ERRORS: Final = 3.0
"""An error of this many usual ones is a miss, however wide the bounds were."""
_WIDENING_ERROR: Final = 0.05
"""Smallest error that widens the bounds, as a part of the traffic."""
_WIDENING_KEPT: Final = 0.6
_TAKEOVER_STEPS: Final = 4
_TAKEOVER_ERROR: Final = 0.7
"""Maximum recent error of a source that takes over, relative to that of the current source."""


@dataclass(frozen=True, slots=True)
class Answers:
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
    """[horizon, series]: forecast of the weighted sum, if there is one."""
    shipped: Array | None = None
    """[horizon, series]: forecast of the shipped model, if there is one."""
    shipped_spread: Array | None = None
    """Takes the place of `spread` where the shipped model is followed, or the cluster has no trees."""

    def at(self, horizon: int) -> tuple[Array, Array, Array | None, Array | None]:
        """Returns the forecasts of the baselines, the trees, the weighted sum and the shipped model."""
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


class Judge:
    def __init__(self, series: int, baselines: int, grid: Grid) -> None:
        self._horizons = grid.horizons
        self._selection = Selection(len(self._horizons), baselines, series, grid)
        self._calibration = Calibration(len(self._horizons), series)
        self._surprises = Surprises(len(self._horizons), series)
        self._past: deque[tuple[Answers, LoadForecast]] = deque(maxlen=max(self._horizons))

    def step(self, came: Array, answers: Answers) -> LoadForecast:
        if self._past:
            then, promised = self._past[-1]
            offers = self._selection.offers(0, *then.at(0))
            proven = self._selection.sources(0, ~np.isnan(offers))
            self._surprises.learn(came, offers, proven, promised, self._selection.usual_error(0))
        for number, horizon in enumerate(self._horizons):
            if len(self._past) >= horizon:
                then, promised = self._past[-horizon]
                baselines, model, summed, shipped = then.at(number)
                self._selection.learn(number, baselines, model, came, summed, shipped)
                self._calibration.learn(number, promised.upper[number], came, then.scale)
                self._surprises.learn_bound(number, promised, came)
        forecast = self._forecast(answers)
        self._past.append((answers, forecast))
        return forecast

    def revise(self, answers: Answers) -> LoadForecast:
        """Replaces the forecasts of the last step."""
        forecast = self._forecast(answers)
        self._past[-1] = answers, forecast
        return forecast

    def _forecast(self, answers: Answers) -> LoadForecast:
        every = range(len(self._horizons))
        best = np.stack([self._selection.best(number) for number in every])
        offers = np.stack([self._selection.offers(number, *answers.at(number)) for number in every])
        source = np.stack([self._selection.sources(number, ~np.isnan(offers[number])) for number in every])
        source = self._surprises.sources(source, ~np.isnan(offers[0]))
        median = np.maximum(np.take_along_axis(offers, source[:, None], axis=1)[:, 0], 0.0)
        spread = answers.spread
        if answers.shipped_spread is not None:
            is_shipped = np.isnan(answers.model) | (source == ForecastSource.SHIPPED)
            spread = np.where(is_shipped, answers.shipped_spread, spread)
        spread = spread + self._calibration.offset * answers.scale
        upper = median + np.maximum(spread, np.minimum(self._surprises.min_spread(), 2 * median))
        return LoadForecast(median, np.maximum(upper, 0.0), source, best)


class Surprises:
    """Reacts to two misses in one direction, for which `Selection` and `Calibration` would take hours.

    The source with clearly the smallest errors of the last steps takes over from the proven one. Only forecasts for
    the next step count for that. After two values in a row above the upper quantile of a horizon, the quantile makes
    room for such an error, and falls back within half an hour.
    """

    def __init__(self, horizons: int, series: int) -> None:
        self._widening = np.zeros((horizons, series))
        self._bound_error = np.zeros((horizons, series))
        self._misses = np.zeros(series)
        """Misses in a row of the proven source; negative if it expected too much."""
        self._steps_left = np.zeros(series)
        self._errors = np.zeros((len(ForecastSource), series))

    def learn(self, came: Array, offers: Array, proven: Integers, promised: LoadForecast, usual_error: Array) -> None:
        """Updates the recent errors and consecutive misses with the actual values (`came`).

        `offers` is `[source, series]`, and `proven` the choice of `Selection`.
        """
        error = came - np.take_along_axis(offers, proven[None], axis=0)[0]
        bound = np.minimum(promised.upper[0] - promised.median[0], _USUAL_ERRORS * usual_error)
        direction = np.where(np.abs(error) > np.maximum(bound, _MIN_MISS * came), np.sign(error), 0.0)
        self._misses = direction + np.where(direction * self._misses > 0, self._misses, 0.0)
        self._steps_left = np.where(np.abs(self._misses) >= _MISSES, _TAKEOVER_STEPS, self._steps_left - 1)
        self._errors = self._errors / 2 + np.nan_to_num(np.abs(np.where(np.isnan(offers), error, came - offers)))

    def learn_bound(self, horizon: int, promised: LoadForecast, came: Array) -> None:
        error = came - promised.median[horizon]
        error = np.where((came > promised.upper[horizon]) & (error > _WIDENING_ERROR * came), error, 0.0)
        repeated = np.minimum(error, 2 * self._bound_error[horizon])
        self._widening[horizon] = np.maximum(_WIDENING_KEPT * self._widening[horizon], repeated)
        self._bound_error[horizon] = error

    def min_spread(self) -> Array:
        """Returns `[horizon, series]`. The error of a horizon counts for the later ones too, as in a random walk."""
        steps = np.sqrt(np.arange(1, len(self._widening) + 1))[:, None]
        return np.asarray(np.maximum.accumulate(self._widening / steps) * steps)

    def sources(self, proven: Integers, offered: Mask) -> Integers:
        """Returns the sources to follow, `[horizon, series]`, among those `offered`: `[source, series]`."""
        errors = np.where(offered, self._errors, np.inf)
        is_better = errors.min(axis=0) < _TAKEOVER_ERROR * np.take_along_axis(errors, proven, axis=0)
        return np.where(is_better & (self._steps_left > 0), errors.argmin(axis=0), proven)


class Calibration:
    """Calibrates the upper quantile, so that nine in ten values stay below it.

    This is adaptive conformal inference (Gibbs and Candès, 2021), with one offset per horizon and series, in scales.
    Each value above the quantile raises the offset, and each value below lowers it by a ninth as much. The caller
    passes only outcomes that were known at that time.
    """

    def __init__(self, horizons: int, series: int) -> None:
        self.offset = np.zeros((horizons, series))
        self._usual = np.ones((horizons, series))

    def learn(self, horizon: int, promised: Array, came: Array, scale: Array) -> None:
        """Compares the quantile `promised` for now, including its offset, with the actual value; NaN: unknown."""
        known = ~(np.isnan(promised) | np.isnan(came))
        miss = np.where(known, np.abs(came - promised) / scale, 0.0)
        usual = self._usual[horizon]
        usual += np.where(known, _MEMORY * (np.minimum(miss, 10 * usual) - usual), 0.0)
        above = (came > promised).astype(np.float64)
        self.offset[horizon] += np.where(known, _QUANTILE_PACE * np.maximum(usual, 0.05) * (above - (1 - UPPER)), 0.0)


class ForecastSource(IntEnum):
    MODEL = 0
    BASELINE = 1
    SUM = 2
    BOTH = 3
    """The mean of the trees and the weighted sum."""
    SHIPPED = 4


class Selection:
    """Follows the source with the smallest recent errors, for each series and horizon.

    The sources are the trees, the weighted sum, the mean of both, the shipped model, and the best recent baseline.
    Sources begin at different times, so each is compared with the baseline on the steps that it has forecast.

    Errors fade with a half-life. A model that a change has made worse than the baseline is therefore replaced within
    hours, and can return. An unexpected burst says little about the quality of a source, but could decide for days.
    Each error is therefore limited to `_MAX_ERROR` usual ones.

    If a series has only had whole numbers, its forecasts are rounded. Its median is a whole number, and other values
    have larger errors.
    """

    def __init__(self, horizons: int, baselines: int, series: int, grid: Grid) -> None:
        self._keep = 0.5 ** (1 / (_HALF_LIFE_DAYS * grid.day))
        self._credit = _CREDIT_DAYS * grid.day
        self._baselines = np.zeros((horizons, baselines, series))
        self._sources = np.zeros((horizons, len(ForecastSource), series))
        self._rival = np.zeros(self._sources.shape)
        """Errors of the baseline on the steps that each source has forecast."""
        self._steps = np.zeros(self._sources.shape)
        self._usual = np.zeros((horizons, series))
        """Square roots of the sources' mean errors, which dampen the effect of a burst."""
        self._whole = np.ones(series, dtype=np.bool_)

    def learn(
        self,
        horizon: int,
        baselines: Array,
        model: Array,
        came: Array,
        summed: Array | None = None,
        shipped: Array | None = None,
    ) -> None:
        """Learns from the actual values `came` and the forecasts for them; NaN: unknown.

        `baselines` is `[baseline, series]`. `model` (of the trees), `summed` and `shipped` are `[series]`.
        """
        self._whole &= np.isnan(came) | (came == np.rint(came))
        known = ~(np.isnan(came) | np.isnan(baselines).any(axis=0))
        errors = np.maximum(np.abs(self.offers(horizon, baselines, model, summed, shipped) - came), _MIN_ERROR * came)
        judged = known & ~np.isnan(errors)
        mean = np.where(judged, errors, 0.0).sum(axis=0) / np.maximum(judged.sum(axis=0), 1)
        self._fade(self._baselines[horizon], np.abs(baselines - came), known)
        self._fade(self._usual[horizon], np.sqrt(mean), known)
        self._fade(self._steps[horizon], np.ones(len(came)), judged)
        errors = np.minimum(errors, _MAX_ERROR * self.usual_error(horizon))
        self._fade(self._sources[horizon], errors, judged)
        self._fade(self._rival[horizon], errors[ForecastSource.BASELINE], judged)

    def usual_error(self, horizon: int) -> Array:
        return np.asarray((self._usual[horizon] / np.maximum(self._steps[horizon, ForecastSource.BASELINE], 1e-9)) ** 2)

    def offers(
        self, horizon: int, baselines: Array, model: Array, summed: Array | None, shipped: Array | None = None
    ) -> Array:
        """Returns the forecast of each `ForecastSource`: `[source, series]`; NaN where it has none."""
        best = np.take_along_axis(baselines, self.best(horizon)[None], axis=0)[0]
        summed = model if summed is None else summed
        shipped = np.full(len(model), np.nan) if shipped is None else shipped
        offers = np.stack([model, best, summed, (model + summed) / 2, shipped])
        return np.where(self._whole, np.rint(offers), offers)

    def best(self, horizon: int) -> Integers:
        """Returns for each series the number of the baseline with the smallest recent errors."""
        best: Integers = self._baselines[horizon].argmin(axis=0)
        return best

    def sources(self, horizon: int, offered: Mask) -> Integers:
        """Returns the `ForecastSource` to follow for each series, among those `offered`: `[source, series]`."""
        baseline = ForecastSource.BASELINE
        usual = self._sources[horizon, baseline] / np.maximum(self._steps[horizon, baseline], 1e-9)
        credit = self._credit * np.where(usual > 0, usual, 1.0)
        ratios = (self._sources[horizon] + np.array(_CREDIT)[:, None] * credit) / (self._rival[horizon] + credit)
        return np.where(offered.any(axis=0), np.where(offered, ratios, np.inf).argmin(axis=0), int(baseline))

    def _fade(self, errors: Array, latest: Array, known: Mask) -> None:
        errors[...] = np.where(known, self._keep * errors + latest, errors)
