"""Writes a running broker's small state in a thread, because each write costs ten fsyncs."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from copy import deepcopy
from functools import partial
from typing import Any

from sprawl.base.runtime.interface import Runtime, SmallState


class DeferredState(SmallState):
    """A value counts as soon as it is set. It is durable after `until_stored`, unless a later one has replaced it."""

    __slots__ = ("_runtime", "_state", "_storing", "_unstored", "_values", "failed")

    def __init__(self, state: SmallState, runtime: Runtime) -> None:
        self._state = state
        self._runtime = runtime
        self._values = dict(state)
        self._unstored: dict[str, None] = {}
        """Names whose values have changed since their last write began."""
        self._storing: asyncio.Task[None] | None = None
        self.failed: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        """Gets the reason of the first failed write. The node must stop then."""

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
        while self._storing is not None and not self._storing.done():
            await asyncio.wait({self._storing})

    def close(self) -> None:
        """Call `until_idle` first."""
        self._state.close()

    def _store_soon(self, name: str) -> None:
        self._unstored[name] = None
        if self._storing is None or self._storing.done():
            self._storing = asyncio.create_task(self._store(), name="store the broker's state")

    async def _store(self) -> None:
        while self._unstored and not self.failed.done():
            name = next(iter(self._unstored))
            del self._unstored[name]
            try:
                if name in self._values:
                    await self._runtime.in_disk_thread(partial(self._state.update, {name: self._values[name]}))
                else:
                    await self._runtime.in_disk_thread(partial(self._state.pop, name, None))
            except OSError as error:
                self.failed.set_result(f"cannot store the broker's state ({name}): {error}")
