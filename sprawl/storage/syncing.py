"""Brings the segment files of one log to stable storage: one fdatasync at a time, for everything written before it.

In: segments as they are written and rolled. Out: `stable_offset`, below which everything survives a power failure.
After a failed fsync, any unsynced data may be lost, so the log fails.

Checksums do not cover offsets. So recovery believes offsets before a gap only if a later batch confirms them. Where a
gap lies before the last batch, a checkpoint confirms it, and the batch is stable only with that.

After `kill -9`, segments may have bytes that the former process did not sync. The first sync includes them.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable
from functools import partial

from sprawl.runtime import Clock
from sprawl.storage.segment import Segment
from sprawl.storage.segments import Segments


class LogSync:
    def __init__(
        self,
        segments: Segments,
        clock: Clock,
        checkpoint_if_due: Callable[[], Callable[[], Awaitable[None]] | None],
        on_stable: Callable[[int], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        """`on_stable` is told the offset that was written when a successful sync began.

        `checkpoint_if_due` returns the work that stores a checkpoint of the present end, once everything before it is
        synced. It returns None if none is due.
        """
        self._segments = segments
        self._clock = clock
        self._checkpoint_if_due = checkpoint_if_due
        self._on_stable = on_stable
        self._on_failure = on_failure
        unsynced = [segment for segment in segments if segment.synced < segment.size]
        self.stable_offset = unsynced[0].base_offset if unsynced else segments.active.next_offset
        self.records = 0
        """Written since the last sync."""
        self._rolled = [segment for segment in unsynced if segment is not segments.active]
        """Closed segments that are not synced to their ends."""
        self._last_ms = clock.wall_ms()
        self._done: asyncio.Future[None] | None = None
        """Ends with the sync that is under way."""
        self._work: asyncio.Future[None] | None = None

    @property
    def is_complete(self) -> bool:
        return self.stable_offset >= self._segments.active.next_offset and not self._rolled

    def is_due(self, now_ms: int, flush_ms: int) -> bool:
        return now_ms - self._last_ms >= flush_ms and self.stable_offset < self._segments.active.next_offset

    def rolled(self, segment: Segment) -> None:
        """The segment was closed."""
        self._rolled.append(segment)
        self.soon()

    def soon(self) -> asyncio.Future[None]:
        """Syncs everything written so far. The future ends when that is done, or has failed."""
        done = self._done
        if done is None or done.done():
            done = self._done = asyncio.get_running_loop().create_future()
            self._go_on(done)
        return done

    async def one_more(self) -> None:
        """Waits for the next step of `soon`, whose future does not end as long as new records are written."""
        done = self.soon()
        if not done.done():
            assert self._work is not None, "a sync is under way"
            await asyncio.wait({done, self._work}, return_when=asyncio.FIRST_COMPLETED)
            await sleep(0)  # `_synced` comes first, also if the work had ended before this call

    async def idle(self) -> None:
        """Wait for the sync that is under way."""
        if self._done is not None and not self._done.done():
            await asyncio.shield(self._done)

    def _go_on(self, done: asyncio.Future[None]) -> None:
        """Syncs what was written by now. Mostly that is one file, and needs no task: producers wait for it."""
        if self.is_complete:
            done.set_result(None)
            return
        active = self._segments.active
        end, size = active.next_offset, active.size
        store_checkpoint = self._checkpoint_if_due()
        try:
            if self._rolled or store_checkpoint is not None or active.synced >= size:
                self._work = asyncio.ensure_future(self._sync_all(active, size, store_checkpoint))
            else:
                self._work = asyncio.ensure_future(active.file.sync())
        except (OSError, ValueError) as error:
            done.set_result(None)
            self._on_failure(error)
            return
        self._work.add_done_callback(partial(self._synced, done, active, end, size))

    async def _sync_all(
        self, active: Segment, size: int, store_checkpoint: Callable[[], Awaitable[None]] | None
    ) -> None:
        """Syncs closed segments first, and stores the checkpoint of the end last. Raises `OSError`, `ValueError`."""
        rolled, self._rolled = self._rolled, []
        for segment in rolled:
            if self._is_here(segment):
                await segment.file.sync()
                segment.synced = segment.size
        if active.synced < size:
            await active.file.sync()
        if store_checkpoint is not None:
            await store_checkpoint()

    def _synced(
        self, done: asyncio.Future[None], active: Segment, end: int, size: int, work: asyncio.Future[None]
    ) -> None:
        if done.done():  # the log was closed
            return
        error = work.exception()
        if error is not None:
            if isinstance(error, OSError | ValueError):
                done.set_result(None)
                self._on_failure(error)
            else:
                done.set_exception(error)
            return
        active.synced = max(active.synced, size)
        self.stable_offset = max(self.stable_offset, end)
        self.records = 0
        self._last_ms = self._clock.wall_ms()
        try:
            self._on_stable(end)
        finally:  # an error there is not one of the disk: later records must not wait for ever
            if not done.done():
                self._go_on(done)

    def _is_here(self, segment: Segment) -> bool:
        """Returns False if the segment was deleted, and its file perhaps closed."""
        return self._segments[self._segments.holding(segment.base_offset)] is segment

    def cut(self, offset: int) -> None:
        """The log ends at `offset` now, all of it synced."""
        self.records = 0
        self.stable_offset = min(self.stable_offset, offset)

    def begin_anew(self, offset: int) -> None:
        """The log is empty, and begins at `offset`."""
        self.records = 0
        self.stable_offset = offset
        self._rolled.clear()

    def close(self) -> None:
        for running in (self._done, self._work):
            if running is not None:
                running.cancel()
