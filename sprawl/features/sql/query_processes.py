"""A pool of query processes, which are reused and then stopped when idle."""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from sprawl.base.runtime import Runtime, Worker
from sprawl.features.sql.conversation import Conversation
from sprawl.features.sql.memory_share import RESERVED_BYTES, memory_share

_FUNCTION: Final = "sprawl.features.sql.query_process:QueryProcess"
_IDLE_SECONDS: Final = 60.0


class QueryProcesses:
    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.memory_bytes = memory_share()
        self._idle: list[Worker] = []
        self._busy: set[Worker] = set()
        self._ending: asyncio.Task[None] | None = None

    @asynccontextmanager
    async def one(self) -> AsyncIterator[Conversation]:
        """Yields a process that no other query has. The caller holds an SQL slot. Raises `OSError`."""
        self._keep_idle()
        worker = await self._take_worker()
        self._busy.add(worker)
        conversation = Conversation(worker, self.memory_bytes)
        try:
            yield conversation
        finally:
            self._busy.discard(worker)
            if conversation.is_over:
                await worker.stop()
            else:
                self._idle.append(worker)
                self._keep_idle()
                self._ending = asyncio.create_task(self._stop_idle_after_timeout(), name="end of idle queries")

    def _keep_idle(self) -> None:
        if self._ending is not None:
            self._ending.cancel()

    async def _take_worker(self) -> Worker:
        """Returns a live process, since the system may have killed an idle one. Raises `OSError`."""
        while self._idle:
            worker = self._idle.pop()
            try:
                worker.check()
                return worker
            except OSError:
                await worker.stop()
        return await self._runtime.start_worker(_FUNCTION, self.memory_bytes + RESERVED_BYTES, self.memory_bytes)

    async def stop(self) -> None:
        if self._ending is not None:
            self._ending.cancel()
            await asyncio.wait([self._ending])
        self._idle += self._busy
        await self._stop_idle()

    async def _stop_idle_after_timeout(self) -> None:
        await sleep(_IDLE_SECONDS)
        await self._stop_idle()

    async def _stop_idle(self) -> None:
        while self._idle:
            await self._idle.pop().stop()
