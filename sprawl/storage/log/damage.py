"""Marks a log as damaged when a read finds corruption, and as intact again after a repair or truncation."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from sprawl.storage.files.damage_markers import forget_damage, mark_damage_found, mark_no_other_replica
from sprawl.storage.files.segment import DamagedError
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.syncing import LogSync
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.storage.log.log import Log

log_ = logging.getLogger("sprawl.storage.damage")


class LogDamage:
    """The only writer of `Log.damaged` and its related fields."""

    __slots__ = ("_log", "_state", "_sync")

    def __init__(self, log: Log, state: LogState, sync: LogSync) -> None:
        self._log = log
        self._state = state
        self._sync = sync

    def observe(self, error: DamagedError) -> ApiError:
        """Marks the log as damaged, which stops appends. Returns the error for the reader that found the damage."""
        log = self._log
        log.write_index()
        offset = max(log.index.offset_at(error.segment, error.position), log.log_start_offset)

        if log.damaged is None:
            log.damaged = str(error)
            log.damaged_from = offset
            log.index.forget_written()
            self.update_markers()
            log_.error(
                "%s is damaged from offset %d onward; rejecting new records until it is repaired: %s",
                log,
                offset,
                error,
            )

        log.damaged_from = min(log.damaged_from, offset)
        log.damaged_segments.add(error.segment)
        log.owner.log_damaged()
        return ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"{log} is damaged: {error}")

    def check_epochs(self, current_epoch: int) -> None:
        """Marks the log as damaged if a batch's leader epoch exceeds `current_epoch`, the partition's current epoch.

        Checksums do not cover the epoch. Each batch confirms its predecessor's epoch, but nothing confirms the last
        one. Call this after the log is open and before the replica has a role, because later records may be ahead of
        `current_epoch`.
        """
        log = self._log
        if log.epochs.latest <= current_epoch or log.damaged is not None:
            return

        epoch, start = next(entry for entry in log.epochs.entries if entry[0] > current_epoch)
        log.damaged = f"offset {start} has leader epoch {epoch}, but the partition's newest one is {current_epoch}"
        log.damaged_from = max(start, log.log_start_offset)
        log.was_opened_damaged = True
        self.update_markers()
        log_.error("%s is damaged; rejecting new records until it is repaired: %s", log, log.damaged)

    async def mark_repaired(self, base_offset: int) -> None:
        """Records that the damaged segment with this base offset was replaced by an intact one. Raises `OSError`."""
        log = self._log
        log.damaged_segments.discard(base_offset)
        if log.damaged_segments or log.was_opened_damaged:
            return

        # If a power failure restored the marker file, a torn write after the repair would count as damage.
        forget_damage(self._state.files, log.directory)
        await self._state.sync_directory()

        if log.damaged_segments:
            self.update_markers()  # a reader has found more meanwhile
        else:
            log_.warning("%s: damaged segment replaced; accepting records again", log)
            self._mark_intact()

    def truncated(self, end_offset: int) -> None:
        log = self._log
        if log.damaged is not None and end_offset <= log.damaged_from:
            log_.warning("%s: damaged part truncated; accepting records again from offset %d", log, end_offset)
            self._mark_intact()

    def emptied(self, end_offset: int) -> None:
        if self._log.damaged is not None:
            self._log.damaged_from = max(self._log.damaged_from, end_offset)

    def _mark_intact(self) -> None:
        log = self._log
        log.damaged = None
        log.damaged_from = -1
        log.was_opened_damaged = False
        log.damaged_segments.clear()
        self.update_markers()
        log.owner.log_changed()

    def update_markers(self, *, sole_replica_epoch: int | None = None) -> None:
        """Persists whether the log is damaged, for the next startup.

        `sole_replica_epoch` is the partition's leader epoch, if the partition has no other replica.
        """
        log = self._log
        if log.closed:
            return

        files = self._state.files
        try:
            if log.damaged is None:
                forget_damage(files, log.directory)
            else:
                mark_damage_found(files, log.directory)
                if sole_replica_epoch is not None:
                    mark_no_other_replica(files, log.directory, sole_replica_epoch)
        except OSError as error:
            log_.error("%s: cannot record the damage state of the log for the next start: %s", log, error)
        self._sync.directory_changed()
