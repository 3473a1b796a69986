"""Advances and stores the log start offset, and removes the segments below it from the log."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from sprawl.base.config.topics import Durability
from sprawl.base.runtime import FileSystem
from sprawl.base.runtime.interface import is_full
from sprawl.storage.files.log_start_file import record_start, save_tier_start
from sprawl.storage.files.segment import Segment
from sprawl.storage.log.bounds import RecordedBounds
from sprawl.storage.log.damage import LogDamage
from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.reading import LogFiles
from sprawl.storage.log.syncing import LogSync
from sprawl_protocol.errors import ApiError, ErrorCode

log_ = logging.getLogger(__name__)


class LogStart:
    __slots__ = ("_bounds", "_damage", "_flusher", "_log", "_log_files", "_state", "_store_task", "_sync")

    def __init__(
        self,
        log: LogCore,
        state: LogState,
        log_files: LogFiles,
        sync: LogSync,
        flusher: LogFlusher,
        bounds: RecordedBounds,
        damage: LogDamage,
    ) -> None:
        self._log = log
        self._flusher = flusher
        self._bounds = bounds
        self._damage = damage
        self._state = state
        self._log_files = log_files
        self._sync = sync
        self._store_task: asyncio.Task[OSError | None] | None = None

    def advance(self, offset: int) -> None:
        """Deletes the records below `offset`. `until_stored` waits until that is durable. Raises `ApiError`."""
        log = self._log
        if offset > log.log_start_offset:
            if log.truncating is not None:
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log} is being truncated")
            log.log_start_offset = offset
            log.epochs.truncate_start(offset)
            log.is_checkpoint_outdated = True
            log.owner.log_changed()

        task = self._store_task
        if log.stored_start_offset < log.log_start_offset and not log.closed and (task is None or task.done()):
            is_retry = task is not None and not task.cancelled() and task.result() is not None
            self._store_task = asyncio.create_task(self._store(is_retry=is_retry), name="store a log's start")

    async def until_stored(self) -> None:
        """Waits until the current log start offset would survive a restart. Raises `ApiError`."""
        log = self._log
        start = log.log_start_offset
        while log.stored_start_offset < min(start, log.log_start_offset):
            log.check_usable()
            self.advance(log.log_start_offset)
            store_task = self._store_task
            assert store_task is not None, "it has just begun, or runs"
            await asyncio.wait({store_task})
            if not store_task.cancelled() and (error := store_task.result()) is not None:
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log}: cannot store its new start offset: {error}")

    async def _store(self, *, is_retry: bool) -> OSError | None:
        """Stores the start offset, and returns the error if the write fails."""
        log = self._log
        while log.stored_start_offset < log.log_start_offset:
            async with self._state.lock:
                start = log.log_start_offset
                await self._sync_remaining_records()
                try:
                    await self._write(record_start, start)
                    await self._bounds.record_start(start, log.segments[0].base_offset)
                except OSError as error:
                    if not is_retry:
                        log_.error(
                            "%s: cannot store the new log start offset, so deleted records reappear after a restart: "
                            "%s",
                            log,
                            error,
                        )
                    return error

                log.stored_start_offset = start
            log.owner.log_changed()
        return None

    async def _sync_remaining_records(self) -> None:
        """Fsyncs the log if commits do not, because later records may replace the deleted ones, as a snapshot does.

        A power failure could otherwise lose both. A full disk is no error here, because the deletion frees space.
        """
        if self._flusher.durability in (Durability.DISK, Durability.MEMORY):
            self._flusher.write_pending()
            await self._sync.until_synced()

    async def _write(self, save: Callable[[FileSystem, str, int], None], start: int) -> None:
        """Writes the start offset, using the disk reserve if necessary because it frees space. Raises `OSError`."""
        log = self._log
        try:
            await self._state.disk.run(save, self._state.files, log.directory, start)
        except OSError as error:
            if not is_full(error) or not log.make_room():
                raise
            await self._state.disk.run(save, self._state.files, log.directory, start)

    async def drop_segments(self, count: int, *, tiered: bool = False) -> list[Segment]:
        """Removes the oldest `count` segments from the log, unless they change meanwhile. The caller deletes the files.

        With `tiered`, their records remain part of the log, in the cloud tier. Raises `ApiError`, `OSError`.
        """
        log = self._log
        if count >= len(log.segments):
            self._flusher.roll()
        expired = log.segments.all[: min(count, len(log.segments) - 1)]
        if not expired or log.truncating is not None:
            return []

        end = expired[-1].next_offset
        if not tiered and log.log_start_offset < expired[0].base_offset:
            self.advance(end)  # records in the tier are older than the segments, so they expire with them
            await self.until_stored()
        if not self._sync.is_synced_through(expired[-1]):
            await self._sync.until_synced()

        async with self._state.lock:
            if not self._may_drop(expired, end):
                return []
            if tiered:
                await self._write(save_tier_start, log.log_start_offset)
            elif end > log.log_start_offset:
                log.log_start_offset = end  # before the wait, so that no truncation goes below the recorded start
                log.epochs.truncate_start(end)

            await self._bounds.record_start(log.log_start_offset, end)
            if not tiered:
                log.stored_start_offset = max(log.stored_start_offset, end)
            if not self._may_drop(expired, end):
                return []
            log.segments.take_first(len(expired))
        log.is_checkpoint_outdated = True
        for segment in expired:
            log.index.forget_segment(segment.base_offset)
        self._log_files.invalidate_reads()
        log.tail.forget_before(end)
        if log.aborted.forget_before(end):
            log.index.forget_aborted_before(end)

        log.owner.log_changed()
        for segment in expired:
            if segment.base_offset in log.damaged_segments:
                await self._damage.mark_repaired(segment.base_offset)
        return expired

    def _may_drop(self, expired: list[Segment], end: int) -> bool:
        log = self._log
        is_unchanged = log.segments.has(expired) and expired[-1].next_offset == end
        return is_unchanged and log.may_replace(is_repair=True) and self._sync.is_synced_through(expired[-1])

    def close(self) -> None:
        if self._store_task is not None:
            self._store_task.cancel()
