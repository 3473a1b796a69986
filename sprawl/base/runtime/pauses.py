"""Exponential backoff between retries, and waits that an event can end early."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import Random


def backoff_delay(failures: int, minimum: float, maximum: float, rng: Random | None = None) -> float:
    """Returns the backoff delay, which starts at `minimum` and doubles with each failure, up to `maximum`.

    `rng` shortens it by a random amount of up to 50%, so that brokers do not retry together. Any unit of time works.
    """
    delay = min(maximum, minimum * 2.0 ** min(failures, 60))
    return delay if rng is None else delay * (0.5 + rng.random() / 2)


async def wait_for_event(event: asyncio.Event, seconds: float | None) -> bool:
    """Waits up to `seconds` for an event. Returns True if it is set."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await event.wait()
    return event.is_set()


class Backoff:
    """Computes the delay before a process is restarted. It grows with each restart, and resets after a long run."""

    def __init__(self, *, first: float = 1.0, longest: float = 60.0, healthy: float = 60.0) -> None:
        self._min_delay = first
        self._max_delay = longest
        self._healthy_uptime = healthy
        self._restarts = 0

    def after(self, uptime: float) -> float:
        """Returns the seconds to wait before restarting a process that exited after `uptime` seconds."""
        if uptime >= self._healthy_uptime:
            self._restarts = 0
        self._restarts += 1
        return backoff_delay(self._restarts - 1, self._min_delay, self._max_delay)
