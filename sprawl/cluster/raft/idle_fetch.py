"""Long-polls a metadata fetch. It is separate from `serving.py`, because it is compiled with its base class."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from sprawl.base.wire.dispatch import Later
from sprawl_protocol.messages import FetchResponse


class IdleFetch(Later):
    """A metadata fetch with nothing to return yet, like almost all fetches in an idle cluster.

    It waits without a task, until either a timer completes it or the log changes and it continues on the general path.
    """

    __slots__ = ("_answer", "_fetch", "_timer", "_waiting")

    def __init__(
        self,
        waiting: dict[Callable[[], None], None],
        seconds: float,
        answer: Callable[[], FetchResponse],
        fetch: Callable[[], Awaitable[FetchResponse]],
    ) -> None:
        """`waiting` holds the callbacks to run on a change. `answer` builds the response after `seconds` without one,
        and `fetch` builds it after a change."""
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
