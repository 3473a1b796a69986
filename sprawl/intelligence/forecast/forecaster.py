"""The forecaster, which runs in a child process of the active controller.

It receives messages (`messages.py`), including record batches from the load topic, and returns responses. It has no
clock and no I/O, so the broker passes the time and stores the model.
"""

from __future__ import annotations

import logging
from collections import Counter
from dataclasses import replace
from typing import Final

import numpy as np

from sprawl.base.contract.hotspots import LoadMeasure
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.intelligence.forecast import messages, shipped
from sprawl.intelligence.forecast.baselines import BaselineKind
from sprawl.intelligence.forecast.courses import SHOWN_STEPS, EndedWarnings, PartitionCharts, one_rise_each
from sprawl.intelligence.forecast.features import feature_names
from sprawl.intelligence.forecast.grid import MAIN_HORIZONS, Array, Grid, Integers
from sprawl.intelligence.forecast.hotspots import WarningLedger, steady_growth
from sprawl.intelligence.forecast.judge import ForecastSource, LoadForecast
from sprawl.intelligence.forecast.learning import TrainingRun
from sprawl.intelligence.forecast.messages import (
    Begin,
    HotspotFindings,
    Learn,
    Predict,
    Take,
    TrackedPartition,
    TrafficForecast,
)
from sprawl.intelligence.forecast.online import OnlineForecaster
from sprawl.intelligence.forecast.trees import Trees, TreesUnavailableError, load_library
from sprawl.intelligence.load.report import MINUTE_MS, LoadReport, parse
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import check_crc, records_of

log = logging.getLogger(__name__)

_MIN_ROWS: Final = 64
_UNASSIGNED: Final = -1
_MAX_CLOCK_SKEW_MINUTES: Final = 2
"""Tolerance for reports from a broker whose clock is ahead."""
_MAX_LATE_REPORTS: Final = 10
"""Maximum number of late reports that a delay or clock skew can cause for one broker between two forecasts. Any more
are history that a formerly single broker is handing over."""
_BYTES: Final = LoadMeasure.BYTES
_BATCHES: Final = LoadMeasure.BATCHES
_LOAD_ROWS: Final = {_BYTES: slice(0, 2), _BATCHES: slice(2, 4)}
"""The inbound and outbound rows of `LoadReport.load` for each measure."""


class Forecaster:
    """Forecasts the byte rate and the batch rate of each partition.

    They are forecast separately, because producers send larger batches at higher throughput. The trees are trained on
    bytes and used for both, since their features are dimensionless.
    """

    def __init__(self) -> None:
        self._grid = Grid()
        self._bytes = MeasureForecaster(self._grid, _MIN_ROWS, _BYTES)
        self._batches = MeasureForecaster(self._grid, _MIN_ROWS, _BATCHES)
        self._trees: Trees | None = None
        self._training: TrainingRun | None = None
        self._ledger: WarningLedger | None = None
        self._ended = EndedWarnings()

    def __call__(self, message: bytes) -> bytes:
        match messages.parse_request(message):
            case Begin() as begin:
                return messages.pack(self._begin(begin))
            case Take() as take:
                self._add_reports(take)
                return messages.OUTDATED if self._bytes.outdated else messages.NOTHING
            case Predict() as now:
                return self._predict(now.now_ms // 1000 // self._grid.step_seconds - 1)
            case Learn():
                return messages.pack(self._learn())

    def _begin(self, begin: Begin) -> messages.TrainingStatus:
        self._bytes = MeasureForecaster(self._grid, begin.maximum, _BYTES)
        self._batches = MeasureForecaster(self._grid, begin.maximum, _BATCHES)
        try:
            self._bytes.shipped = self._batches.shipped = shipped.load()
            self._trees = Trees.from_text(begin.trees) if begin.trees else None
            if self._trees is not None and self._trees.features != len(feature_names(len(BaselineKind) + 1)):
                self._trees = None
                raise ValueError("the stored forecast model has a different version: training a new one")
        except (TreesUnavailableError, ValueError) as problem:
            return messages.TrainingStatus(more=False, problem=str(problem))
        return messages.TrainingStatus(more=False)

    def _add_reports(self, take: Take) -> None:
        """Adds the reports in record batches. Skips other records, because any client may write to the topic."""
        batches = take.batches
        for position, header in headers(batches):
            if header.is_control or not check_crc(batches, position, header):
                continue
            try:
                for record in records_of(batches, position):
                    report = parse(bytes(record.value or b""))
                    for forecaster in (self._bytes, self._batches):
                        forecaster.history.take(report, take.now_ms // MINUTE_MS)
            except (ProtocolError, ValueError) as problem:
                log.debug("load report at offset %d skipped: %s", header.base_offset, problem)

    def _predict(self, last: int) -> bytes:
        """Forecasts from `last`, the step that has just ended."""
        if self._bytes.outdated:
            self._training = None
        expected = self._bytes.predict(last, self._trees)
        batches = self._batches.predict(last, self._trees)
        if expected is None:
            return messages.NOTHING
        return messages.pack_forecast(replace(expected, batches=batches, findings=self._find_hotspots(expected.at_ms)))

    def _find_hotspots(self, at_ms: int) -> HotspotFindings:
        tracked = [*self._bytes.tracked, *self._batches.tracked]
        hotspots = one_rise_each(tracked)
        rises = {partition.key: partition.rise for partition in hotspots if partition.rise is not None}
        self._ledger = self._ledger or WarningLedger(at_ms)
        self._ledger.step(at_ms, {key for key, rise in rises.items() if rise.chance is None}, rises.keys())
        return HotspotFindings(hotspots, tracked, self._ledger.record, self._ended.step(at_ms, rises))

    def _learn(self) -> messages.TrainingStatus:
        """Runs the next stage of training. The training data excludes the current time step, which is incomplete."""
        online, history = self._bytes.online, self._bytes.history
        span, used = history.span, len(history.keys)
        steps = range(span.start, min(span.stop, self._bytes.processed_step + 1))
        if online is None or len(steps) < self._grid.day // 2:
            return messages.TrainingStatus(more=False)
        try:
            if self._training is None:
                load_library()
                online.tune()
                if self._batches.online is not None:
                    self._batches.online.tune()
                start, values = steps.start * self._grid.step_seconds, history.values(steps)[:used]
                self._training = TrainingRun(self._grid, start, values, online.tuning, history.topics()[:used])
            if self._training.advance():
                return messages.TrainingStatus(more=True)
        except TreesUnavailableError as problem:
            self._training = None
            return messages.TrainingStatus(more=False, problem=str(problem))
        trained, self._training = self._training.trained, None
        if trained is None:
            return messages.TrainingStatus(more=False)
        self._trees = trained
        return messages.TrainingStatus(more=False, trees=trained.to_text())


class MeasureForecaster:
    """Forecasts either the byte rate or the batch rate of all partitions from their history."""

    def __init__(self, grid: Grid, maximum: int, measure: LoadMeasure) -> None:
        self._grid = grid
        self._charts = PartitionCharts(grid, measure)
        self.tracked: list[TrackedPartition] = []
        """The hotspots and busiest partitions of the latest forecast, with their charts."""
        self.history = History(grid, maximum, measure)
        self.shipped: Trees | None = None
        self.online: OnlineForecaster | None = None
        self.processed_step = -1
        """The last step that `online` has processed."""
        self._generation = -1
        """The value of `History.generation` when `online` was created."""
        self._latest: TrafficForecast | None = None

    @property
    def outdated(self) -> bool:
        """True if so many reports have arrived for already processed steps that the history must be replayed."""
        return any(reports > _MAX_LATE_REPORTS for reports in self.history.late_reports.values())

    def predict(self, last: int, trees: Trees | None) -> TrafficForecast | None:
        """Returns the forecast that follows step `last`, or None without enough history.

        Replays the history from scratch if its rows have changed, old reports have arrived, or the clock went back.
        """
        history = self.history
        if self.online is None or self._generation != history.generation or self.outdated or last < self.processed_step:
            self.online = OnlineForecaster(history.capacity, self._grid, self.shipped)
            past = range(max(history.span.start, last - self._grid.history), last) if history.span else range(0)
            self.online.warm(history.values(past), past)
            self._generation = history.generation
            self.processed_step = last - 1
        history.mark_processed(last)
        seconds = self._grid.step_seconds
        retrained = trees is not self.online.trees
        self.online.trees = trees
        if last > self.processed_step:
            for step in range(max(self.processed_step + 1, last - self._grid.day), last):
                self.online.step(history.at(step), float(step * seconds), None)
            forecast = self.online.step(history.at(last), float(last * seconds), history.topics())
            self.processed_step = last
        elif retrained:
            forecast = self.online.revise(float(self.processed_step * seconds), history.topics())
        else:
            return self._latest
        self._latest = self._traffic_forecast(self.online, forecast, (self.processed_step + 1) * seconds * 1000)
        return self._latest

    def _traffic_forecast(self, online: OnlineForecaster, forecast: LoadForecast, at_ms: int) -> TrafficForecast | None:
        rows = np.flatnonzero(online.forecastable()[: len(self.history.keys)])
        if not rows.size:
            self.tracked = []
            return None
        median = forecast.median[:, rows]
        upper = np.maximum(forecast.upper[:, rows], median)
        forecast = LoadForecast(median, upper, forecast.source[:, rows], forecast.baseline[:, rows])
        week = online.week()[rows]
        load_from_models = np.where(forecast.source != ForecastSource.BASELINE, median, 0.0).sum()
        expected = TrafficForecast(
            at_ms,
            tuple(self.history.keys[row] for row in rows),
            median[MAIN_HORIZONS],
            upper[MAIN_HORIZONS],
            "model" if load_from_models > median.sum() / 2 else "baseline",
            {source.name.lower(): error for source, error in online.errors().items()},
            growth={row: growth for row, growth in enumerate(steady_growth(week, median).tolist()) if growth},
            all_steps=median,
        )
        actual = self.history.values(range(self.processed_step + 1 - SHOWN_STEPS, self.processed_step + 1))
        self.tracked = self._charts.track(expected, forecast, week, actual[rows])
        return expected


class History:
    """One week of traffic per partition in five-minute steps, built from the load reports of all brokers.

    Each broker's reports must arrive in order, and duplicates are ignored. A value is a partition's inbound plus
    outbound rate in one step, or NaN if its leader sent no report. A row begins after the partition's first minute with
    traffic, because idle time and a partial minute would make the traffic look like a burst.

    Row indexes are stable until `generation` changes, which happens when the arrays grow, or when the partitions with
    the least traffic are evicted to make room.
    """

    def __init__(self, grid: Grid, maximum: int, measure: LoadMeasure = _BYTES) -> None:
        """Creates an empty history with at most `maximum` rows."""
        self._measure = _LOAD_ROWS[measure]
        self._grid = grid
        self._maximum = maximum
        self._minutes = grid.step_seconds // 60
        self.keys: list[TopicIdPartition] = []
        """The partition of each row."""
        self.generation = 0
        self._processed = -1
        self.late_reports: Counter[int] = Counter()
        """Number of reports that arrived after their step was processed, by broker. `mark_processed` resets it."""
        self._rows: dict[TopicIdPartition, int] = {}
        self._leader = np.full(_MIN_ROWS, _UNASSIGNED, dtype=np.int64)
        self._sums = np.zeros((_MIN_ROWS, grid.history), dtype=np.float32)
        self._reported_minutes = np.zeros((_MIN_ROWS, grid.history), dtype=np.uint8)
        """Number of reported minutes."""
        self._oldest = self._newest = -1
        self._last_minutes: dict[int, tuple[int, bool]] = {}
        """The last minute reported by each node, and whether it was idle then."""

    @property
    def capacity(self) -> int:
        """Number of rows, including unused ones."""
        return len(self._sums)

    @property
    def span(self) -> range:
        """The stored steps, including the present one; empty before the first report."""
        if self._newest < 0:
            return range(0)
        return range(max(self._oldest, self._newest - self._grid.history + 1), self._newest + 1)

    def mark_processed(self, step: int) -> None:
        self._processed = step
        self.late_reports.clear()

    def take(self, report: LoadReport, now_minute: int) -> None:
        minute, node, step = report.minute, report.node, report.minute // self._minutes
        before, was_idle = self._last_minutes.get(node, (-1, False))
        is_in_future = minute > now_minute + _MAX_CLOCK_SKEW_MINUTES
        if minute <= before or is_in_future or step <= self._newest - self._grid.history:
            return
        self._last_minutes[node] = minute, not report.load.any()
        self._advance(step)
        self.late_reports[node] += step <= self._processed
        rows = self._rows_of(report)
        kept, column = rows != _UNASSIGNED, step % self._grid.history
        rows, leads = rows[kept], report.leads[kept]
        self._sums[rows, column] += report.load[self._measure].sum(axis=0)[kept]
        self._leader[rows[leads]] = node
        handed_over = rows[~leads]
        self._leader[handed_over[self._leader[handed_over] == node]] = _UNASSIGNED
        silent = minute - max(before, step * self._minutes - 1) - 1 if was_idle else 0
        """Minutes of this step that an idle node did not report."""
        self._reported_minutes[self._leader == node, column] += 1 + silent

    def at(self, step: int) -> Array:
        """Returns `[row]`: the mean rates in a step, or NaN where nothing was reported."""
        if not self._newest - self._grid.history < step <= self._newest:
            return np.full(self.capacity, np.nan)
        column = step % self._grid.history
        known = self._reported_minutes[:, column]
        return np.where(known > 0, self._sums[:, column] / np.maximum(known, 1), np.nan)

    def values(self, steps: range) -> Array:
        """Returns `[row, step]`: the mean rates in a range of steps."""
        return np.stack([self.at(step) for step in steps], axis=1) if steps else np.empty((self.capacity, 0))

    def topics(self) -> Integers:
        """Returns each row's topic index. Unused rows share one extra index."""
        numbers: dict[object, int] = {}
        used = [numbers.setdefault(topic, len(numbers)) for topic, _ in self.keys]
        return np.array([*used, *([len(numbers)] * (self.capacity - len(used)))], dtype=np.int64)

    def _advance(self, step: int) -> None:
        """Advances the ring buffers to `step`, clearing the week-old columns that are reused."""
        self._oldest = step if self._newest < 0 else min(self._oldest, step)
        if step > self._newest:
            first = max(self._newest + 1, step - self._grid.history + 1)
            columns = np.arange(first, step + 1) % self._grid.history
            self._sums[:, columns] = 0
            self._reported_minutes[:, columns] = 0
            self._newest = step

    def _rows_of(self, report: LoadReport) -> Integers:
        """Returns each entry's row. A new partition is `_UNASSIGNED` in the report that allocates its row."""
        keys = [
            (report.topics[topic], partition)
            for topic, partition in zip(report.topic.tolist(), report.partition.tolist(), strict=True)
        ]
        busy = (report.load.sum(axis=0) > 0).tolist()
        new = [key for key, has_traffic in zip(keys, busy, strict=True) if has_traffic and key not in self._rows]
        self._ensure_capacity(len(new))
        rows = np.array([self._rows.get(key, _UNASSIGNED) for key in keys], dtype=np.int64)
        for key in new:
            if key not in self._rows and len(self.keys) < self.capacity:
                self._rows[key] = len(self.keys)
                self.keys.append(key)
        return rows

    def _ensure_capacity(self, new_rows: int) -> None:
        """Makes room for new rows by growing the arrays or, at their maximum, evicting the less busy half."""
        if len(self.keys) + new_rows <= self.capacity:
            return
        if self.capacity < self._maximum:
            kept = np.arange(len(self.keys))
            capacity = min(self._maximum, max(2 * self.capacity, len(self.keys) + new_rows))
        else:
            busy = self._sums[: len(self.keys)].sum(axis=1)
            kept = np.sort(np.argsort(busy)[len(busy) // 2 :])
            capacity = self._maximum
        self.keys = [self.keys[row] for row in kept]
        self._rows = {key: row for row, key in enumerate(self.keys)}
        leader, sums, known = self._leader[kept], self._sums[kept], self._reported_minutes[kept]
        self._leader = np.full(capacity, _UNASSIGNED, dtype=np.int64)
        self._sums = np.zeros((capacity, self._grid.history), dtype=np.float32)
        self._reported_minutes = np.zeros((capacity, self._grid.history), dtype=np.uint8)
        self._leader[: len(kept)], self._sums[: len(kept)], self._reported_minutes[: len(kept)] = leader, sums, known
        self.generation += 1
