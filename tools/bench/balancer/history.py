"""Gives a new cluster a history of hourly peaks, by repeating the load reports of a run with the balancer off.

Brokers import the reports from their data directories, as they do in `sprawl demo`. The history is too short for the
cluster to train a model of its own, so the shipped model makes the forecast.
"""

from __future__ import annotations

import random
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Self
from uuid import UUID

from confluent_kafka import Consumer, TopicPartition

from sprawl.cluster.metadata.image import LOAD_TOPIC
from sprawl.intelligence.load.meter import PartitionTraffic, Span
from sprawl.intelligence.load.report import HOUR, MINUTE_MS, LoadReport, pack, parse
from sprawl.server.demo.invented_past import give
from sprawl_protocol.records import Record, build_batch
from tools.bench.balancer.cluster import BROKERS, EqualBrokers
from tools.harness.waiting import until

_HOURS: Final = 8
_PEAK_MINUTES: Final = 20
_NOISE: Final = 0.05


@dataclass(frozen=True, slots=True)
class RecordedPeak:
    topic_ids: Sequence[UUID]
    base: Mapping[int, LoadReport]
    """Each broker's report for the minute before the peak."""
    peak: Mapping[int, LoadReport]

    @classmethod
    def read(cls, cluster: EqualBrokers, topics: Sequence[str], peak_minute: int) -> Self:
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "history", "log_level": 0})
        consumer.assign([TopicPartition(LOAD_TOPIC, 0, 0)])
        reports: dict[int, dict[int, LoadReport]] = {}

        def has_peak() -> bool:
            for message in consumer.consume(100, 0.5):
                if message.error() is None:
                    report = parse(message.value() or b"")
                    reports.setdefault(report.minute, {})[report.node] = report
            return len(reports.get(peak_minute, ())) == len(BROKERS)

        try:
            until("the load reports of the peak", has_peak)
        finally:
            consumer.close()
        return cls(cluster.topic_ids(topics), reports[peak_minute - 1], reports[peak_minute])

    def replay(self, cluster: EqualBrokers, topics: Sequence[str], next_peak_minute: int) -> None:
        """Stores the past hours, with a peak at the same minute of each."""
        new_ids = dict(zip(self.topic_ids, cluster.topic_ids(topics), strict=True))
        now, noise = int(time.time() // 60), random.Random(1)
        for broker, server in cluster.servers.items():
            batches = []
            for first in range(now - _HOURS * HOUR, now, HOUR):
                records = []
                for minute in range(first, first + HOUR):
                    is_peak = (minute - next_peak_minute) % HOUR < _PEAK_MINUTES
                    report = (self.peak if is_peak else self.base).get(broker)
                    if report is not None:  # a follower below 10% load does not report
                        value = pack(broker, minute, _span(report, new_ids, noise.gauss(1, _NOISE)))
                        records.append(Record(len(records), (minute + 1) * MINUTE_MS, None, value, []))
                batches.append(build_batch(records))
            give(server.data_directory, b"".join(batches), now)


def _span(report: LoadReport, new_ids: Mapping[UUID, UUID], factor: float) -> Span:
    traffic = {
        (new_ids[report.topics[topic]], partition): PartitionTraffic(*(round(60 * factor * rate) for rate in rates))
        for topic, partition, rates in zip(
            report.topic.tolist(), report.partition.tolist(), report.load.T.tolist(), strict=True
        )
        if report.topics[topic] in new_ids
    }
    return Span(60, 60 * factor * report.cpu, traffic)
