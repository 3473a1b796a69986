"""Moves a log's appended batches from its tail to files, and decides when they are durable.

Batches reach a file by the end of the event loop iteration. Small ones are *logged*: they go to the broker's
write-ahead log (`write_ahead.py`), and to their segment within a second. Large ones go straight to their segment
(`writing.py`), which is then fsynced separately (`syncing.py`).

The topic's `sprawl.durability` defines when batches are durable. With `disk` it is once they are in a file, and with
`fsync` once they and all earlier ones are on stable storage. With `memory` it is immediately, and they are written once
enough have accumulated or their memory is needed. Records of diskless topics are durable once they are in the object
store, which the journal reports through `stored`.

On a full disk, the log rejects appends, rolls back the records that it could not write, and resumes automatically once
there is space. After a failed fsync, the log fails permanently, because it is unknown which records are on stable
storage.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final, Protocol

from sprawl.base.config.topics import FOREVER, Durability, TopicConfig
from sprawl.base.runtime.interface import is_full
from sprawl.storage.files.volume import SLICE_BYTES, Volume
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.tail import MemoryBudget
from sprawl.storage.log.writing import LARGE_RUN, LogWriter
from sprawl.storage.wal.write_ahead_frames import LoggedBatches
from sprawl_protocol.errors import ApiError, ErrorCode

log_ = logging.getLogger(__name__)

DISK_FULL: Final = "the disk is full: delete records or add disk space; the broker then accepts records again"
_METADATA_TOPIC: Final = "__cluster_metadata"
_FSYNC_INDEPENDENT: Final = (Durability.MEMORY, Durability.STORE)
"""Durability levels at which an fsync does not advance the durable offset."""
_MEMORY_FLUSH_BYTES: Final = 4 * 1024 * 1024
"""Bytes that a log with `memory` durability buffers before it writes them."""


def _may_use_wal(topic: str, config: TopicConfig) -> bool:
    """Returns True if the log's batches may go to the write-ahead log.

    The metadata log fsyncs separately, so that the quorum never waits behind user records. So does a topic whose
    `flush.*` settings require segment fsyncs.
    """
    if topic == _METADATA_TOPIC:
        return False
    if config.durability is Durability.DISK:
        return config.flush_ms == config.flush_messages == FOREVER
    return config.durability is Durability.FSYNC


class FlusherQueue(Protocol):
    """The write-ahead log, as a flusher uses it."""

    @property
    def is_open(self) -> bool: ...

    def add(self, flusher: LogFlusher, batch_size: int) -> None: ...


class LogFlusher:
    def __init__(
        self,
        log: LogCore,
        writer: LogWriter,
        sync: LogSync,
        write_ahead: FlusherQueue,
        budget: MemoryBudget,
        on_written: Callable[[], None],
        restore_directory: Callable[[], bool],
    ) -> None:
        self.log = log
        self.durability = log.config.durability
        self.unstored: Callable[[], None] = lambda: None
        """A callback that requests the upload of newly written records.

        `stored` reports that the upload is complete.
        """
        self.was_full = False
        """True if the disk has been full since the log was opened.

        Bytes that were rolled back then may reappear after a power failure.
        """
        self.writes_directly = False
        """True if the next batches must go straight to their segment, because earlier ones need its sync."""
        self.is_catching_up = False
        """True if no producer waits for the latest batches, because the replica is outside the ISR. The fetcher sets
        it, and the next write resets it."""

        self._tail = log.tail
        self._volume: Volume = log.volume
        self._is_sync_queued = False
        """True while an fsync of the segments is queued as background work."""
        self._writer = writer
        self._sync = sync
        self._write_ahead = write_ahead
        self._budget = budget
        self._on_written = on_written
        self._restore_directory = restore_directory
        self._may_use_wal = _may_use_wal(log.topic, log.config)
        self._is_scheduled = False
        self._wal_durable_offset = 0
        """End offset of the records that the write-ahead log has made durable, at the topic's durability level."""
        self._direct_offset = 0
        """End offset of the records that need a segment fsync. Later records in the WAL wait for it too."""
        self._inherited_end = log.log_end_offset
        """End offset of the records that may have become durable under another setting."""
        self._hit_disk_full = False
        """True if the last write failed because the disk was full."""

    @property
    def unlogged_bytes(self) -> int:
        """Size of the batches that are in no file yet."""
        return self._tail.unwritten_bytes - self._tail.logged_bytes

    @property
    def unsynced_bytes(self) -> int:
        """Approximate size of what `sync_logged` must write to the disk."""
        active = self.log.segments.active
        return active.size - active.synced + self._tail.logged_bytes

    @property
    def synced_offset(self) -> int:
        """End offset of the records that survive a power failure, in the segments or in the write-ahead log."""
        stable = self._sync.stable_offset
        is_durable_synced = self.durability is Durability.FSYNC and stable >= self._inherited_end
        return self.log.durable_offset if is_durable_synced else stable

    def schedule(self, batch_size: int) -> None:
        """Schedules one write, to the WAL or the segment, for all batches of this event loop iteration."""
        if self._is_scheduled:
            return
        self._is_scheduled = True
        if self._may_use_wal and batch_size < LARGE_RUN and self.log.generation.key is not None:
            self._write_ahead.add(self, batch_size)
        else:
            asyncio.get_running_loop().call_soon(self.write_scheduled)

    def config_changed(self) -> None:
        config = self.log.config
        if config.durability is not self.durability:
            self.writes_directly = True
            self._inherited_end = self.log.log_end_offset
        self.durability = config.durability
        self._may_use_wal = _may_use_wal(self.log.topic, config)
        if self._tail.unwritten_bytes and self.durability is not Durability.MEMORY:
            self.write_pending()

    def truncated(self) -> None:
        self._wal_durable_offset = 0
        self._direct_offset = 0

    # -- through the write-ahead log --------------------------------------------------------------------------

    def new_entry(self, durability: Durability) -> LoggedBatches | None:
        """Returns a WAL entry with the new batches, or None if `write_scheduled` must write them to the segments."""
        log = self.log
        key = log.generation.key
        if key is None or self.writes_directly or self.durability is not durability or not log.is_steady():
            return None
        return self._writer.new_entry(key, log.rules, log.log_end_offset)

    def entry_written(self) -> None:
        """Marks the batches of `new_entry` as logged."""
        log = self.log
        tail = self._tail
        self._is_scheduled = False
        self.is_catching_up = False
        log.generation.has_entries = True

        if not tail.logged_bytes:
            self._volume.prepare_append(log.segments.active.file)
        tail.logged_bytes = tail.unwritten_bytes
        tail.logged_offset = log.log_end_offset

    def announce_entry(self) -> None:
        """Notifies the owner of the logged batches. This is a separate step, so that it does not delay the fsync."""
        if self.durability is Durability.DISK:
            self._advance_from_wal(self._tail.logged_offset)
        else:
            self.log.owner.log_written()

        if self._tail.logged_bytes >= LARGE_RUN:
            self.write_logged()
        if self.unsynced_bytes >= SLICE_BYTES and not self._sync.is_running:
            self._sync_in_background()  # so that the end of the WAL segment needs no long fsync

    def _sync_in_background(self) -> None:
        if not self._is_sync_queued:
            self._is_sync_queued = True
            self._volume.sync_in_background(self.unsynced_bytes, self._begin_background_sync)

    def _begin_background_sync(self) -> asyncio.Future[None]:
        self._is_sync_queued = False
        return self._sync.request_sync()

    def entry_synced(self, key: bytes, offset: int) -> None:
        """Advances the durable offset after the fsync of a WAL entry that ends at `offset`.

        Entries with a voided key are already in the segments.
        """
        if key is self.log.generation.key:
            self._advance_from_wal(offset)

    def _advance_from_wal(self, offset: int) -> None:
        self._wal_durable_offset = offset
        log = self.log
        if offset > log.durable_offset and self._sync.stable_offset >= self._direct_offset:
            log.mark_durable(offset)
            log.owner.log_advanced()

    async def sync_logged(self) -> None:
        """Returns once all records logged so far are in fsynced segments. Raises `ApiError`."""
        end = self._tail.logged_offset
        self.write_logged()
        while self._sync.stable_offset < min(end, self._tail.logged_offset):
            self.log.check_usable()
            if self._tail.written_offset < min(end, self._tail.logged_offset):
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self.log}: {DISK_FULL}")
            # With nothing to fsync, this loop would never yield to the event loop.
            assert self._sync.is_running or not self._sync.is_complete, "written records are in the segments"
            await self._sync.until_synced()
        self.log.check_usable()

    # -- to the segments --------------------------------------------------------------------------------------

    def write_scheduled(self) -> None:
        """Writes everything appended in this event loop iteration straight to the segments."""
        log = self.log
        self._is_scheduled = False
        if log.closed:
            return

        if self.durability is Durability.MEMORY:
            log.mark_durable(log.log_end_offset)
            if self._tail.unwritten_bytes >= _MEMORY_FLUSH_BYTES:
                self.write_pending()
            self._budget.shrink()
            log.owner.log_advanced()
            return

        is_small = 0 < self._tail.unwritten_bytes < LARGE_RUN
        is_first = is_small and log.generation.key is None and self._may_use_wal and self._write_ahead.is_open
        self.write_pending(is_first=is_first)
        if is_first:
            log.generation.begin_soon()

    def write_pending(self, *, is_first: bool = False) -> None:
        """Writes all records that are not in the segments yet.

        `is_first` marks small batches of a log that cannot use the write-ahead log yet. Their fsync is background work,
        because thousands of logs reach this state together after a start or the creation of a topic.
        """
        size = self.unlogged_bytes
        if not size:
            self.write_logged()
        elif self._write(all_pending=True):
            self._after_write(size, is_first=is_first)
            self._budget.shrink()

    def roll(self) -> None:
        """Rolls a new segment, unless the active one is empty or cannot be written now. Raises `ApiError`."""
        self.write_pending()
        if self.log.is_steady() and not self.log.segments.active.is_empty and not self._tail.logged_bytes:
            self.log.is_checkpoint_outdated = True
            try:
                self._writer.roll()
                self._writer.write_index()  # an upload of the closed segment needs the producer states at its end
            except OSError as error:
                raise ApiError(
                    ErrorCode.KAFKA_STORAGE_ERROR, f"{self.log}: cannot create a new segment: {error}"
                ) from None

    def write_buffered(self) -> None:
        """Like `write_pending`, but leaves batches that are queued for the write-ahead log, and so starts no fsync."""
        if self._is_scheduled and self._may_use_wal:
            self.write_logged()
        else:
            self.write_pending()

    def write_logged(self) -> None:
        """Writes the records that are in the write-ahead log but not in the segments yet."""
        if self._tail.logged_bytes:
            self._write(all_pending=False)

    def write_for_eviction(self) -> None:
        """Writes the records that would otherwise stay in memory, because they block the eviction of all newer ones.

        It runs inside `MemoryBudget.shrink`, so it must not resume producers as `write_pending` does.
        """
        if self.durability is not Durability.MEMORY or self._hit_disk_full:
            self.write_logged()
        elif self._write(all_pending=True) and self._sync.records >= self.log.config.flush_messages:
            self._sync.request_sync()

    def _write(self, *, all_pending: bool) -> bool:
        """Writes to the segments. Returns False if the log cannot write now."""
        log = self.log
        tail = self._tail
        if log.closed or log.failed is not None or log.truncating is not None:
            return False

        try:
            while tail.unwritten_bytes if all_pending else tail.logged_bytes:
                try:
                    self._writer.write_run(log.config)
                except FileNotFoundError:
                    if not self._restore_directory():
                        raise
                except OSError as error:
                    may_use_reserve = tail.logged_bytes > 0 or log.may_use_reserve()
                    if not is_full(error) or not may_use_reserve or not log.make_room():
                        raise
            self._hit_disk_full = False
            if not tail.unwritten_bytes:
                log.producers.commit()
        except OSError as error:
            self._on_write_error(error)

        self._writer.write_index_if_due()
        self._on_written()
        return True

    def _after_write(self, size: int, *, is_first: bool) -> None:
        """Updates the durable offset after a write of `size` bytes, and schedules an fsync if necessary."""
        log = self.log
        if log.failed is not None:
            return

        self.writes_directly = self._hit_disk_full
        is_catching_up = self.is_catching_up
        self.is_catching_up = False

        if self.durability is Durability.MEMORY:
            log.mark_durable(log.log_end_offset)
        elif self.durability is Durability.DISK and not log.segments.active.ends_after_gap:
            log.mark_durable(self._tail.logged_offset)
        elif self.durability is Durability.STORE:
            log.owner.log_written()
            self.unstored()
            return
        else:  # recovery accepts a final batch after a gap only with the checkpoint that an fsync stores
            self._direct_offset = self._tail.written_offset
            if is_first or is_catching_up:
                self._sync_in_background()
            elif log.topic == _METADATA_TOPIC:
                self._volume.record_baseline(self._sync.request_sync())
            else:
                self._volume.record_sync(self._sync.request_sync(), size)
            log.owner.log_written()
            return

        log.owner.log_advanced()
        if self._sync.records >= log.config.flush_messages:
            self._sync.request_sync()

    def sync_if_due(self, now_ms: int) -> None:
        """Enforces `flush.ms`, which bounds how long writes stay unsynced if the durability requires no fsync."""
        if self.log.truncating is None and self._sync.is_due(now_ms, self.log.config.flush_ms):
            self._sync.request_sync()

    def became_stable(self, offset: int) -> None:
        """Records the offset up to which an fsync has made the segments stable."""
        log = self.log
        if self.durability not in _FSYNC_INDEPENDENT and not log.closed:
            log.mark_durable(max(log.durable_offset, min(offset, self._tail.written_offset)))
            log.owner.log_advanced()
            self._advance_from_wal(self._wal_durable_offset)

    def stored(self, offset: int) -> None:
        """Records that the object store has all records below `offset`."""
        log = self.log
        if offset > log.durable_offset and not log.closed:
            log.mark_durable(offset)
            log.owner.log_advanced()

    async def make_stable(self) -> None:
        """Waits until everything appended so far is on stable storage. Raises `ApiError`.

        If the disk was full, the latest records may have been rolled back.
        """
        self.write_pending()
        self._reject_if_unwritten()
        await self._sync.until_synced()
        self._reject_if_unwritten()

    def _reject_if_unwritten(self) -> None:
        log = self.log
        if log.closed:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log} was closed in the meantime")
        if log.failed is not None or self._hit_disk_full:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log}: {log.failed or DISK_FULL}")

    # -- a full disk ------------------------------------------------------------------------------------------

    def _on_write_error(self, error: OSError) -> None:
        """Rolls back the records that did not reach a file. If the cause is not a full disk, the log fails.

        Records that are logged, or were acknowledged from memory, stay in memory until the disk has space.
        """
        log = self.log
        tail = self._tail
        if not is_full(error):
            log.fail(f"cannot write: {error}")
            return

        is_first_failure = not self._hit_disk_full
        self.was_full = True
        self._hit_disk_full = True
        self.writes_directly = True
        log.mark_full()

        kept_bytes = tail.unwritten_bytes if self.durability is Durability.MEMORY else tail.logged_bytes
        if kept_bytes and is_first_failure:
            log_.error("%s: %s; %d bytes are kept in memory until there is free space", log, DISK_FULL, kept_bytes)
        if removed := tail.unwritten_bytes - kept_bytes:
            log_.error(
                "%s: %s; %d bytes are removed from the log, and their producers get an error", log, DISK_FULL, removed
            )
            log.drop_unwritten(-1)
            log.owner.log_rejected(log.log_end_offset, ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log}: {DISK_FULL}"))

    def resume_writes(self) -> None:
        """Resumes writing, because the manager has found free disk space."""
        self._hit_disk_full = False
        self.log.full = False
        self.log.owner.log_changed()
        self.write_pending()
