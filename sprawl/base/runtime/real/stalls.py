"""Detects long iterations of the event loop, and finds the code that ran in them.

A timer on the loop measures the busy time since its previous run. While that timer is overdue, a thread samples the
loop's stack (docs/decisions/0090-stall-watch.md).
"""

from __future__ import annotations

import asyncio
import logging
import math
import sys
import threading
import time
import traceback
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from typing import Final

from sprawl.base.runtime.real.loop_time import LoopClock

log = logging.getLogger("sprawl.runtime.stalls")

Stack = tuple[str, ...]
"""Frames as `module.function:line`, innermost first. Compiled functions have no frames."""

_LOGGED_SECONDS: Final = 1.0
_LOG_PERIOD_SECONDS: Final = 60.0
_TICKS_PER_THRESHOLD: Final = 4
_MAX_FRAMES: Final = 12
_MAX_SAMPLES: Final = 1000


@dataclass(frozen=True, slots=True)
class LoopStall:
    seconds: float
    """The time in which the loop was running or blocked, excluding its waits for a core."""
    cpu_seconds: float
    elapsed_seconds: float
    stacks: list[tuple[Stack, int]]
    """The sampled stacks with their counts, most frequent first."""


class StallWatch:
    """Reports each stall of at least `threshold` seconds when it ends. Create it on the event loop.

    A stall's duration can include other work of up to a quarter of the threshold.
    """

    def __init__(self, threshold: float, report: Callable[[LoopStall], None]) -> None:
        self._threshold = threshold
        self._interval = threshold / _TICKS_PER_THRESHOLD
        self._report = report
        self._clock = LoopClock()
        self._last_tick = self._clock.read()
        self.samples: deque[Stack] = deque(maxlen=_MAX_SAMPLES)
        """The stacks of the current stall."""
        self._stopped = threading.Event()

        self._timer = asyncio.get_running_loop().call_later(self._interval, self._tick)
        threading.Thread(target=self._sample, args=[threading.get_ident()], name="sprawl-stalls", daemon=True).start()

    def stop(self) -> None:
        self._timer.cancel()
        self._stopped.set()

    def _tick(self) -> None:
        samples = self.samples.copy()
        previous = self._last_tick
        now = self._last_tick = self._clock.read()
        self.samples.clear()
        self._timer = asyncio.get_running_loop().call_later(self._interval, self._tick)

        seconds = now.occupied_since(previous)
        if seconds >= self._threshold:
            stacks = Counter(samples).most_common()
            self._report(LoopStall(seconds, now.cpu - previous.cpu, now.wall - previous.wall, stacks))

    def _sample(self, loop_thread: int) -> None:
        while not self._stopped.wait(self._interval):
            if time.monotonic() - self._last_tick.wall > 1.5 * self._interval and (stack := _stack_of(loop_thread)):
                self.samples.append(stack)


def _stack_of(thread: int) -> Stack:
    innermost = sys._current_frames().get(thread)  # noqa: SLF001 - documented, despite its name
    if innermost is None:
        return ()
    frames = islice(traceback.walk_stack(innermost), _MAX_FRAMES)
    return tuple(f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}:{line}" for frame, line in frames)


class StallLog:
    """Logs at most one stall per minute, and counts the others in its next message."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._logged_at = -math.inf
        self._unlogged = 0

    def record(self, stall: LoopStall) -> None:
        if self._now() - self._logged_at < _LOG_PERIOD_SECONDS:
            self._unlogged += 1
            return

        log.warning(
            "the event loop stalled for %.1f s, with %.1f s of CPU time, which delayed all clients%s. Location: %s",
            stall.seconds,
            stall.cpu_seconds,
            f" ({self._unlogged} more stalls since the last message)" if self._unlogged else "",
            " < ".join(stall.stacks[0][0]) if stall.stacks else "unknown",
        )
        self._logged_at = self._now()
        self._unlogged = 0


def log_stalls() -> StallWatch:
    return StallWatch(_LOGGED_SECONDS, StallLog(time.monotonic).record)
