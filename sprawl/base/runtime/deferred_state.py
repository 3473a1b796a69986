"""Writes a running broker's small state in a thread, because each write costs ten fsyncs."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from copy import deepcopy
from functools import partial
from typing import Any

from sprawl.base.runtime.interface import Runtime, SmallState


class DeferredState(SmallState):
    """A write-behind cache for a `SmallState`.

    A value is visible as soon as it is set. It is durable after `until_stored`, unless a later one has replaced it.
    """

    __slots__ = ("_dirty", "_runtime", "_state", "_values", "_write_task", "failed")

    def __init__(self, state: SmallState, runtime: Runtime) -> None:
        self._state = state
        self._runtime = runtime
        self._values = dict(state)
        self._dirty: dict[str, None] = {}
        """Names whose values have changed since their last write began."""
        self._write_task: asyncio.Task[None] | None = None
        self.failed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        """Completes with the reason for the first failed write, after which the broker must stop."""

    def __getitem__(self, name: str) -> Any:
        return deepcopy(self._values[name])

    def __setitem__(self, name: str, value: Any) -> None:
        self._values[name] = deepcopy(value)
        self._store_soon(name)

    def __delitem__(self, name: str) -> None:
        del self._values[name]
        self._store_soon(name)

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._values))

    def __len__(self) -> int:
        return len(self._values)

    async def until_stored(self) -> None:
        await self.until_idle()
        if self.failed.done():
            raise OSError(self.failed.result())

    async def until_idle(self) -> None:
        """Waits until no write is under way."""
        while self._write_task is not None and not self._write_task.done():
            await asyncio.wait({self._write_task})

    def close(self) -> None:
        """Closes the underlying state. Call `until_idle` first."""
        self._state.close()

    def _store_soon(self, name: str) -> None:
        self._dirty[name] = None
        if self._write_task is None or self._write_task.done():
            self._write_task = asyncio.create_task(self._store(), name="store the broker's state")

    async def _store(self) -> None:
        while self._dirty and not self.failed.done():
            name = next(iter(self._dirty))
            del self._dirty[name]
            try:
                if name in self._values:
                    await self._runtime.in_disk_thread(partial(self._state.update, {name: self._values[name]}))
                else:
                    await self._runtime.in_disk_thread(partial(self._state.pop, name, None))
            except OSError as error:
                self.failed.set_result(f"cannot store the broker's state ({name}): {error}")
