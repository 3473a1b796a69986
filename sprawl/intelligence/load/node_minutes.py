"""Combines one minute of reports into each broker's traffic and work, and feeds them to the cost model.

A broker reports only the partitions that it leads, so its follower traffic comes from other brokers' reports. Replicas
rarely move, so the current assignment is also used for earlier minutes.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import isnan
from typing import Final
from uuid import UUID

import numpy as np

from sprawl.cluster.metadata.image import MetadataImage
from sprawl.intelligence.load.costs import BATCHES, BYTES_IN, CostFit, CostModel, NodeMinute, work_from
from sprawl.intelligence.load.report import LoadReport

_OPEN_MINUTES: Final = 2
"""Number of latest minutes that are not used for training yet, because more reports may arrive for them."""
_MAX_MINUTES: Final = 250
"""Maximum number of buffered minutes. A new controller reads about this many from the last day."""
_MAX_REPORTS_PER_FIT: Final = 100
"""Limit of the reports that one call learns from, so that it takes only milliseconds."""


class NodeMinutes:
    def __init__(self) -> None:
        self._model = CostModel()
        self._pending: dict[int, dict[int, LoadReport]] = {}
        """Reports that the model has not learned from, by minute and broker."""

    def take(self, report: LoadReport) -> None:
        self._pending.setdefault(report.minute, {})[report.node] = report
        if len(self._pending) > _MAX_MINUTES:
            del self._pending[min(self._pending)]

    def fit(self, image: MetadataImage, latest: Mapping[int, LoadReport]) -> CostFit:
        """Trains the cost model on buffered reports, and returns its fit, calibrated to the `latest` reports."""
        placement = _ReplicaTable(image)
        learned = 0
        for minute in sorted(self._pending, reverse=True)[_OPEN_MINUTES:]:
            reports = self._pending.pop(minute)
            for node, node_minute in placement.joined(reports).items():
                self._model.learn(node, node_minute)
            learned += len(reports)
            if learned >= _MAX_REPORTS_PER_FIT:
                break
        minutes = placement.joined(latest)
        fit = self._model.fit(minutes)
        return fit.matching(self._model.without_noise(fit, minutes))

    def forget(self, node: int) -> None:
        self._model.forget(node)


class _ReplicaTable:
    def __init__(self, image: MetadataImage) -> None:
        self._columns = {node: column for column, node in enumerate(image.brokers)}
        self._rows: dict[UUID, tuple[int, int]] = {}
        """First row and number of partitions of each topic."""
        rows: list[int] = []
        columns: list[int] = []
        count = 0
        for topic in image.topics_by_id.values():
            self._rows[topic.id] = count, len(topic.partitions)
            for row, partition in enumerate(topic.partitions, count):
                for node in partition.isr:
                    if node in self._columns:
                        rows.append(row)
                        columns.append(self._columns[node])
            count += len(topic.partitions)
        self._in_sync = np.zeros((count, len(self._columns)))
        """[partition, node]: 1 for a replica in sync."""
        self._in_sync[rows, columns] = 1.0

    def joined(self, reports: Mapping[int, LoadReport]) -> dict[int, NodeMinute]:
        """Combines the reports into each broker's traffic and work, omitting brokers whose load was unknown."""
        followed = np.zeros((2, len(self._columns)))
        for node, report in reports.items():
            if len(report.partition):
                first, count = np.array([self._rows.get(topic, (0, 0)) for topic in report.topics])[report.topic].T
                exists = report.partition < count
                copied = report.load[[BYTES_IN, BATCHES]][:, exists] @ self._in_sync[(first + report.partition)[exists]]
                if node in self._columns:
                    copied[:, self._columns[node]] = 0.0
                followed += copied
        return {
            node: NodeMinute(
                np.hstack([report.load.sum(axis=1), followed[:, self._columns[node]]]), work_from(report.cpu)
            )
            for node, report in reports.items()
            if node in self._columns and not isnan(report.cpu)
        }
