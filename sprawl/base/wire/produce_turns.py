"""Limits the time that produce requests take per event loop iteration, and shares it among connections.

An iteration serves every readable connection. With a hundred busy producers it would last seconds, delaying heartbeats,
commits, fetches and health checks. Once the budget is spent, further producers are therefore queued, and their sockets
are not read. Their batches grow meanwhile, which lowers the cost per record.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final

from sprawl.base.wire.pacing import Pacer
from sprawl.base.wire.produce_window import ProduceWindow

BUDGET_SECONDS: Final = 0.010
"""Time for produce requests per event loop iteration.

Each such iteration ends with an fsync and a response to each consumer. With 2 ms, that fixed cost quadrupled the
latency of a busy broker.
"""
_MAX_YIELD_SECONDS: Final = 4 * BUDGET_SECONDS
"""Time limit on the iterations without producers, because heavy readers would otherwise starve them."""
_YIELD_ITERATIONS: Final = 4
"""Number of iterations without producers after the budget is spent.

Other work needs one iteration per step, for example about twenty to replicate an offset commit. An idle iteration takes
a few microseconds.
"""


class ProduceTurns:
    """A broker's time budget. A connection starts a produce request only while `is_open`, and reports its duration."""

    def __init__(self) -> None:
        self.is_open = True
        self._spent = 0.0
        self._waiting: deque[Callable[[], None]] = deque()
        self.pacer = Pacer()
        self.window = ProduceWindow()

    @property
    def is_idle(self) -> bool:
        return self.is_open and not self._waiting

    def spend(self, seconds: float) -> None:
        self._spent += seconds
        if self._spent >= BUDGET_SECONDS and self.is_open:
            self.is_open = False
            loop = asyncio.get_running_loop()
            loop.call_soon(self._next_turn, _YIELD_ITERATIONS, loop.time() + _MAX_YIELD_SECONDS)

    def wait(self, resume: Callable[[], None]) -> None:
        """Calls `resume` in a later iteration, after all connections already queued. Call it only while not open."""
        self._waiting.append(resume)

    def _next_turn(self, iterations_left: int, deadline: float) -> None:
        loop = asyncio.get_running_loop()
        if iterations_left and loop.time() < deadline:
            loop.call_soon(self._next_turn, iterations_left - 1, deadline)
            return

        self._spent = 0.0
        self.is_open = True
        while self._waiting and self.is_open:
            self._waiting.popleft()()
