"""Runs the object store client in a separate process: `python -m sprawl.tiers.objects.client_process URL`.

It serves concurrent `Backend` calls from `sprawl.tiers.objects.client_proxy`.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from typing import Any

from sprawl.base.runtime.real import RealRuntime, run
from sprawl.base.runtime.real.child_process import Exchange, connect_to_parent
from sprawl.tiers.objects.client_rpc import READY, pack, unpack
from sprawl.tiers.objects.contract import Backend
from sprawl.tiers.objects.errors import StoreError, StoreUnavailable
from sprawl.tiers.objects.opening import new_client
from sprawl.tiers.objects.urls import BucketAt, parse_url

log = logging.getLogger(__name__)


class _Calls:
    """In-flight calls, by the numbers that the broker assigned."""

    def __init__(self) -> None:
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._backend: Backend | None = None
        self._exchange: Exchange | None = None

    async def serve(self, url: str) -> None:
        """Runs until the node's process ends."""
        self._exchange = await connect_to_parent(self._heard)
        location = parse_url(url)
        assert isinstance(location, BucketAt), "a directory needs no client"
        try:
            self._backend = new_client(location, RealRuntime())
            self._reply(READY, None)
        except StoreError as problem:
            self._reply(READY, problem)
        await asyncio.Event().wait()

    def _heard(self, head: Any, body: bytearray) -> None:
        number, call, arguments = head
        if call is None:
            if number in self._tasks:
                self._tasks[number].cancel()
            return
        self._tasks[number] = task = asyncio.create_task(self._carry_out(number, call, unpack(arguments, body)))
        task.add_done_callback(lambda _: self._tasks.pop(number))

    async def _carry_out(self, number: int, call: str, arguments: tuple[Any, ...]) -> None:
        try:
            self._reply(number, await getattr(self._backend, call)(*arguments))
        except StoreError as problem:
            self._reply(number, problem)
        except Exception as bug:
            log.exception("%s", call)
            self._reply(
                number,
                StoreUnavailable(f"the object store client failed ({bug!r})", "The log has the traceback: report it"),
            )

    def _reply(self, number: int, outcome: Any) -> None:
        assert self._exchange is not None, "serving"
        packed, body = pack(outcome)
        where = "" if self._backend is None else self._backend.url
        self._exchange.send([number, where, packed], body)


if __name__ == "__main__":
    run(_Calls().serve(*sys.argv[1:]))
