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

WaitForEarlier = Callable[[], Awaitable[None]]
"""Waits until all earlier uploads have succeeded, and is canceled if one of them fails."""


class OrderedUploads:
    def __init__(self) -> None:
        self._uploads: deque[asyncio.Task[None]] = deque()
        """Uploads in offset order, including failed ones."""

    @property
    def has_failed(self) -> bool:
        """True if an upload has failed, so that a new one would be cancelled immediately."""
        return any(_failed(upload) for upload in self._uploads)

    def send(self, work: Callable[[WaitForEarlier], Awaitable[None]], then: Callable[[], None]) -> None:
        """Starts an upload, and calls `then` when it ends, even if it failed."""
        previous = self._uploads[-1] if self._uploads else None

        async def upload() -> None:
            await work(lambda: _wait_for_success(previous))

        task = asyncio.create_task(upload())
        self._uploads.append(task)
        task.add_done_callback(lambda _: then())
        task.add_done_callback(self._on_upload_done)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, asyncio.CancelledError):
            self._cancel_from(0)
        outcomes = await asyncio.gather(*self._uploads, return_exceptions=True)
        failures = [outcome for outcome in outcomes if outcome is not None]
        if error is None and failures:
            raise failures[0]

    def _on_upload_done(self, task: asyncio.Task[None]) -> None:
        if _failed(task):
            self._cancel_from(self._uploads.index(task) + 1)
        while self._uploads and self._uploads[0].done() and not _failed(self._uploads[0]):
            self._uploads.popleft()

    def _cancel_from(self, first: int) -> None:
        for upload in list(self._uploads)[first:]:
            upload.cancel()


async def _wait_for_success(previous: asyncio.Task[None] | None) -> None:
    if previous is not None:
        await asyncio.wait([previous])
        if _failed(previous):
            raise asyncio.CancelledError


def _failed(task: asyncio.Task[None]) -> bool:
    return task.done() and (task.cancelled() or task.exception() is not None)
