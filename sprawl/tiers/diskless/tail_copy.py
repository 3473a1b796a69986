"""Copies a partition's newest records from the former leader's journal into a new log, and thus a new journal.

The new log starts where the tier ends.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from sprawl.storage.log.log import Log
from sprawl.tiers.diskless.catalog import PartitionStanding
from sprawl.tiers.diskless.objects import JournalPart
from sprawl.tiers.diskless.replica import DisklessReplica
from sprawl.tiers.diskless.sections import JournalSection
from sprawl_protocol.batches import BatchHeader, read_header
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import headers
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker

_AT_ONCE: Final = 500
"""Batches to append per event loop iteration, which takes about 3 ms."""


class MissingRecords(Exception):
    """The journal lacks records that it should have."""


def write_now(log: Log, held: memoryview, batches: list[tuple[int, BatchHeader]]) -> None:
    """Appends batches of a journal, which may have gaps. Raises `ApiError` if the disk does not take all of them, and
    the errors of `Log.append_replicated`."""
    begin, last = batches[0][0], batches[-1]
    log.append_replicated(
        held[begin : last[0] + last[1].size],
        [(at - begin, header) for at, header in batches],
        after_gap=True,
    )
    log.flusher.write_scheduled()
    if log.failed is not None or log.log_end_offset != last[1].next_offset:
        reason = log.failed or "it is full: add space"
        raise ApiError(
            ErrorCode.KAFKA_STORAGE_ERROR,
            f"{log}: the local cache lacks records that are in the object store: {reason}",
        )


class TailCopy:
    def __init__(
        self,
        replica: DisklessReplica,
        standing: PartitionStanding,
        leader_epoch: int,
        new_section: Callable[[Log], JournalSection],
    ) -> None:
        self._replica = replica
        self._standing = standing
        self._leader_epoch = leader_epoch
        self._new_section = new_section
        self._first = standing.beginning.offset
        """The first offset to copy. Deleted records are copied too, because their producers may retry them."""
        self._due = max(self._first, standing.deleted_until)
        """The next part must not begin past it."""
        self._begun = False

    async def take(self, part: JournalPart, data: memoryview) -> None:
        """Appends the batches of a journal part to the replica, skipping those that it does not need.

        Raises `MissingRecords`, `ApiError`, `ProtocolError`, `OSError`, `ValueError`.
        """
        if part.end_offset <= self._first:
            return
        gap_accepted = self._standing.restored and not self._begun  # by `cluster restore --accept-loss`
        if part.base_offset != self._due and (self._begun or (part.base_offset > self._due and not gap_accepted)):
            raise MissingRecords(f"{self._replica}: the journal has offset {part.base_offset} after {self._due}")
        if not self._begun:
            self._first = max(self._first, min(part.base_offset, self._due))
        self._begun, self._due = True, part.end_offset
        await self._replica.until_room()
        held = memoryview(bytearray(data))  # the log writes to it, and keeps it
        position, batches = 0, list[tuple[int, BatchHeader]]()
        while position < len(held):
            header = read_header(held, position)
            if header.next_offset > self._first:
                batches.append((position, header))
            position += header.size
            if batches and (len(batches) == _AT_ONCE or position == len(held)):
                await self._append(held, batches)
                batches = []

    async def _append(self, held: memoryview, batches: list[tuple[int, BatchHeader]]) -> None:
        if self._replica.section is None:
            await self._begin(min(self._first, batches[0][1].base_offset))
        write_now(self._replica.log, held, batches)
        await sleep(0)

    async def _begin(self, offset: int) -> None:
        """Lets the log begin at `offset`."""
        beginning = replace(self._standing.beginning, offset=offset)
        await self._replica.reset_to_tier_end(beginning, min(self._standing.log_start, offset))
        self._replica.section = self._new_section(self._replica.log)

    async def finish(self) -> JournalSection:
        """Returns once the new journal has all records. Raises as `take`."""
        if self._replica.section is None:
            await self._begin(self._due)
        section = self._replica.section
        assert section is not None, "begun"
        log = self._replica.log
        if self._standing.restored:
            await self._replica.until_durable()  # another restore would treat a section with a newer epoch as complete
            self._abort_open_transactions(log)
        await self._replica.until_durable()
        if self._standing.log_start > log.log_start_offset:
            log.start.advance(min(self._standing.log_start, log.log_end_offset))
        return section

    def _abort_open_transactions(self, log: Log) -> None:
        now_ms = log.segments.active.newest_ms
        for producer_id, producer in log.producers.items():
            if producer.transaction_start >= 0:
                marker = TransactionMarker(commit=False, coordinator_epoch=max(producer.coordinator_epoch, 0))
                batch = memoryview(build_marker(marker, producer_id, producer.epoch, now_ms))
                log.append(batch, headers(batch), self._leader_epoch, now_ms)
