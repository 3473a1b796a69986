"""Builds the traffic charts of current hotspots, predicted hotspots, and the busiest partitions."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from heapq import nlargest
from math import isnan, nan
from typing import Final

import numpy as np

from sprawl.base.contract.hotspots import (
    MIN_HOT_TRAFFIC,
    ForecastStep,
    HotspotSource,
    LoadCourse,
    LoadMeasure,
    LoadRise,
)
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.intelligence.forecast import hotspots
from sprawl.intelligence.forecast.grid import HORIZON_MINUTES, MAIN_HORIZONS, Array, Grid
from sprawl.intelligence.forecast.judge import ForecastSource, LoadForecast
from sprawl.intelligence.forecast.messages import TrackedPartition, TrafficForecast

SHOWN_STEPS: Final = 36
_MAX_TRACKED: Final = 30
"""Maximum number of partitions in each category: busiest overall, busiest of a topic, and hotspots. The broker makes
the final selection, because it has the topic and leader metadata."""
_CHARTED_HORIZON: Final = HORIZON_MINUTES.index(15)
"""Charts compare the actual traffic with the forecasts that were made 15 minutes earlier."""
_ENDED_WARNING_TTL_MS: Final = 30 * 60_000
_SOURCES: Final = {
    ForecastSource.SHIPPED: HotspotSource.SHIPPED,
    ForecastSource.MODEL: HotspotSource.TRAINED,
    ForecastSource.BOTH: HotspotSource.BLEND,
    ForecastSource.SUM: HotspotSource.REGRESSION,
    ForecastSource.BASELINE: HotspotSource.BASELINE,
}


class PartitionCharts:
    """Builds charts of bytes or batches, and keeps three hours of past forecasts for them.

    Charts show only forecasts that were sent to the broker.
    """

    def __init__(self, grid: Grid, measure: LoadMeasure) -> None:
        self._grid = grid
        self._measure = measure
        self._step_ms = grid.step_seconds * 1000
        self._earlier: deque[tuple[int, dict[TopicIdPartition, int], Array]] = deque(
            maxlen=SHOWN_STEPS + grid.horizons[MAIN_HORIZONS[_CHARTED_HORIZON]]
        )

    def track(
        self, expected: TrafficForecast, forecast: LoadForecast, week: Array, actual: Array
    ) -> list[TrackedPartition]:
        """Records a forecast, and returns the partitions to show, the busiest first.

        `week` is `[partition, step]` with gaps filled, and `actual` has the last `SHOWN_STEPS` steps with NaN in gaps.
        """
        rows = {key: row for row, key in enumerate(expected.partitions)}
        if self._earlier and self._earlier[-1][1] == rows:
            rows = self._earlier[-1][1]
        self._earlier.append((expected.at_ms, rows, expected.median[_CHARTED_HORIZON]))
        by_traffic = np.argsort(-week[:, -1], kind="stable").tolist()
        busiest_per_topic = {expected.partitions[row][0]: row for row in reversed(by_traffic)}.values()
        rises = dict(nlargest(_MAX_TRACKED, self._rises(expected, forecast, week), key=lambda pair: pair[1].peak))
        shown = [
            *by_traffic[:_MAX_TRACKED],
            *nlargest(_MAX_TRACKED, busiest_per_topic, key=lambda row: week[row, -1]),
            *rises,
        ]
        charts = {row: self._chart(expected, forecast, row, actual[row]) for row in dict.fromkeys(shown)}
        return [TrackedPartition(expected.partitions[row], chart, rises.get(row)) for row, chart in charts.items()]

    def _rises(self, expected: TrafficForecast, forecast: LoadForecast, week: Array) -> Iterator[tuple[int, LoadRise]]:
        grid, minimum = self._grid, MIN_HOT_TRAFFIC[self._measure]
        hot = hotspots.hot_now(week, grid, minimum)
        for row in np.flatnonzero(hot).tolist():
            rise = LoadRise(
                at=expected.at_ms - self._step_ms,
                chance=None,
                reason=None,
                usual=_rate(hotspots.hourly_mean(week[row : row + 1, :-1], grid)[0]),
                peak=_rate(week[row, -1]),
            )
            yield row, rise
        by_horizon = hotspots.chances(week, forecast.median, forecast.upper, grid, minimum)
        chance = hotspots.chance_soon(by_horizon)
        for row in np.flatnonzero(~hot & (chance >= hotspots.WARNING_CHANCE)).tolist():
            steps, reason = hotspots.onset(week[row], by_horizon[:, row], grid)
            rise = LoadRise(
                at=expected.at_ms + (steps - 1) * self._step_ms,
                chance=round(float(chance[row]), 2),
                reason=reason,
                usual=_rate(hotspots.hourly_mean(week[row : row + 1], grid)[0]),
                peak=_rate(forecast.median[:, row].max()),
            )
            yield row, rise

    def _chart(self, expected: TrafficForecast, forecast: LoadForecast, row: int, actual: Array) -> LoadCourse:
        """Builds a partition's chart. The forecast lines start at the last actual value, so that they connect to it."""
        ahead = [
            ForecastStep(
                at=expected.at_ms + (horizon - 1) * self._step_ms,
                median=_rate(forecast.median[index, row]),
                upper=_rate(forecast.upper[index, row]),
                source=_SOURCES[ForecastSource(forecast.source[index, row])],
            )
            for index, horizon in enumerate(self._grid.horizons)
        ]
        times = [expected.at_ms + step * self._step_ms for step in range(-SHOWN_STEPS, 0)]
        times += [ahead[index].at for index in MAIN_HORIZONS]
        predicted = self._earlier_forecasts(expected.partitions[row])
        leading_values = [nan] * (SHOWN_STEPS - 1) + [actual[-1]]
        return LoadCourse(
            self._measure,
            max(ahead, key=lambda step: step.median).source,
            times,
            actual=_rates([*actual, *[nan] * len(MAIN_HORIZONS)]),
            said=_rates(predicted.get(time, nan) if time < expected.at_ms else nan for time in times),
            median=_rates([*leading_values, *expected.median[:, row]]),
            upper=_rates([*leading_values, *expected.upper[:, row]]),
            ahead=ahead,
        )

    def _earlier_forecasts(self, key: TopicIdPartition) -> dict[int, float]:
        ahead_ms = (self._grid.horizons[MAIN_HORIZONS[_CHARTED_HORIZON]] - 1) * self._step_ms
        return {at_ms + ahead_ms: predicted[rows[key]] for at_ms, rows, predicted in self._earlier if key in rows}


def one_rise_each(tracked: Sequence[TrackedPartition]) -> list[TrackedPartition]:
    """Returns one entry for each partition that is a current or predicted hotspot.

    If a partition has several entries, a current hotspot takes precedence over a predicted one, and otherwise the first
    entry is used.
    """
    rises = [(partition.rise.chance is not None, partition) for partition in tracked if partition.rise is not None]
    by_key: dict[TopicIdPartition, TrackedPartition] = {}
    for _, partition in sorted(rises, key=lambda pair: pair[0]):
        by_key.setdefault(partition.key, partition)
    return list(by_key.values())


class EndedWarnings:
    """Retains for half an hour the warnings that ended without a hotspot."""

    def __init__(self) -> None:
        self._due: dict[TopicIdPartition, int] = {}
        self._ended: list[tuple[TopicIdPartition, int, int]] = []

    def step(self, now_ms: int, rises: Mapping[TopicIdPartition, LoadRise]) -> list[tuple[TopicIdPartition, int, int]]:
        """Updates the warnings from the latest hotspots, and returns the ended ones for `HotspotFindings.ended`."""
        known = [*self._ended, *((key, due, now_ms) for key, due in self._due.items())]
        self._ended = [
            (key, due, end) for key, due, end in known if key not in rises and now_ms - end < _ENDED_WARNING_TTL_MS
        ]
        self._due = {key: rise.at for key, rise in rises.items() if rise.chance is not None}
        return self._ended


def _rate(value: float) -> float:
    return round(float(value), 1)


def _rates(values: Iterable[float]) -> list[float | None]:
    return [None if isnan(value) else _rate(value) for value in values]
