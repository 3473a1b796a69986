"""Predicts how many records a partition will receive during the next hours.

Traffic with a daily cycle is assumed to repeat yesterday's hours, and other traffic to continue at the last hour's
rate. The balancer's forecasts cover only 30 minutes. `python -m tools.forecast.countdown` measures the error on real
traces.
"""

from __future__ import annotations

from array import array
from dataclasses import dataclass
from itertools import pairwise
from math import inf
from typing import Final

HOUR: Final = 3600.0
_HOURS: Final = 24
_SIMILARITY_FACTOR: Final = 2.0
"""Factor within which the last hour must resemble the same hour of yesterday."""


@dataclass(frozen=True, slots=True)
class ExpectedArrivals:
    rates: tuple[float, ...]
    """Records per second in this hour and the next ones. They repeat."""
    elapsed: float = 0.0
    """Seconds of this hour that have passed."""
    latest: float = 0.0
    """Records per second of the last moments, which may be a burst."""

    def records_in(self, seconds: float) -> float:
        """Returns the number of records expected within the given time from now."""
        hours, rest = divmod(seconds + self.elapsed, HOUR)
        cycles, hour = divmod(int(hours), len(self.rates))
        whole_hours = (cycles * sum(self.rates) + sum(self.rates[:hour])) * HOUR
        return whole_hours + self.rates[hour] * rest - self.rates[0] * self.elapsed

    def seconds_for(self, records: float) -> float:
        """Returns the time until the given number of records has arrived, or infinity if it never will."""
        per_cycle = sum(self.rates) * HOUR
        if records <= 0 or per_cycle <= 0:
            return 0.0 if records <= 0 else inf
        cycles, remaining = divmod(records + self.rates[0] * self.elapsed, per_cycle)
        seconds = cycles * len(self.rates) * HOUR - self.elapsed
        for rate in self.rates:
            if remaining < rate * HOUR:
                return seconds + remaining / rate
            remaining -= rate * HOUR
            seconds += HOUR
        return seconds


class HourlyEnds:
    """Hourly samples of a partition's log end offset."""

    __slots__ = ("_ends", "_hour_began", "_yesterday")

    def __init__(self) -> None:
        self._ends = array("q")
        self._hour_began = -inf
        self._yesterday: tuple[float, ...] | None = None

    def observe(self, now: float, end: int) -> None:
        """Records the log end offset. The history restarts after a gap, or if the offset decreased."""
        if now - self._hour_began >= 2 * HOUR or end < self._ends[-1]:
            self._ends, self._hour_began, self._yesterday = array("q", [end]), now, None
        elif now - self._hour_began >= HOUR:
            self._ends, self._yesterday = self._ends[-_HOURS - 1 :] + array("q", [end]), None
            self._hour_began += HOUR

    def arrivals(self, now: float, recent_rate: float, latest: float = 0.0) -> ExpectedArrivals:
        ends = self._ends
        if len(ends) == _HOURS + 2:
            yesterday, last = ends[1] - ends[0], ends[-1] - ends[-2]
            if (
                max(last, recent_rate * HOUR) <= _SIMILARITY_FACTOR * max(yesterday, ends[2] - ends[1])
                and yesterday <= _SIMILARITY_FACTOR * last
            ):
                self._yesterday = self._yesterday or tuple((end - begin) / HOUR for begin, end in pairwise(ends[1:]))
                return ExpectedArrivals(self._yesterday, now - self._hour_began, latest)
        return ExpectedArrivals((recent_rate,), latest=latest)
