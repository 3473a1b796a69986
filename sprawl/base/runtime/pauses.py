"""Exponential backoff between retries, and waits that an event can end early."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import Random


def pause_after(failures: int, minimum: float, maximum: float, rng: Random | None = None) -> float:
    """Doubles `minimum` with each failure. `rng` adds up to 50% of jitter, so that brokers do not retry together.

    `minimum` and `maximum` are in any unit of time.
    """
    pause = min(maximum, minimum * 2.0 ** min(failures, 60))
    return pause if rng is None else pause * (0.5 + rng.random() / 2)


async def set_within(event: asyncio.Event, seconds: float | None) -> bool:
    """Waits for an event, but no longer than this. Returns True if it is set."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
    return event.is_set()


class Backoff:
    """Computes the delay before a process is restarted. It grows with each restart, and resets after a long run."""

    def __init__(self, *, first: float = 1.0, longest: float = 60.0, healthy: float = 60.0) -> None:
        self._first = first
        self._longest = longest
        self._healthy = healthy
        self._restarts = 0

    def after(self, lived: float) -> float:
        """Seconds to wait after a process has ended that had lived so many."""
        if lived >= self._healthy:
            self._restarts = 0
        self._restarts += 1
        return pause_after(self._restarts - 1, self._first, self._longest)
