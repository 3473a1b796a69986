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
from typing import Any


def _no_op() -> None: ...


class WorkThreads:
    """A pool of up to `maximum` threads, which start on demand and end with `close` or with the process."""

    def __init__(self, maximum: int, name: str) -> None:
        self._max_threads = maximum
        self._name = name
        self._threads: list[Thread] = []
        self._unfinished = 0
        self._jobs: SimpleQueue[_Job | None] = SimpleQueue()
        self.is_closed = False

    def run[R](self, work: Callable[[], R], done: Callable[[], None] = _no_op) -> asyncio.Future[R]:
        """Runs `work` and then `done` in a pool thread, even if the caller is cancelled."""
        if self.is_closed:
            raise RuntimeError("the threads are closed")

        loop = asyncio.get_running_loop()
        future: asyncio.Future[R] = loop.create_future()
        self._unfinished += 1
        if len(self._threads) < min(self._unfinished, self._max_threads):
            name = f"{self._name}_{len(self._threads)}"
            thread = Thread(target=self._serve, name=name, daemon=True)
            self._threads.append(thread)
            thread.start()

        self._jobs.put((work, done, loop, future))
        return future

    def _serve(self) -> None:
        while (job := self._jobs.get()) is not None:
            work, done, loop, future = job
            result = None
            failure = None
            try:
                result = work()
            except BaseException as error:  # noqa: BLE001 - the caller gets it
                failure = error
            done()

            try:
                loop.call_soon_threadsafe(self._finish, future, result, failure)
            except RuntimeError:  # the loop was closed
                self._unfinished -= 1
            del job, work, done, future, result, failure  # nothing stays alive until the next job

    def _finish(self, future: asyncio.Future[Any], result: object, failure: BaseException | None) -> None:
        self._unfinished -= 1
        if future.done():
            return
        if failure is None:
            future.set_result(result)
        else:
            future.set_exception(failure)

    def close(self) -> None:
        """Waits for running jobs, drops the queued ones, and stops the threads."""
        self.is_closed = True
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


async def in_detached_thread[R](work: Callable[[], R]) -> R:
    """Runs work in a daemon thread, which does not delay the exit of the process.

    It is for libraries that may hang, for example on an unresponsive server. `Runtime.in_thread` has few threads, which
    other work needs, and joins them when it closes.

    Raises the work's exceptions. If the caller is canceled, the work continues.
    """
    future: Future[R] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:  # noqa: BLE001 - passed on to the caller
            future.set_exception(error)

    Thread(target=run, name="sprawl-detached", daemon=True).start()
    return await asyncio.wrap_future(future)
