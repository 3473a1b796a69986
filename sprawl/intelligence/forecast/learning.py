"""Builds training data from the history of many series, and trains the trees.

Rows are sampled evenly across series. Each has one step's features and baseline forecasts, and the value that followed.
All targets are at least `GAP` steps before the forecast origin, so the trees are never trained on the data on which
they are evaluated or used.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from sprawl.intelligence.forecast import sums, trees
from sprawl.intelligence.forecast.baselines import Baselines, Tuning, tune
from sprawl.intelligence.forecast.features import SharedFeatures, horizon_features, recent_history, topic_context
from sprawl.intelligence.forecast.grid import MAIN_HORIZONS, Array, Grid, Integers, Mask, forward_filled

GAP: Final = 12
"""Steps between the last training target and the forecast origin."""
_LINEAR_SAMPLE_STRIDE: Final = 5
"""The linear model is trained on every fifth row only, because it has few weights."""
MIN_ROWS: Final = 500
"""Minimum number of rows. With fewer, nothing is learned and the baselines are used."""
_MAX_SERIES: Final = 512
_SERIES_PER_CHUNK: Final = 32
"""Number of series processed together; their past takes about 25 MB."""
ROWS: Final = 60_000


@dataclass(frozen=True, slots=True)
class TrainingTrace:
    grid: Grid
    starts: Integers
    values: Array
    """[series, step]"""
    topics: Integers
    taught: Mask
    """True for the series in the training set."""


@dataclass(frozen=True, slots=True)
class FeatureTable:
    features: Array
    base: Array


class ReplayedTrace:
    """The features, baseline forecasts and actual values of a trace at any step."""

    def __init__(self, trace: TrainingTrace, context: Array | None = None) -> None:
        """Replays a trace through the baselines.

        `context` is the result of `topic_context_history` for a larger set of series that includes these.
        """
        self.trace = trace
        self.actual = _targets(trace)
        """[horizon, series, step]: the value one horizon later; NaN if unknown."""
        self.held = forward_filled(trace.values)
        series, steps = trace.values.shape
        self._padded = np.hstack([np.full((series, max(trace.grid.history, 37) - 1), np.nan), self.held])
        self._topic = topic_context_history(self.held, trace.topics) if context is None else context
        baselines = Baselines(series, trace.grid)
        expected = [baselines.observe(trace.values[:, step]).astype(np.float32) for step in range(steps)]
        self._candidates = np.stack(expected, axis=-1)

    def tuning(self, origin: int) -> Tuning:
        losses = np.full(self._candidates.shape[:3], np.nan)
        for horizon_index, horizon in enumerate(self.trace.grid.horizons):
            until = origin - GAP - horizon
            errors = np.abs(self._candidates[:, horizon_index, :, :until] - self.actual[horizon_index, :, :until])
            known = ~np.isnan(errors)
            losses[:, horizon_index] = np.where(known, errors, 0).sum(axis=2) / np.maximum(known.sum(axis=2), 1)
        return tune(losses)

    def simple(self, tuning: Tuning, series: int, horizon_index: int, steps: Integers) -> Array:
        """Returns the forecasts of the tuned baselines: `[step, kind]`."""
        chosen = self._candidates[tuning.chosen[horizon_index, :, series], horizon_index, series]
        return np.asarray(chosen[:, steps].T, dtype=np.float64)

    def times(self, series: int, steps: Integers) -> Array:
        """Returns the times of a series' steps, in UTC seconds."""
        return np.asarray(self.trace.starts[series] + steps * self.trace.grid.step_seconds, dtype=np.float64)

    def recent_history(self, series: int, steps: Integers) -> SharedFeatures:
        windows = sliding_window_view(self._padded[series], self.trace.grid.history)
        return recent_history(windows[steps], self.trace.grid)

    def table(
        self, recent: SharedFeatures, tuning: Tuning, series: int, horizon_index: int, steps: Integers
    ) -> FeatureTable:
        grid = self.trace.grid
        baselines = self.simple(tuning, series, horizon_index, steps)
        base = baselines[:, tuning.base[horizon_index, series]]
        times = self.times(series, steps)
        topic = self._topic[series, steps]
        forecasts = np.hstack([baselines, base[:, None]])
        return FeatureTable(horizon_features(recent, times, grid.horizons[horizon_index], grid, topic, forecasts), base)


def topic_context_history(filled: Array, topics: Integers) -> Array:
    """Returns `[series, step, 2]`: `topic_context` at each step."""
    padded = np.hstack([np.full((len(filled), 36), np.nan), filled])
    ends = sliding_window_view(padded, 37, axis=1)
    return np.stack([topic_context(ends[:, step], topics) for step in range(filled.shape[1])], axis=1)


def sample_rows(
    past: ReplayedTrace, tuning: Tuning, origin: int, maximum: int, rng: np.random.Generator
) -> list[list[trees.TreeRows]]:
    """Samples up to `maximum` training rows per series and main horizon.

    All targets are more than `GAP` steps before `origin`.
    """
    grid = past.trace.grid
    tables: list[list[trees.TreeRows]] = [[] for _ in MAIN_HORIZONS]
    last = origin - GAP - max(grid.horizons)
    for series in map(int, np.flatnonzero(past.trace.taught)):
        known = np.flatnonzero(~np.isnan(past.trace.values[series, :last]))
        known = known[grid.hour * 3 :]
        if not known.size:
            continue
        steps = np.sort(rng.choice(known, min(len(known), maximum), replace=False))
        recent = past.recent_history(series, steps)
        logs = sums.recent_history(recent.at(slice(None, None, _LINEAR_SAMPLE_STRIDE)), grid)
        for parts, horizon_index in zip(tables, MAIN_HORIZONS, strict=True):
            horizon = grid.horizons[horizon_index]
            table = past.table(recent, tuning, series, horizon_index, steps)
            actual = past.actual[horizon_index, series, steps]
            known_rows = ~np.isnan(actual) & ~np.isnan(table.base)
            naive_errors = np.abs(past.actual[horizon_index, series, :last] - past.held[series, :last])
            weight = np.minimum(recent.scale / max(float(np.nanmean(naive_errors)), 1e-9), 20.0)
            target = np.clip((actual - table.base) / recent.scale, -50, 50)
            sampled_times = past.times(series, steps[::_LINEAR_SAMPLE_STRIDE])
            parts.append(
                trees.TreeRows(
                    table.features[known_rows].astype(np.float32),
                    target[known_rows],
                    weight[known_rows],
                    _linear_rows(
                        logs,
                        sampled_times,
                        horizon,
                        grid,
                        actual[::_LINEAR_SAMPLE_STRIDE],
                    ),
                )
            )
            assert steps.max() + horizon < origin - GAP
    return tables


def _linear_rows(logs: sums.LogFeatures, times: Array, horizon: int, grid: Grid, actual: Array) -> sums.SumRows:
    known_rows = ~np.isnan(actual)
    return sums.SumRows(
        sums.horizon_features(logs, times, horizon, grid)[known_rows].astype(np.float32), logs.of(actual)[known_rows]
    )


def concatenate_rows(tables: Iterable[Sequence[trees.TreeRows]]) -> list[trees.TreeRows] | None:
    """Joins the rows of each horizon. Returns None if there are too few."""
    tables = list(tables)
    if sum(len(part.target) for part in tables[-1]) < MIN_ROWS:
        return None
    return [
        trees.TreeRows(
            np.vstack([part.features for part in parts]),
            np.hstack([part.target for part in parts]),
            np.hstack([part.weight for part in parts]),
            sums.concatenate_rows([part.logs for part in parts if part.logs is not None]),
        )
        for parts in tables
    ]


def _targets(trace: TrainingTrace) -> Array:
    actual = np.full((len(trace.grid.horizons), *trace.values.shape), np.nan)
    for horizon_index, horizon in enumerate(trace.grid.horizons):
        actual[horizon_index, :, :-horizon] = trace.values[:, horizon:]
    return actual


class TrainingRun:
    """Trains the trees on the last week in short stages, so that forecasts continue meanwhile.

    Call `advance` until it returns False. `trained` then holds the trees, or None if there was too little data. With
    many partitions, the trees learn from a random sample. That is enough, because all features are relative to the
    scale of a partition.
    """

    def __init__(self, grid: Grid, start: int, values: Array, tuning: Tuning, topics: Integers) -> None:
        """Prepares a training run. `start` is the first step in UTC seconds, `values` is `[series, step]`."""
        self._parts = self._learn(grid, start, values, tuning, topics)
        self.trained: trees.Trees | None = None

    def advance(self) -> bool:
        """Runs the next stage of training. Returns False once training is complete. Raises `TreesUnavailableError`."""
        return next(self._parts, None) is not None

    def _learn(self, grid: Grid, start: int, values: Array, tuning: Tuning, topics: Integers) -> Iterator[str]:
        """Trains the trees, yielding the name of each completed stage."""
        steps = values.shape[1]
        rng = np.random.default_rng(steps)
        busy = np.flatnonzero(np.nansum(values, axis=1) > 0)
        sampled = np.sort(rng.choice(busy, min(len(busy), _MAX_SERIES), replace=False))
        if not sampled.size:
            return
        context = topic_context_history(forward_filled(values), topics)[sampled]
        yield "context"
        tables: list[list[trees.TreeRows]] = [[] for _ in MAIN_HORIZONS]
        for first in range(0, len(sampled), _SERIES_PER_CHUNK):
            chunk = sampled[first : first + _SERIES_PER_CHUNK]
            all_series = np.ones(len(chunk), dtype=np.bool_)
            trace = TrainingTrace(grid, np.full(len(chunk), start), values[chunk], topics[chunk], all_series)
            past = ReplayedTrace(trace, context[first : first + _SERIES_PER_CHUNK])
            chunk_tuning = Tuning(tuning.chosen[:, :, chunk], tuning.base[:, chunk])
            for table, new_rows in zip(
                tables, sample_rows(past, chunk_tuning, steps, ROWS // len(sampled), rng), strict=True
            ):
                table += new_rows
            yield "rows"
        training_rows = concatenate_rows(tables)
        if training_rows is None:
            return
        trained = None
        for trained in trees.train_by_horizon(training_rows, trees.ROUNDS):  # noqa: B007 - only the last is complete
            yield "trees"
        self.trained = trained
