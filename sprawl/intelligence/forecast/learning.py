"""Builds training data from the history of many series, and trains the trees.

Rows are sampled evenly across series. Each has one step's features and baseline forecasts, and the value that followed.
All targets precede the origin by a gap, so the trees are never trained on the data on which they are evaluated or used.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from sprawl.intelligence.forecast import sums, trees
from sprawl.intelligence.forecast.baselines import Baselines, Tuning, tune
from sprawl.intelligence.forecast.features import Recent, ahead, recent_history, topic_context
from sprawl.intelligence.forecast.grid import MAIN_HORIZONS, Array, Grid, Integers, Mask, filled

GAP: Final = 12
"""Steps between the last target used for learning and the origin."""
_SUMMED: Final = 5
"""The weighted sum learns from one row in this many, because it has few weights."""
MIN_ROWS: Final = 500
"""Minimum number of rows. With fewer, nothing is learned and the baselines are used."""
_MAX_SERIES: Final = 512
_AT_ONCE: Final = 32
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
    """True for the series that the model learns from."""


@dataclass(frozen=True, slots=True)
class FeatureTable:
    features: Array
    base: Array


class Past:
    """The features, baseline forecasts and actual values of a trace at any step."""

    def __init__(self, trace: TrainingTrace, context: Array | None = None) -> None:
        """Replays a trace through the baselines.

        `context` is the result of `topics_past` for a larger set of series that includes these.
        """
        self.trace = trace
        self.actual = _came(trace)
        """[horizon, series, step]: the value one horizon later; NaN if unknown."""
        self.held = filled(trace.values)
        series, steps = trace.values.shape
        self._padded = np.hstack([np.full((series, max(trace.grid.history, 37) - 1), np.nan), self.held])
        self._topic = topics_past(self.held, trace.topics) if context is None else context
        baselines = Baselines(series, trace.grid)
        expected = [baselines.observe(trace.values[:, step]).astype(np.float32) for step in range(steps)]
        self._candidates = np.stack(expected, axis=-1)

    def tuning(self, origin: int) -> Tuning:
        losses = np.full(self._candidates.shape[:3], np.nan)
        for number, horizon in enumerate(self.trace.grid.horizons):
            until = origin - GAP - horizon
            errors = np.abs(self._candidates[:, number, :, :until] - self.actual[number, :, :until])
            known = ~np.isnan(errors)
            losses[:, number] = np.where(known, errors, 0).sum(axis=2) / np.maximum(known.sum(axis=2), 1)
        return tune(losses)

    def simple(self, tuning: Tuning, series: int, number: int, steps: Integers) -> Array:
        """Returns the forecasts of the tuned baselines: `[step, kind]`."""
        chosen = self._candidates[tuning.chosen[number, :, series], number, series]
        return np.asarray(chosen[:, steps].T, dtype=np.float64)

    def times(self, series: int, steps: Integers) -> Array:
        """Returns UTC seconds."""
        return np.asarray(self.trace.starts[series] + steps * self.trace.grid.step_seconds, dtype=np.float64)

    def recent_history(self, series: int, steps: Integers) -> Recent:
        windows = sliding_window_view(self._padded[series], self.trace.grid.history)
        return recent_history(windows[steps], self.trace.grid)

    def table(self, recent: Recent, tuning: Tuning, series: int, number: int, steps: Integers) -> FeatureTable:
        grid = self.trace.grid
        simple = self.simple(tuning, series, number, steps)
        base = simple[:, tuning.base[number, series]]
        times = self.times(series, steps)
        topic = self._topic[series, steps]
        return FeatureTable(
            ahead(recent, times, grid.horizons[number], grid, topic, np.hstack([simple, base[:, None]])), base
        )


def topics_past(held: Array, topics: Integers) -> Array:
    """Returns `[series, step, 2]`: `topic_context` at each step."""
    padded = np.hstack([np.full((len(held), 36), np.nan), held])
    ends = sliding_window_view(padded, 37, axis=1)
    return np.stack([topic_context(ends[:, step], topics) for step in range(held.shape[1])], axis=1)


def rows(past: Past, tuning: Tuning, origin: int, maximum: int, rng: np.random.Generator) -> list[list[trees.TreeRows]]:
    """Returns at most `maximum` rows per series for each main horizon. All targets lie a gap before `origin`."""
    grid = past.trace.grid
    tables: list[list[trees.TreeRows]] = [[] for _ in MAIN_HORIZONS]
    last = origin - GAP - max(grid.horizons)
    for each in map(int, np.flatnonzero(past.trace.taught)):
        known = np.flatnonzero(~np.isnan(past.trace.values[each, :last]))
        known = known[grid.hour * 3 :]
        if not known.size:
            continue
        steps = np.sort(rng.choice(known, min(len(known), maximum), replace=False))
        recent = past.recent_history(each, steps)
        logs = sums.recent_history(recent.at(slice(None, None, _SUMMED)), grid)
        for parts, number in zip(tables, MAIN_HORIZONS, strict=True):
            horizon = grid.horizons[number]
            table = past.table(recent, tuning, each, number, steps)
            actual = past.actual[number, each, steps]
            known_rows = ~np.isnan(actual) & ~np.isnan(table.base)
            usual = np.abs(past.actual[number, each, :last] - past.held[each, :last])
            weight = np.minimum(recent.scale / max(float(np.nanmean(usual)), 1e-9), 20.0)
            target = np.clip((actual - table.base) / recent.scale, -50, 50)
            parts.append(
                trees.TreeRows(
                    table.features[known_rows].astype(np.float32),
                    target[known_rows],
                    weight[known_rows],
                    _summed(logs, past.times(each, steps[::_SUMMED]), horizon, grid, actual[::_SUMMED]),
                )
            )
            assert steps.max() + horizon < origin - GAP
    return tables


def _summed(logs: sums.Logs, times: Array, horizon: int, grid: Grid, actual: Array) -> sums.SumRows:
    known_rows = ~np.isnan(actual)
    return sums.SumRows(
        sums.ahead(logs, times, horizon, grid)[known_rows].astype(np.float32), logs.of(actual)[known_rows]
    )


def joined(tables: Iterable[Sequence[trees.TreeRows]]) -> list[trees.TreeRows] | None:
    """Joins the rows of each horizon. Returns None if there are too few."""
    tables = list(tables)
    if sum(len(part.target) for part in tables[-1]) < MIN_ROWS:
        return None
    return [
        trees.TreeRows(
            np.vstack([part.features for part in parts]),
            np.hstack([part.target for part in parts]),
            np.hstack([part.weight for part in parts]),
            sums.joined([part.logs for part in parts if part.logs is not None]),
        )
        for parts in tables
    ]


def _came(trace: TrainingTrace) -> Array:
    actual = np.full((len(trace.grid.horizons), *trace.values.shape), np.nan)
    for number, horizon in enumerate(trace.grid.horizons):
        actual[number, :, :-horizon] = trace.values[:, horizon:]
    return actual


class TrainingRun:
    """Trains the trees on the last week in small steps, so that forecasts continue meanwhile.

    Call `go_on` until it returns False. `learnt` then holds the trees, or None if there was too little data. With many
    partitions, the trees learn from a random sample. That is enough, because all features are relative to the scale of
    a partition.
    """

    def __init__(self, grid: Grid, start: int, values: Array, tuning: Tuning, topics: Integers) -> None:
        """Prepares a training run. `start` is the first step in UTC seconds, `values` is `[series, step]`."""
        self._parts = self._learn(grid, start, values, tuning, topics)
        self.learnt: trees.Trees | None = None

    def go_on(self) -> bool:
        """Does the next step. Returns False when everything is done. Raises `TreesUnavailableError`."""
        return next(self._parts, None) is not None

    def _learn(self, grid: Grid, start: int, values: Array, tuning: Tuning, topics: Integers) -> Iterator[str]:
        """Yields the name of each completed step."""
        steps = values.shape[1]
        rng = np.random.default_rng(steps)
        busy = np.flatnonzero(np.nansum(values, axis=1) > 0)
        taught = np.sort(rng.choice(busy, min(len(busy), _MAX_SERIES), replace=False))
        if not taught.size:
            return
        context = topics_past(filled(values), topics)[taught]
        yield "context"
        tables: list[list[trees.TreeRows]] = [[] for _ in MAIN_HORIZONS]
        for first in range(0, len(taught), _AT_ONCE):
            some = taught[first : first + _AT_ONCE]
            every = np.ones(len(some), dtype=np.bool_)
            trace = TrainingTrace(grid, np.full(len(some), start), values[some], topics[some], every)
            past = Past(trace, context[first : first + _AT_ONCE])
            own = Tuning(tuning.chosen[:, :, some], tuning.base[:, some])
            for table, more in zip(tables, rows(past, own, steps, ROWS // len(taught), rng), strict=True):
                table += more
            yield "rows"
        learnt_from = joined(tables)
        if learnt_from is None:
            return
        learnt = None
        for learnt in trees.learnt_by_horizon(learnt_from, trees.ROUNDS):  # noqa: B007 - the last have learnt all
            yield "trees"
        self.learnt = learnt
