"""Measures the fsync latency of a process, including calls that are still in progress."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class SyncMeter:
    """Counts since the start of the process. Times are seconds, and include the wait for a thread."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._began: dict[asyncio.Future[None], float] = {}
        """The syncs under way, the oldest first."""
        self.ended = 0
        self.seconds = 0.0
        """Total time of the syncs that have ended."""

    def timed(self, sync: asyncio.Future[None]) -> asyncio.Future[None]:
        """Times a sync that has just begun, and returns it."""
        self._began[sync] = self._monotonic()
        sync.add_done_callback(self._end)
        return sync

    def _end(self, sync: asyncio.Future[None]) -> None:
        began = self._began.pop(sync)
        if not sync.cancelled():  # the disk may still be working on a cancelled sync
            self.ended += 1
            self.seconds += self._monotonic() - began

    @property
    def longest_open(self) -> float | None:
        """Age of the oldest sync under way; None if there is no such sync."""
        began = next(iter(self._began.values()), None)
        return None if began is None else self._monotonic() - began
