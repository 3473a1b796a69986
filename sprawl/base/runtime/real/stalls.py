"""Detects long iterations of the event loop, and finds the code that ran in them.

A timer on the loop measures the busy time since its previous run. Each run postpones SIGALRM, so the signal arrives
only while the timer is overdue, and its handler samples the stack (docs/inside/runtime.md#stalls).
"""

from __future__ import annotations

import asyncio
import logging
import math
import signal
import time
import traceback
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from itertools import islice
from types import FrameType
from typing import Final

from sprawl.base.runtime.real.loop_time import LoopClock

log = logging.getLogger("sprawl.runtime.stalls")

Stack = tuple[str, ...]
"""Frames as `module.function:line`, innermost first. Compiled functions have no frames."""

_LOGGED_SECONDS: Final = 1.0
_LOG_PERIOD_SECONDS: Final = 60.0
_TICKS_PER_THRESHOLD: Final = 4
_MAX_FRAMES: Final = 12


@dataclass(frozen=True, slots=True)
class LoopStall:
    seconds: float
    """The time in which the loop was running or blocked, excluding its waits for a core."""
    cpu_seconds: float
    elapsed_seconds: float
    stacks: list[tuple[Stack, float]]
    """The sampled stacks with the elapsed seconds that they stand for, longest first."""


class StallWatch:
    """Reports each stall of at least `threshold` seconds when it ends. Create it on the main thread's loop.

    A stall's duration can include other work of up to a quarter of the threshold.
    """

    def __init__(self, threshold: float, report: Callable[[LoopStall], None]) -> None:
        self._threshold = threshold
        self._interval = threshold / _TICKS_PER_THRESHOLD
        self._report = report
        self._clock = LoopClock()
        self._last_tick = self._clock.read()
        self._sampled_at = self._last_tick.wall
        self._samples: defaultdict[Stack, float] = defaultdict(float)
        self._is_stopped = False

        self._former_handler = signal.signal(signal.SIGALRM, self._sample)
        signal.siginterrupt(signal.SIGALRM, False)
        self._schedule()

    def stop(self) -> None:
        self._is_stopped = True
        self._timer.cancel()
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, self._former_handler or signal.SIG_IGN)  # by default, a late signal would kill

    def _schedule(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(self._interval, self._tick)
        signal.setitimer(signal.ITIMER_REAL, 2 * self._interval)

    def _tick(self) -> None:
        self._schedule()
        samples = self._samples
        self._samples = defaultdict(float)
        previous = self._last_tick
        now = self._last_tick = self._clock.read()
        self._sampled_at = now.wall

        seconds = now.occupied_since(previous)
        if seconds >= self._threshold:
            stacks = sorted(samples.items(), key=lambda sample: sample[1], reverse=True)
            self._report(LoopStall(seconds, now.cpu - previous.cpu, now.wall - previous.wall, stacks))

    def _sample(self, _: int, innermost: FrameType | None) -> None:
        """Python runs this between two instructions, so it samples a blocking call when that call returns."""
        if self._is_stopped:
            return
        frames = islice(traceback.walk_stack(innermost), _MAX_FRAMES)
        stack = tuple(f"{frame.f_globals.get('__name__')}.{frame.f_code.co_name}:{line}" for frame, line in frames)
        now = time.monotonic()
        self._samples[stack] += now - self._sampled_at
        self._sampled_at = now
        signal.setitimer(signal.ITIMER_REAL, self._interval)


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
