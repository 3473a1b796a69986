"""Measures the use of a quota over the last seconds, with the arithmetic of Kafka's `Rate` and `TokenBucket`.

A rate is an average over several windows. It reacts slowly, and one large request keeps it above the limit until the
window of that request has passed. A token bucket refills continuously, so it suits rare and large operations.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Final

LONGEST_WAIT: Final = 3600.0
"""Maximum throttle time. Operators block clients with a quota of 1, and the resulting weeks would overflow the
response's field."""


@dataclass(frozen=True, slots=True)
class Windows:
    """Kafka's `quota.window.num` and `quota.window.size.seconds`."""

    count: int = 11
    seconds: float = 1.0

    @property
    def min_span(self) -> float:
        """Minimum seconds over which a rate is averaged, so that a first request does not look like a burst."""
        return max((self.count - 1) * self.seconds, self.seconds)


class WindowedRate:
    __slots__ = ("_parts", "_windows")

    def __init__(self, windows: Windows) -> None:
        self._windows = windows
        self._parts: deque[list[float]] = deque()
        """Start and amount of each window, oldest first."""

    def add(self, amount: float, now: float) -> None:
        """Records an amount. A negative amount refunds an earlier one."""
        if not self._parts or now - self._parts[-1][0] >= self._windows.seconds:
            self._parts.append([now, 0.0])
        self._parts[-1][1] += amount

    def excess_seconds(self, limit: float, now: float) -> float:
        """Returns the time to wait until the average is at `limit` per second; 0 if it is not above."""
        used, span = self._used(now)
        return min(max(0.0, used / limit - span), LONGEST_WAIT)

    def per_second_for(self, wait: float, limit: float) -> float:
        """Returns the average rate that results in the given throttle time."""
        return limit * (1 + wait / self._windows.min_span)

    def per_second(self, now: float) -> float:
        used, span = self._used(now)
        return used / span

    def _used(self, now: float) -> tuple[float, float]:
        """Returns the amount in all windows, and the seconds that it is averaged over."""
        oldest = now - self._windows.count * self._windows.seconds
        while self._parts and self._parts[0][0] <= oldest:
            self._parts.popleft()
        if not self._parts:
            return 0.0, self._windows.min_span
        return sum(amount for _, amount in self._parts), max(now - self._parts[0][0], self._windows.min_span)


class TokenBucket:
    """Holds at most the tokens of all windows.

    An operation is allowed while no token is owed, and may itself lead into debt.
    """

    __slots__ = ("_filled_at", "_tokens", "_windows")

    def __init__(self, windows: Windows) -> None:
        self._windows = windows
        self._tokens: float | None = None
        """Remaining tokens; None while the bucket is full."""
        self._filled_at = 0.0

    def debt_seconds(self, limit: float, now: float) -> float:
        """Returns the time to wait until no token is owed; 0 if none is."""
        return min(max(0.0, -self._refilled(limit, now) / limit), LONGEST_WAIT)

    def take(self, tokens: float, limit: float, now: float) -> None:
        self._tokens = self._refilled(limit, now) - tokens
        self._filled_at = now

    def _refilled(self, limit: float, now: float) -> float:
        maximum = limit * self._windows.count * self._windows.seconds
        if self._tokens is None:
            return maximum
        return min(maximum, self._tokens + limit * (now - self._filled_at))
