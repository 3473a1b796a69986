"""Uploads consecutive segments in parallel, and publishes them in order.

Each upload sends its bytes, and then waits until all earlier ones have succeeded. If one fails, the later ones are
cancelled and the earlier ones continue, so the published segments have no gap. Leaving the context waits for all
uploads, and raises the first failure in offset order.

Bytes uploaded after a failed segment are not reused in the next round. By then the log may have been trimmed, truncated
or moved to another leader, and the cleanup of unfinished uploads would need a special case.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Self

Turn = Callable[[], Awaitable[None]]
"""Returns when all uploads before have succeeded; is cancelled if one has failed."""


class OrderedUploads:
    def __init__(self) -> None:
        self._under_way: deque[asyncio.Task[None]] = deque()
        """Uploads in offset order, including failed ones."""

    @property
    def broken(self) -> bool:
        """True if an upload has failed, so that a new one would be cancelled immediately."""
        return any(_failed(each) for each in self._under_way)

    def send(self, work: Callable[[Turn], Awaitable[None]], then: Callable[[], None]) -> None:
        """Starts an upload, and calls `then` when it ends, even if it failed."""
        before = self._under_way[-1] if self._under_way else None

        async def one() -> None:
            await work(lambda: _succeeded(before))

        task = asyncio.create_task(one())
        self._under_way.append(task)
        task.add_done_callback(lambda _: then())
        task.add_done_callback(self._ended)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, at: object) -> None:
        if isinstance(error, asyncio.CancelledError):
            self._give_up(0)
        outcomes = await asyncio.gather(*self._under_way, return_exceptions=True)
        failures = [outcome for outcome in outcomes if outcome is not None]
        if error is None and failures:
            raise failures[0]

    def _ended(self, task: asyncio.Task[None]) -> None:
        if _failed(task):
            self._give_up(self._under_way.index(task) + 1)
        while self._under_way and self._under_way[0].done() and not _failed(self._under_way[0]):
            self._under_way.popleft()

    def _give_up(self, first: int) -> None:
        for each in list(self._under_way)[first:]:
            each.cancel()


async def _succeeded(before: asyncio.Task[None] | None) -> None:
    if before is not None:
        await asyncio.wait([before])
        if _failed(before):
            raise asyncio.CancelledError


def _failed(task: asyncio.Task[None]) -> bool:
    return task.done() and (task.cancelled() or task.exception() is not None)
