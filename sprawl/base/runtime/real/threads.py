"""A thread pool for work that would block the event loop.

`concurrent.futures` makes 90 function calls per task, which was a tenth of a broker's work for a replicated record.
This pool makes 10.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any, TypeVar

R = TypeVar("R")


def _nothing() -> None: ...


class WorkThreads:
    """At most `maximum` threads, each started when the others are busy. They end with the process, or with `close`."""

    def __init__(self, maximum: int, name: str) -> None:
        self._maximum = maximum
        self._name = name
        self._threads: list[Thread] = []
        self._unfinished = 0
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self._closed = False

    def run(self, work: Callable[[], R], done: Callable[[], None] = _nothing) -> asyncio.Future[R]:
        """Runs `work` even if its caller is cancelled. Then calls `done`, in the thread."""
        if self._closed:
            raise RuntimeError("the threads are closed")
        loop = asyncio.get_running_loop()
        future: asyncio.Future[R] = loop.create_future()
        self._unfinished += 1
        if len(self._threads) < min(self._unfinished, self._maximum):
            name = f"{self._name}_{len(self._threads)}"
            thread = Thread(target=self._serve, name=name, daemon=True)
            self._threads.append(thread)
            thread.start()
        self._jobs.put((work, done, loop, future))
        return future

    def _serve(self) -> None:
        while (job := self._jobs.get()) is not None:
            work, done, loop, future = job
            result, problem = None, None
            try:
                result = work()
            except BaseException as error:  # noqa: BLE001 - the caller gets it
                problem = error
            done()
            try:
                loop.call_soon_threadsafe(self._finish, future, result, problem)
            except RuntimeError:  # the loop was closed
                self._unfinished -= 1
            del job, work, done, future, result, problem  # nothing stays alive until the next job

    def _finish(self, future: asyncio.Future[Any], result: object, problem: BaseException | None) -> None:
        self._unfinished -= 1
        if future.done():
            return
        if problem is None:
            future.set_result(result)
        else:
            future.set_exception(problem)

    def close(self) -> None:
        """Waits for the present work, and drops the rest."""
        self._closed = True
        while True:
            try:
                job = self._jobs.get_nowait()
            except Empty:
                break
            if job is not None:
                job[1]()
        for _ in self._threads:
            self._jobs.put(None)
        for thread in self._threads:
            thread.join()
        self._threads.clear()


_Job = tuple[Callable[[], Any], Callable[[], None], asyncio.AbstractEventLoop, asyncio.Future[Any]]


async def in_detached_thread(work: Callable[[], R]) -> R:
    """Runs work in a thread that the end of the process does not wait for.

    For libraries that may hang, for example on a server that does not answer. `Runtime.in_thread` has few threads,
    which other work needs, and waits for them when it closes.

    Raises the exceptions of the work. Cancelled, it leaves the work to itself.
    """
    done: Future[R] = Future()
    done.set_running_or_notify_cancel()

    def run() -> None:
        try:
            done.set_result(work())
        except Exception as error:  # noqa: BLE001 - passed on to the caller
            done.set_exception(error)

    Thread(target=run, name="sprawl-detached", daemon=True).start()
    return await asyncio.wrap_future(done)
