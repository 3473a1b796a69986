"""A low-priority process that converts the records of several topics, and runs only while they need it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from sprawl.base.runtime import Buffer, Runtime, Worker
from sprawl.features.tables.writer.fatal_records import ConverterEndedError

_FUNCTION: Final = "sprawl.features.tables.converter.converter:Converters"
_MEMORY_LIMIT_BYTES: Final = 1024 * 1024 * 1024
"""Memory limit of the process. Typical records need a quarter of it."""


class ConverterProcess:
    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._worker: Worker | None = None
        self._lock = asyncio.Lock()
        self._topics: set[str] = set()

    async def ask(self, topic: str, *message: Buffer) -> bytes:
        """Sends a message to the converter process, which it starts if necessary, and returns the response.

        Raises `OSError` if the process has exited, and `ConverterEndedError` if it exited while handling this message.
        All topics must then begin their tables again.
        """
        self._topics.add(topic)
        async with self._lock:
            if self._worker is None:
                self._worker = await self._runtime.start_worker(_FUNCTION, _MEMORY_LIMIT_BYTES)
            worker = self._worker
            try:
                worker.check()
                try:
                    answer = await worker.ask(topic.encode() + b"\n", *message)
                except OSError as problem:
                    raise ConverterEndedError(str(problem)) from None
            except OSError:
                self._worker = None
                await worker.stop()
                raise
        if not answer and message:
            raise OSError("the record converter process was restarted")
        return answer

    async def forget(self, topic: str) -> None:
        """Frees the memory of a topic. Ends the process if no other topic needs it."""
        if topic in self._topics:
            with suppress(OSError):  # a process that has ended needs no memory
                await self.ask(topic)
            self._topics.remove(topic)
            if not self._topics:
                await self.stop()

    async def stop(self) -> None:
        worker, self._worker = self._worker, None  # another topic may need a process meanwhile
        if worker is not None:
            await worker.stop()
