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


class Counting(Protocol):
    """A partition, as far as the meter uses it."""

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

    def then(self, later: PartitionTraffic) -> PartitionTraffic:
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
    """Used capacity of the node, as `UsedCapacity` counts it; None if unknown."""
    partitions: Mapping[TopicIdPartition, PartitionTraffic]
    lags: Mapping[TopicIdPartition, int | None] = field(default_factory=dict)
    """Changed lags; None: no longer known."""

    @property
    def used(self) -> float:
        """Mean used part of the node's capacity; NaN if unknown."""
        return math.nan if self.cpu_seconds is None else self.cpu_seconds / (self.seconds or math.inf)


class _Seen(NamedTuple):
    partition: Counting
    leading: bool
    counts: tuple[int, int, int, int]


class TrafficMeter:
    def __init__(self) -> None:
        self._open: list[Span] = []
        """Spans of the present minute."""
        self.recent: deque[Span] = deque(maxlen=2)
        self._seen: dict[int, _Seen] = {}
        """The last measurement of each partition, by the identity of its object: hashing topic ids took half the time.
        """
        self._at: float | None = None
        self._cpu_seconds: float | None = None
        self.lags: Lags = {}
        """Lags of the last measurement."""

    def sampling(
        self, now: float, partitions: Iterable[Counting], cpu_seconds: float | None, lags: Lags
    ) -> Generator[None, None, None]:
        """Takes a measurement at `now`, in seconds. The first one only sets the starting counts.

        Yields after every few hundred partitions, so that the caller can pause.
        """
        seconds = None if self._at is None else now - self._at
        before, self._seen = self._seen, {}
        carried: dict[TopicIdPartition, PartitionTraffic] = {}
        for count, each in enumerate(partitions, 1):
            if count % ITEMS_PER_ITERATION == 0:
                yield
            leading, counts = each.leading, (each.bytes_in, each.bytes_out, each.appends, each.reads)
            past = before.pop(id(each), None)
            if past is not None and past.counts == counts and past.leading == leading:
                self._seen[id(each)] = past
                continue
            self._seen[id(each)] = _Seen(each, leading, counts)
            if leading or (past is not None and past.leading):
                base = (0, 0, 0, 0) if past is None else past.counts
                bytes_in, bytes_out, appends, reads = (new - old for new, old in zip(counts, base, strict=True))
                carried[each.topic_id, each.index] = PartitionTraffic(bytes_in, bytes_out, appends, reads, leading)
        for past in before.values():
            if past.leading:
                carried.setdefault((past.partition.topic_id, past.partition.index), PartitionTraffic(leads=False))
        cpu_before, self._cpu_seconds, self._at = self._cpu_seconds, cpu_seconds, now
        if seconds is None:
            carried = {key: PartitionTraffic() for key in carried}
        cpu = None if cpu_seconds is None or cpu_before is None else max(0.0, cpu_seconds - cpu_before)
        span = Span(max(seconds or 0.0, 0.0), cpu, carried, _changed(self.lags, lags))
        self.lags = lags
        self._open.append(span)
        self.recent.append(span)

    def close_minute(self) -> Span:
        """Returns the span since the last call."""
        minute, self._open = joined(self._open), []
        return minute

    @property
    def follows(self) -> bool:
        return not all(seen.leading for seen in self._seen.values())

    def led(self) -> Iterable[TopicIdPartition]:
        """Returns the partitions led at the last measurement."""
        return ((each.partition.topic_id, each.partition.index) for each in self._seen.values() if each.leading)


def joined(spans: Sequence[Span]) -> Span:
    partitions: dict[TopicIdPartition, PartitionTraffic] = {}
    for span in spans:
        for key, carried in span.partitions.items():
            known = partitions.get(key)
            partitions[key] = carried if known is None else known.then(carried)
    cpu = [span.cpu_seconds for span in spans if span.seconds]
    known_cpu = [each for each in cpu if each is not None]
    return Span(
        sum(span.seconds for span in spans),
        sum(known_cpu) if cpu and len(known_cpu) == len(cpu) else None,
        partitions,
        {key: lag for span in spans for key, lag in span.lags.items()},
    )


def _changed(before: Lags, now: Lags) -> dict[TopicIdPartition, int | None]:
    changed: dict[TopicIdPartition, int | None] = {key: lag for key, lag in now.items() if before.get(key) != lag}
    return changed | {key: None for key in before if key not in now}
