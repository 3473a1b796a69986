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

    __slots__ = ("_empty_response", "_fetch", "_timer", "_waiters")

    def __init__(
        self,
        waiters: dict[Callable[[], None], None],
        seconds: float,
        empty_response: Callable[[], FetchResponse],
        fetch: Callable[[], Awaitable[FetchResponse]],
    ) -> None:
        """Starts the long poll.

        `waiters` holds the callbacks to run on a change. `empty_response` builds the response after `seconds` without
        one, and `fetch` builds it after a change.
        """
        super().__init__()
        self._waiters = waiters
        self._empty_response = empty_response
        self._fetch = fetch
        waiters[self._wake] = None
        self._timer = asyncio.get_running_loop().call_later(seconds, self._expire)

    def cancel(self) -> None:
        if not self.settled:
            self._unregister()
            self.settled = True
            self._callback = None
            self._transform = None

    def _wake(self) -> None:
        self._unregister()
        self.settle(self._fetch())

    def _expire(self) -> None:
        self._unregister()
        self.settle(self._empty_response())

    def _unregister(self) -> None:
        self._timer.cancel()
        self._waiters.pop(self._wake, None)
