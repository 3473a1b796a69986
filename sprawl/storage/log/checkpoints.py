"""Stores how far a log is intact and committed, so that the next startup reads only later records."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.base.config.topics import Durability
from sprawl.storage.files.index import Change, Checkpoint
from sprawl.storage.log.flusher import LogFlusher
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.log_start import LogStart
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.writing import LogWriter

_INTERVAL_BYTES: Final = 16 * 1024 * 1024
"""Checkpoint interval in bytes, which limits what recovery must read after `kill -9` (10 ms per log)."""
_INTERVAL_BYTES_PER_PRODUCER: Final = 64 * 1024
"""Extends the interval for each producer, because a checkpoint contains every producer's state."""
_DEFERRAL_MIN_PRODUCERS: Final = 1000
_RECOVERY_BYTES_PER_PRODUCER: Final = 1024
"""Bytes that recovery reads in the time that it takes to checkpoint one producer (1 µs)."""


class LogCheckpoints:
    __slots__ = (
        "_flusher",
        "_is_requested",
        "_log",
        "_page_cache_id",
        "_start",
        "_stored_high_watermark",
        "_sync",
        "_writer",
    )

    def __init__(
        self,
        log: LogCore,
        sync: LogSync,
        writer: LogWriter,
        flusher: LogFlusher,
        start: LogStart,
        page_cache_id: str | None,
    ) -> None:
        """Creates the component. `page_cache_id` (see `LogIndex.mark_written`) is None without a boot ID."""
        self._log = log
        self._flusher = flusher
        self._start = start
        self._sync = sync
        self._writer = writer
        self._page_cache_id = page_cache_id
        self._is_requested = False
        """True if the next sync must store a checkpoint."""
        self._stored_high_watermark = 0

    @property
    def is_current(self) -> bool:
        """Returns True if `sync_and_store` has nothing to do."""
        log = self._log
        return (
            not log.is_checkpoint_outdated
            and log.index.has_checkpoint
            and log.stored_start_offset == log.log_start_offset
        )

    async def sync_and_store(self, *, may_wait: bool = False) -> None:
        """Fsyncs the log and stores a checkpoint, even while more records arrive. Raises `ApiError`.

        See `store` for `may_wait`.
        """
        self._is_requested = not (may_wait and self._may_defer())
        try:
            await self._flusher.make_stable()
        finally:
            self._is_requested = False

        self.store(may_wait=may_wait)
        await self._start.until_stored()

    def store(self, *, may_wait: bool = False) -> None:
        """Stores a checkpoint if the whole log is on stable storage, so that a restart reads only later records.

        With `may_wait`, a log with many producers skips it until recovery would take as long as the checkpoint does.
        """
        log = self._log
        if not log.is_steady() or not self._sync.is_complete:
            return

        self._writer.write_index()
        if log.index.broken:
            return

        checkpoint = self._checkpoint_at_end()
        if not log.index.has(checkpoint):
            if may_wait and self._may_defer():
                return
            log.index.checkpoint(checkpoint, log.producers.as_of(checkpoint.offset).dump(), log.aborted)
            self._writer.bytes_since_checkpoint = 0
        log.is_checkpoint_outdated = log.tail.unwritten_bytes > 0

    def _may_defer(self) -> bool:
        excess_producers = len(self._log.producers) - _DEFERRAL_MIN_PRODUCERS
        return self._writer.bytes_since_checkpoint < excess_producers * _RECOVERY_BYTES_PER_PRODUCER

    def checkpoint_callback_if_due(self) -> Callable[[], Awaitable[None]] | None:
        """Returns a callback that writes a checkpoint after the next fsync, if one is due.

        One is due after a gap, after many bytes, or for `sync_and_store`.
        """
        log = self._log
        after_gap = log.segments.active.ends_after_gap
        if not (after_gap or self._is_requested or self._is_interval_reached()):
            return None
        if log.truncating is not None and self._sync.stable_offset >= log.segments.active.next_offset:
            return None  # the truncation may have lowered the checkpoint already

        self._writer.write_index()
        self._writer.bytes_since_checkpoint = 0
        self._is_requested = False
        checkpoint = self._checkpoint_at_end()
        producers = log.producers.as_of(checkpoint.offset).dump()

        async def store() -> None:
            if not log.index.broken and (after_gap or log.damaged is None):
                log.index.checkpoint(checkpoint, producers, log.aborted)
                if after_gap:
                    await log.index.flush()

        return store

    def mark_written_if_due(self) -> None:
        """Records how far the log is written, so that startup after `kill -9` has little to read."""
        log = self._log
        if self._page_cache_id is None or log.config.durability is Durability.FSYNC or not self._is_interval_reached():
            return

        if log.failed is None and log.damaged is None and not log.segments.active.ends_after_gap:
            self._writer.write_index()
            checkpoint = self._checkpoint_at_end()
            log.index.mark_written(checkpoint, log.producers.as_of(checkpoint.offset).dump(), self._page_cache_id)
            self._writer.bytes_since_checkpoint = 0

    def _is_interval_reached(self) -> bool:
        interval = _INTERVAL_BYTES + len(self._log.producers) * _INTERVAL_BYTES_PER_PRODUCER
        return self._writer.bytes_since_checkpoint >= interval

    def _checkpoint_at_end(self) -> Checkpoint:
        active = self._log.segments.active
        return Checkpoint(
            active.next_offset,
            active.base_offset,
            active.size,
            active.max_timestamp,
            active.max_timestamp_base,
            self._log.epochs.before(active.next_offset),
        )

    @property
    def clean_end(self) -> int | None:
        """Returns the log end if its files and index entries are complete and on stable storage."""
        log = self._log
        active = log.segments.active
        is_unclean = not log.is_steady() or self._flusher.was_full
        if is_unclean or log.tail.unwritten_bytes or not self._sync.is_complete or active.synced < active.size:
            return None
        return active.next_offset if log.index.has(self._checkpoint_at_end()) else None

    def restore_high_watermark(self, offset: int, epoch: int) -> None:
        """Restores the stored high watermark, unless the records below it are no longer the committed ones."""
        log = self._log
        offset = min(offset, log.log_end_offset)
        if log.config.durability is not Durability.STORE and log.epochs.epoch_of(offset - 1) == epoch >= 0:
            log.high_watermark = offset

    def high_watermark_changes(self) -> list[Change]:
        """Returns the index changes that store the high watermark, for the caller to write."""
        log = self._log
        if log.high_watermark == self._stored_high_watermark or log.closed:
            return []
        self._stored_high_watermark = log.high_watermark
        return [log.index.committed(log.high_watermark, log.epochs.epoch_of(log.high_watermark - 1))]
