"""Measures the fsync latency of a process, including calls that are still in progress."""

from __future__ import annotations

import asyncio
from collections.abc import Callable


class SyncMeter:
    """Cumulative fsync counters. Times are in seconds, and include the wait for a thread."""

    def __init__(self, monotonic: Callable[[], float]) -> None:
        self._monotonic = monotonic
        self._started_at: dict[asyncio.Future[None], float] = {}
        """The start time of each sync in flight, oldest first."""
        self.ended = 0
        self.seconds = 0.0
        """Total time of the syncs that have ended."""

    def timed(self, sync: asyncio.Future[None]) -> asyncio.Future[None]:
        """Times a sync that has just begun, and returns it."""
        self._started_at[sync] = self._monotonic()
        sync.add_done_callback(self._on_done)
        return sync

    def _on_done(self, sync: asyncio.Future[None]) -> None:
        started_at = self._started_at.pop(sync)
        if not sync.cancelled():  # the disk may still be working on a cancelled sync
            self.ended += 1
            self.seconds += self._monotonic() - started_at

    @property
    def oldest_in_flight(self) -> float | None:
        """The age of the oldest sync in flight, or None if there is none."""
        started_at = next(iter(self._started_at.values()), None)
        return None if started_at is None else self._monotonic() - started_at
