"""Measures how long the event loop is busy, as opposed to waiting for events.

CPU time is not sufficient, because a loop that waits for a core, a disk or the GIL is busy too. libuv measures the time
spent in its poll, as it does for Node.js. That time includes the wait for a core after a wake-up, which only the
kernel's scheduler measures. Each source misses something, so the larger result is used
(docs/inside/forecast.md#busy-time-and-load).
"""

from __future__ import annotations

import asyncio
import ctypes
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

_UV_METRICS_IDLE_TIME: Final = 1
_SCHEDULER_STATISTICS: Final = Path("/proc/thread-self/schedstat")


@dataclass(frozen=True, slots=True)
class LoopTimes:
    """Cumulative times of the event loop's thread, in seconds."""

    wall: float
    cpu: float
    waiting_for_core: float
    polling: float | None
    """The time spent waiting for events, or None if the event loop does not measure it."""

    def busy_since(self, earlier: LoopTimes) -> float:
        """Returns the fraction of the time since `earlier` in which the loop was busy, from 0 to 1."""
        wall = self.wall - earlier.wall
        busy = self.cpu - earlier.cpu + self.waiting_for_core - earlier.waiting_for_core
        if self.polling is not None and earlier.polling is not None:
            busy = max(busy, wall - (self.polling - earlier.polling))
        return min(busy / wall, 1.0)

    def occupied_since(self, earlier: LoopTimes) -> float:
        """Returns the seconds since `earlier` in which the loop was running or blocked, but not waiting for a core."""
        seconds = self.wall - earlier.wall - (self.waiting_for_core - earlier.waiting_for_core)
        if self.polling is not None and earlier.polling is not None:
            seconds -= self.polling - earlier.polling
        return max(seconds, self.cpu - earlier.cpu)

    def cores_since(self, earlier: LoopTimes) -> float:
        return (self.cpu - earlier.cpu) / (self.wall - earlier.wall)


class LoopClock:
    """Samples `LoopTimes`. It must be created and read on the event loop's thread."""

    def __init__(self) -> None:
        self._polling_ns = _count_polling(asyncio.get_running_loop())
        self._waiting_for_core = 0.0

    def read(self) -> LoopTimes:
        with suppress(OSError):  # no Linux, or no free file descriptor: libuv's count remains
            self._waiting_for_core = int(_SCHEDULER_STATISTICS.read_bytes().split()[1]) / 1e9
        polling = None if self._polling_ns is None else self._polling_ns() / 1e9
        return LoopTimes(time.monotonic(), time.thread_time(), self._waiting_for_core, polling)


def _count_polling(loop: asyncio.AbstractEventLoop) -> Callable[[], int] | None:
    """Enables libuv's idle time metric. Returns a function that reads it in nanoseconds, or None on another loop."""
    import uvloop.loop

    if not isinstance(loop, uvloop.Loop):
        return None

    try:
        libuv = ctypes.PyDLL(uvloop.loop.__file__)
        configure = libuv.uv_loop_configure
        idle_time = libuv.uv_metrics_idle_time
    except OSError, AttributeError:  # a build that hides libuv's functions
        return None

    signature = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.py_object, ctypes.c_char_p)
    capsule_pointer = signature(("PyCapsule_GetPointer", ctypes.pythonapi))
    pointer = ctypes.c_void_p(capsule_pointer(uvloop.loop.libuv_get_loop_t_ptr(loop), None))  # type: ignore[attr-defined]
    idle_time.restype = ctypes.c_uint64
    return None if configure(pointer, _UV_METRICS_IDLE_TIME) else partial(idle_time, pointer)
