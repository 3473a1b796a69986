"""Splits long loops into short turns, so that one task does not hold up all others.

A loop over all partitions of a node takes a microsecond or more per partition. With thousands of them it would delay
every client by tens of milliseconds.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable
from typing import Any, Final, TypeVar

T = TypeVar("T")
R = TypeVar("R")
InThread = Callable[[Callable[[], Any]], Awaitable[Any]]
"""`Runtime.in_thread`, or `without_thread`."""

TURN: Final = 256
"""Items per turn: a millisecond or two for most loops."""
REQUEST_SECONDS: Final = 0.002
"""Time for a produce request and its write to disk."""
_REST_SECONDS: Final = 0.00005
_SHORT_TURN_SECONDS: Final = 0.0001
_USUAL_TURN_SECONDS: Final = 0.005


async def without_thread(work: Callable[[], R]) -> R:
    return work()


def rest() -> None:
    """Lets the event loop go on when called in another thread.

    Python switches between busy threads only every 5 ms, and each event of the loop would wait so long."""
    time.sleep(_REST_SECONDS)


def interruptible(work: Callable[[], R]) -> R:
    """Does long work in a thread. After each system call, the loop waits for a tenth of a millisecond at most, or for
    the end of a function that is not written in Python."""
    usual = sys.getswitchinterval()
    sys.setswitchinterval(_SHORT_TURN_SECONDS)
    try:
        return work()
    finally:
        sys.setswitchinterval(max(usual, _USUAL_TURN_SECONDS))


async def give_way() -> None:
    """Lets requests under way finish, between steps of rare work. Code that runs for the first time takes a millisecond
    a step. After `sleep(0)` a produce request would wait for three steps, because it needs three turns."""
    await asyncio.sleep(REQUEST_SECONDS)


async def in_turns(items: Iterable[T], size: int = TURN) -> AsyncIterator[T]:
    """Yields the items, and lets other tasks run after every `size` of them.

    Other tasks must not change what `items` iterates over: pass a copy, or an image.
    """
    for count, item in enumerate(items, 1):
        yield item
        if count % size == 0:
            await asyncio.sleep(0)


async def finish_in_turns(work: Generator[None, None, R]) -> R:
    """Runs a generator to its end and returns its result. Other tasks run wherever it yields."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: R = end.value
            return result
        await asyncio.sleep(0)


def finish(work: Generator[None, None, R]) -> R:
    """Runs a generator to its end in one turn."""
    while True:
        try:
            next(work)
        except StopIteration as end:
            result: R = end.value
            return result
