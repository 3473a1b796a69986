"""Starts, restarts and cancels asyncio tasks on behalf of their owner."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, Final, TypeVar

from sprawl.base.runtime.cooperative import cooperatively

T = TypeVar("T")
_AFTER_BUG_SECONDS: Final = 5.0


def restarting(work: Callable[[], Coroutine[Any, Any, object]], name: str) -> asyncio.Task[None]:
    """Runs long-lived work until it returns or is cancelled. After an exception, reports it and begins again.

    Work whose failure must end the node belongs into `NodeFeature.tasks`."""

    async def run() -> None:
        while True:
            try:
                await asyncio.create_task(work(), name=name)  # a failed `TaskGroup` leaves its task `cancelling`
                return
            except Exception as problem:  # noqa: BLE001 - the event loop logs it
                message = f"{name} failed, and restarts in {_AFTER_BUG_SECONDS:g} s; this is a bug"
                asyncio.get_running_loop().call_exception_handler({"message": message, "exception": problem})
            if task.cancelling():
                raise asyncio.CancelledError  # the work has failed while it was ending
            await sleep(_AFTER_BUG_SECONDS)

    task = asyncio.create_task(run(), name=name)
    return task


async def cancel_all(tasks: Iterable[asyncio.Future[Any] | None]) -> None:
    """Cancels tasks and waits for their ends. Drops their errors. None stands for a task that never began."""
    begun = [task for task in tasks if task is not None]
    for task in begun:
        task.cancel()
    if begun:  # without tasks, `gather` makes an event loop if none is running
        await asyncio.gather(*begun, return_exceptions=True)


async def side_by_side(items: Iterable[T], work: Callable[[T], Awaitable[None]], at_once: int) -> None:
    """Works on all items, on `at_once` at a time. The first error cancels the rest, and is raised."""
    left = iter(items)

    async def take_items() -> None:
        async for item in cooperatively(left, 8):
            await work(item)

    workers = [asyncio.create_task(take_items()) for _ in range(at_once)]
    try:
        await asyncio.gather(*workers)
    finally:
        await cancel_all(workers)


async def until_first_ends(*tasks: asyncio.Task[Any]) -> None:
    """Raises the error of the task that ends first. The others go on."""
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in tasks:
        if task.done():
            task.result()


async def unless_stopped(work: Coroutine[object, object, object], stop: asyncio.Event) -> bool:
    """Returns True if `work` ended first; raises its exception. Returns False after a stop, and cancels `work`."""
    doing = asyncio.create_task(work)
    waiting = asyncio.create_task(stop.wait())
    try:
        await asyncio.wait((doing, waiting), return_when=asyncio.FIRST_COMPLETED)
        if doing.done():
            doing.result()
            return True
        return False
    finally:
        await cancel_all((doing, waiting))
