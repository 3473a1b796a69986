"""Marks a log as damaged when records are corrupt or missing, and as intact again after a repair or truncation."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from sprawl.base.contract.replica_copies import CopyListing
from sprawl.base.contract.replica_loss import ReplicaLoss
from sprawl.storage.files.damage_markers import (
    forget_damage,
    forget_no_other_replica,
    mark_damage_found,
    mark_lost_records,
    mark_no_other_replica,
    sole_replica_epoch,
)
from sprawl.storage.files.directories import METADATA_FILE, claim
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.segment import DamagedError, Segment
from sprawl.storage.log.bounds import RecordedBounds
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.repair_copies import RepairCopies
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.writing import LogWriter
from sprawl_protocol.errors import ApiError, ErrorCode

log_ = logging.getLogger(__name__)

_MAX_LISTED_RANGES: Final = 5


class LogDamage:
    """The only writer of `Log.damaged` and its related fields."""

    __slots__ = ("_bounds", "_log", "_state", "_sync", "_writer", "copies", "loss", "repair_error")

    def __init__(
        self,
        log: LogCore,
        state: LogState,
        sync: LogSync,
        writer: LogWriter,
        bounds: RecordedBounds,
        copies: RepairCopies,
    ) -> None:
        self._log = log
        self._writer = writer
        self._bounds = bounds
        self._state = state
        self._sync = sync
        self.copies = copies
        self.loss: ReplicaLoss | None = None
        """What `sprawl accept-loss` would give up. None until a repair has collected all surviving copies."""
        self.repair_error = ""
        """Why the latest attempt to collect those copies failed, or an empty string."""

    def listing(self) -> CopyListing:
        """Returns what is known about the log's history, which may extend past the damage at which it was opened."""
        log = self._log
        epochs = log.epochs
        end = log.log_end_offset
        if log.was_opened_damaged and (stored := log.index.last_checkpoint()) is not None and stored[0].offset > end:
            epochs = LeaderEpochs(stored[0].epochs)
            end = stored[0].offset

        bounds = self._bounds.current
        if log.was_opened_damaged and bounds.epochs and bounds.end >= end:
            first_epoch, first_offset = bounds.epochs[0]
            earlier = [entry for entry in epochs.before(min(first_offset, end)) if entry[0] <= first_epoch]
            if first_offset <= end or not earlier:  # otherwise the epochs in between are unknown
                epochs = LeaderEpochs([*earlier, *bounds.epochs])
                end = bounds.end

        stored_end, stored_epoch = log.index.high_watermark()
        committed = min(stored_end, end) if epochs.epoch_of(min(stored_end, end) - 1) == stored_epoch else 0
        return CopyListing(
            epochs=epochs.entries,
            high_watermark=max(log.high_watermark, committed),
            end=end,
            is_end_known=not log.was_opened_damaged,
            was_compacted=bounds.was_compacted,
        )

    def describe_offsets(self) -> str:
        """Lists the offset ranges in which records are damaged or missing."""
        log = self._log
        if self.loss is not None and self.loss.lost:
            return _described([f"{start} to {end - 1}" for start, end in self.loss.lost])
        if self.loss is not None and self.loss.uncertain_from is not None:
            return _described([f"{self.loss.uncertain_from} and later"])

        ranges: list[range] = []
        for segment in log.segments:
            if segment.base_offset in log.damaged_segments:
                start = max(segment.base_offset, log.damaged_from)
                if ranges and ranges[-1].stop == start:
                    start = ranges.pop().start
                ranges.append(range(start, segment.next_offset))

        parts = [f"{offsets.start} to {offsets.stop - 1}" for offsets in ranges if offsets]
        if log.was_opened_damaged or not parts:
            end = self._bounds.current.end
            parts = [f"{log.damaged_from} to {end - 1}" if log.damaged_from < end else f"{log.damaged_from} and later"]
        return _described(parts)

    def check_sizes(self) -> None:
        """Marks the segments whose files were shorter than indexed when the log was opened."""
        for segment in self._log.segments:
            if segment.file.size < segment.size:
                size = segment.file.size
                self._observe_missing(segment, size, f"has {size} of {segment.size} bytes" if size else "is lost")

    async def check_files(self) -> None:
        """Marks the segments that another program has deleted, although they are still open. Raises `OSError`."""
        log = self._log
        state = self._state
        if not self.unlinked_segments():
            return

        async with state.lock:  # a truncation may be removing them
            if not log.closed and not state.files.exists(f"{state.directory}/{METADATA_FILE}"):
                await state.disk.run(claim, state.files, state.directory, log.topic_id)
            self._observe_unlinked()

    def restore_directory(self) -> bool:
        """Creates the log's directory again and returns True, if another program has deleted it. Raises `OSError`.

        Otherwise a write would fail and stop the broker, whose open files may be the only copy of the records. The
        log becomes damaged after the caller's work, and its repair calls `check_files`.
        """
        state = self._state
        if self._log.closed or state.files.exists(state.directory):
            return False
        state.files.make_dirs(state.directory)
        asyncio.get_running_loop().call_soon(self._observe_unlinked)
        return True

    def _observe_unlinked(self) -> None:
        log = self._log
        for segment in self.unlinked_segments():
            if segment.next_offset > log.log_start_offset or segment is log.segments.active:
                self._observe_missing(segment, 0, "is missing")

    def unlinked_segments(self) -> list[Segment]:
        """Returns the segments whose files are deleted. It does not block, because open files' names are cached."""
        segments = () if self._log.closed else self._log.segments
        return [segment for segment in segments if not self._state.files.exists(segment.file.path)]

    def _observe_missing(self, segment: Segment, position: int, problem: str) -> None:
        self._log.generation.distrust()
        offsets = f"offsets {segment.base_offset} to {segment.next_offset - 1}" if segment.size else "no records"
        self.observe(DamagedError(segment, position, f"the file with {offsets} {problem}"))

    @property
    def lacks_files(self) -> bool:
        """True if a damaged segment has no file, so that truncating it would not repair the log."""
        return any(segment.base_offset in self._log.damaged_segments for segment in self.unlinked_segments())

    def observe(self, error: DamagedError) -> ApiError:
        """Marks the log as damaged, which stops appends. Returns the error for the reader that found the damage."""
        log = self._log
        self._writer.write_index()
        offset = max(log.index.offset_at(error.segment, error.position), log.log_start_offset)

        if log.damaged is None:
            log.damaged = str(error)
            log.damaged_from = offset
            log.index.forget_written()
            log_.error(
                "%s is damaged from offset %d onward; rejecting new records until it is repaired: %s",
                log,
                offset,
                error,
            )

        log.damaged_from = min(log.damaged_from, offset)
        if error.segment not in log.damaged_segments:
            log.damaged_segments.add(error.segment)
            self.update_markers()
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
        reason = f"offset {start} has leader epoch {epoch}, but the partition's newest one is {current_epoch}"
        self.distrust_from(start, reason)

    async def mark_incomplete(self, offset: int, reason: str) -> None:
        """Marks the log as damaged, because it lacks committed records from `offset` onward."""
        self.distrust_from(offset, reason)
        try:
            await self._state.disk.run(mark_lost_records, self._state.files, self._state.directory, reason)
        except OSError as error:
            log_.error("%s: cannot record the missing records for the next start: %s", self._log, error)
        self._log.owner.log_damaged()

    def distrust_from(self, start: int, reason: str) -> None:
        """Marks the records from `start` onward as damaged, although their checksums match."""
        log = self._log
        log.damaged = reason
        log.damaged_from = max(start, log.log_start_offset)
        log.was_opened_damaged = True
        self.update_markers()
        log_.error("%s is damaged; rejecting new records until it is repaired: %s", log, log.damaged)

    async def mark_repaired(self, base_offset: int) -> None:
        """Records that the damaged segment with this base offset was replaced or deleted. Raises `OSError`."""
        log = self._log
        log.damaged_segments.discard(base_offset)
        if log.was_opened_damaged:
            return
        if log.damaged_segments:
            log.damaged_from = max(log.damaged_from, min(log.damaged_segments))
            return

        # If a power failure restored the marker file, a torn write after the repair would count as damage.
        forget_damage(self._state.files, log.directory)
        await self._state.sync_directory()

        if log.damaged_segments:
            self.update_markers()  # a reader has found more meanwhile
        else:
            log_.warning("%s: damaged segment replaced or deleted; accepting records again", log)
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
        self.loss = None
        self.repair_error = ""
        self.update_markers()
        log.owner.log_changed()

    def permit_salvage(self, leader_epoch: int) -> None:
        """Lets `sprawl accept-loss` discard the damaged records, because no copy has them. Raises `OSError`."""
        if not self._log.closed and sole_replica_epoch(self._state.files, self._state.directory) != leader_epoch:
            mark_no_other_replica(self._state.files, self._state.directory, leader_epoch)
            self._sync.directory_changed()

    def forbid_salvage(self) -> None:
        """Reverts `permit_salvage`. Raises `OSError`."""
        self.loss = None
        forget_no_other_replica(self._state.files, self._state.directory)

    def update_markers(self) -> None:
        """Persists whether the log is damaged, for the next startup."""
        log = self._log
        if log.closed:
            return

        files = self._state.files
        try:
            self.restore_directory()
            if log.damaged is None:
                forget_damage(files, log.directory)
            else:
                mark_damage_found(files, log.directory, log.damaged_segments)
        except OSError as error:
            log_.error("%s: cannot record the damage state of the log for the next start: %s", log, error)
        self._sync.directory_changed()


def _described(parts: list[str]) -> str:
    return "offsets " + ", ".join(parts[:_MAX_LISTED_RANGES]) + " and others" * (len(parts) > _MAX_LISTED_RANGES)
