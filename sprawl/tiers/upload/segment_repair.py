"""Repairs a damaged segment in the bucket, by uploading a replacement with the same offsets and writing an event.

Batches are streamed from any intact copy: the local disk, the tier cache, or another replica. If only the manifest is
damaged, they come from the segment's own object. Each batch's checksum, offsets and leader epoch are verified, the
epoch against the catalog. The segment is read twice, first for its aborted transactions, because a disk may still have
aborted records that compaction has removed from the tier.

If no copy is intact, reads of those records fail. That is logged once, and the repair is retried periodically.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, Protocol

from sprawl.base.runtime import Buffer
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica_reader import ReplicaReader
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.cleanup.walking import whole_batches
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl.storage.log.reading import LogRead
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.catalog import Catalog, Entry, SegmentState
from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.catalog.segments import LOG, object_name
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.read.fetching import TierFetching
from sprawl.tiers.upload.uploads import Uploads
from sprawl_protocol.errors import ApiError, ProtocolError
from sprawl_protocol.records import headers
from sprawl_protocol.transaction_markers import read_marker

log = logging.getLogger(__name__)

_REPAIR_ERRORS: Final = (
    StoreError,
    ApiError,
    ClientError,
    ProtocolError,
    TimeoutError,
    OSError,
    ValueError,
    BadSegment,
)
_MAX_EMPTY_READS: Final = 20
"""Maximum consecutive empty reads while the tier is downloading the records."""


class WriteEvent(Protocol):
    """The signature of `EventLog.record`."""

    def __call__(self, kind: str, subject: str, reason: str, **details: object) -> None: ...


class TierSegmentRepair:
    def __init__(
        self,
        damages: DamagedSegments,
        uploads: Uploads,
        bucket: TierBucket,
        fetching: TierFetching,
        replica_reader: ReplicaReader,
        record_event: WriteEvent,
    ) -> None:
        self.damages = damages
        self._uploads = uploads
        self._bucket = bucket
        self._fetching = fetching
        self._replica_reader = replica_reader
        self._clock = bucket.runtime.clock
        self._record_event = record_event

    def due(self, key: TopicIdPartition) -> bool:
        return bool(self.damages.due(key, self._clock.monotonic()))

    async def repair(self, partition: Partition, catalog: Catalog, leader_epoch: int) -> None:
        """Repairs all segments of a partition that are due. `leader_epoch` has claimed the partition."""
        key = (partition.topic_id, partition.index)
        for damage in self.damages.due(key, self._clock.monotonic()):
            entry = catalog.get(damage.segment_id)
            if entry is None and catalog.page_at(damage.base_offset) is not None:  # `paging.py` opens the page
                damage.not_before = self._clock.monotonic() + _MIN_BACKOFF
                continue
            if entry is None or entry.state is not SegmentState.COPY_FINISHED:
                self.damages.remove(key, damage.segment_id)
                continue
            if await self._repair(partition, entry, leader_epoch, damage):
                self.damages.remove(key, damage.segment_id)
            else:
                self.damages.schedule_retry(damage, self._clock.monotonic())

    async def _repair(self, partition: Partition, entry: Entry, leader_epoch: int, damage: DamagedSegment) -> bool:
        segment = entry.segment
        offsets = {"start": segment.base_offset, "end": entry.end_offset}
        replacement = replace(segment, end_offset=entry.end_offset, manifest_crc32c=-1)
        producers, manifest_is_intact = await self._producers(partition, entry)
        sources = [self._from_replicas]
        if not manifest_is_intact:
            sources.append(self._from_object)
        last_error: Exception | None = None
        for source in sources:
            try:
                aborted = await self.aborted_in(partition, entry.end_offset, source(partition, entry))
                published = await self._uploads.publish(
                    partition,
                    replace(replacement, id=self._uploads.new_id()),
                    source(partition, entry),
                    producers,
                    leader_epoch,
                    aborted,
                    replaces=segment.id,
                    dated=segment.base_offset,  # a disk may have records that compaction removed from the tier
                )
            except _REPAIR_ERRORS as problem:
                last_error = problem
                log.info("%s: cannot upload offsets %s again, retrying later: %r", partition, offsets, problem)
                continue
            if published:
                self._bucket.counters.repaired_segments += 1
                self._record_event("tier-mended", str(partition), f"uploaded again: {damage.reason}", **offsets)
            return published
        if damage.attempts == 0:
            reason = f"{damage.reason}; no replica has the records, so reads of them fail: {last_error}"
            log.error("%s, offsets %s: %s", partition, offsets, reason)
            self._record_event("tier-damaged", str(partition), reason, **offsets)
        return False

    async def _producers(self, partition: Partition, entry: Entry) -> tuple[bytes | None, bool]:
        """Returns the producer snapshot at the segment's end, and whether the segment's manifest is readable."""
        recorded = partition.log.index.producers_at(entry.end_offset)
        try:
            manifest = await self._fetching.manifest((partition.topic_id, partition.index), entry.segment)
        except StoreError, BadSegment:
            return recorded, False
        is_untruncated = entry.end_offset == entry.segment.end_offset
        return (manifest.producers if is_untruncated and manifest.producers is not None else recorded), True

    async def aborted_in(self, partition: Partition, end_offset: int, pieces: AsyncGenerator[Buffer]) -> AbortedBatches:
        """Finds a segment's aborted transactions, by reading on until each has a marker. Raises `ApiError`."""
        outcomes = TransactionOutcomes(end_offset)
        async with aclosing(pieces):
            async for batches in whole_batches(pieces, self._fetching.in_thread):
                await self._fetching.in_thread(partial(outcomes.take, batches))
        offset = end_offset
        while not outcomes.decided:
            read = await self._read(partition, offset, self._uploads.chunk_bytes)
            for buffer in read.buffers:
                await self._fetching.in_thread(partial(outcomes.take, buffer))
            offset = read.next_offset
        return AbortedBatches(outcomes.aborted)

    # -- sources --------------------------------------------------------------------------------------------

    async def _from_replicas(self, partition: Partition, entry: Entry) -> AsyncGenerator[Buffer]:
        """Streams a segment's batches from the replicas, in chunks. Raises `ApiError` if no replica has them."""
        offset, size = entry.segment.base_offset, self._uploads.chunk_bytes
        buffered = bytearray()
        while offset < entry.end_offset:
            read = await self._read(partition, offset, size)
            for buffer in read.buffers:
                buffered += _batches_below(buffer, entry.end_offset)
            offset = read.next_offset
            while len(buffered) >= size:
                yield bytes(buffered[:size])
                del buffered[:size]
        if buffered:
            yield bytes(buffered)

    async def _read(self, partition: Partition, offset: int, size: int) -> LogRead:
        read = await self._read_locally(partition, offset, size)
        return read if read is not None else await self._replica_reader.read(partition, offset, size)

    async def _read_locally(self, partition: Partition, offset: int, size: int) -> LogRead | None:
        for _ in range(_MAX_EMPTY_READS):
            try:
                read = await partition.read(offset, size, partition.high_watermark, minimum_one=True)
            except ApiError:
                return None
            if read.size:
                return read
        return None

    async def _from_object(self, partition: Partition, entry: Entry) -> AsyncGenerator[Buffer]:
        """Reads the segment's own object, without its manifest. Raises `StoreError`, `BadSegment`."""
        segment, size = entry.segment, self._uploads.chunk_bytes
        if entry.end_offset != segment.end_offset:
            raise BadSegment("the log was truncated within the segment, and only the manifest has the truncation point")
        name = object_name(partition.topic_id, partition.index, segment) + LOG
        for position in range(0, segment.size, size):
            data = await self._bucket.store.get(name, position, min(size, segment.size - position))
            if len(data) != min(size, segment.size - position):
                raise BadSegment(f"{name} ends at byte {position + len(data)}, not {segment.size}")
            yield data


def _batches_below(buffer: Buffer, end: int) -> Buffer:
    """Returns the batches that begin below `end`."""
    for position, header in headers(buffer):
        if header.base_offset >= end:
            return memoryview(buffer)[:position]
    return buffer


class TransactionOutcomes:
    """Finds the aborted transactions of a segment whose manifest is lost, by the markers in it and after it."""

    def __init__(self, end_offset: int) -> None:
        """Tracks the transactions of a segment that ends at `end_offset` (exclusive)."""
        self._end = end_offset
        self._open: dict[int, int] = {}
        """First offsets in the segment, by producer ID."""
        self.aborted: list[TransactionIndexEntry] = []

    @property
    def decided(self) -> bool:
        """True if the batches so far include a marker for every transaction in the segment."""
        return not self._open

    def take(self, batches: Buffer) -> None:
        """Updates the open and aborted transactions from the next batches. Raises `ProtocolError`."""
        for position, header in headers(batches):
            if header.is_control:
                first = self._open.pop(header.producer_id, None)
                marker = read_marker(batches, position, header)
                if first is not None and marker is not None and not marker.commit:
                    offset = header.base_offset
                    stable = min(self._open.values(), default=offset + 1)
                    self.aborted.append(TransactionIndexEntry(header.producer_id, first, offset, stable))
            elif header.is_transactional and header.base_offset < self._end:
                self._open.setdefault(header.producer_id, header.base_offset)


_MIN_BACKOFF: Final = 10.0
_MAX_BACKOFF: Final = 3600.0


@dataclass(slots=True)
class DamagedSegment:
    segment_id: str
    base_offset: int
    reason: str
    attempts: int = 0
    not_before: float = 0.0
    """Monotonic time before which the repair is not retried."""


class DamagedSegments:
    """Lists the segments that readers and the auditor found damaged, and when their repair is due. Covers only
    partitions that this broker leads."""

    def __init__(self) -> None:
        self._known: dict[TopicIdPartition, dict[str, DamagedSegment]] = {}

    def __len__(self) -> int:
        return sum(map(len, self._known.values()))

    def add(self, key: TopicIdPartition, segment_id: str, base_offset: int, reason: str) -> bool:
        """Records a damaged segment. Returns True if it is new."""
        known = self._known.setdefault(key, {})
        if segment_id in known:
            return False
        known[segment_id] = DamagedSegment(segment_id, base_offset, reason)
        return True

    def unrepairable(self) -> list[DamagedSegment]:
        """Returns the segments whose repair has failed at least once."""
        return [damage for known in self._known.values() for damage in known.values() if damage.attempts]

    def offsets(self, key: TopicIdPartition) -> set[int]:
        return {damage.base_offset for damage in self._known.get(key, {}).values()}

    def due(self, key: TopicIdPartition, now: float) -> list[DamagedSegment]:
        return [damage for damage in self._known.get(key, {}).values() if damage.not_before <= now]

    def schedule_retry(self, damage: DamagedSegment, now: float) -> None:
        """Schedules a retry of a failed repair, because another replica may be online by then."""
        damage.not_before = now + backoff_delay(damage.attempts, _MIN_BACKOFF, _MAX_BACKOFF)
        damage.attempts += 1

    def remove(self, key: TopicIdPartition, segment_id: str) -> None:
        """Removes a segment that is repaired or no longer needed."""
        known = self._known.get(key, {})
        known.pop(segment_id, None)
        if not known:
            self._known.pop(key, None)

    def keep(self, led: Collection[TopicIdPartition]) -> None:
        """Forgets partitions that other brokers lead now."""
        for key in [key for key in self._known if key not in led]:
            del self._known[key]
