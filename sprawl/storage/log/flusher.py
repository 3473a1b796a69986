"""Brings the appended batches of one log from its tail to files, and decides when they are durable.

Batches are in a file at the end of the event loop's turn. Small ones are *logged*: they go to the node's write-ahead
log (`write_ahead.py`), and to their segment within a second. Large ones go straight to their segment (`writing.py`),
which is then synced by itself (`syncing.py`).

The topic's `sprawl.durability` says when batches are durable: `disk` when they are in a file, `fsync` when they and all
earlier ones are on stable storage, `memory` at once. In that case they are written when enough has gathered. Records of
diskless topics are durable when they are in the object store: the journal tells the flusher (`stored`).

On a full disk the log refuses appends, takes back the records that it could not write, and resumes by itself once there
is room. After a failed fsync the log fails for good, because it is unknown which records are on stable storage.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from sprawl.base.config.topics import FOREVER, Durability, TopicConfig
from sprawl.base.runtime.interface import is_full
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.tail import MemoryBudget
from sprawl.storage.log.writing import LARGE_RUN, LogWriter
from sprawl.storage.wal.write_ahead_frames import LoggedBatches
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.storage.log.log import Log
    from sprawl.storage.log.write_ahead import WriteAheadLog

log_ = logging.getLogger("sprawl.storage.flusher")

DISK_FULL: Final = "the disk is full: delete records or add disk space; then the node accepts records again"
_METADATA_TOPIC: Final = "__cluster_metadata"
_NOT_BY_SYNC: Final = (Durability.MEMORY, Durability.STORE)
"""Durabilities for which a sync of the files means nothing."""
_MEMORY_THRESHOLD: Final = 4 * 1024 * 1024
"""Bytes that a log of durability `memory` gathers before it writes them."""


def _may_log(topic: str, config: TopicConfig) -> bool:
    """Returns True if the log's batches may go to the write-ahead log.

    The metadata log has its own syncs, so that the quorum never waits behind records. So does a topic whose
    `flush.*` settings ask for syncs of its segments."""
    if topic == _METADATA_TOPIC:
        return False
    if config.durability is Durability.DISK:
        return config.flush_ms == config.flush_messages == FOREVER
    return config.durability is Durability.FSYNC


class LogFlusher:
    def __init__(
        self, log: Log, writer: LogWriter, sync: LogSync, write_ahead: WriteAheadLog, budget: MemoryBudget
    ) -> None:
        self.log = log
        self.durability = log.config.durability
        self.unstored: Callable[[], None] = lambda: None
        """Called when records were written that the object store lacks. It has them when `stored` is called."""
        self.was_full = False
        """True if the log took back records since it was opened. The truncated bytes may return after a power
        failure."""
        self.writes_directly = False
        """True if the next batches must go straight to their segment, because earlier ones need its sync."""
        self._tail = log.tail
        self._writer = writer
        self._sync = sync
        self._write_ahead = write_ahead
        self._budget = budget
        self._may_log = _may_log(log.topic, log.config)
        self._is_scheduled = False
        self._logged_durable = 0
        """End of the logged records that are as safe in the write-ahead log as the durability asks."""
        self._direct_offset = 0
        """End of the records that only a sync of the segments makes durable. Later logged ones wait for this sync."""
        self._refused_by_disk = False
        """True if the last write found no room."""

    def schedule(self, batch_size: int) -> None:
        """Lets the write-ahead log or `end_turn` take a new batch, together with the others of this turn."""
        if self._is_scheduled:
            return
        self._is_scheduled = True
        if self._may_log and batch_size < LARGE_RUN and self.log.generation.key is not None:
            self._write_ahead.add(self)
        else:
            asyncio.get_running_loop().call_soon(self.end_turn)

    def config_changed(self) -> None:
        config = self.log.config
        self.writes_directly = self.writes_directly or config.durability is not self.durability
        self.durability = config.durability
        self._may_log = _may_log(self.log.topic, config)
        if self._tail.unwritten_bytes and self.durability is not Durability.MEMORY:
            self.write_pending()

    def truncated(self) -> None:
        self._logged_durable = 0
        self._direct_offset = 0

    # -- through the write-ahead log --------------------------------------------------------------------------

    def new_entry(self, durability: Durability) -> LoggedBatches | None:
        """Returns the new batches for a frame of this durability; None if `end_turn` must write them."""
        log = self.log
        key = log.generation.key
        if key is None or self.writes_directly or self.durability is not durability or not log.is_steady():
            return None
        return self._writer.new_entry(key, log.rules, log.log_end_offset)

    def entry_written(self) -> None:
        """Notes that the batches of `new_entry` are logged."""
        log, tail = self.log, self._tail
        self._is_scheduled = False
        log.generation.has_entries = True
        tail.logged_bytes = tail.unwritten_bytes
        tail.logged_offset = log.log_end_offset

    def announce_entry(self) -> None:
        """Tells the owner of the logged batches. This is a step of its own, so that the sync need not wait for it."""
        if self.durability is Durability.DISK:
            self._advance_by_logged(self._tail.logged_offset)
        else:
            self.log.owner.log_written()
        if self._tail.logged_bytes >= LARGE_RUN:
            self.write_logged()

    def entry_synced(self, key: bytes, offset: int) -> None:
        """Takes the end of an entry that is on stable storage. The segments have the entries of a void key."""
        if key is self.log.generation.key:
            self._advance_by_logged(offset)

    def _advance_by_logged(self, offset: int) -> None:
        self._logged_durable = offset
        log = self.log
        if offset > log.durable_offset and self._sync.stable_offset >= self._direct_offset:
            log.mark_durable(offset)
            log.owner.log_advanced()

    async def sync_logged(self) -> None:
        """Returns once synced segments have all records that are logged by now. Raises `ApiError`."""
        end = self._tail.logged_offset
        self.write_logged()
        while self._sync.stable_offset < min(end, self._tail.logged_offset):
            self.log.refuse_if_beyond_use()
            if self._tail.written_offset < min(end, self._tail.logged_offset):
                raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{self.log}: {DISK_FULL}")
            await self._sync.until_synced()
        self.log.refuse_if_beyond_use()

    # -- to the segments --------------------------------------------------------------------------------------

    def end_turn(self) -> None:
        """Writes everything appended in this turn of the loop straight to the segments."""
        log = self.log
        self._is_scheduled = False
        if log.closed:
            return
        if self.durability is Durability.MEMORY:
            log.mark_durable(log.log_end_offset)
            if self._tail.unwritten_bytes >= _MEMORY_THRESHOLD:
                self.write_pending()
            log.owner.log_advanced()
            return
        is_small = 0 < self._tail.unwritten_bytes < LARGE_RUN
        self.write_pending()
        if is_small and log.generation.key is None and self._may_log and self._write_ahead.is_open:
            log.generation.begin_soon()

    def write_pending(self) -> None:
        """Writes all records that the segments lack."""
        if self._tail.unwritten_bytes == self._tail.logged_bytes:
            self.write_logged()
        elif self._write(all_pending=True):
            self._settle()
            self._budget.shrink()

    def write_logged(self) -> None:
        """Writes the records that the write-ahead log has and the segments lack."""
        if self._tail.logged_bytes:
            self._write(all_pending=False)

    def _write(self, *, all_pending: bool) -> bool:
        """Returns False if the log writes nothing now."""
        log, tail = self.log, self._tail
        if log.closed or log.failed is not None or log.truncation.running is not None:
            return False
        try:
            while tail.unwritten_bytes if all_pending else tail.logged_bytes:
                try:
                    self._writer.write_run(log.config)
                except OSError as error:
                    may_use_reserve = tail.logged_bytes > 0 or log.may_use_reserve()
                    if not is_full(error) or not may_use_reserve or not log.make_room():
                        raise
            self._refused_by_disk = False
            if not tail.unwritten_bytes:
                log.producers.commit()
        except OSError as error:
            self._cannot_write(error)
        self._writer.write_index_if_due()
        log.checkpoints.note_written_if_due()
        return True

    def _settle(self) -> None:
        """Notes the durable end after a write, and schedules a sync if one is needed."""
        log = self.log
        if log.failed is not None:
            return
        self.writes_directly = self._refused_by_disk
        if self.durability is Durability.MEMORY:
            log.mark_durable(log.log_end_offset)
        elif self.durability is Durability.DISK and not log.segments.active.ends_after_gap:
            log.mark_durable(self._tail.logged_offset)
        elif self.durability is Durability.STORE:
            log.owner.log_written()
            self.unstored()
            return
        else:  # recovery does not believe a last batch after a gap without the checkpoint that a sync stores
            self._direct_offset = self._tail.written_offset
            self._sync.soon()
            log.owner.log_written()
            return
        log.owner.log_advanced()
        if self._sync.records >= log.config.flush_messages:
            self._sync.soon()

    def sync_if_due(self, now_ms: int) -> None:
        """flush.ms: bounds for how long what is written may stay unsynced, where durability does not ask for more."""
        if self.log.truncation.running is None and self._sync.is_due(now_ms, self.log.config.flush_ms):
            self._sync.soon()

    def became_stable(self, offset: int) -> None:
        """Takes the end of the segments that a sync has reached."""
        log = self.log
        if self.durability not in _NOT_BY_SYNC and not log.closed:
            log.mark_durable(max(log.durable_offset, min(offset, self._tail.written_offset)))
            log.owner.log_advanced()
            self._advance_by_logged(self._logged_durable)

    def stored(self, offset: int) -> None:
        """The object store has all records below `offset`."""
        log = self.log
        if offset > log.durable_offset and not log.closed:
            log.mark_durable(offset)
            log.owner.log_advanced()

    async def make_stable(self) -> None:
        """Returns when everything appended so far is on stable storage. Raises `ApiError`.

        If the disk was full, the last appended records may have been removed.
        """
        self.write_pending()
        self._refuse_if_unwritten()
        await self._sync.until_synced()
        self._refuse_if_unwritten()

    def _refuse_if_unwritten(self) -> None:
        log = self.log
        if log.closed:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log} was closed meanwhile")
        if log.failed is not None or self._refused_by_disk:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log}: {log.failed or DISK_FULL}")

    # -- a full disk ------------------------------------------------------------------------------------------

    def _cannot_write(self, error: OSError) -> None:
        """Removes records that did not reach a file. If the disk is not full, the log fails.

        Records that are logged, or were acknowledged from memory, stay in memory until the disk has room.
        """
        log, tail = self.log, self._tail
        if not is_full(error):
            log.fail(f"cannot write: {error}")
            return
        is_news = not self._refused_by_disk
        self.was_full = self._refused_by_disk = self.writes_directly = True
        log.no_room()
        kept = tail.unwritten_bytes if self.durability is Durability.MEMORY else tail.logged_bytes
        if kept and is_news:
            log_.error("%s: %s; %d bytes wait in memory until there is room", log, DISK_FULL, kept)
        if removed := tail.unwritten_bytes - kept:
            log_.error(
                "%s: %s; %d bytes are removed from the log, and their producers get an error", log, DISK_FULL, removed
            )
            log.drop_unwritten(-1)
            log.owner.log_rejected(log.log_end_offset, ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log}: {DISK_FULL}"))

    def room_again(self) -> None:
        """Resumes, because the manager found room on the disk."""
        self._refused_by_disk = False
        self.log.full = False
        self.log.owner.log_changed()
        self.write_pending()
