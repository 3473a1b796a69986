"""Brings the files of one log to stable storage: one sync at a time, for everything written before it.

In: segments as they are written and rolled. Out: `stable_offset`, below which everything survives a power failure.
After a failed fsync, any unsynced data may be lost, so the log fails.

A new segment takes records at once. Its name becomes durable with the next sync, before any of its records.

Checksums do not cover offsets. So recovery believes offsets before a gap only if a later batch confirms them. Where a
gap lies before the last batch, a checkpoint confirms it, and the batch is stable only with that.

After `kill -9`, segments may have bytes that the former process did not sync. The first sync includes them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from sprawl.storage.files.segment import Segment
from sprawl.storage.log.log_state import LogState


class LogSync:
    def __init__(
        self,
        state: LogState,
        checkpoint_if_due: Callable[[], Callable[[], Awaitable[None]] | None],
        on_stable: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
    ) -> None:
        """`on_stable` is told the offset that was written when a successful sync began.

        `checkpoint_if_due` returns the work that stores a checkpoint of the present end, once everything before it is
        synced. It returns None if none is due.
        """
        self._state = state
        self._segments = segments = state.segments
        self._checkpoint_if_due = checkpoint_if_due
        self._on_stable = on_stable
        self._on_failure = on_failure
        unsynced = [segment for segment in segments if segment.synced < segment.size]
        self.stable_offset = unsynced[0].base_offset if unsynced else segments.active.next_offset
        self.records = 0
        """Written since the last sync began."""
        self._rolled = [segment for segment in unsynced if segment is not segments.active]
        """Closed segments, until they and the names of their successors are synced."""
        self._name_changes = 0
        """Changes of the directory that are not synced."""
        self._last_ms = state.clock.wall_ms()
        self._work: asyncio.Future[None] | None = None
        """The sync that is under way."""
        self._next: asyncio.Future[None] | None = None
        """Ends with the sync that begins after that one; None if no further sync is wanted."""
        self._is_closed = False

    @property
    def is_complete(self) -> bool:
        is_stable = self.stable_offset >= self._segments.active.next_offset
        return is_stable and not self._rolled and not self._name_changes

    def is_due(self, now_ms: int, flush_ms: int) -> bool:
        return now_ms - self._last_ms >= flush_ms and self.stable_offset < self._segments.active.next_offset

    def is_done_with(self, segment: Segment) -> bool:
        """Returns True if a segment is closed and stable, as are all earlier ones. No sync uses their files again."""
        return segment is not self._segments.active and all(segment is not rolled for rolled in self._rolled)

    def rolled(self, segment: Segment) -> None:
        """The segment was closed, and the next one created."""
        self._rolled.append(segment)
        self.names_changed()

    def names_changed(self) -> None:
        """A file of the log was created or removed."""
        self._name_changes += 1
        self.soon()

    def soon(self) -> asyncio.Future[None]:
        """Syncs everything written so far. The future ends when that is done or has failed, or the log is closed."""
        done = self._next
        if done is None:
            done = self._next = asyncio.get_running_loop().create_future()
            if self._work is None:
                self._go_on()
        return done

    async def until_synced(self) -> None:
        """Waits as the future of `soon`. Later writes do not prolong the wait."""
        await asyncio.shield(self.soon())

    def _go_on(self) -> None:
        """Begins the next sync, if one is wanted. Mostly that is one file, and needs no task: producers wait for it."""
        done, self._next = self._next, None
        if done is None:
            return
        if self.is_complete or self._is_closed:
            done.set_result(None)
            return
        active = self._segments.active
        end, size = active.next_offset, active.size
        self.records = 0
        store_checkpoint = self._checkpoint_if_due()
        try:
            if self._rolled or self._name_changes or store_checkpoint is not None or active.synced >= size:
                work = self._sync_all(self._rolled.copy(), self._name_changes, active, size, store_checkpoint)
                self._work = asyncio.ensure_future(work)
            else:
                self._work = asyncio.ensure_future(active.file.sync())
        except (OSError, ValueError) as error:
            self._fail(done, error)
            return
        self._work.add_done_callback(partial(self._synced, done, active, end, size))

    async def _sync_all(
        self,
        rolled: list[Segment],
        name_changes: int,
        active: Segment,
        size: int,
        store_checkpoint: Callable[[], Awaitable[None]] | None,
    ) -> None:
        """Syncs closed segments first, and stores the checkpoint of the end last. Raises `OSError`, `ValueError`."""
        for segment in rolled:
            if segment.synced < segment.size:
                await segment.file.sync()
                segment.synced = segment.size
        if name_changes:
            await self._state.sync_directory()
        if active.synced < size:
            await active.file.sync()
        if store_checkpoint is not None:
            await store_checkpoint()
        del self._rolled[: len(rolled)]
        self._name_changes -= name_changes

    def _synced(
        self, done: asyncio.Future[None], active: Segment, end: int, size: int, work: asyncio.Future[None]
    ) -> None:
        try:
            if work.cancelled():
                if self._is_closed:
                    done.set_result(None)
                else:
                    done.cancel()
            elif (error := work.exception()) is not None:
                self._fail(done, error)
            else:
                active.synced = max(active.synced, size)
                self.stable_offset = max(self.stable_offset, end)
                self._last_ms = self._state.clock.wall_ms()
                done.set_result(None)
                self._on_stable(end)
        finally:  # an error of `on_stable` is not one of the disk: later records must not wait for ever
            self._work = None
            self._go_on()

    def _fail(self, done: asyncio.Future[None], error: BaseException) -> None:
        """Ends all syncing, because a later sync may report success without writing anything."""
        self._is_closed = True
        done.set_result(None)
        self._on_failure(error)

    def cut(self, offset: int) -> None:
        """The log ends at `offset` now, all of it synced."""
        self.records = 0
        self.stable_offset = min(self.stable_offset, offset)

    def begin_anew(self, offset: int) -> None:
        """The log is empty, and begins at `offset`. Its former segments were synced."""
        self.records = 0
        self.stable_offset = offset

    def close(self) -> None:
        self._is_closed = True
        if self._work is not None:
            self._work.cancel()
