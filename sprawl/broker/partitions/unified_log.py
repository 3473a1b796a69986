"""Presents the local log and the older records in the cloud tier as a single log.

It looks up records, offsets and leader epochs in either part. `partition.py` decides how far a client may read.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from sprawl.base.contract.replica_copies import SegmentVersion
from sprawl.base.runtime import Buffer, FilePart
from sprawl.storage.files.large_batches import TimestampMatch
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.log import Log
from sprawl.storage.log.reading import LogRead, LogRegion
from sprawl_protocol.errors import ApiError, ErrorCode


class UnifiedLog:
    def __init__(self, log: Log, remote_log: RemoteLog | None) -> None:
        self._log = log
        self._reader = log.reader
        self.remote_log = remote_log
        """The part of the log in the cloud tier, or None without a tier."""

    def is_remote(self, offset: int) -> bool:
        """Returns whether a record is no longer on the local disk."""
        return self._remote_at(offset) is not None

    def _remote_at(self, offset: int) -> RemoteLog | None:
        remote_log = self.remote_log
        log = self._log
        if remote_log is not None and log.log_start_offset <= offset < log.local_start_offset:
            return remote_log
        return None

    # -- by offset ------------------------------------------------------------------------------------------------

    def read_now(
        self, offset: int, max_bytes: int, until: int, minimum_one: bool, with_aborted: bool = False
    ) -> LogRead | None:
        """Reads without waiting for the disk or the tier, or returns None. Raises `ApiError`.

        `with_aborted` includes the aborted transactions in the range, which come from the tier if the records do.
        """
        remote_log = self._remote_at(offset)
        if remote_log is None:
            found = self._reader.read_now(offset, max_bytes, until, minimum_one)
            if with_aborted and found is not None:
                self._add_aborted(found, offset)
            return found

        read = remote_log.read_now(offset, max_bytes, until, minimum_one)
        skips_gap = read is not None and not read.size and read.next_offset != offset
        return None if skips_gap else read

    def file_region_now(
        self, offset: int, max_bytes: int, until: int, now_ms: int, minimum_one: bool, with_aborted: bool, verify: bool
    ) -> LogRegion | LogRead | None:
        """Returns records like `LogReader.file_region_now`, or None if `read_now` must read them."""
        if self._remote_at(offset) is not None:
            return None
        found = self._reader.file_region_now(offset, max_bytes, until, now_ms, minimum_one=minimum_one, verify=verify)
        if with_aborted and found is not None:
            self._add_aborted(found, offset)
        return found

    async def read(
        self, offset: int, max_bytes: int, until: int, minimum_one: bool, with_aborted: bool = False
    ) -> LogRead:
        while True:
            remote_log = self._remote_at(offset)
            if remote_log is None:
                try:
                    found = await self._reader.read(offset, max_bytes, until, minimum_one)
                    if with_aborted:
                        self._add_aborted(found, offset)
                    return found
                except ApiError:
                    if not self.is_remote(offset):
                        raise
                    continue  # it left the disk meanwhile

            read = await remote_log.read(offset, max_bytes, until, minimum_one)
            if read.size or read.next_offset == offset:
                return read
            offset = read.next_offset  # skip a gap

    async def as_file_region(self, read: LogRead) -> LogRegion | LogRead:
        """Converts records that were just read to a file region, which takes no memory, if possible."""
        part = self._reader.as_file_region(read)
        if part is not None or read.location is not None or self.remote_log is None:
            return part or read
        aside = await self.remote_log.spill_to_disk(read)
        return read if aside is None else LogRegion([aside], read.size, read.next_offset, read.aborted)

    def _add_aborted(self, found: LogRead | LogRegion, offset: int) -> None:
        """Adds the aborted transactions to a read.

        It must run in the same event loop iteration as the read, because retention discards them.
        """
        found.aborted = self._log.aborted_transactions(offset, found.next_offset)

    def expect(self, offset: int, max_bytes: int) -> None:
        """Makes the tier prefetch records that will be read soon."""
        remote_log = self._remote_at(offset)
        if remote_log is not None:
            remote_log.expect(offset, max_bytes)

    # -- by time --------------------------------------------------------------------------------------------------

    async def offset_for_timestamp(self, timestamp: int) -> TimestampMatch | None:
        """Returns the first record whose timestamp is at least `timestamp`. Raises `ApiError`."""
        start = self._log.log_start_offset
        remote_log = self._remote_at(start)
        found = None if remote_log is None else await remote_log.first_at_or_after(timestamp, start)
        found = found or await self._reader.offset_for_timestamp(timestamp)

        previous = (self._log.log_end_offset if found is None else found.offset) - 1
        if remote_log is not None and self.is_remote(previous) and not remote_log.covers(previous):
            raise ApiError(
                ErrorCode.KAFKA_STORAGE_ERROR,
                f"{self._log}: the timestamp may lie in a gap of the cloud tier that ends at offset {previous}: retry",
            )
        return found

    async def max_timestamp_offset(self) -> TimestampMatch | None:
        """Returns the first record with the largest timestamp."""
        start = self._log.log_start_offset
        local = await self._reader.max_timestamp_offset()
        remote_log = self._remote_at(start)
        found = None if remote_log is None else await remote_log.newest(start)
        return found if found is not None and (local is None or found.timestamp >= local.timestamp) else local

    # -- by leader epoch ------------------------------------------------------------------------------------------

    def epoch_end(self, epoch: int) -> tuple[int, int]:
        """Returns the largest epoch not above `epoch` and its end offset, or (-1, -1) if there is none (KIP-101)."""
        self.load_tiered_epochs()
        return self._log.epochs.end_offset_for(epoch, self._log.log_end_offset)

    def epoch_of(self, offset: int) -> int:
        """The leader epoch that wrote the record at `offset`."""
        self.load_tiered_epochs()
        return self._log.epochs.epoch_of(offset)

    def load_tiered_epochs(self) -> None:
        """Loads from the tier the epochs that a replica did not write itself, or lost with its index."""
        log = self._log
        remote_log = self.remote_log
        if remote_log is not None and log.log_start_offset < log.local_start_offset:
            known = log.epochs.entries
            known_from = min(known[0][1], log.local_start_offset) if known else log.local_start_offset
            if known_from > log.log_start_offset:
                log.epochs.precede(remote_log.epochs_before(known_from))
                log.epochs.truncate_start(log.log_start_offset)


@dataclass(frozen=True, slots=True)
class ResumePoint:
    """The offset at which an empty replica can start, and the log state at that offset."""

    offset: int
    epochs: tuple[tuple[int, int], ...]
    producers: ProducerStates


class RemoteLog(Protocol):
    """The part of one partition that is in the cloud tier, with the same offsets.

    Methods may raise `ApiError`, and never block. On a broker without a tier, a partition has None instead.
    """

    @property
    def end_offset(self) -> int:
        """The exclusive end offset of the tiered records, or -1 if there are none."""

    @property
    def is_loaded(self) -> bool:
        """True once the broker has read the catalog, so that `end_offset` is current."""

    async def objects_for(self, offsets: range) -> list[SegmentVersion]:
        """Lists the objects that may have these offsets, including uploads that never reached the catalog."""

    async def read_object(self, segment: SegmentVersion, position: int) -> Buffer:
        """Returns the next bytes of an object without verifying them, or none if it has been deleted."""

    async def aborted_within(self, offsets: range) -> list[TransactionIndexEntry] | None:
        """Returns the aborted transactions with records there, or None if the tier lacks some of these offsets."""

    def epochs_before(self, offset: int) -> tuple[tuple[int, int], ...]:
        """Returns the (leader epoch, start offset) pairs of the tiered records that precede `offset` without a gap."""

    def covers(self, offset: int) -> bool:
        """Returns True if a tiered segment contains the offset."""

    def can_replace(self, start: int, end: int) -> bool:
        """Returns True if a replica may drop its local log with these offsets, and continue at the tier's end."""

    def read_now(self, offset: int, max_bytes: int, until: int, minimum_one: bool) -> LogRead | None:
        """Like `read`, but returns None if the records are not in memory."""

    async def read(self, offset: int, max_bytes: int, until: int, minimum_one: bool) -> LogRead:
        """Reads like `LogReader.read`. It returns no records while they are still downloading, and the caller retries.

        `LogRead.aborted` has the aborted transactions in the range. Each tiered segment has all of its own, because
        segments are uploaded only once they are below the last stable offset (`ClosedPart.aborted`).
        """

    async def spill_to_disk(self, read: LogRead) -> FilePart | None:
        """Spills records that `read` returned from memory to disk until they are sent. Returns None on failure."""

    def expect(self, offset: int, max_bytes: int) -> None:
        """Prefetches data for a read that will come soon."""

    async def first_at_or_after(self, timestamp: int, from_offset: int) -> TimestampMatch | None: ...

    async def newest(self, from_offset: int) -> TimestampMatch | None:
        """Returns the first record with the largest timestamp."""

    def resume_point_now(self) -> ResumePoint | None:
        """Returns the end of the tiered records, or None while it is being looked up."""
