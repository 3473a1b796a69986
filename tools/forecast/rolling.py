"""Forecasts of a whole trace as they would have been made at the time: rolling origins, a gap before each.

At each origin the baselines are tuned and the trees learn from what was known a gap before it; they then serve until
the next origin. Baselines, selection and calibration go step by step through the whole trace. What the node runs
online is what runs here; only the features of many steps are computed together.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from sprawl.intelligence.forecast import shipped, sums, trees
from sprawl.intelligence.forecast.baselines import BaselineKind, Tuning
from sprawl.intelligence.forecast.grid import NEAREST_MAIN, Array, Integers
from sprawl.intelligence.forecast.judge import ForecastSelector, SourceForecasts
from sprawl.intelligence.forecast.learning import GAP, ReplayedTrace, TrainingTrace, concatenate_rows, sample_rows

ORIGINS: Final = (0.5, 0.67, 0.84)
_GROUPS: Final = 6
_LEAST_ROWS: Final = 4_000
_PREPARED, _JUDGED = 0.1, 0.95


@dataclass(frozen=True, slots=True)
class Effort:
    origins: tuple[float, ...] = ORIGINS
    rows: int = 60_000
    rounds: int = trees.ROUNDS

    def each_of(self, groups: int) -> Effort:
        """Returns the effort for one of several groups with trees of their own. The total time is that of `_GROUPS`."""
        if groups <= _GROUPS:
            return self
        origins = self.origins[:1] if groups > 2 * _GROUPS else self.origins
        return Effort(origins, min(self.rows, max(_LEAST_ROWS, self.rows * _GROUPS // groups)), self.rounds)


QUICK: Final = Effort((0.6,), 15_000, 80)


@dataclass(frozen=True, slots=True)
class Rolled:
    """All of a trace's forecasts from the first origin on; arrays are `[horizon, series, step]`: when made."""

    first: int
    median: Array
    upper: Array
    source: Integers
    baselines: Array
    """[horizon, kind, series, step], tuned at the origins."""
    actual: Array
    """Values a horizon later; NaN if unknown."""
    naive: Array
    """Mean error of the last value before the first origin: [horizon, series]; 0 if unknown."""
    learnt: Sequence[trees.Trees]
    """Trees at each origin; none if there was too little to learn from."""


Tell = Callable[[float], None]
"""Called with the finished part of the work."""


def roll(trace: TrainingTrace, effort: Effort, tell: Tell = lambda part: None) -> Rolled:
    horizons = trace.grid.horizons
    series, steps = trace.values.shape
    past = ReplayedTrace(trace)
    actual = past.actual
    tell(_PREPARED)
    origins = [int(steps * share) for share in effort.origins]
    first = origins[0]
    simple = np.full((len(horizons), len(BaselineKind), series, steps), np.nan)
    median, spread = np.full(actual.shape, np.nan), np.zeros(actual.shape)
    summed, from_shipped = median.copy(), np.stack([median, spread])
    scale = np.full((series, steps), np.nan)
    learnt = []
    for turn, (origin, end) in enumerate(zip(origins, [*origins[1:], steps], strict=True)):
        tuning = past.tuning(origin)
        model = _learn(past, tuning, origin, effort)
        tell(_PREPARED + (_JUDGED - _PREPARED) * (turn + 0.5) / len(origins))
        if model is not None:
            learnt.append(model)
        begin = 0 if origin == first else origin
        for each in range(series):
            for number in range(len(horizons)):
                simple[number, :, each, begin:end] = past.simple(tuning, each, number, np.arange(begin, end)).T
            steps_here = np.arange(origin, end)
            recent = past.recent_history(each, steps_here)
            scale[each, origin:end] = recent.scale
            if trace.grid == shipped.GRID:
                day = recent.window[:, -shipped.WINDOW :]
                from_shipped[:, :, each, origin:end] = shipped.forecast(shipped.load(), day)
            logs, times = sums.recent_history(recent, trace.grid), past.times(each, steps_here)
            for number in range(len(horizons) if model is not None else 0):
                assert model is not None
                assert model.weights is not None
                features = sums.horizon_features(logs, times, horizons[number], trace.grid)
                summed[number, each, origin:end] = logs.to_values(features @ model.weights[NEAREST_MAIN[number]])
                table = past.table(recent, tuning, each, number, steps_here)
                low, high = model.quantiles(NEAREST_MAIN[number], table.features)
                median[number, each, origin:end] = np.maximum(table.base + low * recent.scale, 0.0)
                spread[number, each, origin:end] = (high - low) * recent.scale
        tell(_PREPARED + (_JUDGED - _PREPARED) * (turn + 1) / len(origins))
    upper, source = _judge(trace, simple, median, spread, scale, first, summed, from_shipped)
    errors = np.abs(actual - past.held)[:, :, : first - GAP - max(horizons)]
    known = ~np.isnan(errors)
    naive = np.where(known, errors, 0.0).sum(axis=2) / np.maximum(known.sum(axis=2), 1)
    tell(1.0)
    return Rolled(first, median, upper, source, simple, actual, naive, learnt)


def _learn(past: ReplayedTrace, tuning: Tuning, origin: int, effort: Effort) -> trees.Trees | None:
    taught = max(int(past.trace.taught.sum()), 1)
    learnt_from = concatenate_rows(
        sample_rows(past, tuning, origin, effort.rows // taught, np.random.default_rng(origin))
    )
    return None if learnt_from is None else trees.learn(learnt_from, effort.rounds)


def _judge(
    trace: TrainingTrace,
    simple: Array,
    median: Array,
    spread: Array,
    scale: Array,
    first: int,
    summed: Array,
    from_shipped: Array,
) -> tuple[Array, Integers]:
    """Fills `median` with what was followed; the upper quantiles and the sources. The judge warms up a week before."""
    judge = ForecastSelector(len(trace.values), len(BaselineKind), trace.grid)
    upper = np.full(median.shape, np.nan)
    source = np.full(median.shape, -1, dtype=np.int64)
    for step in range(max(0, first - trace.grid.week), trace.values.shape[1]):
        model = median[..., step].copy()  # what is followed takes its place, and it is judged later
        answers = SourceForecasts(
            simple[..., step], model, spread[..., step], scale[:, step], summed[..., step], *from_shipped[..., step]
        )
        forecast = judge.step(trace.values[:, step], answers)
        if step >= first:
            median[..., step], upper[..., step], source[..., step] = forecast.median, forecast.upper, forecast.source
    return upper, source
