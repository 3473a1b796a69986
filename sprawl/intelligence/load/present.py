"""Computes every partition's current load from the latest reports of all brokers.

The resulting `Outlook` assumes that load stays constant. A partition that is missing from its leader's latest report is
idle. Partitions are omitted if they were never reported, or if their leader has not reported recently.

The CPU usage in a report is the broker's load estimate from `base/reporting/fullness.py`, and `costs` converts traffic
to the same unit.
"""

from __future__ import annotations

from collections.abc import Iterable
from copy import copy
from dataclasses import dataclass, replace
from math import nan
from typing import Final

import numpy as np

from sprawl.base.reporting.producer_traffic import BATCH_BYTES, REQUEST_BYTES
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import ForecastQuantiles, Outlook
from sprawl.intelligence.forecast.grid import HORIZON_MINUTES, Array
from sprawl.intelligence.forecast.messages import TrafficForecast
from sprawl.intelligence.load.costs import LoadCosts
from sprawl.intelligence.load.node_minutes import NodeMinutes
from sprawl.intelligence.load.report import MINUTE_MS, LoadReport

LATE_MINUTES: Final = 3
"""Time without reports after which the load of a busy node is unknown."""
_BATCH_COST_BYTES: Final = BATCH_BYTES + REQUEST_BYTES
"""The cost of a batch in its own request, because a partition's counters do not show whether requests were shared."""
_NO_LOAD: Final = np.zeros(4)
_LAG_TTL_MINUTES: Final = 65
"""An hour, plus the possible delay of reports."""


@dataclass(frozen=True, slots=True)
class _LatestReport:
    minute: int
    whole: LoadReport
    loads: dict[TopicIdPartition, Array]
    """[bytes in, bytes out, requests in, requests out]"""
    idle: bool
    """An idle node sends no reports until it has load again."""


class CurrentLoad:
    def __init__(self) -> None:
        self._leaders: dict[TopicIdPartition, tuple[int, int]] = {}
        """The minute and broker of the latest report that claimed each partition's leadership."""
        self._handed_over: dict[TopicIdPartition, tuple[int, Array]] = {}
        """Load in the minute in which another node took over the partition, as reported by the former leader."""
        self._latest: dict[int, _LatestReport] = {}
        self._lags = PartitionLags()
        self._minutes = NodeMinutes()

    def take(self, report: LoadReport) -> None:
        """Adds a load report. Reports may arrive out of order, because some are delayed."""
        self._lags.take(report)
        self._minutes.take(report)
        self._observe(report)

    def take_past(self, report: LoadReport) -> None:
        """Adds a report that is too old for the current load, but still trains the cost model."""
        self._minutes.take(report)

    def with_recent(self, reports: Iterable[LoadReport], now_ms: int) -> CurrentLoad:
        """Returns a copy in which `reports`, which cover the last few seconds, replace their brokers' latest ones."""
        view = copy(self)
        view._leaders = dict(self._leaders)
        view._handed_over = dict(self._handed_over)
        view._latest = dict(self._latest)
        minute = max([now_ms // MINUTE_MS, *(latest.minute + 1 for latest in self._latest.values())])
        for report in reports:
            view._observe(replace(report, minute=minute))
        return view

    def _observe(self, report: LoadReport) -> None:
        minute, node = report.minute, report.node
        loads: dict[TopicIdPartition, Array] = {}
        for topic, partition, leads, load in zip(
            report.topic.tolist(), report.partition.tolist(), report.leads.tolist(), report.load.T, strict=True
        ):
            key = report.topics[topic], partition
            loads[key] = load
            if not leads:
                self._handed_over[key] = minute, load
            elif (minute, node) > self._leaders.get(key, (-1, -1)):
                self._leaders[key] = minute, node
        latest = self._latest.get(node)
        if latest is None or latest.minute < minute:
            self._latest[node] = _LatestReport(minute, report, loads, not report.load.any())

    def outlook(self, now_ms: int, image: MetadataImage) -> Outlook | None:
        """Returns the current load of all partitions with a constant forecast, or None if no load is known yet."""
        self._forget(image)
        oldest_minute = now_ms // MINUTE_MS - 1 - LATE_MINUTES
        known: list[tuple[TopicIdPartition, int, Array]] = []
        for key, (_, node) in self._leaders.items():
            report, handed_over = self._latest[node], self._handed_over.get(key)
            if report.idle or report.minute >= oldest_minute:
                load = report.loads.get(key, _NO_LOAD)
                if handed_over is not None and handed_over[0] == report.minute:
                    load = load + handed_over[1]
                known.append((key, node, load))
        if not known:
            return None
        loads = np.stack([load for _, _, load in known], axis=1)
        network = loads[0] + loads[1]
        batches = loads[2] + loads[3]
        fresh = {node: report.whole for node, report in self._latest.items() if report.minute >= oldest_minute}
        costs = LoadCosts.of(self._minutes.fit(image, fresh), loads, [leader for _, leader, _ in known])
        cpu = costs.factor * costs.leading(network, batches)
        uses = {Goal.NETWORK: network, Goal.CPU: cpu}
        return Outlook(
            now_ms,
            tuple(key for key, _, _ in known),
            uses,
            {goal: constant_forecast(usage) for goal, usage in uses.items()},
            "now",
            loads,
            np.array([self._lags.of(key, now_ms // MINUTE_MS, image) for key, _, _ in known]),
            constant_forecast(batches),
            costs,
        )

    def _forget(self, image: MetadataImage) -> None:
        """Drops partitions that were deleted or never existed, and unregistered brokers."""
        self._lags.forget(image)
        for key in [key for key in {**self._leaders, **self._handed_over} if image.partition(*key) is None]:
            self._leaders.pop(key, None)
            self._handed_over.pop(key, None)
        unregistered = {node for node in self._latest if node not in image.brokers}
        for key in [key for key, (_, node) in self._leaders.items() if node in unregistered]:
            del self._leaders[key]
        for node in unregistered:
            del self._latest[node]
            self._minutes.forget(node)


def constant_forecast(load: Array) -> ForecastQuantiles:
    """Returns a naive forecast, whose median and p90 equal the current load at every horizon."""
    same = np.broadcast_to(load, (len(HORIZON_MINUTES), len(load)))
    return ForecastQuantiles(same, same)


class PartitionLags:
    """The consumer lag of partitions, from the reports of group coordinators.

    `of` returns the largest lag of any group, in records; NaN if unknown. Coordinators report changed lags, and all
    lags once an hour. Older reports, and those of nodes that are gone, do not count.
    """

    def __init__(self) -> None:
        self._reported: dict[TopicIdPartition, dict[int, tuple[int, float]]] = {}
        """Minute and lag, by partition and coordinator."""

    def take(self, report: LoadReport) -> None:
        """Records the lags in a load report. Reports may arrive in any order."""
        for topic, partition, lag in zip(
            report.lag_topic.tolist(), report.lag_partition.tolist(), report.lag.tolist(), strict=True
        ):
            by_node = self._reported.setdefault((report.topics[topic], partition), {})
            if report.minute >= by_node.get(report.node, (-1, nan))[0]:
                by_node[report.node] = report.minute, lag

    def of(self, key: TopicIdPartition, minute: int, image: MetadataImage) -> float:
        by_node = self._reported.get(key)
        if by_node is None:
            return nan  # as for most of thousands of partitions
        known = [
            lag
            for node, (reported, lag) in by_node.items()
            if lag == lag
            and minute - reported <= _LAG_TTL_MINUTES
            and node in image.brokers
            and image.brokers[node].active
        ]
        return max(known, default=nan)

    def forget(self, image: MetadataImage) -> None:
        """Drops topics that were deleted or never existed."""
        for key in [key for key in self._reported if key[0] not in image.topics_by_id]:
            del self._reported[key]


def with_forecast(now: Outlook, expected: TrafficForecast) -> Outlook:
    """Returns the current load, `now`, combined with the traffic forecast.

    Partitions without a forecast keep their current load. The cost model converts predicted bytes and batches to CPU
    usage. For traffic far beyond any that a broker has sustained, the median is capped at `LoadCosts.reach`, and only
    the p90 keeps growing.
    """
    assert now.traffic is not None, "the outlook comes from reports"
    assert now.costs is not None, "the outlook comes from reports"
    costs = now.costs
    bytes_ahead = _align_forecast(now, now.load[Goal.NETWORK], expected)
    batches_ahead = _align_forecast(now, now.traffic[2] + now.traffic[3], expected.batches)
    work = costs.expected(bytes_ahead, batches_ahead)
    cpu_ahead = ForecastQuantiles(costs.factor * work.median, costs.factor * work.upper)
    return replace(
        now,
        expected={Goal.NETWORK: bytes_ahead, Goal.CPU: cpu_ahead},
        expected_batches=batches_ahead,
        foreseen_by=now.foreseen_by if set(expected.partitions).isdisjoint(now.partitions) else expected.by,
    )


def work_of(byte_rate: Array, batches: Array) -> Array:
    """Returns the CPU cost, expressed in equivalent bytes of large batches."""
    return byte_rate + _BATCH_COST_BYTES * batches


def _align_forecast(now: Outlook, present: Array, expected: TrafficForecast | None) -> ForecastQuantiles:
    if expected is None:
        return constant_forecast(present)
    by_partition = {key: column for column, key in enumerate(expected.partitions)}
    columns = np.array([by_partition.get(key, -1) for key in now.partitions])
    median = np.where(columns >= 0, expected.median[:, columns], present)
    upper = np.where(columns >= 0, expected.upper[:, columns], present)
    # A forecast is up to five minutes old. Load above its first upper bound is newer than that, and may persist.
    exceeds_forecast = present > upper[0]
    median[0] = np.where(exceeds_forecast, present, median[0])
    upper[0] = np.maximum(upper[0], present)
    return ForecastQuantiles(median, upper)
