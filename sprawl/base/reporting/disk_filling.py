"""Predicts when a disk will be full, from the growth of the last ten minutes and from retention.

A log with a retention limit grows at its recent rate until retention deletes as much as arrives. All other disk usage
has no known limit, including compacted logs, other brokers and other programs.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from types import MappingProxyType
from typing import Final

HOUR: Final = 3600.0
DAY: Final = 86_400.0
_SAMPLE_SECONDS: Final = 60.0
_SAMPLES: Final = 360
"""Six hours."""
_RECENT_SAMPLES: Final = 11
"""Ten minutes."""


@dataclass(frozen=True, slots=True)
class LimitedLog:
    """A log from which retention deletes local segments. A missing limit is infinite."""

    size: int
    retention_seconds: float
    retention_bytes: float
    segment_seconds: float
    segment_bytes: float
    oldest_seconds: float
    """Age of the oldest segment."""

    def room(self, rate: float) -> float:
        """Returns the bytes by which the log can still grow at `rate`. Retention deletes only whole segments."""
        segment = min(self.segment_bytes, rate * self.segment_seconds)
        by_age = max(
            rate * self.retention_seconds + segment - self.size, rate * (self.retention_seconds - self.oldest_seconds)
        )
        return max(0.0, min(by_age, self.retention_bytes + segment - self.size))


@dataclass(frozen=True, slots=True)
class _DiskSample:
    at: float
    free: int
    other: int
    """Disk usage without the retention-limited logs, up to a constant offset."""


class DiskFilling:
    def __init__(self) -> None:
        self._samples: deque[_DiskSample] = deque(maxlen=_SAMPLES)
        self._sizes: dict[Hashable, int] = {}
        self._grown: deque[dict[Hashable, int]] = deque(maxlen=_RECENT_SAMPLES)
        """Bytes that each limited log has gained so far, at each recent sample. Deletions are left out."""
        self._days_left: float | None = None

    def is_due(self, now: float) -> bool:
        return not self._samples or now - self._samples[-1].at >= _SAMPLE_SECONDS

    def observe(
        self, now: float, free_bytes: int | None, logs: Mapping[Hashable, LimitedLog] = MappingProxyType({})
    ) -> None:
        if free_bytes is None or not self.is_due(now):
            return
        before, self._sizes = self._sizes, {name: log.size for name, log in logs.items()}
        grown = self._grown[-1] if self._grown else {}
        self._grown.append(
            {name: grown.get(name, 0) + max(0, size - before.get(name, size)) for name, size in self._sizes.items()}
        )
        self._samples.append(_DiskSample(now, free_bytes, -free_bytes - sum(self._sizes.values())))
        if len(self._samples) >= _RECENT_SAMPLES:
            self._days_left = self._forecast(free_bytes, logs) / DAY

    def days_left(self) -> float | None:
        """Returns the days until the disk is full: infinity if it does not fill, None in the first ten minutes."""
        return self._days_left

    def seconds_left(self) -> float | None:
        """Returns None unless the disk is known to fill."""
        return None if self._days_left is None or math.isinf(self._days_left) else self._days_left * DAY

    def has_shrunk_for_an_hour(self, days: float) -> bool:
        """Returns True if the rate of each of the last two half hours fills the disk within `days`."""
        if not self._samples or self._samples[-1].at - self._samples[0].at < HOUR:
            return False
        newest = self._samples[-1]
        marks = [next(s for s in self._samples if newest.at - s.at <= ago) for ago in (HOUR, HOUR / 2, 0)]
        return all(
            (early.free - late.free) * days * DAY > newest.free * (late.at - early.at)
            for early, late in pairwise(marks)
        )

    def _forecast(self, free: float, logs: Mapping[Hashable, LimitedLog]) -> float:
        """Returns the seconds left. Each rate is that of the slower five minutes, so a short burst does not count."""
        samples, half = self._samples, _RECENT_SAMPLES // 2
        first, middle, last = samples[-_RECENT_SAMPLES], samples[-1 - half], samples[-1]
        ends: list[tuple[float, float]] = []
        for name, grown in self._grown[-1].items():
            halfway = self._grown[half].get(name, 0)
            early, late = halfway - self._grown[0].get(name, 0), grown - halfway
            if early > 0 and late > 0:
                log_rate = min(early / (middle.at - first.at), late / (last.at - middle.at))
                ends.append((logs[name].room(log_rate) / log_rate, log_rate))
        other_rate = min(_other_rate(first, middle), _other_rate(middle, last))
        if last.other < max(sample.other for sample in samples):
            # Something frees space from time to time, such as compaction or the retention of another node.
            other_rate = min(other_rate, _other_rate(samples[0], last))
        return _until_used(free, [*sorted(ends), (math.inf, max(other_rate, 0.0))])


def _other_rate(early: _DiskSample, late: _DiskSample) -> float:
    return (late.other - early.other) / (late.at - early.at)


def _until_used(free: float, growing: Sequence[tuple[float, float]]) -> float:
    """Returns the seconds until `free` bytes are used.

    `growing` has each growth's end time and rate, sorted by end time.
    """
    rates = [0.0]
    for _, rate in reversed(growing):
        rates.append(rates[-1] + rate)
    now = 0.0
    for (end, _), rate in zip(growing, reversed(rates), strict=False):
        if rate > 0 and now + free / rate <= end:
            return now + free / rate
        if math.isinf(end):
            break
        free -= rate * (end - now)
        now = end
    return math.inf
