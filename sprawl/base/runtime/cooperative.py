"""Spreads long loops over several iterations of the event loop, so that one task does not block all others.

A loop over a broker's partitions takes at least a microsecond per partition. With thousands of partitions, it would
delay every client by tens of milliseconds.
"""

from __future__ import annotations

import time
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable
from contextvars import ContextVar
from typing import Any, Final

InThread = Callable[[Callable[[], Any]], Awaitable[Any]]
"""The type of a function that runs blocking work: `Runtime.in_thread` or `without_thread`."""

ITEMS_PER_ITERATION: Final = 256
"""Items per event loop iteration, which take a millisecond or two in most loops."""
_YIELD_SECONDS: Final = 0.00005
_is_interrupted: Final[ContextVar[Callable[[], bool]]] = ContextVar("is_interrupted", default=lambda: False)


class StepInterrupted(Exception):
    """Ends work in a thread after its caller was cancelled."""


async def without_thread[R](work: Callable[[], R]) -> R:
    return work()


def rest() -> None:
    """Releases the GIL briefly, so that a busy worker thread does not delay the event loop.

    Otherwise each event would wait for Python's thread switch interval. Raises `StepInterrupted`, but only within
    `run_interruptibly`.
    """
    time.sleep(_YIELD_SECONDS)
    if _is_interrupted.get()():
        raise StepInterrupted


def run_interruptibly[R](work: Callable[[], R], is_interrupted: Callable[[], bool]) -> R:
    """Runs `work` in the current thread. Once `is_interrupted` returns True, its next call of `rest` ends it."""
    token = _is_interrupted.set(is_interrupted)
    try:
        return work()
    finally:
        _is_interrupted.reset(token)


async def cooperatively[T](items: Iterable[T], size: int = ITEMS_PER_ITERATION) -> AsyncIterator[T]:
    """Yields the items, and lets other tasks run after every `size` of them.

    Other tasks must not change what `items` iterates over: pass a copy, or an image.
    """
    for count, item in enumerate(items, 1):
        yield item
        if count % size == 0:
            await sleep(0)


async def finish_cooperatively[R](work: Generator[None, None, R]) -> R:
    """Runs a generator to its end and returns its result. Other tasks run wherever it yields."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: R = end.value
            return result
        await sleep(0)


def finish[R](work: Generator[None, None, R]) -> R:
    """Runs a generator to its end without yielding to the event loop, and returns its result."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: R = end.value
            return result
