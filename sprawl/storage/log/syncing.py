"""Fsyncs one log's files, with one fsync at a time that covers everything written before it.

It maintains `stable_offset`, below which everything survives a power failure. After a failed fsync, any unsynced data
may be lost, so the log fails.

A new segment accepts records immediately. Its directory entry becomes durable with the next fsync, before any of its
records.

Checksums do not cover offsets, so recovery accepts the offsets around a gap only if a later batch confirms them. If the
last batch follows a gap, a checkpoint confirms it instead, and the batch is stable only once that is stored.

After `kill -9`, segments may contain bytes that the previous process did not fsync. The first fsync includes them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial

from sprawl.base.runtime.tasks import shielded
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
        """Finds the segments that still need an fsync.

        `on_stable` receives the offset that had been written when a successful fsync started.

        `checkpoint_if_due` returns None, or a callback that stores a checkpoint of the current end once everything
        before it is fsynced.
        """
        self._state = state
        segments = state.segments
        self._segments = segments
        self._checkpoint_if_due = checkpoint_if_due
        self._on_stable = on_stable
        self._on_failure = on_failure

        unsynced = [segment for segment in segments if segment.synced < segment.size]
        self.stable_offset = unsynced[0].base_offset if unsynced else segments.active.next_offset
        self.records = 0
        """Number of records written since the last fsync started."""
        self._rolled = [segment for segment in unsynced if segment is not segments.active]
        """Closed segments whose data, or whose successor's directory entry, still needs an fsync."""
        self._directory_changes = 0
        """Number of directory changes that still need an fsync."""
        self._last_sync_ms = state.clock.wall_ms()
        self._current_sync: asyncio.Future[None] | None = None
        """The fsync in progress."""
        self._next_sync: asyncio.Future[None] | None = None
        """Completes with the fsync after the current one; None if none has been requested."""
        self._is_closed = False

    @property
    def is_complete(self) -> bool:
        is_stable = self.stable_offset >= self._segments.active.next_offset
        return is_stable and not self._rolled and not self._directory_changes

    @property
    def is_running(self) -> bool:
        return self._current_sync is not None

    def is_due(self, now_ms: int, flush_ms: int) -> bool:
        return now_ms - self._last_sync_ms >= flush_ms and self.stable_offset < self._segments.active.next_offset

    def is_synced_through(self, segment: Segment) -> bool:
        """Returns True if a segment and all earlier ones are closed and stable, so that no fsync needs them."""
        return segment is not self._segments.active and all(segment is not rolled for rolled in self._rolled)

    def rolled(self, segment: Segment) -> None:
        """Records that the segment was closed, and the next one created."""
        self._rolled.append(segment)
        self.directory_changed()

    def directory_changed(self) -> None:
        """Records that one of the log's files was created or removed."""
        self._directory_changes += 1
        self.request_sync()

    def request_sync(self) -> asyncio.Future[None]:
        """Fsyncs everything written so far. The future completes on success, on failure, or when the log is closed."""
        done = self._next_sync
        if done is None:
            done = asyncio.get_running_loop().create_future()
            self._next_sync = done
            if self._current_sync is None:
                self._start_next()
        return done

    async def until_synced(self) -> None:
        """Waits for an fsync of everything written so far. Later writes do not extend the wait."""
        await shielded(self.request_sync())

    def _start_next(self) -> None:
        """Starts the next fsync, if one is wanted.

        The usual single file needs no task, which saves producer latency.
        """
        done = self._next_sync
        self._next_sync = None
        if done is None:
            return
        if self.is_complete or self._is_closed:
            done.set_result(None)
            return

        active = self._segments.active
        end = active.next_offset
        size = active.size
        self.records = 0
        store_checkpoint = self._checkpoint_if_due()

        try:
            if self._rolled or self._directory_changes or store_checkpoint is not None or active.synced >= size:
                sync = self._sync_all(self._rolled.copy(), self._directory_changes, active, size, store_checkpoint)
                self._current_sync = asyncio.ensure_future(sync)
            else:
                self._current_sync = asyncio.ensure_future(active.file.sync())
        except (OSError, ValueError) as error:
            self._fail(done, error)
            return
        self._current_sync.add_done_callback(partial(self._on_synced, done, active, end, size))

    async def _sync_all(
        self,
        rolled: list[Segment],
        directory_changes: int,
        active: Segment,
        size: int,
        store_checkpoint: Callable[[], Awaitable[None]] | None,
    ) -> None:
        """Fsyncs closed segments first, and stores the checkpoint last. Raises `OSError`, `ValueError`."""
        for segment in rolled:
            if segment.synced < segment.size:
                await segment.file.sync()
                segment.synced = segment.size

        if directory_changes:
            await self._state.sync_directory()
        if active.synced < size:
            await active.file.sync()
        if store_checkpoint is not None:
            await store_checkpoint()

        del self._rolled[: len(rolled)]
        self._directory_changes -= directory_changes

    def _on_synced(
        self, done: asyncio.Future[None], active: Segment, end: int, size: int, sync: asyncio.Future[None]
    ) -> None:
        try:
            if sync.cancelled():
                if self._is_closed:
                    done.set_result(None)
                else:
                    done.cancel()
            elif (error := sync.exception()) is not None:
                self._fail(done, error)
            else:
                active.synced = max(active.synced, size)
                self.stable_offset = max(self.stable_offset, end)
                self._last_sync_ms = self._state.clock.wall_ms()
                done.set_result(None)
                self._on_stable(end)
        finally:  # an error in `on_stable` is not a disk error, and must not block later records forever
            self._current_sync = None
            self._start_next()

    def _fail(self, done: asyncio.Future[None], error: BaseException) -> None:
        """Stops all syncing, because a later fsync may report success without writing anything."""
        self._is_closed = True
        done.set_result(None)
        self._on_failure(error)

    def truncated(self, offset: int) -> None:
        """Records that the log was truncated to `offset`, and is fully synced."""
        self.records = 0
        self.stable_offset = min(self.stable_offset, offset)

    def reset(self, offset: int) -> None:
        """Records that the log is empty and starts at `offset`. Its former segments were synced."""
        self.records = 0
        self.stable_offset = offset

    def close(self) -> None:
        self._is_closed = True
        if self._current_sync is not None:
            self._current_sync.cancel()
