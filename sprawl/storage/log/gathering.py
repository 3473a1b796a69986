"""Avoids writing medium-sized batches twice while the volume is saturated.

A batch in the write-ahead log reaches the disk again in its segment, which halves a volume's throughput. Once that
limit is reached, batches of 8 KiB or more wait in memory until their log has enough bytes for an fsync of its own. They
wait at most 50 ms, less than the queue of a saturated volume, and only while batches arrive or fsyncs run.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

from sprawl.storage.files.volume import Volume
from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.writing import LARGE_RUN

MEDIUM_BATCH: Final = 8 * 1024
_MIN_DIRECT_BYTES: Final = 24 * 1024
"""Smallest write that bypasses the WAL.

A direct write costs a request and rewrites a partial page, so a second copy is cheaper below this size.
"""
_MIN_DIRECT_RATIO: Final = 4
_MAX_WAIT_SECONDS: Final = 0.05
_POLL_SECONDS: Final = 0.003
_REVIEW_SECONDS: Final = 1.0
_RETRY_SECONDS: Final = 5.0
_TRIAL_SECONDS: Final = 0.5
_MIN_PERIOD_SECONDS: Final = 3.0
_MAX_PERIOD_SECONDS: Final = 60.0
"""Longest period of gathering.

Gathering relieves the volume, so only a trial without it shows whether it is still needed. A single stall also looks
like congestion, so the first period is short, and doubles whenever congestion returns within this time.
"""


class GatheringPolicy:
    """Starts gathering on a saturated volume, and stops if over a fifth of the bytes still need the write-ahead log."""

    def __init__(self) -> None:
        self._active_until = -inf
        self._retry_at = -inf
        self._period = _MIN_PERIOD_SECONDS
        self._review_at = inf
        self._direct_bytes = 0
        self._logged_bytes = 0

    def is_active(self, now: float) -> bool:
        return now < self._active_until

    def record_congestion(self, now: float) -> None:
        if now >= self._retry_at:
            is_lasting = now < self._active_until + _MAX_PERIOD_SECONDS
            self._period = min(2 * self._period, _MAX_PERIOD_SECONDS) if is_lasting else _MIN_PERIOD_SECONDS
            self._active_until = now + self._period
            self._retry_at = self._active_until + _TRIAL_SECONDS
            self._review_at = now + _REVIEW_SECONDS
            self._direct_bytes = 0
            self._logged_bytes = 0

    def record_round(self, direct_bytes: int, logged_bytes: int, now: float) -> None:
        self._direct_bytes += direct_bytes
        self._logged_bytes += logged_bytes
        if now >= self._review_at:
            if self._direct_bytes < _MIN_DIRECT_RATIO * self._logged_bytes:
                self._active_until = now
                self._retry_at = now + _RETRY_SECONDS
            self._review_at = now + _REVIEW_SECONDS
            self._direct_bytes = 0
            self._logged_bytes = 0


class Gathering:
    def __init__(
        self, volume: Volume, monotonic: Callable[[], float], write_ahead: Callable[[LogFlusher], None]
    ) -> None:
        """Creates an empty queue. `write_ahead` receives the logs with too few bytes for a direct write."""
        self._volume = volume
        self._now = monotonic
        self._write_ahead = write_ahead
        self._policy = GatheringPolicy()
        self._checked_at = -inf
        self._logs: list[LogFlusher] = []

    def take(self, flusher: LogFlusher) -> bool:
        """Offers a log with a new medium-sized batch. Returns False if the batch should be written now."""
        now = self._now()
        if not self._policy.is_active(now):
            if now - self._checked_at > _MAX_WAIT_SECONDS:
                self._checked_at = now
                if self._volume.is_congested:
                    self._policy.record_congestion(now)
            return False

        if not self._logs:
            asyncio.get_running_loop().call_later(_POLL_SECONDS, self._poll, 0, now + _MAX_WAIT_SECONDS)
        self._logs.append(flusher)
        return True

    def _poll(self, previous_size: int, deadline: float) -> None:
        loop = asyncio.get_running_loop()
        now = self._now()
        logs = self._logs
        is_busy = sum([flusher.unlogged_bytes for flusher in logs]) != previous_size or any(map(_is_syncing, logs))
        may_wait = is_busy and now < deadline

        self._logs = []
        direct_bytes = 0
        logged_bytes = 0
        waiting_bytes = 0
        for flusher in logs:
            size = flusher.unlogged_bytes
            if may_wait and size < LARGE_RUN:
                waiting_bytes += size
                self._logs.append(flusher)
            elif size >= _MIN_DIRECT_BYTES:
                direct_bytes += size
                loop.call_soon(flusher.write_scheduled)
            else:
                logged_bytes += size
                self._write_ahead(flusher)

        self._policy.record_round(direct_bytes, logged_bytes, now)
        if self._logs:
            loop.call_later(_POLL_SECONDS, self._poll, waiting_bytes, deadline)


def _is_syncing(flusher: LogFlusher) -> bool:
    return flusher.log.durable_offset < flusher.log.tail.logged_offset
