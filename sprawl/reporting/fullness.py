"""Estimates how full a node is: its traffic as a part of the most that it serves within a stated latency.

Busy time cannot tell that. When requests wait, producers put more batches into a request and more records into a batch,
so a busy node may take many times its traffic. Two limits remain, and the nearer one counts:

- the latency of records, which grows about as the traffic does once the node is busy;
- the busy time that is left when producers have gathered all that they can within the stated latency.

The constants are fitted to `python -m tools.bench.capacity` (docs/decisions/0048-busy-time.md).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.reporting.producer_traffic import BATCH_BYTES, ProducerCounts

FULL_BUSY: Final = 0.9
"""Busy part at which a node is full whose clients cannot gather their records."""
_QUEUEING_BUSY: Final = 0.8
"""A node that is less busy has time left, so a long latency has another cause than its traffic."""
_WAITS_OF_A_RECORD: Final = 3.0
"""A record also waits in its producer for earlier requests, and for its consumer's fetch."""
_ROUND_BYTES: Final = 8 * BATCH_BYTES
"""Cost of a request with the sync and the fetches that follow it, as `ProducerCounts.cost` counts."""
_FULL_BATCH_BYTES: Final = 12_000
"""Mean size of batches that Java's `batch.size` limits."""
_MOST_GATHERING: Final = 20.0
"""Producers gather for some milliseconds already, however many requests they send."""
_LEAST_TELLING: Final = 0.3
"""The time of an emptier node goes into its own work, more than into its traffic."""
_MOST: Final = 2.0
"""The latency of a node that falls behind grows without end, and does not tell by how much."""


def record_latency(wait: float, answer: float) -> float:
    """Estimates the time from a producer to its consumer, from a request's wait for its start and for its answer."""
    return _WAITS_OF_A_RECORD * wait + answer


def fullness(
    busy: float, latency: float | None, producers: Sequence[ProducerCounts], seconds: float, within: float
) -> float:
    """Returns 1 for a node that just keeps the latency `within`. `producers` have sent their counts in `seconds`."""
    by_time = busy / FULL_BUSY
    by_latency = 0.0 if latency is None else min(latency / within, _MOST if busy >= _QUEUEING_BUSY else by_time)
    present = sum(counts.size + BATCH_BYTES * counts.batches + _ROUND_BYTES * counts.requests for counts in producers)
    if not present or not by_time:
        return max(by_latency, by_time)
    capacity = present / by_time
    costs = [GatheredCost.of(counts, within / seconds) for counts in producers]
    growing = sum(cost.growing for cost in costs)
    by_cost = (growing + sum(cost.requests for cost in costs)) / capacity
    left = capacity - sum(cost.most_requests for cost in costs)
    return max(by_latency, min(by_cost, growing / left) if left > 0 else by_cost)


@dataclass(frozen=True, slots=True)
class GatheredCost:
    """The cost of a producer that gathers its records, in bytes as `ProducerCounts.cost`."""

    growing: float
    """The part that grows with the traffic."""
    requests: float = 0.0
    most_requests: float = 0.0
    """The cost of the requests at any higher rate, at which they only get larger."""

    @classmethod
    def of(cls, counts: ProducerCounts, interval: float) -> GatheredCost:
        """Each connection sends one request in `interval`, which is a part of the counted time."""
        slots = max(len(counts.connections), 1) / interval
        gathering = min(max(counts.requests / slots, 1.0), _MOST_GATHERING)
        # Only records that already meet in a batch show how many more would meet in half of the interval.
        meeting = max(counts.records / max(counts.batches, 1) - 1, 0.0)
        kept = (1 + meeting) / (1 + meeting * max(gathering / 2, 1.0))
        kept = max(kept, min(counts.size / max(counts.batches, 1) / _FULL_BATCH_BYTES, 1.0))
        growing = counts.size + BATCH_BYTES * counts.batches * kept
        # librdkafka sends a request for each batch. Full batches leave at once.
        if counts.requests >= counts.batches or counts.size >= _FULL_BATCH_BYTES * counts.batches:
            return cls(growing + _ROUND_BYTES * counts.requests * kept)
        requests = counts.requests / gathering
        return cls(growing, _ROUND_BYTES * requests, _ROUND_BYTES * max(requests, slots))


def highest_rate(rate: float, full: float | None) -> float | None:
    """Returns the rate at which the node would be just full; None if it has too little traffic to tell."""
    return None if not rate or full is None or full < _LEAST_TELLING else float(f"{rate / full:.3g}")


def usual_delay(delays: Collection[float]) -> float | None:
    """Returns the mean without the longest tenth, because one stall does not make a node full."""
    usual = sorted(delays)[: len(delays) - len(delays) // 10]
    return sum(usual) / len(usual) if usual else None


class UsedCapacity:
    """Adds up the node's fullness over time, for the balancer. CPU time counts while the fullness is unknown."""

    def __init__(self, cpu_seconds: Callable[[], float | None], now: Callable[[], float]) -> None:
        self.fullness: float | None = None
        self._cpu_seconds = cpu_seconds
        self._now = now
        self._before: tuple[float, float] | None = None
        """Time and CPU time of the last reading."""
        self._total = 0.0

    def seconds(self) -> float | None:
        """Returns a total that grows by one in each second in which the node is just full; None if unknown."""
        cpu = self._cpu_seconds()
        if cpu is None:
            return None
        now = self._now()
        if self._before is not None:
            then, cpu_then = self._before
            self._total += cpu - cpu_then if self.fullness is None else self.fullness * (now - then)
        self._before = (now, cpu)
        return self._total
