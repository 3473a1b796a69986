"""Estimates a broker's load: its traffic as a fraction of what it can sustain within a target latency.

Busy time alone does not show this. When requests queue up, producers put more batches into a request and more records
into a batch, so a busy broker may sustain many times its traffic. The load is the highest of three estimates:

- the latency of records, from the queue times and pauses that the pacer measures (`base/wire/pacing.py`);
- the busy time that larger batches cannot save;
- the time spent on producers that send one request per batch, whose latency stays low until the broker is nearly
  saturated.

docs/decisions/0048-busy-time.md has the measurements behind the constants.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

from sprawl.base.reporting.producer_traffic import BATCH_BYTES, FULL_BATCH_BYTES, REQUEST_BYTES, ProducerCounts

FULL_BUSY: Final = 0.9
"""Busy part at which a node is full whose clients cannot gather their records."""
_QUEUEING_BUSY: Final = 0.8
"""A node that is less busy has time left, so a long latency has another cause than its traffic."""
_WAITS_OF_A_RECORD: Final = 3.0
"""A record also waits in its producer for earlier requests, and for its consumer's fetch."""
_PRODUCING_PART: Final = 0.65
"""Most time that a node can give to the start of produce requests. Sockets, syncs and readers take the rest."""
_MAX_WITHOUT_DELAY: Final = 0.7
MOSTLY_REPLICATION: Final = 0.5
"""Share of the load above which the broker's own produce rate is no basis for estimating its capacity."""
_MIN_TELLING: Final = 0.3
"""The time of an emptier node goes into its own work, more than into its traffic."""
_MAXIMUM: Final = 2.0
"""The latency of a node that falls behind grows without end, and does not tell by how much."""


def record_latency(wait: float, answer: float, pause: float, in_sockets: float) -> float:
    """Estimates the time from a producer to its consumer. A paced record waits for half a pause on average."""
    return pause / 2 + in_sockets + _WAITS_OF_A_RECORD * wait + answer


def fullness(
    busy: float, latency: float, lone: float, producers: Sequence[ProducerCounts], seconds: float, within: float
) -> float:
    """Returns 1 for a node that just keeps the latency `within`.

    `producers` have sent their counts in `seconds`. Requests with lone batches took the part `lone` of that time."""
    by_time = busy / FULL_BUSY
    late = latency / within
    # Below the limit, the latency grows about with the square of the traffic.
    by_delay = min(late, _MAXIMUM) if late > 1 and busy >= _QUEUEING_BUSY else min(late**0.5, by_time)
    cost = sum(counts.cost for counts in producers)
    min_cost = sum(_min_cost(counts, seconds / within) for counts in producers)
    by_cost = by_time * min_cost / cost if cost else by_time
    return max(by_delay, by_cost, min(_by_lone_batches(lone, producers), by_time))


def _by_lone_batches(lone: float, producers: Sequence[ProducerCounts]) -> float:
    """Returns the rate as a part of that at which batches take all of `_PRODUCING_PART`.

    Batches grow more slowly than records, because `linger.ms` adds records to each in proportion to the rate."""
    batch_records = sum(counts.records for counts in producers) / max(sum(counts.batches for counts in producers), 1)
    return min(1 - max(batch_records, 1.0) * (1 - lone / _PRODUCING_PART), _MAX_WITHOUT_DELAY)


def _min_cost(counts: ProducerCounts, turns: float) -> float:
    """Returns the producer's cost if each connection sent only `turns` requests, and more only with full batches."""
    batches = max(len(counts.connections) * turns, counts.size / FULL_BATCH_BYTES)
    return counts.size + BATCH_BYTES * min(batches, counts.batches) + REQUEST_BYTES * min(batches, counts.requests)


def highest_rate(rate: float, full: float, replication_share: float) -> float | None:
    """Returns the produce rate at which the broker reaches 100% load, or None if `rate` is no basis for an estimate."""
    if not rate or full < _MIN_TELLING or replication_share > MOSTLY_REPLICATION:
        return None
    return float(f"{rate / full:.3g}")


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
