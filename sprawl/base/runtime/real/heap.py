"""Keeps garbage collections short in a broker, and returns freed memory to the system (docs/inside/runtime.md)."""

from __future__ import annotations

import ctypes
import gc
import logging
import math
import mmap
import sys
import time
from asyncio.tasks import sleep
from collections.abc import Callable
from pathlib import Path
from typing import Final

from sprawl.base.runtime.cooperative import InThread

log = logging.getLogger(__name__)

_THRESHOLDS: Final = (3000, 0, 2**31 - 1)
"""Young objects are collected in portions that take a few milliseconds. Only `tend_heap` starts full collections."""
_CHECK_SECONDS: Final = 10.0
_MIN_BLOCK_GROWTH: Final = 2_000_000
"""About 150 MB of small objects."""
_MIN_BYTE_GROWTH: Final = 400_000_000
_TRIM_BYTES: Final = 8_000_000
"""Free memory that stays at the top of the heap, for the next large requests."""


class GrowthLimit:
    """Detects that a size has grown by half, and by at least `min_growth`, from its lowest value since `reset`."""

    def __init__(self, size: Callable[[], int | None], min_growth: int) -> None:
        self._size = size
        self._min_growth = min_growth
        self._lowest = math.inf

    def is_exceeded(self) -> bool:
        size = self._size()
        if size is None:
            return False
        self._lowest = min(self._lowest, size)
        return size - self._lowest >= max(self._lowest / 2, self._min_growth)

    def reset(self) -> None:
        self._lowest = math.inf


def _resident_bytes() -> int | None:
    try:
        return int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE
    except OSError:
        return None  # no Linux, or no free file descriptor


async def tend_heap(in_thread: InThread) -> None:
    """Runs until it is cancelled. A full collection stops all clients, so it runs only if memory has grown."""
    gc.set_threshold(*_THRESHOLDS)
    limits = GrowthLimit(sys.getallocatedblocks, _MIN_BLOCK_GROWTH), GrowthLimit(_resident_bytes, _MIN_BYTE_GROWTH)
    malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)  # only glibc has it

    while True:
        await sleep(_CHECK_SECONDS)
        if malloc_trim is not None:
            await in_thread(lambda: malloc_trim(ctypes.c_size_t(_TRIM_BYTES)))

        if any(limit.is_exceeded() for limit in limits):
            started = time.monotonic()
            freed = gc.collect()
            log.info("full garbage collection freed %d objects in %.2f s", freed, time.monotonic() - started)
            for limit in limits:
                limit.reset()
