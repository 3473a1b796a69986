"""Keeps one connection's produce requests in order while one of them has to wait before its append."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from typing import Any, Final, NamedTuple

from sprawl.base.runtime.cooperative import InThread
from sprawl_protocol.errors import ApiError

Work = Callable[[], Any]
"""A validation step that is too slow for the event loop."""


class Wait(NamedTuple):
    """A step of a request that waits for something other than a thread."""

    begin: Callable[[], Awaitable[Any]]


Step = Work | Wait

_REQUESTS_PER_ITERATION: Final = 8
"""Number of requests appended per event loop iteration, which takes 2 ms for the largest."""


class _QueuedRequest(NamedTuple):
    appending: Generator[Step, Any]
    step: Step | None
    """The first step to await, if the request has begun."""
    done: asyncio.Future[None]


class AppendQueue:
    """Appends one connection's produce requests in order, queuing later ones while one is waiting.

    A request is a generator. It yields waits, and functions that are too slow for the event loop, and receives their
    results. Its last step appends the records.

    A single task runs the whole queue. With a chain of one task per request, a bulk load would arrive faster than the
    tasks complete, so almost all requests would wait although few need a thread.
    """

    def __init__(self, in_thread: InThread) -> None:
        self._in_thread = in_thread
        self._waiting: deque[_QueuedRequest] = deque()
        self._task: asyncio.Task[None] | None = None

    @property
    def busy(self) -> bool:
        """Returns True if a new request must wait."""
        return self._task is not None and not self._task.done()

    def add(self, appending: Generator[Step, Any], step: Step | None = None) -> asyncio.Future[None]:
        """Queues a request, and returns a future for its completion. Cancelling the future drops the records."""
        done: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(_QueuedRequest(appending, step, done))
        if not self.busy:
            self._task = asyncio.create_task(self._run(), name="append")
        return done

    async def _run(self) -> None:
        since_yield = 0
        while self._waiting:
            if since_yield == _REQUESTS_PER_ITERATION:
                since_yield = 0
                await sleep(0)
            since_yield += 1

            waiting = self._waiting.popleft()
            try:
                await self._append(waiting)
            except Exception as failure:  # noqa: BLE001 - the connection logs it, and answers the client
                if not waiting.done.done():
                    waiting.done.set_exception(failure)
            if not waiting.done.done():
                waiting.done.set_result(None)

    async def _append(self, waiting: _QueuedRequest) -> None:
        appending, step, done = waiting
        with suppress(StopIteration):
            while not done.cancelled():
                if step is None:
                    step = next(appending)
                    continue

                result = None
                error = None
                try:
                    result = await (step.begin() if isinstance(step, Wait) else self._in_thread(step))
                except ApiError as problem:
                    error = problem
                if not done.cancelled():
                    step = appending.send(result) if error is None else appending.throw(error)
        appending.close()
