"""Shares the event loop between producers and cold reads, whose records are no longer in memory.

Reading and sending old records takes a substantial fraction of a produce request's latency, and such readers arrive in
bursts, because all that wait for the same cloud tier data get it together. A new record would queue behind them at each
of its steps. Readers therefore pass one at a time while no producer is waiting, with a gap for the next record between
them.

Readers must still outpace producers, or a lagging consumer would never catch up. Produced bytes therefore earn credit
to pass without waiting, so that readers get at least `_READ_CREDIT_FACTOR` times the produced bytes.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from typing import Final

PASS_BYTES: Final = 512 * 1024
"""Bytes that a reader may read each time it is released, which takes about 0.5 ms."""
WAIT_LIMIT_SECONDS: Final = 0.005
"""Seconds after which a reader continues even if producers never pause."""
_READ_CREDIT_FACTOR: Final = 16
"""Bytes of read credit per produced byte.

A full fetch may call `acquire` four times for one `PASS_BYTES`, and several groups may have to catch up.
"""
_PRODUCER_ACTIVE_SECONDS: Final = 0.1
"""Time after a produce request during which more are expected."""
_READER_GAP_SECONDS: Final = 0.001
"""Gap between two readers while producers are active, so that most new records find the event loop idle."""


class ReadScheduler:
    def __init__(self) -> None:
        self._waiting_producers = 0
        self._read_credit = 0
        """Bytes that readers may read without waiting."""
        self._produced = False
        """True if a record was produced since the last reader passed."""
        self._produced_at = -math.inf
        """Approximate time of the latest produce response."""
        self._readers: deque[asyncio.Future[None]] = deque()
        self._in_gap = False
        self._starvation_timer: asyncio.TimerHandle | None = None

    @property
    def is_idle(self) -> bool:
        """True if no reader is queued, and no produce request is counted as waiting."""
        return not (self._readers or self._waiting_producers)

    def begin_producer_wait(self) -> None:
        self._waiting_producers += 1

    def produced(self, size: int) -> None:
        self._read_credit = self._read_credit + _READ_CREDIT_FACTOR * size if self._readers else 0
        while self._read_credit >= PASS_BYTES and self._release_reader():
            self._read_credit -= PASS_BYTES

    def end_producer_wait(self) -> None:
        self._waiting_producers -= 1
        self._produced = True
        if self._readers:
            self._schedule()

    async def acquire(self) -> None:
        """Waits until the caller may use the event loop, which it can then do until its next await."""
        waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._readers.append(waiter)
        self._schedule()
        await waiter  # does not yield if the reader is already released

    def _schedule(self) -> None:
        """Releases the next reader if it is allowed to pass."""
        if self._in_gap or not self._readers:
            return
        if not self._waiting_producers:
            self._release_with_gap()
        elif self._starvation_timer is None:
            self._starvation_timer = asyncio.get_running_loop().call_later(WAIT_LIMIT_SECONDS, self._release_with_gap)

    def _release_with_gap(self) -> None:
        if self._starvation_timer is not None:
            self._starvation_timer.cancel()
            self._starvation_timer = None
        if self._release_reader():
            self._start_gap()

    def _release_reader(self) -> bool:
        """Releases the next reader. Returns False if none is waiting."""
        while self._readers:
            waiter = self._readers.popleft()
            if not waiter.done():  # skips cancelled readers
                waiter.set_result(None)
                return True
        return False

    def _start_gap(self) -> None:
        self._in_gap = True
        loop = asyncio.get_running_loop()
        if self._produced:
            self._produced = False
            self._produced_at = loop.time()
        if loop.time() - self._produced_at < _PRODUCER_ACTIVE_SECONDS:
            loop.call_later(_READER_GAP_SECONDS, self._end_gap)
        else:
            loop.call_soon(self._end_gap)

    def _end_gap(self) -> None:
        self._in_gap = False
        self._schedule()
