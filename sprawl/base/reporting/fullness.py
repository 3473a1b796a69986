"""Estimates a broker's load: its traffic as a fraction of what it can sustain within a target latency.

Busy time alone does not show this. When requests queue up, producers put more batches into a request and more records
into a batch, so a busy broker may sustain many times its traffic. The load is the highest of three estimates:

- the latency of records, from the queue times and pauses that the pacer measures (`base/wire/pacing.py`);
- the busy time that larger batches cannot save;
- the time spent on producers that send one request per batch, whose latency stays low until the broker is nearly
  saturated.

docs/inside/forecast.md#busy-time-and-load states its accuracy.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

from sprawl.base.reporting.producer_traffic import BATCH_BYTES, FULL_BATCH_BYTES, REQUEST_BYTES, ProducerCounts

FULL_BUSY: Final = 0.9
"""Busy fraction at which a broker is saturated if its clients cannot batch their records."""
_QUEUEING_BUSY: Final = 0.8
"""Busy fraction below which a broker has spare time, so that high latency is not caused by its traffic."""
_WAITS_OF_A_RECORD: Final = 3.0
"""A record also waits in its producer for earlier requests, and for its consumer's fetch."""
_PRODUCING_PART: Final = 0.65
"""Maximum fraction of time for starting produce requests. Sockets, fsyncs and reads take the rest."""
_MAX_WITHOUT_DELAY: Final = 0.7
MOSTLY_REPLICATION: Final = 0.5
"""Share of the load above which the broker's own produce rate is no basis for estimating its capacity."""
_MIN_TELLING: Final = 0.3
"""Below this load, a broker's time goes mostly to fixed overhead rather than to traffic."""
_MAXIMUM: Final = 2.0
"""Cap on the load. An overloaded broker's latency grows without bound, and does not measure the excess."""


def record_latency(wait: float, answer: float, pause: float, in_sockets: float) -> float:
    """Estimates end-to-end latency. A paced record waits for half a pause on average."""
    return pause / 2 + in_sockets + _WAITS_OF_A_RECORD * wait + answer


def fullness(
    busy: float, latency: float, lone: float, producers: Sequence[ProducerCounts], seconds: float, within: float
) -> float:
    """Returns the load, which is 1 for a broker that just meets the latency target `within`.

    The counts of `producers` cover `seconds`. `lone` is the fraction of that time spent on single-batch requests.
    """
    by_time = busy / FULL_BUSY
    late = latency / within
    # Below the limit, the latency grows about with the square of the traffic.
    by_delay = min(late, _MAXIMUM) if late > 1 and busy >= _QUEUEING_BUSY else min(late**0.5, by_time)
    cost = sum(counts.cost for counts in producers)
    min_cost = sum(_min_cost(counts, seconds / within) for counts in producers)
    by_cost = by_time * min_cost / cost if cost else by_time
    return max(by_delay, by_cost, min(_by_lone_batches(lone, producers), by_time))


def _by_lone_batches(lone: float, producers: Sequence[ProducerCounts]) -> float:
    """Returns the rate as a fraction of the rate at which batches take all of `_PRODUCING_PART`.

    Batches grow more slowly than records, because `linger.ms` adds records to each in proportion to the rate.
    """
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
    """Returns the mean without the slowest 10%, because a single stall is not an overload."""
    usual = sorted(delays)[: len(delays) - len(delays) // 10]
    return sum(usual) / len(usual) if usual else None


class UsedCapacity:
    """Integrates the broker's load over time, for the balancer. CPU time is used while the load is unknown."""

    def __init__(self, cpu_seconds: Callable[[], float | None], now: Callable[[], float]) -> None:
        self.fullness: float | None = None
        self._cpu_seconds = cpu_seconds
        self._now = now
        self._before: tuple[float, float] | None = None
        """Time and CPU time of the last reading."""
        self._total = 0.0

    def seconds(self) -> float | None:
        """Returns a counter that grows by one per second at 100% load, or None if unknown."""
        cpu = self._cpu_seconds()
        if cpu is None:
            return None
        now = self._now()
        if self._before is not None:
            then, cpu_then = self._before
            self._total += cpu - cpu_then if self.fullness is None else self.fullness * (now - then)
        self._before = (now, cpu)
        return self._total
