"""Computes the present load of every partition from the latest reports of all nodes.

The resulting `Outlook` expects the load to stay as it is. A partition missing from its leader's last report has no
load. Partitions whose leader has not reported for a while, or that were never reported, are left out.

As its CPU usage, a node reports how full it is (`reporting/fullness.py`). That is divided among the partitions that it
leads, and those that it follows (`FOLLOWER`), by their traffic. One batch or read counts as `_BATCH` bytes.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from math import nan
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.cluster import FOLLOWER
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import Expected, Outlook
from sprawl.intelligence.forecast.grid import HORIZON_MINUTES, Array
from sprawl.intelligence.forecast.messages import Expectation
from sprawl.intelligence.load.report import MINUTE_MS, LoadReport
from sprawl.metadata.image import MetadataImage, PartitionImage, TopicIdPartition
from sprawl.reporting.producer_traffic import BATCH_BYTES, REQUEST_BYTES

LATE_MINUTES: Final = 3
"""Time without reports after which the load of a busy node is unknown."""
_BATCH: Final = BATCH_BYTES + REQUEST_BYTES
"""A partition does not know whether its batches shared their requests with others."""
_NOTHING: Final = np.zeros(4)
_FRESH_MINUTES: Final = 65
"""An hour, plus the possible delay of reports."""


@dataclass(frozen=True, slots=True)
class _LatestReport:
    minute: int
    cpu: float
    loads: dict[TopicIdPartition, Array]
    """[bytes in, bytes out, requests in, requests out]"""
    idle: bool
    """An idle node sends no reports until it has load again."""


class Present:
    def __init__(self) -> None:
        self._leads: dict[TopicIdPartition, tuple[int, int]] = {}
        """The latest minute and node that reported to lead the partition."""
        self._given: dict[TopicIdPartition, tuple[int, Array]] = {}
        """Load in the minute in which another node took over the partition, as reported by the former leader."""
        self._latest: dict[int, _LatestReport] = {}
        self._lags = PartitionLags()

    def take(self, report: LoadReport) -> None:
        """Takes a report. Reports may arrive in any order, because delayed ones come later."""
        self._lags.take(report)
        minute, node = report.minute, report.node
        loads: dict[TopicIdPartition, Array] = {}
        for topic, partition, leads, load in zip(
            report.topic.tolist(), report.partition.tolist(), report.leads.tolist(), report.load.T, strict=True
        ):
            key = report.topics[topic], partition
            loads[key] = load
            if not leads:
                self._given[key] = minute, load
            elif (minute, node) > self._leads.get(key, (-1, -1)):
                self._leads[key] = minute, node
        latest = self._latest.get(node)
        if latest is None or latest.minute < minute:
            self._latest[node] = _LatestReport(minute, report.cpu, loads, not report.load.any())

    def outlook(self, now_ms: int, image: MetadataImage) -> Outlook | None:
        """Returns None while nothing is known."""
        self._forget(image)
        latest = now_ms // MINUTE_MS - 1 - LATE_MINUTES
        known: list[tuple[TopicIdPartition, PartitionImage, Array]] = []
        for key, (_, node) in self._leads.items():
            report, given = self._latest[node], self._given.get(key)
            if report.idle or report.minute >= latest:
                load = report.loads.get(key, _NOTHING)
                if given is not None and given[0] == report.minute:
                    load = load + given[1]
                known.append((key, image.topics_by_id[key[0]].partitions[key[1]], load))
        if not known:
            return None
        loads = np.stack([load for _, _, load in known], axis=1)
        network = loads[0] + loads[1]
        batches = loads[2] + loads[3]
        cpu = self._cpu([partition for _, partition, _ in known], work_of(network, batches))
        uses = {Goal.NETWORK: network, Goal.CPU: cpu}
        return Outlook(
            now_ms,
            tuple(key for key, _, _ in known),
            uses,
            {goal: unchanged(each) for goal, each in uses.items()},
            "now",
            loads,
            np.array([self._lags.of(key, now_ms // MINUTE_MS, image) for key, _, _ in known]),
            unchanged(batches),
        )

    def _cpu(self, partitions: list[PartitionImage], work: Array) -> Array:
        """Returns the CPU usage of each partition; NaN if its leader did not report any."""
        used = {node: report.cpu for node, report in self._latest.items()}
        done = dict.fromkeys(used, 0.0)
        for partition, each in zip(partitions, work.tolist(), strict=True):
            for node in partition.replicas:
                if node in done:
                    done[node] += each if node == partition.leader else FOLLOWER * each
        price = {node: used[node] / done[node] if done[node] else 0.0 for node in used}
        return np.asarray(work * np.array([price.get(partition.leader, np.nan) for partition in partitions]))

    def _forget(self, image: MetadataImage) -> None:
        """Drops partitions that were deleted or never existed, and nodes that are gone for good."""
        self._lags.forget(image)
        for key in [key for key in {**self._leads, **self._given} if image.partition(*key) is None]:
            self._leads.pop(key, None)
            self._given.pop(key, None)
        gone = {node for node in self._latest if node not in image.brokers}
        for key in [key for key, (_, node) in self._leads.items() if node in gone]:
            del self._leads[key]
        for node in gone:
            del self._latest[node]


def unchanged(load: Array) -> Expected:
    """Returns the forecast that the load stays as it is."""
    same = np.broadcast_to(load, (len(HORIZON_MINUTES), len(load)))
    return Expected(same, same)


class PartitionLags:
    """The consumer lag of partitions, from the reports of group coordinators.

    `of` returns the largest lag of any group, in records; NaN if unknown. Coordinators report changed lags, and all
    lags once an hour. Older reports, and those of nodes that are gone, do not count.
    """

    def __init__(self) -> None:
        self._reported: dict[TopicIdPartition, dict[int, tuple[int, float]]] = {}
        """Minute and lag, by partition and coordinator."""

    def take(self, report: LoadReport) -> None:
        """Takes a report; reports may arrive in any order."""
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
            and minute - reported <= _FRESH_MINUTES
            and node in image.brokers
            and image.brokers[node].active
        ]
        return max(known, default=nan)

    def forget(self, image: MetadataImage) -> None:
        """Drops topics that were deleted or never existed."""
        for key in [key for key in self._reported if key[0] not in image.topics_by_id]:
            del self._reported[key]


def looking_ahead(now: Outlook, expected: Expectation) -> Outlook:
    """Adds the forecast to the outlook.

    Partitions without a forecast keep their present load. CPU is proportional to the work, as at present: a partition
    with twice the small batches gets nearly twice the CPU, even if its bytes stay the same.
    """
    network = now.load[Goal.NETWORK]
    cpu = now.load[Goal.CPU]
    batches = np.zeros(len(network)) if now.traffic is None else now.traffic[2] + now.traffic[3]
    bytes_ahead = _ahead(now, network, expected)
    batches_ahead = _ahead(now, batches, expected.batches)
    work = work_of(network, batches)
    usual = np.nansum(cpu) / max(float(work[~np.isnan(cpu)].sum()), 1.0)
    price = np.where(work > 0, cpu / np.maximum(work, 1e-9), np.where(np.isnan(cpu), np.nan, usual))
    cpu_ahead = Expected(
        price * work_of(bytes_ahead.median, batches_ahead.median),
        price * work_of(bytes_ahead.upper, batches_ahead.upper),
    )
    return replace(
        now,
        expected={Goal.NETWORK: bytes_ahead, Goal.CPU: cpu_ahead},
        expected_batches=batches_ahead,
        foreseen_by=now.foreseen_by if set(expected.partitions).isdisjoint(now.partitions) else expected.by,
    )


def work_of(size: Array, batches: Array) -> Array:
    """Returns the bytes that would cost a node as much in large batches."""
    return size + _BATCH * batches


def _ahead(now: Outlook, present: Array, expected: Expectation | None) -> Expected:
    if expected is None:
        return unchanged(present)
    by_partition = {key: column for column, key in enumerate(expected.partitions)}
    columns = np.array([by_partition.get(key, -1) for key in now.partitions])
    return Expected(
        np.where(columns >= 0, expected.median[:, columns], present),
        np.where(columns >= 0, expected.upper[:, columns], present),
    )
