"""Lets a metadata fetch wait for news. It is apart from `serving.py`, because it is compiled with its base class."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from sprawl.base.wire.dispatch import Later
from sprawl_protocol.messages import FetchResponse


class IdleFetch(Later):
    """A metadata fetch that has nothing to answer yet, as nearly all in a cluster at rest.

    It waits without a task. Either a timer answers it, or the log has news, and the fetch goes on in the general way.
    """

    __slots__ = ("_answer", "_fetch", "_timer", "_waiting")

    def __init__(
        self,
        waiting: dict[Callable[[], None], None],
        seconds: float,
        answer: Callable[[], FetchResponse],
        fetch: Callable[[], Awaitable[FetchResponse]],
    ) -> None:
        """`waiting`: callbacks to call on news. `answer` builds the response after `seconds` without news. `fetch`
        answers once there is news."""
        super().__init__()
        self._waiting = waiting
        self._answer = answer
        self._fetch = fetch
        waiting[self._wake] = None
        self._timer = asyncio.get_running_loop().call_later(seconds, self._end)

    def cancel(self) -> None:
        if not self.settled:
            self._leave()
            self.settled = True
            self._callback = self._change = None

    def _wake(self) -> None:
        self._leave()
        self.settle(self._fetch())

    def _end(self) -> None:
        self._leave()
        self.settle(self._answer())

    def _leave(self) -> None:
        self._timer.cancel()
        self._waiting.pop(self._wake, None)
