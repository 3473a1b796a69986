"""Time limits of responses that nearly always come within milliseconds.

Waiting requests are checked now and then, so a timeout may come up to `_LOOK_SECONDS` late, but never early. A timer
for each would cost more than everything else about waiting. It would also keep the request in memory until its time is
up, long after the answer: on a busy node those are millions of objects, which the garbage collector takes seconds for.
"""

from __future__ import annotations

import asyncio
from typing import Final, Protocol

_LOOK_SECONDS: Final = 0.05


class Impatient(Protocol):
    deadline: float
    """Time by the event loop's clock."""

    @property
    def settled(self) -> bool: ...

    def give_up(self) -> None: ...


class RequestTimeouts:
    def __init__(self) -> None:
        self._watched: list[Impatient] = []

    def watch(self, waiting: Impatient, seconds: float) -> None:
        """Ends `waiting` with a timeout if it is not settled within `seconds`."""
        loop = asyncio.get_running_loop()
        waiting.deadline = loop.time() + max(seconds, 0.0)
        if not self._watched:
            loop.call_later(_LOOK_SECONDS, self._look)
        self._watched.append(waiting)

    def _look(self) -> None:
        loop = asyncio.get_running_loop()
        now = loop.time()
        unsettled = [waiting for waiting in self._watched if not waiting.settled]
        self._watched = [waiting for waiting in unsettled if waiting.deadline > now]
        if self._watched:
            loop.call_later(_LOOK_SECONDS, self._look)
        for waiting in unsettled:
            if waiting.deadline <= now:
                loop.call_soon(_give_up, waiting)


def _give_up(waiting: Impatient) -> None:
    if not waiting.settled:
        waiting.give_up()
