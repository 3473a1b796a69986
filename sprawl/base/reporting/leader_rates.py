"""Measures each topic's produce rate in the partitions that this broker leads. It does no I/O.

A rate covers only the time in which the broker has led exactly these partitions. So the rates of all brokers add up to
the topic's rate, also right after its creation or a failover.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final, NamedTuple

_WINDOW_SECONDS: Final = 60.0
_MIN_SECONDS: Final = 2.0
"""Over a shorter time, the rate would depend on when producers happen to send their batches."""


class LeaderCounts(NamedTuple):
    leadership: int = 0
    """A hash of the led partitions and their leader epochs."""
    bytes_in: int = 0
    records_in: int = 0


class LeaderRates:
    def __init__(self) -> None:
        self._samples: deque[tuple[float, Mapping[str, LeaderCounts]]] = deque()

    def record(self, now: float, topics: Mapping[str, LeaderCounts]) -> None:
        self._samples.append((now, topics))
        while self._samples[0][0] <= now - _WINDOW_SECONDS:
            self._samples.popleft()

    def rates(self, now: float, topic: str, counts: LeaderCounts) -> tuple[float, float] | None:
        """Returns bytes/s and records/s up to the current `counts`, or None if the leadership is too recent."""
        for sampled_at, topics in self._samples:
            before = topics.get(topic)
            seconds = now - sampled_at
            if before is None or before.leadership != counts.leadership or before.bytes_in > counts.bytes_in:
                continue
            if seconds >= _MIN_SECONDS:
                return (counts.bytes_in - before.bytes_in) / seconds, (counts.records_in - before.records_in) / seconds
        return None
