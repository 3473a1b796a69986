"""Cheap timeouts for requests that usually complete early: fetches, produce requests and offset commits.

One event loop timer per request would take 3% of a busy broker's time. Clients use few distinct timeouts, and requests
with the same one expire in arrival order, so each timeout value has one queue with a single timer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from itertools import takewhile
from typing import Final

_LONGEST_WAIT: Final = 1.0
"""Seconds after which an empty line is dropped. Clients choose their timeouts, so lines must not gather."""
_ROUNDING: Final = 1e-6


class RequestTimeout:
    __slots__ = ("_give_up", "_line", "deadline")

    def __init__(self, give_up: Callable[[], None], deadline: float, line: dict[RequestTimeout, None]) -> None:
        self.deadline = deadline
        """Time by the event loop's clock."""
        self._give_up: Callable[[], None] | None = give_up
        self._line = line

    def cancel(self) -> None:
        self._give_up = None
        if self in self._line:
            del self._line[self]

    def expire(self) -> None:
        give_up = self._give_up
        if give_up is not None:
            self._give_up = None
            give_up()


class RequestTimeouts:
    def __init__(self) -> None:
        self._lines: dict[float, dict[RequestTimeout, None]] = {}
        """By the length of their timeouts."""
        self._loop: asyncio.AbstractEventLoop | None = None

    def now(self) -> float:
        """Returns the event loop's time. Before Python 3.12, looking up the running loop costs a system call."""
        if self._loop is None:
            self._loop = asyncio.get_running_loop()
        return self._loop.time()

    def start(self, seconds: float, give_up: Callable[[], None]) -> RequestTimeout:
        """Calls `give_up` after `seconds`, unless the timeout is cancelled."""
        line = self._lines.get(seconds)
        if line is None:
            line = self._lines[seconds] = {}
            asyncio.get_running_loop().call_later(min(seconds, _LONGEST_WAIT), self._scan, seconds)
        timeout = RequestTimeout(give_up, self.now() + seconds, line)
        line[timeout] = None
        return timeout

    def expire_all(self) -> None:
        """Ends all current timeouts in the next event loop iteration."""
        for line in self._lines.values():
            for timeout in line:
                asyncio.get_running_loop().call_soon(timeout.expire)
            line.clear()

    def _scan(self, seconds: float) -> None:
        loop, line = asyncio.get_running_loop(), self._lines[seconds]
        now = loop.time()
        for timeout in list(takewhile(lambda waiting: waiting.deadline <= now + _ROUNDING, line)):
            del line[timeout]
            loop.call_soon(timeout.expire)
        if line:
            loop.call_later(min(next(iter(line)).deadline - now, _LONGEST_WAIT), self._scan, seconds)
        else:
            del self._lines[seconds]
