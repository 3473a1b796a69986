"""Shares the event loop between producers and cold reads, whose records are no longer in memory.

Reading and sending old records takes a substantial fraction of a produce request's latency, and such readers arrive in
bursts, because all that wait for the same cloud tier data get it together. A new record would queue behind them at each
of its steps. Readers therefore pass one at a time while no producer is waiting, with a gap for the next record between
them.

Readers must still outpace producers, or a lagging consumer would never catch up. Produced bytes therefore earn credit
to pass without waiting, so that readers get at least `_AHEAD` times the produced bytes.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from typing import Final

PASS_BYTES: Final = 512 * 1024
"""Bytes that a reader may read with one pass: half a millisecond's work."""
WAIT_LIMIT_SECONDS: Final = 0.005
"""Seconds after which a reader continues even if producers never pause."""
_AHEAD: Final = 16
"""A full fetch takes up to four passes for the bytes of one, and several groups may have to catch up."""
_LATELY: Final = 0.1
"""Seconds after a produce request in which more are expected."""
_REST: Final = 0.001
"""Seconds between two readers while records are expected: most of these then find the loop idle."""


class ReadScheduler:
    def __init__(self) -> None:
        self._producing = 0
        self._earned = 0
        """Bytes that readers may read without waiting."""
        self._produced = False
        """True if a record was produced since the last reader passed."""
        self._produced_at = -math.inf
        """About: when that was noticed."""
        self._readers: deque[asyncio.Future[None]] = deque()
        self._resting = False
        self._impatient: asyncio.TimerHandle | None = None

    @property
    def is_idle(self) -> bool:
        """True if no reader is queued, and no produce request is counted as waiting."""
        return not (self._readers or self._producing)

    def producer_waits(self) -> None:
        self._producing += 1

    def produced(self, size: int) -> None:
        self._earned = self._earned + _AHEAD * size if self._readers else 0
        while self._earned >= PASS_BYTES and self._pass():
            self._earned -= PASS_BYTES

    def producer_answered(self) -> None:
        self._producing -= 1
        self._produced = True
        if self._readers:
            self._scan()

    async def reader_may(self) -> None:
        """Waits until the caller may use the event loop, which it can then do until its next await."""
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._readers.append(turn)
        self._scan()
        await turn  # goes on at once if it is done

    def _scan(self) -> None:
        """Releases the next reader if it is allowed to pass."""
        if self._resting or not self._readers:
            return
        if not self._producing:
            self._go()
        elif self._impatient is None:
            self._impatient = asyncio.get_running_loop().call_later(WAIT_LIMIT_SECONDS, self._go)

    def _go(self) -> None:
        if self._impatient is not None:
            self._impatient.cancel()
            self._impatient = None
        if self._pass():
            self._rest()

    def _pass(self) -> bool:
        """Releases the next reader. Returns False if none is waiting."""
        while self._readers:
            turn = self._readers.popleft()
            if not turn.done():  # readers that were cancelled
                turn.set_result(None)
                return True
        return False

    def _rest(self) -> None:
        self._resting = True
        loop = asyncio.get_running_loop()
        if self._produced:
            self._produced, self._produced_at = False, loop.time()
        if loop.time() - self._produced_at < _LATELY:
            loop.call_later(_REST, self._rested)
        else:
            loop.call_soon(self._rested)

    def _rested(self) -> None:
        self._resting = False
        self._scan()
