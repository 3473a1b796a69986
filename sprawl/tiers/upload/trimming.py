"""Applies retention to a tiered partition, and deletes the segments that it no longer needs, on its leader.

A segment is first marked in the catalog. Its objects move to the trash after a grace period, in which readers finish.
"""

from __future__ import annotations

import itertools
import logging
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.tiers import TrashReason
from sprawl.broker.partitions.partition import Partition
from sprawl.storage.cleanup.log_retention import RetentionHold, SegmentExtent, aging_since, expired, retention_hold_of
from sprawl.storage.files.segment import Segment
from sprawl.storage.log.log import Log
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.catalog import Catalog, Entry, SegmentState
from sprawl.tiers.catalog.divergence import divergence
from sprawl.tiers.catalog.records import RecordKind
from sprawl.tiers.catalog.segments import object_name
from sprawl.tiers.cleanup.trash_keeper import must_be_erased
from sprawl.tiers.diskless.catalog import PRODUCER_RETRY_SECONDS

log = logging.getLogger(__name__)

_DELETED_PER_ITERATION: Final = 100
"""Segments to delete before yielding to other partitions."""


class TierTrimming:
    def __init__(
        self,
        partition: Partition,
        bucket: TierBucket,
        write: Callable[..., Awaitable[None]],
        leads: Callable[[int], bool],
        unwritten: Callable[[Log], int | None],
    ) -> None:
        """`write` stores a catalog record for a leader epoch, and `leads` returns whether that epoch is current."""
        self.partition = partition
        self._bucket = bucket
        self._write = write
        self._leads = leads
        self._unwritten = unwritten
        self._clock = bucket.runtime.clock
        self._key = (partition.topic_id, partition.index)
        self._next_deletion = 0.0

    @property
    def _catalog(self) -> Catalog:
        return self._bucket.catalogs[self._key]

    @property
    def due(self) -> bool:
        """True if `mark_for_deletion` has work."""
        catalog = self._catalog
        return (
            (catalog.first is not None and self._is_deletable(catalog.first))
            or self._has_unrecorded_trim
            or any(map(self._is_deletable, catalog.unfinished))
        )

    @property
    def has_objects_to_delete(self) -> bool:
        now_ms = self._clock.expiry_ms()
        return any(self._is_deletion_due(entry, now_ms) for entry in self._catalog.unfinished)

    def postpone_deletions(self, seconds: float) -> None:
        self._next_deletion = self._clock.monotonic() + seconds

    def advance_log_start(self) -> None:
        """Applies retention to the log start offset."""
        local_log, catalog = self.partition.log, self._catalog
        start = self._log_start(catalog, self._clock.expiry_ms())
        if start > local_log.log_start_offset:
            log.info("%s: log start moved to %d", self.partition, start)
            local_log.start.advance(start)

    def _log_start(self, catalog: Catalog, now_ms: int) -> int:
        """Returns the offset at which the log should begin now."""
        local_log, config = self.partition.log, self.partition.config
        start = local_log.log_start_offset
        if start < local_log.local_start_offset and not config.remote_storage_enable:  # otherwise `GapRepair` decides
            start = max(
                start,
                min(
                    catalog.start_offset if catalog.chain else local_log.local_start_offset,
                    local_log.local_start_offset,
                ),
            )
        if self._deletes_on_disable:
            return max(start, local_log.local_start_offset)
        untiered = untiered_bytes(local_log.segments.all, catalog.chain)
        table_end_offset = self._unwritten(local_log)
        start = start_after_retention(
            catalog.chain, untiered, config, now_ms, start, table_end_offset, retention_hold_of(local_log)
        )
        return min(start, self.partition.high_watermark)

    @property
    def _deletes_on_disable(self) -> bool:
        """True if the topic is no longer tiered, and its segments must be deleted."""
        config = self.partition.config
        return not config.remote_storage_enable and config.remote_log_delete_on_disable

    def _is_deletable(self, entry: Entry) -> bool:
        """Returns True if the segment should be marked for deletion.

        That includes every unfinished upload. None of them is still in progress, because this leader's own uploads end
        within a round.
        """
        if entry.state is SegmentState.COPY_FINISHED:
            return self._deletes_on_disable or entry.end_offset <= self.partition.log.log_start_offset
        return entry.state is SegmentState.COPY_STARTED

    def _is_deletion_due(self, entry: Entry, now_ms: int) -> bool:
        """Returns True if the segment's objects are to be deleted now."""
        return (
            entry.state is SegmentState.DELETE_STARTED
            and now_ms - entry.since_ms >= self._grace_ms(entry)
            and self._clock.monotonic() >= self._next_deletion
        )

    def _grace_ms(self, entry: Entry) -> float:
        """The last segment of a diskless partition stays longer, because its manifest has the producer states."""
        catalog, is_diskless = self._catalog, self.partition.config.diskless_enable
        is_last = is_diskless and not catalog.length and entry.end_offset == catalog.tail.tiered
        return max(self._bucket.delete_grace_ms, PRODUCER_RETRY_SECONDS * 1000 if is_last else 0)

    @property
    def _has_unrecorded_trim(self) -> bool:
        """True if DeleteRecords has removed uploaded records, and the catalog has not recorded that yet.

        The catalog needs the offset, because such records skip the trash.
        """
        tail = self._catalog.tail
        return tail.log_start < min(self.partition.trimmed_until, tail.tiered)

    async def mark_for_deletion(self, epoch: int) -> None:
        """Starts the grace period of unfinished uploads, and of segments below the log start offset."""
        if self._has_unrecorded_trim:
            await self._write(epoch, RecordKind.START, offset=self.partition.trimmed_until)
        catalog = self._catalog
        for entry in [*itertools.takewhile(self._is_deletable, catalog.chain), *catalog.unfinished]:
            if self._is_deletable(entry):
                await self._write(epoch, RecordKind.DELETE_STARTED, segment_id=entry.segment.id)

    async def delete_objects(self, epoch: int) -> None:
        """Deletes the objects of segments whose grace period has passed. Raises `StoreError` and `write`'s errors."""
        now_ms = self._clock.expiry_ms()
        due = [entry for entry in self._catalog.unfinished if self._is_deletion_due(entry, now_ms)]
        deleted = 0
        for entry in due:
            if deleted >= _DELETED_PER_ITERATION or not self._leads(epoch):
                return
            if (members := await self._bucket.released_segments(self._key, entry)) is not None:
                for member in members:
                    await self._remove(member)
                await self._write(epoch, RecordKind.DELETE_FINISHED, segment_id=entry.segment.id)
                self._bucket.counters.deleted_segments += len(members)
                deleted += len(members)

    async def _remove(self, entry: Entry) -> None:
        name = object_name(*self._key, entry.segment)
        if must_be_erased(self.partition.config, self._catalog, entry.end_offset):
            await self._bucket.erase_segment(name)
            return
        reason = self._reason_for(entry)
        was_compacted = self.partition.config.compacts or entry.segment.base_offset < self._catalog.compacted_until
        has_successor = reason is TrashReason.REPLACED and not was_compacted
        await self._bucket.discard_segment(name, reason, -1 if has_successor else entry.segment.max_timestamp)

    def _reason_for(self, entry: Entry) -> TrashReason:
        if self._deletes_on_disable:
            return TrashReason.DISABLED
        if entry.end_offset <= self.partition.log.log_start_offset:
            return TrashReason.RETENTION
        local_log = self.partition.log
        start = max(entry.segment.base_offset, local_log.log_start_offset)
        diverging_offset = divergence(
            entry.segment.epochs, entry.end_offset, local_log.epochs.entries, start, local_log.log_end_offset
        )
        return TrashReason.REPLACED if diverging_offset is None else TrashReason.CUT


def untiered_bytes(segments: Sequence[Segment], chain: Sequence[Entry]) -> int:
    """Returns the size of the log past the tier's end, which may be within a local segment.

    The result is an underestimate if a tiered segment spans the start of that local segment.
    """
    end = chain[-1].end_offset if chain else -1
    untiered = [segment for segment in segments if segment.next_offset > end]
    if not untiered:
        return 0
    overlapping = itertools.takewhile(lambda entry: entry.end_offset > untiered[0].base_offset, reversed(chain))
    return sum(segment.size for segment in untiered) - min(
        sum(entry.segment.size for entry in overlapping), untiered[0].size
    )


def start_after_retention(
    chain: Sequence[Entry],
    untiered: int,
    config: TopicConfig,
    now_ms: int,
    log_start: int,
    table_end_offset: int | None = None,
    wait: RetentionHold | None = None,
) -> int:
    """Returns the new start of the log; `log_start` if nothing is past retention.

    `untiered`: size of the log past the tier's end. It counts for the log's size, but is not deleted here.
    `table_end_offset`: the first offset that the topic's table lacks.
    """
    if not config.deletes or not chain:
        return log_start
    extents = _extents(chain, now_ms)
    end = extents[-1].next_offset
    count = expired(
        [*extents, SegmentExtent(untiered, now_ms, end + 1)],
        retention_ms=config.retention_ms,
        retention_bytes=config.retention_bytes,
        now_ms=now_ms,
        high_watermark=end,
        log_start_offset=log_start,
        table_end_offset=table_end_offset,
        wait=wait,
    )
    return max(log_start, extents[count - 1].next_offset) if count else log_start


def _extents(chain: Sequence[Entry], now_ms: int) -> list[SegmentExtent]:
    """Returns the size, timestamp and end offset by which retention evaluates each segment.

    A segment without timestamps ages from its upload, but never counts as newer than the next segment, because
    compaction uploads old segments again.
    """
    extents: list[SegmentExtent] = []
    following = now_ms
    for entry in reversed(chain):
        newest = aging_since(entry.segment.max_timestamp, entry.since_ms, now_ms)
        following = newest if newest > 0 else min(entry.since_ms, following)
        extents.append(SegmentExtent(entry.segment.size, following, entry.end_offset))
    return extents[::-1]
