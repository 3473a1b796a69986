"""Timeouts of requests that are mostly answered before their time: fetches, produce requests, commits of offsets.

A timer of the event loop for each takes 3% of a busy node's time. But clients use few different timeouts,
and requests with the same one are due in the order of their arrival. So they wait in one line, which has one timer.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Callable
from typing import Final

_LONGEST_WAIT: Final = 1.0
"""Seconds after which an empty line is dropped. Clients choose their timeouts, so lines must not gather."""
_ROUNDING: Final = 1e-6


class RequestTimeout:
    __slots__ = ("_give_up", "_line", "deadline")

    def __init__(self, give_up: Callable[[], None], deadline: float, line: OrderedDict[RequestTimeout, None]) -> None:
        self.deadline = deadline
        """Time by the event loop's clock."""
        self._give_up: Callable[[], None] | None = give_up
        self._line = line

    def cancel(self) -> None:
        self._give_up = None
        self._line.pop(self, None)

    def expire(self) -> None:
        give_up = self._give_up
        if give_up is not None:
            self._give_up = None
            give_up()


class RequestTimeouts:
    def __init__(self) -> None:
        self._lines: dict[float, OrderedDict[RequestTimeout, None]] = {}
        """By the length of their timeouts."""

    def start(self, seconds: float, give_up: Callable[[], None]) -> RequestTimeout:
        """Calls `give_up` after `seconds`, unless the timeout is cancelled."""
        loop = asyncio.get_running_loop()
        line = self._lines.get(seconds)
        if line is None:
            line = self._lines[seconds] = OrderedDict()
            loop.call_later(min(seconds, _LONGEST_WAIT), self._look, seconds)
        timeout = RequestTimeout(give_up, loop.time() + seconds, line)
        line[timeout] = None
        return timeout

    def _look(self, seconds: float) -> None:
        loop, line = asyncio.get_running_loop(), self._lines[seconds]
        now = loop.time()
        while line:
            timeout = next(iter(line))
            if timeout.deadline > now + _ROUNDING:
                loop.call_later(min(timeout.deadline - now, _LONGEST_WAIT), self._look, seconds)
                return
            del line[timeout]
            loop.call_soon(timeout.expire)
        del self._lines[seconds]
