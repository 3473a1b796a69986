"""Forecasts online, one step at a time. `tools.forecast` evaluates the same method on recorded data.

Each step takes one value per series (NaN if missing), and returns a `LoadForecast`. Baselines are tuned by their past
errors. Trees come from a `TrainingRun`, and compete with the pretrained model. Forecast errors are relative to the
actual load, and decay with a half-life of one day.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import replace
from enum import IntEnum
from itertools import repeat
from typing import Final

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from sprawl.intelligence.forecast import shipped, sums
from sprawl.intelligence.forecast.baselines import CANDIDATES, BaselineKind, Baselines, Tuning, default_tuning, tune
from sprawl.intelligence.forecast.features import (
    has_enough_history,
    horizon_features,
    recent_history,
    scale_of,
    topic_context,
)
from sprawl.intelligence.forecast.grid import (
    AHEAD_MINUTES,
    NEAREST_MAIN,
    Array,
    Grid,
    Integers,
    Mask,
    SeriesRings,
    forward_filled,
)
from sprawl.intelligence.forecast.judge import ForecastSelector, LoadForecast, SourceForecasts
from sprawl.intelligence.forecast.trees import Trees

_REPORTED_HORIZON: Final = AHEAD_MINUTES.index(15)
"""Index of the horizon whose errors are reported."""
_WARM_FORECASTS: Final = 40_000
"""Maximum number of past forecasts (series times steps) for warming up the pretrained model: about 20 s of CPU time."""
_WARM_ROWS: Final = 1000
_Shipped = tuple[Array, Array] | None
"""The pretrained model's medians, and their distances to the p90."""


class ScoredSource(IntEnum):
    FOLLOWED = 0
    MODEL = 1
    BASELINE = 2


class OnlineForecaster:
    def __init__(self, series: int, grid: Grid, shipped_trees: Trees | None = None) -> None:
        assert shipped_trees is None or grid == shipped.GRID, "the shipped model knows one grid"
        self._shipped = shipped_trees
        self._grid = grid
        self._series = series
        self._baselines = Baselines(series, grid)
        self._rings = SeriesRings(series, grid.history)
        self._selector = ForecastSelector(series, len(BaselineKind), grid)
        self.tuning = default_tuning(len(grid.horizons), series)
        self.trees: Trees | None = None
        self._candidates: deque[Array] = deque(maxlen=max(grid.horizons))
        self._losses = np.zeros((len(CANDIDATES), len(grid.horizons), series))
        self._decay = 0.5 ** (1 / grid.week)
        self._expected: deque[Array] = deque(maxlen=grid.horizons[_REPORTED_HORIZON])
        """Forecasts for 15 minutes ahead: `[source, series]`."""
        self._scale = np.full(series, np.nan)
        """Usual change of each series from step to step; NaN if unknown."""
        self._since_scaled = 0
        self._error_sums = np.zeros(len(ScoredSource))
        self._actual_sums = np.zeros(len(ScoredSource))

    def warm(self, values: Array, steps: range) -> None:
        """Replays past values, `[series, step]`, to tune the baselines and the source selection.

        The cluster's own trees are not used. The pretrained model forecasts only the last day, or less if there are
        many series, because a whole week would take minutes.
        """
        from_shipped = self._shipped_past(values)
        for column in range(len(steps)):
            if column % self._grid.day == self._grid.hour:
                self.tune()
            at = float(steps[column] * self._grid.step_seconds)
            self._step(values[:, column], at, None, lambda: next(from_shipped, None))
        self.tune()

    def _shipped_past(self, values: Array) -> Iterator[_Shipped]:
        """Yields the pretrained model's forecast for each past step. Steps are batched, because a call costs 5 ms."""
        if self._shipped is None:
            return
        first = max(0, values.shape[1] - min(self._grid.day + self._grid.hour, _WARM_FORECASTS // self._series))
        yield from repeat(None, first)
        padded = np.pad(forward_filled(values), ((0, 0), (shipped.WINDOW - 1, 0)), constant_values=np.nan)
        windows = sliding_window_view(padded, shipped.WINDOW, axis=1).swapaxes(0, 1)
        steps_per_call = max(1, _WARM_ROWS // self._series)
        for step in range(first, len(windows), steps_per_call):
            chunk = windows[step : step + steps_per_call]
            median, spread = shipped.forecast(self._shipped, chunk.reshape(-1, shipped.WINDOW))
            yield from zip(np.hsplit(median, len(chunk)), np.hsplit(spread, len(chunk)), strict=True)

    def tune(self) -> None:
        """Selects the best baseline settings from the accumulated errors. Series without errors keep their settings."""
        tuned, has_errors = tune(self._losses), np.asarray(self._losses.any(axis=0))
        chosen = np.where(has_errors[:, None], tuned.chosen, self.tuning.chosen)
        self.tuning = Tuning(chosen, np.where(has_errors, tuned.base, self.tuning.base))

    def step(self, values: Array, at: float, topics: Integers | None) -> LoadForecast:
        """Adds one step's values, and returns the new forecast.

        `at` is the step's time in UTC seconds. `topics` has each series' topic index, or is None to skip the trees.
        """
        return self._step(values, at, topics, self._shipped_now)

    def _step(
        self, values: Array, at: float, topics: Integers | None, shipped_forecast: Callable[[], _Shipped]
    ) -> LoadForecast:
        self._update_errors(values)
        candidates = self._baselines.observe(values)
        self._candidates.append(candidates.astype(np.float32))
        self._rings.add(values)
        baselines = self.tuning.baselines(candidates)
        forecasts = _with_shipped(self._source_forecasts(baselines, at, topics), shipped_forecast())
        forecast = self._selector.step(values, forecasts)
        self._expected.append(_scored_forecasts(forecasts, forecast))
        return forecast

    def revise(self, at: float, topics: Integers) -> LoadForecast:
        """Recomputes the latest forecast after retraining, without advancing to the next step."""
        baselines = self.tuning.baselines(self._candidates[-1].astype(np.float64))
        forecasts = _with_shipped(self._source_forecasts(baselines, at, topics), self._shipped_now())
        forecast = self._selector.revise(forecasts)
        self._expected[-1] = _scored_forecasts(forecasts, forecast)
        return forecast

    def forecastable(self) -> Mask:
        """Returns a mask of the series that have enough history, and a value within the last two hours.

        The pretrained model needs two steps of history. Without it, a series needs an hour.
        """
        steps = self._grid.hour if self._shipped is None else shipped.MIN_STEPS
        return has_enough_history(self._rings.window(steps)) & ~self._rings.silent(self._grid.hour * 2)

    def week(self) -> Array:
        """Returns the last week of traffic, `[series, step]`, with gaps filled."""
        return self._rings.window()

    def errors(self) -> dict[ScoredSource, float]:
        """Returns each scored source's recent error of 15-minute forecasts, as a fraction of the actual load."""
        return {
            source: float(self._error_sums[source] / self._actual_sums[source])
            for source in ScoredSource
            if self._actual_sums[source] > 0
        }

    def _source_forecasts(self, baselines: Array, at: float, topics: Integers | None) -> SourceForecasts:
        model = np.full((len(self._grid.horizons), self._series), np.nan)
        spread = np.zeros(model.shape)
        rows = np.flatnonzero(has_enough_history(self._rings.window(self._grid.hour)))
        if self.trees is None or topics is None or not rows.size:
            return SourceForecasts(baselines, model, spread, self._scales(rows))
        window = self._rings.window()
        recent = recent_history(window[rows], self._grid)
        self._scale[rows] = recent.scale
        logs = sums.recent_history(recent, self._grid)
        summed = np.full(model.shape, np.nan)
        context = topic_context(window[:, -37:], topics)[rows]
        times = np.full(len(rows), at)
        for index, horizon in enumerate(self._grid.horizons):
            expected = baselines[index][:, rows].T
            base = expected[np.arange(len(rows)), self.tuning.base[index, rows]]
            baseline_features = np.hstack([expected, base[:, None]])
            features = horizon_features(recent, times, horizon, self._grid, context, baseline_features)
            median, upper = self.trees.quantiles(NEAREST_MAIN[index], features)
            model[index, rows] = np.maximum(base + median * recent.scale, 0.0)
            spread[index, rows] = (upper - median) * recent.scale
            if self.trees.weights is not None:
                features = sums.horizon_features(logs, times, horizon, self._grid)
                summed[index, rows] = logs.to_values(features @ self.trees.weights[NEAREST_MAIN[index]])
        scale = np.where(np.isnan(self._scale), 1.0, self._scale)
        return SourceForecasts(baselines, model, spread, scale, None if self.trees.weights is None else summed)

    def _shipped_now(self) -> _Shipped:
        return None if self._shipped is None else shipped.forecast(self._shipped, self._rings.window(shipped.WINDOW))

    def _scales(self, rows: Integers) -> Array:
        """Returns each series' typical change per step, for steps in which the trees are not used.

        Known values are recomputed only once an hour, because replaying a week must take less than a minute.
        """
        self._since_scaled = (self._since_scaled + 1) % self._grid.hour
        due = rows if self._since_scaled == 0 else rows[np.isnan(self._scale[rows])]
        if due.size:
            self._scale[due] = scale_of(self._rings.window(self._grid.day)[due], self._grid)
        return np.where(np.isnan(self._scale), 1.0, self._scale)

    def _update_errors(self, actual: Array) -> None:
        """Compares earlier forecasts with the values that arrived now."""
        known = ~np.isnan(actual)
        for index, horizon in enumerate(self._grid.horizons):
            if len(self._candidates) >= horizon:
                errors = np.abs(self._candidates[-horizon][:, index] - actual)
                self._losses[:, index] = self._decay * self._losses[:, index] + np.where(
                    known & ~np.isnan(errors), errors, 0.0
                )
        if len(self._expected) == self._expected.maxlen:
            predicted = self._expected[0]
            both_known = known & ~np.isnan(predicted)
            decay = 0.5 ** (1 / self._grid.day)
            step_errors = np.where(both_known, np.abs(predicted - actual), 0.0).sum(axis=1)
            self._error_sums = decay * self._error_sums + step_errors
            self._actual_sums = decay * self._actual_sums + np.where(both_known, actual, 0.0).sum(axis=1)


def _with_shipped(forecasts: SourceForecasts, forecast: _Shipped) -> SourceForecasts:
    return forecasts if forecast is None else replace(forecasts, shipped=forecast[0], shipped_spread=forecast[1])


def _scored_forecasts(forecasts: SourceForecasts, forecast: LoadForecast) -> Array:
    """Returns the 15-minute forecast of each `ScoredSource`: `[source, series]`.

    `MODEL` is the cluster's own model where it has a forecast, and otherwise the pretrained one.
    """
    baselines, model, _, from_shipped = forecasts.at(_REPORTED_HORIZON)
    if from_shipped is not None:
        model = np.where(np.isnan(model), from_shipped, model)
    best = np.take_along_axis(baselines, forecast.baseline[_REPORTED_HORIZON][None], axis=0)[0]
    return np.stack([forecast.median[_REPORTED_HORIZON], model, best])
