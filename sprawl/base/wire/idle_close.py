"""Closes a producer's connection between two requests.

A producer without idempotence cannot tell whether a request on a closed connection was processed, so it loses or
duplicates the records. The safest moment to close is shortly after a response: the client has read it, and its next
request is least likely to be in transit.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from typing import Final, Protocol

_POLL_SECONDS: Final = 0.005
_INACTIVE_SECONDS: Final = 0.25
"""Idle time after which a connection is closed without waiting for another response."""
_IDLE_THRESHOLDS: Final = (0.025, 0.005)
"""Idle times after a response at which to close. The shorter one is the fallback for a producer that is rarely idle."""
_ATTEMPT_SECONDS: Final = 0.5


class ClosableConnection(Protocol):
    def idle_seconds(self) -> float: ...

    def close_idle(self) -> None: ...


async def close_between_requests(connection: ClosableConnection) -> None:
    """Closes the connection in its next pause. Leaves it open if there is none within a second."""
    loop = asyncio.get_running_loop()
    began = loop.time()

    for attempt, pause in enumerate(_IDLE_THRESHOLDS, 1):
        while (elapsed := loop.time() - began) < attempt * _ATTEMPT_SECONDS:
            idle = connection.idle_seconds()
            if idle >= _INACTIVE_SECONDS or pause <= idle <= min(elapsed, 2 * pause) + _POLL_SECONDS:
                connection.close_idle()
                return
            await sleep(_POLL_SECONDS)
