"""Measures the time that the event loop spends on a coroutine."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from typing import Any


class TimedWork[T]:
    """Awaits a result, and counts the time that the event loop spends on it, without the time of waiting."""

    def __init__(self, work: Awaitable[T], now: Callable[[], float]) -> None:
        self._work = work
        self._now = now
        self.seconds = 0.0

    def __await__(self) -> Generator[Any, Any, T]:
        steps: Any = self._work.__await__()
        problem = None
        while True:
            began = self._now()
            try:
                awaited = next(steps) if problem is None else steps.throw(problem)
            except StopIteration as end:
                result: T = end.value
                return result
            finally:
                self.seconds += self._now() - began
            problem = None
            try:
                yield awaited
            except GeneratorExit:
                steps.close()
                raise
            except BaseException as thrown:  # noqa: BLE001 - the awaited work handles it, cancellation included
                problem = thrown
