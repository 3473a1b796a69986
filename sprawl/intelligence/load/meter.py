"""Measures the bytes and requests, in and out, of each partition that a broker leads, per 10 seconds and per minute.

Partitions count their own traffic, and the meter computes the difference between two samples. A span also has the
process's CPU time, and any changed lags of the groups that the broker coordinates. It lists only partitions that had
traffic or whose leadership changed; all other led partitions were idle.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Generator, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol
from uuid import UUID

from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.cluster.metadata.image import TopicIdPartition

Lags = Mapping[TopicIdPartition, int]
"""Largest lag of any group, in records. Partitions without a group are missing."""

SPAN_SECONDS: Final = 10


class MeteredPartition(Protocol):
    """The attributes of a partition that the meter reads."""

    topic_id: UUID
    index: int
    appends: int
    bytes_in: int
    reads: int
    bytes_out: int

    @property
    def leading(self) -> bool: ...


class PartitionTraffic(NamedTuple):
    bytes_in: int = 0
    bytes_out: int = 0
    """Bytes sent to consumers and in-sync followers."""
    requests_in: int = 0
    requests_out: int = 0
    """Requests that transferred records."""
    leads: bool = True
    """True if this node led the partition at the end of the span."""

    def plus(self, later: PartitionTraffic) -> PartitionTraffic:
        return PartitionTraffic(
            self.bytes_in + later.bytes_in,
            self.bytes_out + later.bytes_out,
            self.requests_in + later.requests_in,
            self.requests_out + later.requests_out,
            later.leads,
        )


@dataclass(frozen=True, slots=True)
class Span:
    seconds: float
    cpu_seconds: float | None
    """The capacity that the broker used, in seconds at full load (`UsedCapacity`); None if unknown."""
    partitions: Mapping[TopicIdPartition, PartitionTraffic]
    lags: Mapping[TopicIdPartition, int | None] = field(default_factory=dict)
    """The consumer lags that changed during the span. None marks a lag that is no longer known."""

    @property
    def used(self) -> float:
        """The broker's mean utilization; NaN if unknown."""
        return math.nan if self.cpu_seconds is None else self.cpu_seconds / (self.seconds or math.inf)


class _CounterSample(NamedTuple):
    partition: MeteredPartition
    leading: bool
    counts: tuple[int, int, int, int]


class TrafficMeter:
    def __init__(self) -> None:
        self._minute_spans: list[Span] = []
        """Spans of the present minute."""
        self.recent: deque[Span] = deque(maxlen=2)
        self._samples: dict[int, _CounterSample] = {}
        """Each partition's last sample, keyed by `id(partition)` because hashing topic IDs took half of the time."""
        self._sampled_at: float | None = None
        self._cpu_seconds: float | None = None
        self.lags: Lags = {}
        """Lags of the last measurement."""

    def sampling(
        self, now: float, partitions: Iterable[MeteredPartition], cpu_seconds: float | None, lags: Lags
    ) -> Generator[None]:
        """Takes a measurement at `now`, in seconds. The first one only sets the starting counts.

        Yields after every few hundred partitions, so that the caller can pause.
        """
        seconds = None if self._sampled_at is None else now - self._sampled_at
        before, self._samples = self._samples, {}
        traffic: dict[TopicIdPartition, PartitionTraffic] = {}
        for count, partition in enumerate(partitions, 1):
            if count % ITEMS_PER_ITERATION == 0:
                yield
            leading = partition.leading
            counts = (partition.bytes_in, partition.bytes_out, partition.appends, partition.reads)
            previous = before.pop(id(partition), None)
            if previous is not None and previous.counts == counts and previous.leading == leading:
                self._samples[id(partition)] = previous
                continue
            self._samples[id(partition)] = _CounterSample(partition, leading, counts)
            if leading or (previous is not None and previous.leading):
                base = (0, 0, 0, 0) if previous is None else previous.counts
                bytes_in, bytes_out, appends, reads = (new - old for new, old in zip(counts, base, strict=True))
                key = partition.topic_id, partition.index
                traffic[key] = PartitionTraffic(bytes_in, bytes_out, appends, reads, leading)
        for previous in before.values():
            if previous.leading:
                key = previous.partition.topic_id, previous.partition.index
                traffic.setdefault(key, PartitionTraffic(leads=False))
        cpu_before, self._cpu_seconds, self._sampled_at = self._cpu_seconds, cpu_seconds, now
        if seconds is None:
            traffic = {key: PartitionTraffic() for key in traffic}
        cpu = None if cpu_seconds is None or cpu_before is None else max(0.0, cpu_seconds - cpu_before)
        span = Span(max(seconds or 0.0, 0.0), cpu, traffic, _changed_lags(self.lags, lags))
        self.lags = lags
        self._minute_spans.append(span)
        self.recent.append(span)

    def close_minute(self) -> Span:
        """Returns the span since the last call."""
        minute, self._minute_spans = merge_spans(self._minute_spans), []
        return minute

    @property
    def follows(self) -> bool:
        return not all(sample.leading for sample in self._samples.values())

    def led(self) -> Iterable[TopicIdPartition]:
        """Returns the partitions led at the last measurement."""
        return (
            (sample.partition.topic_id, sample.partition.index) for sample in self._samples.values() if sample.leading
        )


def merge_spans(spans: Sequence[Span]) -> Span:
    partitions: dict[TopicIdPartition, PartitionTraffic] = {}
    for span in spans:
        for key, traffic in span.partitions.items():
            known = partitions.get(key)
            partitions[key] = traffic if known is None else known.plus(traffic)
    cpu = [span.cpu_seconds for span in spans if span.seconds]
    known_cpu = [seconds for seconds in cpu if seconds is not None]
    return Span(
        sum(span.seconds for span in spans),
        sum(known_cpu) if cpu and len(known_cpu) == len(cpu) else None,
        partitions,
        {key: lag for span in spans for key, lag in span.lags.items()},
    )


def _changed_lags(before: Lags, now: Lags) -> dict[TopicIdPartition, int | None]:
    changed: dict[TopicIdPartition, int | None] = {key: lag for key, lag in now.items() if before.get(key) != lag}
    return changed | {key: None for key in before if key not in now}
