"""The periodic work on a broker's open logs.

It applies retention, rolls old segments, runs due fsyncs, rebuilds lost index entries, and stores checkpoints, high
watermarks and log bounds. While disk space is low, retention runs every few seconds.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final

from sprawl.base.config.topics import FOREVER
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.storage.cleanup.faults import confined_to
from sprawl.storage.cleanup.log_retention import LogRetention
from sprawl.storage.files.index import IndexStore
from sprawl.storage.files.log_bounds import BoundsFile
from sprawl.storage.files.volume import Volume
from sprawl.storage.log.log import Log
from sprawl.storage.log.write_ahead import SYNCS_AT_STOP
from sprawl_protocol.errors import ApiError

log_ = logging.getLogger(__name__)

_TICK_SECONDS: Final = 1.0
_SLOW_TICK_SECONDS: Final = 30.0
"""Interval between scans of all logs. With 10,000 logs, a scan takes tens of milliseconds."""
_CHECKPOINT_SECONDS: Final = 30.0
_CHECKPOINT_CONCURRENCY: Final = 16
_CHEAP_CHECKPOINT_PRODUCERS: Final = 100
"""Logs with more producers are checkpointed one at a time, because each producer takes 1 µs of the event loop."""
_HIGH_WATERMARK_SECONDS: Final = 5.0
"""Interval for storing high watermarks and log ends, like Kafka's `replica.high.watermark.checkpoint.interval.ms`."""
_URGENT_RETENTION_SECONDS: Final = 2.0
"""Interval between retention checks while disk space is low."""
_YIELD_SECONDS: Final = 0.005
"""Time after which the maintenance of logs lets other tasks run."""
_FIRST_RETENTION_SECONDS: Final = 30.0
"""Time before the first deletion, so that an operator can correct wrong settings. Kafka waits as long."""


class LogMaintenance:
    def __init__(
        self,
        clock: Clock,
        open_logs: Callable[[], list[Log]],
        *,
        store: IndexStore,
        bounds: BoundsFile,
        volume: Volume,
        retention: LogRetention,
        retention_seconds: float,
        low_space: asyncio.Event,
        check_free_space: Callable[[], Awaitable[None]],
    ) -> None:
        """`check_free_space` runs every tick, and sets or clears `low_space`."""
        self._clock = clock
        self._open_logs = open_logs
        self._store = store
        self._bounds = bounds
        self._volume = volume
        self._retention = retention
        self._retention_seconds = retention_seconds
        self._low_space = low_space
        self._check_free_space = check_free_space
        self._fast_tick_logs: dict[Log, None] = {}
        """Logs to check at the next tick: those with `TopicConfig.has_short_ages`, or with new settings."""
        self._unindexed: asyncio.Queue[Log] = asyncio.Queue()

    def check_at_next_tick(self, log: Log) -> None:
        """Applies a log's age limits within a second, instead of at the next scan of all logs."""
        self._fast_tick_logs[log] = None

    def reindex_later(self, log: Log) -> None:
        """Queues an open log whose index entries were lost."""
        self._unindexed.put_nowait(log)

    async def run(self) -> None:
        """Runs until it is canceled. Retention and checkpoints wait for the disk, so each has its own task."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._tick_loop(), name="storage ticks")
            group.create_task(self._retention_loop(), name="retention")
            group.create_task(self._checkpoint_loop(), name="checkpoints")
            group.create_task(self._bounds_loop(), name="log bounds")
            group.create_task(self._reindex_loop(), name="rebuild the index")

    async def checkpoint(self, *, in_background: bool = False) -> None:
        """Fsyncs all logs and writes their checkpoints, so that a restart has little to read.

        With `in_background`, it yields to acknowledgments (`files/volume.py`).
        """

        async def store(log: Log) -> None:
            try:
                await log.checkpoints.sync_and_store(may_wait=in_background)
            except (ApiError, OSError) as error:
                if not log.closed:  # or else it was deleted meanwhile
                    log_.error("%s: cannot write a checkpoint, so the next start takes longer: %s", log, error)

        async def store_in_background(log: Log) -> None:
            async with self._volume.background(log.flusher.unsynced_bytes):
                if not log.closed:
                    with confined_to(log, "checkpointing"):
                        await store(log)

        due = [log async for log in self._iterate_logs() if log.failed is None and not log.checkpoints.is_current]
        if in_background:
            cheap = [log for log in due if len(log.producers) <= _CHEAP_CHECKPOINT_PRODUCERS]
            costly = [log for log in due if len(log.producers) > _CHEAP_CHECKPOINT_PRODUCERS]
            await for_each_concurrently(cheap, store_in_background, min(len(cheap), _CHECKPOINT_CONCURRENCY))
            async for log in self._iterate_logs(costly):
                await store_in_background(log)
        else:
            await for_each_concurrently(due, store, SYNCS_AT_STOP)

        await self._store_high_watermarks()
        await self._store.flush()
        await self.store_bounds()

    async def store_bounds(self) -> None:
        try:
            await self._bounds.store()
        except OSError as error:
            log_.error("cannot store the log bounds, so a loss of the newest records may go undetected: %s", error)

    async def _bounds_loop(self) -> None:
        """Stores new logs within a tick, and the log ends that `_store_high_watermarks` has observed."""
        while True:
            await sleep(_TICK_SECONDS)
            await self.store_bounds()

    async def _reindex_loop(self) -> None:
        while True:
            log = await self._unindexed.get()
            try:
                await log.replacement.reindex()
            except (OSError, ValueError) as error:
                if not log.closed:
                    log_.error("%s: cannot index it, so lookups take longer until the next start: %s", log, error)

    async def _tick_loop(self) -> None:
        clock = self._clock
        next_slow_tick = 0.0
        next_high_watermarks = 0.0
        while True:
            await sleep(_TICK_SECONDS)
            try:
                await self._check_free_space()
            except OSError as error:
                log_.error("log index: cannot open it, retrying: %s", error)

            now_ms = clock.wall_ms()
            now = clock.monotonic()
            due = list(self._fast_tick_logs)
            self._fast_tick_logs = {log: None for log in due if log.config.has_short_ages and not log.closed}
            if now >= next_slow_tick:
                next_slow_tick = now + _SLOW_TICK_SECONDS
                due = self._open_logs()
            async for log in self._iterate_logs(due):
                with confined_to(log, "segment rolling"):
                    self._tick(log, now_ms)

            if now >= next_high_watermarks:
                next_high_watermarks = now + _HIGH_WATERMARK_SECONDS
                await self._store_high_watermarks()

    async def _store_high_watermarks(self) -> None:
        logs = self._open_logs()
        for first in range(0, len(logs), ITEMS_PER_ITERATION):
            chunk = logs[first : first + ITEMS_PER_ITERATION]
            changes = [change for log in chunk for change in log.checkpoints.high_watermark_changes()]
            if changes:
                self._store.write(changes)
            for log in chunk:
                log.bounds.observe()
            await sleep(0)
        self._bounds.check_files()

    async def _retention_loop(self) -> None:
        clock = self._clock
        first = clock.monotonic() + min(_FIRST_RETENTION_SECONDS, self._retention_seconds)
        next_retention = first
        next_urgent = 0.0
        while True:
            await sleep(_TICK_SECONDS)
            now = clock.monotonic()
            if now >= next_retention:
                next_retention = now + self._retention_seconds
                self._retention.forget_all_but(self._open_logs())
            elif self._low_space.is_set() and now >= next_urgent:
                next_urgent = now + _URGENT_RETENTION_SECONDS
            else:
                continue

            async for log in self._iterate_logs():
                with confined_to(log, "retention"):
                    if now >= first:
                        await self._retention.apply(log, clock.expiry_ms())
                    else:
                        await self._retention.drop_below_start(log)

    async def _checkpoint_loop(self) -> None:
        clock = self._clock
        started_at = clock.monotonic()
        while True:
            await sleep(max(started_at + _CHECKPOINT_SECONDS - clock.monotonic(), _TICK_SECONDS))
            started_at = clock.monotonic()
            await self.checkpoint(in_background=True)

    async def _iterate_logs(self, logs: list[Log] | None = None) -> AsyncIterator[Log]:
        """Iterates over the logs, yielding to the event loop in between, because there may be thousands."""
        clock = self._clock
        started_at = clock.monotonic()
        for log in self._open_logs() if logs is None else logs:
            if log.closed:
                continue  # meanwhile
            yield log
            if clock.monotonic() - started_at > _YIELD_SECONDS:
                await sleep(0)
                started_at = clock.monotonic()

    def _tick(self, log: Log, now_ms: int) -> None:
        if log.config.flush_ms < FOREVER:
            log.flusher.sync_if_due(now_ms)
        if log.segments.is_old(log.config, 0, now_ms) and log.damaged is None and log.failed is None:
            try:
                log.roll()
            except (ApiError, OSError) as error:
                log_.error("%s: %s", log, error)
