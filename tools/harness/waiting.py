"""Waits for a condition that has no event: `until` in a thread, `eventually` on a real or a simulated event loop."""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import Awaitable, Callable
from typing import Final

SECONDS: Final = 60.0
"""Only a failing test waits this long, so the limit leaves room for a busy machine."""


class Deadline:
    """Counts down from `seconds`; `left` is never below zero."""

    def __init__(self, seconds: float = SECONDS) -> None:
        self._end = time.monotonic() + seconds

    @property
    def left(self) -> float:
        return max(0.0, self._end - time.monotonic())

    @property
    def over(self) -> bool:
        return self.left <= 0.0


def until[T](goal: str, ask: Callable[[], T | None], seconds: float = SECONDS, pause: float = 0.02) -> T:
    """Returns the first true answer of `ask`. Raises `TimeoutError`."""
    deadline = Deadline(seconds)
    while not (answer := ask()):
        if deadline.over:
            raise TimeoutError(f"{goal}: not within {seconds:g} s; the last answer was {answer!r}")
        time.sleep(pause)
    return answer


async def eventually[T](
    ask: Callable[[], T | Awaitable[T | None] | None], seconds: float | None = None, pause: float = 0.1
) -> T:
    """Returns the first true answer of `ask`, which may be a coroutine function. Raises `TimeoutError`.

    Without `seconds`, the time limit of the simulation or of the test ends the wait.
    """
    async with asyncio.timeout(seconds):
        while True:
            answer = ask()
            if inspect.isawaitable(answer):
                answer = await answer
            if answer:
                return answer
            await asyncio.sleep(pause)
