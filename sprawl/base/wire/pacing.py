"""Moves a saturated broker's queue into its producers, where waiting records accumulate into larger batches.

A record that is queued at the broker is part of a small, finished batch, whereas one that waits in its producer adds
almost no cost. Like CoDel (RFC 8289), the pacer acts on a standing queue and ignores bursts. It measures only the time
until a request starts, so slow disks, replicas and object stores do not trigger it.

Java producers before 4.4 honor `throttle_time_ms` silently (KIP-219), and get evenly spaced slots in a round. Other
clients are only measured.

docs/inside/flow-control.md#pacing explains the design.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from math import fsum, inf
from typing import Final

from sprawl.base.reporting.producer_traffic import FULL_BATCH_BYTES

INTERVAL_SECONDS: Final = 0.1
TARGET_SECONDS: Final = 0.005
STANDING_INTERVALS: Final = 3
"""Number of consecutive intervals with a mean wait above the target that indicates a standing queue."""
RELEASE_SECONDS: Final = 2.0
"""Time without requests, or without a backlog, after which pacing ends."""
_FIRST_ROUND_PER_WAIT: Final = 4.0
_ROUND_PER_WAIT: Final = 25.0
"""Target ratio of the pacing round to the mean queue time. The round grows while the ratio is lower."""
_TOLERATED_WAIT: Final = 0.002
_GROWTH: Final = 1.2
_DECAY: Final = 0.93
"""Factor by which the round shrinks per interval without a queue. The decay accelerates over time."""
LONGEST_ROUND: Final = 1.0
_MIN_SAVING: Final = 0.2
"""Minimum fraction of the broker's time spent on paced producers. Below it, the pacing round does not grow."""
_QUIET_FRACTION: Final = 1 / 8
"""Fraction of the typical producer's cost below which a producer is not paced."""
_MIN_RATE: Final = 8 * 1024
"""Lower bound on a producer's rate in bytes/s, which caps the estimated time in its socket."""
_CLIENT_SOCKET_BYTES: Final = 512 * 1024
"""Typical size of a client's full send buffer on Linux, which the broker cannot observe."""
JAVA_SOFTWARE: Final = "apache-kafka-java"
"""The software name (KIP-511) of the Java client."""
_JAVA_WARNS_SINCE: Final = (4, 4)
_VERSION: Final = re.compile(r"([0-9]{1,3})\.([0-9]{1,3})")


def pauses_silently(software: str, version: str) -> bool:
    """Returns True if the client honors pauses silently. Java 4.4 and later and kafka-python log a warning for each."""
    numbers = _VERSION.match(version)
    return software == JAVA_SOFTWARE and numbers is not None and (int(numbers[1]), int(numbers[2])) < _JAVA_WARNS_SINCE


class ProducerPace:
    """One connection's requests in the current interval, and the pacer's decisions about it."""

    def __init__(self, is_silent: bool, is_relay: bool, is_transactional: bool) -> None:
        """Starts tracking a producer. `is_silent` is the result of `pauses_silently` for the client."""
        self.is_relay = is_relay
        """True for a relay, whose clients are paced by the broker at the other end."""
        self.can_be_paced = is_relay or (is_silent and not is_transactional)
        """True if the producer can be paced. Transactional ones cannot, because a pause would delay their commits."""
        self.requests = 0
        self.backlogged = 0
        """Number of requests that were read from a socket with a backlog."""
        self.overlapping = 0
        """Number of requests that were sent while earlier ones were in flight."""
        self.batches = 0
        self.size = 0
        self.cost = 0.0
        """Seconds that the broker has spent on these requests."""
        self.should_batch = False
        """True if larger batches from this producer would save the broker significant work."""
        self.next_slot_at = -inf
        self.backlog_intervals = 0

    def count(self, batches: int, size: int, cost: float, overlaps: bool, has_backlog: bool) -> None:
        self.requests += 1
        self.batches += batches
        self.size += size
        self.cost += cost
        self.overlapping += overlaps
        self.backlogged += has_backlog


@dataclass(frozen=True, slots=True)
class ProduceDelay:
    """Mean delays of the produce requests in one period, in seconds."""

    requests: int
    wait: float
    """Time from reading a request to starting it."""
    in_sockets: float
    """Estimated time that a request spent in socket buffers. It is 0 unless many reads found a backlog."""
    pause: float
    paced_producers: int
    """Peak number of connections that were paced simultaneously."""
    lone_batch_seconds: float
    """Total broker time spent on producers that send one request per batch, and cannot be paced."""


class _DelaySums:
    def __init__(self) -> None:
        self.requests = 0
        self.wait = 0.0
        self.backlogged = 0
        self.in_sockets = 0.0
        self.pause = 0.0
        self.paced_producers = 0
        self.lone_batch_seconds = 0.0


class Pacer:
    """Detects a standing produce queue, and assigns pauses to producers. Each broker has one."""

    def __init__(self) -> None:
        self.is_enabled: Callable[[], bool] = lambda: True
        self.round = 0.0
        """Seconds between two slots of a paced producer, or 0 without a standing queue."""
        self._producers: list[ProducerPace] = []
        """The connections with requests in the current interval."""
        self._interval_start = -inf
        self._requests = 0
        self._waited = 0.0
        self._standing_intervals = 0
        """Number of consecutive intervals with a mean wait above the target."""
        self._queued_at = -inf
        self._slots_per_round = 1
        """Number of producers that share a round."""
        self._last_slot = -inf
        self._sums = _DelaySums()

    def starting(self, pace: ProducerPace, now: float, waited: float) -> None:
        """Records the start of a request. The caller then counts the request in `pace`."""
        if now - self._interval_start >= max(INTERVAL_SECONDS, self.round):
            self._end_interval(now)

        if not pace.requests:
            self._producers.append(pace)
        self._requests += 1
        self._waited += waited
        self._sums.requests += 1
        self._sums.wait += waited

    def pause(self, pace: ProducerPace, arrival: float, now: float, leader_pacing_round: float) -> float:
        """Returns the seconds from a response to the producer's next slot.

        A round starts at the request's arrival, so a response that takes longer than a round has no pause.
        """
        length = max(self.round, leader_pacing_round)
        if not (length and pace.should_batch and pace.can_be_paced):
            return 0.0

        if pace.next_slot_at <= arrival:
            free_slot = max(self._last_slot + length / self._slots_per_round, now)
            pace.next_slot_at = min(free_slot, arrival + length)
            self._last_slot = max(self._last_slot, pace.next_slot_at)

        seconds = max(pace.next_slot_at - now, 0.0)
        self._sums.pause += seconds
        return seconds

    def take_delay(self) -> ProduceDelay:
        """Returns the delay since the last call."""
        sums = self._sums
        self._sums = _DelaySums()
        count = max(sums.requests, 1)
        # The limit is a median latency, so full sockets begin to count when a third of the requests meet them.
        weight = min(max(3 * sums.backlogged / count - 1, 0.0), 1.0)
        return ProduceDelay(
            sums.requests,
            sums.wait / count,
            weight * sums.in_sockets / count,
            sums.pause / count,
            sums.paced_producers,
            sums.lone_batch_seconds,
        )

    def _end_interval(self, now: float) -> None:
        seconds = now - self._interval_start
        is_enabled = self.is_enabled()
        typical = _typical_cost(self._producers)

        slots = 0
        paced = 0
        paced_cost = 0.0
        for pace in self._producers:
            has_small_batches = pace.size < FULL_BATCH_BYTES * pace.batches
            is_busy = pace.overlapping > 0 and pace.cost > _QUIET_FRACTION * typical
            pace.should_batch = is_enabled and has_small_batches and is_busy
            if pace.should_batch and pace.can_be_paced:
                slots += not pace.is_relay
                paced_cost += pace.cost
            if pace.batches <= pace.requests and not pace.can_be_paced:
                self._sums.lone_batch_seconds += pace.cost
            self._count_backlog(pace, seconds)
            paced += pace.next_slot_at > self._interval_start

            pace.requests = 0
            pace.backlogged = 0
            pace.overlapping = 0
            pace.batches = 0
            pace.size = 0
            pace.cost = 0.0

        self._adjust_round(now, self._waited / max(self._requests, 1), paced_cost >= _MIN_SAVING * seconds)
        self._slots_per_round = max(slots, 1)
        self._sums.paced_producers = max(self._sums.paced_producers, paced)

        self._producers = []
        self._interval_start = now
        self._requests = 0
        self._waited = 0.0

    def _adjust_round(self, now: float, wait: float, can_save: bool) -> None:
        self._standing_intervals = self._standing_intervals + 1 if can_save and wait > TARGET_SECONDS else 0
        if not self.round:
            if self._standing_intervals >= STANDING_INTERVALS:
                self.round = min(_FIRST_ROUND_PER_WAIT * wait, LONGEST_ROUND)
                self._queued_at = now
        elif can_save and wait > max(_TOLERATED_WAIT, self.round / _ROUND_PER_WAIT):
            self.round = min(self.round * _GROWTH, LONGEST_ROUND)
            self._queued_at = now
        elif now - self._interval_start < RELEASE_SECONDS and self.round > TARGET_SECONDS:
            self.round *= _DECAY ** (1 + 2 * (now - self._queued_at))
        else:
            self.round = 0.0

    def _count_backlog(self, pace: ProducerPace, seconds: float) -> None:
        rate = pace.size / seconds
        has_backlog = 2 * pace.backlogged > pace.requests and seconds < RELEASE_SECONDS
        pace.backlog_intervals = pace.backlog_intervals + 1 if has_backlog else 0
        if pace.backlog_intervals >= STANDING_INTERVALS:
            self._sums.backlogged += pace.requests
            self._sums.in_sockets += pace.requests * _CLIENT_SOCKET_BYTES / max(rate, _MIN_RATE)


def _typical_cost(producers: list[ProducerPace]) -> float:
    """Returns the cost-weighted mean cost of the clients, so that many quiet clients do not lower it."""
    costs = [pace.cost for pace in producers if not pace.is_relay]
    return fsum(cost * cost for cost in costs) / fsum(costs) if any(costs) else 0.0
