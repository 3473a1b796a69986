"""Describes the partitions that users should see: hotspots, expected hotspots, and the busiest partition."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from math import isnan, nan
from typing import Final

import numpy as np

from sprawl.contract.hotspots import HotspotSource, LoadCourse, LoadMeasure, LoadRise
from sprawl.intelligence.forecast import hotspots
from sprawl.intelligence.forecast.grid import Array, Grid, Integers
from sprawl.intelligence.forecast.judge import ForecastSource
from sprawl.intelligence.forecast.messages import Expectation, NotedPartition
from sprawl.metadata.image import TopicIdPartition

SHOWN_STEPS: Final = 36
_LEAST: Final = {LoadMeasure.BYTES: 10_000.0, LoadMeasure.BATCHES: 10.0}
"""Load per second below which no partition is hot."""
_SAID: Final = 1
"""Index of the horizon whose earlier forecasts are shown: 15 minutes."""
_SOURCES: Final = {
    ForecastSource.SHIPPED: HotspotSource.SHIPPED,
    ForecastSource.MODEL: HotspotSource.TRAINED,
    ForecastSource.BOTH: HotspotSource.BLEND,
    ForecastSource.SUM: HotspotSource.REGRESSION,
    ForecastSource.BASELINE: HotspotSource.BASELINE,
}


class PartitionCourses:
    """Keeps the forecasts of one measure for three hours. Only forecasts that the node has received are shown."""

    def __init__(self, grid: Grid, measure: LoadMeasure) -> None:
        self._grid = grid
        self._measure = measure
        self._step_ms = grid.step_seconds * 1000
        self._earlier: deque[Expectation] = deque(maxlen=SHOWN_STEPS + grid.horizons[_SAID])

    def noted(self, expected: Expectation, sources: Integers, week: Array, actual: Array) -> list[NotedPartition]:
        """Returns the busiest partition without a rise, followed by all partitions with a rise.

        `sources` is `[horizon, partition]`. `week` is `[partition, step]` with gaps filled, and `actual` has the last
        `SHOWN_STEPS` with gaps.
        """
        self._earlier.append(expected)
        grid, least = self._grid, _LEAST[self._measure]

        def noted(row: int, horizon: int, rise: LoadRise | None) -> NotedPartition:
            source = _SOURCES[ForecastSource(sources[horizon, row])]
            return NotedPartition(expected.partitions[row], self._course(expected, row, source, actual[row]), rise)

        partitions = [noted(int(week[:, -1].argmax()), _SAID, None)]
        hot = hotspots.hot_now(week, grid, least)
        for row in np.flatnonzero(hot).tolist():
            rise = LoadRise(
                at=expected.at_ms - self._step_ms,
                chance=None,
                reason=None,
                usual=_rate(hotspots.usual(week[row : row + 1, :-1], grid)[0]),
                peak=_rate(week[row, -1]),
            )
            partitions.append(noted(row, _SAID, rise))
        by_horizon = hotspots.chances(week, expected.median, expected.upper, grid, least)
        chance = hotspots.chance_soon(by_horizon)
        for row in np.flatnonzero(~hot & (chance >= hotspots.WARNING_CHANCE)).tolist():
            steps, reason = hotspots.onset(week[row], by_horizon[:, row], grid)
            rise = LoadRise(
                at=expected.at_ms + (steps - 1) * self._step_ms,
                chance=round(float(chance[row]), 2),
                reason=reason,
                usual=_rate(hotspots.usual(week[row : row + 1], grid)[0]),
                peak=_rate(expected.median[:, row].max()),
            )
            partitions.append(noted(row, int(by_horizon[:, row].argmax()), rise))
        return partitions

    def _course(self, expected: Expectation, row: int, source: HotspotSource, actual: Array) -> LoadCourse:
        """The forecast's lines begin at the last actual value, so that a chart joins them."""
        steps = [*range(-SHOWN_STEPS, 0), *(horizon - 1 for horizon in self._grid.horizons)]
        times = [expected.at_ms + step * self._step_ms for step in steps]
        said = self._said(expected.partitions[row])
        before = [nan] * (SHOWN_STEPS - 1) + [actual[-1]]
        return LoadCourse(
            self._measure,
            source,
            times,
            actual=_rates([*actual, *[nan] * len(self._grid.horizons)]),
            said=_rates(said.get(time, nan) if time < expected.at_ms else nan for time in times),
            median=_rates([*before, *expected.median[:, row]]),
            upper=_rates([*before, *expected.upper[:, row]]),
        )

    def _said(self, key: TopicIdPartition) -> dict[int, float]:
        ahead_ms = (self._grid.horizons[_SAID] - 1) * self._step_ms
        return {
            earlier.at_ms + ahead_ms: earlier.median[_SAID, earlier.partitions.index(key)]
            for earlier in self._earlier
            if key in earlier.partitions
        }


def most_urgent(noted: Sequence[NotedPartition]) -> list[NotedPartition]:
    """Returns one rise for each partition: expected rises by time, then present ones. Bytes go before batches."""
    rises = [(partition.rise, partition) for partition in noted if partition.rise is not None]
    hot = {partition.key for rise, partition in rises if rise.chance is None}
    rises.sort(key=lambda pair: (pair[0].chance is None, pair[0].at, -(pair[0].chance or 0.0)))
    by_key: dict[TopicIdPartition, NotedPartition] = {}
    for rise, partition in rises:
        if rise.chance is None or partition.key not in hot:
            by_key.setdefault(partition.key, partition)
    return list(by_key.values())


def _rate(value: float) -> float:
    return round(float(value), 1)


def _rates(values: Iterable[float]) -> list[float | None]:
    return [None if isnan(value) else _rate(value) for value in values]
