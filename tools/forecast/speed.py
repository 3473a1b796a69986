"""Measures a forecast for many partitions: features and all quantiles at all horizons.

The trees have the number and size of a node's. They learnt noise, which does not change their speed.
"""

from __future__ import annotations

from dataclasses import dataclass
from time import perf_counter, process_time
from typing import Final

import numpy as np

from sprawl.intelligence.forecast import shipped, sums, trees
from sprawl.intelligence.forecast.baselines import BaselineKind
from sprawl.intelligence.forecast.features import horizon_features, recent_history, topic_context
from sprawl.intelligence.forecast.grid import MAIN_HORIZONS, NEAREST_MAIN, Array, Grid

PARTITIONS: Final = 2_000
_ROWS: Final = 10_000
_TURNS: Final = 5


@dataclass(frozen=True, slots=True)
class Speed:
    """Times of the median turn in milliseconds."""

    partitions: int
    cpu: float
    wall: float


def measure(partitions: int = PARTITIONS, rounds: int = trees.ROUNDS) -> Speed:
    rng, grid = np.random.default_rng(1), Grid()
    windows = rng.lognormal(5, 0.3, (partitions, grid.history))
    simple = rng.lognormal(5, 0.3, (partitions, len(BaselineKind) + 1))
    topics = np.arange(partitions) // 10

    def features() -> list[tuple[Array, Array]]:
        recent = recent_history(windows, grid)
        logs = sums.recent_history(recent, grid)
        topic = topic_context(windows[:, -37:], topics)
        times = np.full(partitions, 1_700_000_000.0)
        return [
            (
                horizon_features(recent, times, horizon, grid, topic, simple),
                sums.horizon_features(logs, times, horizon, grid),
            )
            for horizon in grid.horizons
        ]

    rows = []
    for each, summed in features():
        drawn = rng.integers(0, partitions, _ROWS)
        target = each[drawn, 0] + rng.normal(size=_ROWS)
        rows.append(trees.TreeRows(each[drawn], target, np.ones(_ROWS), sums.SumRows(summed[drawn], target)))
    model = trees.learn([rows[number] for number in MAIN_HORIZONS], rounds)
    assert model.weights is not None
    turns = []
    for _ in range(_TURNS):
        cpu, wall = process_time(), perf_counter()
        for number, (each, summed) in zip(NEAREST_MAIN, features(), strict=True):
            model.quantiles(number, each)
            summed @ model.weights[number]
        shipped.forecast(shipped.load(), windows[:, -shipped.WINDOW :])
        turns.append((1000 * (process_time() - cpu), 1000 * (perf_counter() - wall)))
    cpu, wall = np.median(np.array(turns), axis=0)
    return Speed(partitions, float(cpu), float(wall))
