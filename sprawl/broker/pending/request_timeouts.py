"""Cheap timeouts for requests that usually complete early: fetches, produce requests and offset commits.

One event loop timer per request would take 3% of a busy broker's time. Clients use few distinct timeouts, and requests
with the same one expire in arrival order, so each timeout value has one queue with a single timer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

_MAX_SCAN_SECONDS: Final = 1.0
"""Maximum time until an empty queue is dropped. Clients choose their timeouts, so queues must not accumulate."""
_CLOCK_TOLERANCE: Final = 1e-6


class RequestTimeout:
    __slots__ = ("_on_expiry", "_queue", "deadline")

    def __init__(self, on_expiry: Callable[[], None], deadline: float, queue: dict[RequestTimeout, None]) -> None:
        self.deadline = deadline
        """The expiry time on the event loop's clock."""
        self._on_expiry: Callable[[], None] | None = on_expiry
        self._queue = queue

    def cancel(self) -> None:
        self._on_expiry = None
        if self in self._queue:
            del self._queue[self]

    def expire(self) -> None:
        on_expiry = self._on_expiry
        if on_expiry is not None:
            self._on_expiry = None
            on_expiry()


class RequestTimeouts:
    def __init__(self) -> None:
        self._queues: dict[float, dict[RequestTimeout, None]] = {}
        """The queue of pending timeouts for each duration."""

    def start(self, seconds: float, on_expiry: Callable[[], None]) -> RequestTimeout:
        """Calls `on_expiry` after `seconds`, unless the timeout is cancelled."""
        queue = self._queues.get(seconds)
        if queue is None:
            queue = self._queues[seconds] = {}
            asyncio.get_running_loop().call_later(min(seconds, _MAX_SCAN_SECONDS), self._scan, seconds)
        timeout = RequestTimeout(on_expiry, asyncio.get_running_loop().time() + seconds, queue)
        queue[timeout] = None
        return timeout

    def expire_all(self) -> None:
        """Ends all current timeouts in the next event loop iteration."""
        for queue in self._queues.values():
            for timeout in queue:
                asyncio.get_running_loop().call_soon(timeout.expire)
            queue.clear()

    def _scan(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        queue = self._queues[seconds]
        now = loop.time()
        expired: list[RequestTimeout] = []
        for timeout in queue:
            if timeout.deadline > now + _CLOCK_TOLERANCE:
                break
            expired.append(timeout)

        for timeout in expired:
            del queue[timeout]
            loop.call_soon(timeout.expire)
        if queue:
            loop.call_later(min(next(iter(queue)).deadline - now, _MAX_SCAN_SECONDS), self._scan, seconds)
        else:
            del self._queues[seconds]
