"""Starts, restarts and cancels asyncio tasks on behalf of their owner."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any, Final

from sprawl.base.runtime.cooperative import cooperatively

_RESTART_DELAY_SECONDS: Final = 5.0


def restarting(work: Callable[[], Coroutine[Any, Any, object]], name: str) -> asyncio.Task[None]:
    """Runs long-lived work until it returns or is canceled. After an exception, it logs that and restarts the work.

    Work whose failure must stop the broker belongs in `NodeFeature.tasks`.
    """

    async def run() -> None:
        while True:
            try:
                await asyncio.create_task(work(), name=name)  # a failed `TaskGroup` leaves its task `cancelling`
                return
            except Exception as error:  # noqa: BLE001 - the event loop logs it
                message = f"{name} failed, and restarts in {_RESTART_DELAY_SECONDS:g} s; this is a bug"
                asyncio.get_running_loop().call_exception_handler({"message": message, "exception": error})
            if task.cancelling():
                raise asyncio.CancelledError  # the work has failed while it was ending
            await sleep(_RESTART_DELAY_SECONDS)

    task = asyncio.create_task(run(), name=name)
    return task


def shielded[T](work: Awaitable[T]) -> asyncio.Future[T]:
    """Returns a future for the outcome of `work`. Canceling that future leaves the work running.

    `asyncio.shield` logs a traceback if abandoned work fails. Here that is routine, and the work's owner handles the
    failure.
    """
    inner = asyncio.ensure_future(work)
    if inner.done():
        return inner
    outer: asyncio.Future[T] = inner.get_loop().create_future()

    def forward(_: object) -> None:
        error = None if inner.cancelled() else inner.exception()
        if outer.done():
            return
        if inner.cancelled():
            outer.cancel()
        elif error is not None:
            outer.set_exception(error)
        else:
            outer.set_result(inner.result())

    def detach(_: object) -> None:
        if not inner.done():  # long-lived work must not accumulate the futures of callers that have left
            inner.remove_done_callback(forward)
            inner.remove_done_callback(_retrieve_exception)
            inner.add_done_callback(_retrieve_exception)

    inner.add_done_callback(forward)
    outer.add_done_callback(detach)
    return outer


def _retrieve_exception(future: asyncio.Future[Any]) -> None:
    if not future.cancelled():
        future.exception()


async def cancel_all(tasks: Iterable[asyncio.Future[Any] | None]) -> None:
    """Cancels tasks and waits for them, ignoring their errors. None stands for a task that was never started."""
    started = [task for task in tasks if task is not None]
    for task in started:
        task.cancel()
    if started:  # without tasks, `gather` makes an event loop if none is running
        await asyncio.gather(*started, return_exceptions=True)


async def for_each_concurrently[T](
    items: Iterable[T], work: Callable[[T], Awaitable[None]], max_concurrency: int
) -> None:
    """Runs `work` for each item, `max_concurrency` at a time. The first error cancels the rest, and is raised."""
    remaining = iter(items)

    async def take_items() -> None:
        async for item in cooperatively(remaining, 8):
            await work(item)

    workers = [asyncio.create_task(take_items()) for _ in range(max_concurrency)]
    try:
        await asyncio.gather(*workers)
    finally:
        await cancel_all(workers)


async def until_first_ends(*tasks: asyncio.Task[Any]) -> None:
    """Waits until one of the tasks ends, and raises its error if it failed. The others keep running."""
    await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    for task in tasks:
        if task.done():
            task.result()


async def unless_stopped(work: Coroutine[object, object, object], stop: asyncio.Event) -> bool:
    """Runs `work` until it ends or `stop` is set, which cancels it.

    Returns True if `work` ended first, and raises its exception if it failed.
    """
    work_task = asyncio.create_task(work)
    stop_task = asyncio.create_task(stop.wait())
    try:
        await asyncio.wait((work_task, stop_task), return_when=asyncio.FIRST_COMPLETED)
        if work_task.done():
            work_task.result()
            return True
        return False
    finally:
        await cancel_all((work_task, stop_task))
