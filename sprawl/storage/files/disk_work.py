"""Runs blocking disk operations in threads, so that a slow disk does not block the event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.tasks import shielded


class DiskWork:
    """One owner's disk operations.

    Threads cannot be cancelled, so the owner awaits `ended` before it releases files.
    """

    __slots__ = ("_running", "_runtime")

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._running: set[asyncio.Future[Any]] = set()

    async def run[*Ts, R](self, work: Callable[[*Ts], R], *arguments: *Ts) -> R:
        """Calls `work` in a thread. The call continues even if the caller is cancelled."""
        running = asyncio.ensure_future(self._runtime.in_disk_thread(lambda: work(*arguments)))
        self._running.add(running)
        running.add_done_callback(self._running.discard)
        return await shielded(running)

    async def ended(self) -> None:
        """Waits for all operations that have started."""
        if self._running:
            await asyncio.wait(self._running)
