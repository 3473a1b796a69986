"""Fills a partition's gaps, on its leader. A gap is an offset range that the tier lacks and no upload will add.

    log start                                                   the leader's local start
       |   gap   | segment |   gap   | segment |      gap       | regular uploads ...

The records come from any replica's disk. If no replica has them, the outcome depends on the gap:

- At the log start, the start advances, but never past the offset from which `tier reset` promised to keep the records.
- If an operator has accepted the loss, an empty batch takes the place of the records, as after compaction.
- Otherwise reads of these offsets fail, the doctor reports them, and the repair is retried.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncGenerator, Callable, Container
from dataclasses import dataclass
from functools import partial
from typing import Final

from sprawl.base.contract.diagnosis import some_names
from sprawl.base.contract.loads import BackupRisk
from sprawl.base.contract.tiers import GAP_STEP
from sprawl.base.runtime import Buffer
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.replica_reader import ReplicaReader
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.cluster.metadata.replica_holds import hold_of
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.upload.replica_ranges import PartitionCopies, ReplicaRanges
from sprawl.tiers.upload.segment_repair import TierSegmentRepair, WriteEvent
from sprawl.tiers.upload.uploads import Uploads
from sprawl_protocol.batches import empty_batch, empty_batches
from sprawl_protocol.errors import ApiError, ProtocolError
from sprawl_protocol.primitives import INT32_MAX
from sprawl_protocol.records import headers

log = logging.getLogger(__name__)

_SEGMENT_BYTES: Final = 16 * 1024 * 1024
"""A segment is collected in memory, because its end and its leader epochs must be known before the upload."""
_MIN_BACKOFF: Final = 1.0
_MAX_BACKOFF: Final = 15.0


class UnfillableGapError(Exception):
    """A gap cannot be filled at present. The message is the reason."""


@dataclass(frozen=True, slots=True)
class _FailedRepair:
    partition: Partition
    reasons: dict[range, str]
    attempts: int
    retry_at: float


class GapSegment:
    """Collects consecutive batches into one segment, which fills the beginning of an offset range."""

    def __init__(self, offsets: range) -> None:
        self.base_offset = offsets.start
        self.end_offset = offsets.start
        self.epochs = LeaderEpochs()
        self.batches = bytearray()
        self._limit = offsets.stop

    def add(self, buffer: Buffer) -> None:
        """Appends the batches below the limit. Raises `ProtocolError`."""
        for position, header in headers(buffer):
            if header.base_offset >= self._limit:
                self.end_offset = self._limit
                return

            end = min(header.next_offset, self._limit)
            epoch = header.partition_leader_epoch
            is_clipped = header.base_offset < self.end_offset or end < header.next_offset
            if is_clipped and not header.record_count:  # compaction merges empty batches differently on each replica
                self.batches += empty_batch(self.end_offset, end, epoch)
            else:
                self.batches += memoryview(buffer)[position : position + header.size]
            self.epochs.assign(epoch, self.end_offset)
            self.end_offset = end

    async def pieces(self, size: int) -> AsyncGenerator[Buffer]:
        for position in range(0, len(self.batches), size):
            yield bytes(memoryview(self.batches)[position : position + size])


class GapRepair:
    def __init__(
        self,
        bucket: TierBucket,
        uploads: Uploads,
        segment_repair: TierSegmentRepair,
        ranges: ReplicaRanges,
        replica_reader: ReplicaReader,
        image: Callable[[], MetadataImage],
        record_event: WriteEvent,
    ) -> None:
        self._bucket = bucket
        self._uploads = uploads
        self._segment_repair = segment_repair
        self._ranges = ranges
        self._replica_reader = replica_reader
        self._image = image
        self._record_event = record_event
        self._clock = bucket.runtime.clock
        self._failed: dict[TopicIdPartition, _FailedRepair] = {}

    def gaps_of(self, partition: Partition) -> list[range]:
        if not partition.config.remote_storage_enable:
            return []

        key = _key_of(partition)
        catalog = self._bucket.catalogs[key]
        end = max(catalog.end_offset, partition.log.local_start_offset)
        if partition.config.remote_log_copy_disable and (hold := hold_of(self._image(), key)) is not None:
            end = max(end, min(hold.end_offset, partition.last_stable_offset))  # other replicas rely on the tier
        return catalog.missing(partition.log.log_start_offset, end)

    def due(self, partition: Partition) -> bool:
        failed = self._failed.get(_key_of(partition))
        return bool(self.gaps_of(partition)) if failed is None else self._clock.monotonic() >= failed.retry_at

    def keep(self, led: Container[TopicIdPartition]) -> None:
        """Discards the failures of partitions that this broker no longer leads."""
        self._failed = {key: failed for key, failed in self._failed.items() if key in led}

    @property
    def risks(self) -> list[BackupRisk]:
        gaps = [
            f"offsets {gap.start} to {gap.stop - 1} of {failed.partition} ({reason})"
            for failed in self._failed.values()
            for gap, reason in failed.reasons.items()
        ]
        return [BackupRisk(f"the cloud tier has a gap at {some_names(gaps, 5)}", GAP_STEP)] if gaps else []

    async def step(self, partition: Partition, leader_epoch: int) -> None:
        """Shrinks one gap, or records why none can shrink. Raises the errors of `Uploads.publish`."""
        key = _key_of(partition)
        copies = PartitionCopies(())
        if not partition.config.diskless_enable:
            copies = (await self._ranges.collect([key]))[key]

        reasons: dict[range, str] = {}
        for gap in self.gaps_of(partition):
            if not partition.leading or partition.leader_epoch != leader_epoch:
                return
            try:
                await self._shrink(partition, gap, copies, leader_epoch)
            except UnfillableGapError as problem:
                reasons[gap] = str(problem)
            else:
                reasons.clear()
                break

        previous = self._failed.pop(key, None)
        if reasons:
            attempts = 0 if previous is None else previous.attempts + 1
            retry_at = self._clock.monotonic() + backoff_delay(attempts, _MIN_BACKOFF, _MAX_BACKOFF)
            self._failed[key] = _FailedRepair(partition, reasons, attempts, retry_at)
        for gap, reason in reasons.items():
            if previous is None or gap not in previous.reasons:
                log.error("%s: the tier lacks offsets %d to %d: %s", partition, gap.start, gap.stop - 1, reason)

    async def _shrink(self, partition: Partition, gap: range, copies: PartitionCopies, leader_epoch: int) -> None:
        if gap.start == partition.log.log_start_offset:
            start = self._first_kept(partition, gap, copies)
            if start > gap.start:
                log.info("%s: log start moved to %d, because no copy of earlier records is left", partition, start)
                partition.log.start.advance(start)
                await partition.log.start.until_stored()
                return

        sources = {
            broker: offsets
            for broker, local in copies.by_broker.items()
            if (offsets := range(max(gap.start, local.start), min(gap.stop, local.committed)))
        }
        first = min((offsets.start for offsets in sources.values()), default=gap.stop)
        lost = range(gap.start, first)
        is_before_end = gap.stop < self._bucket.catalogs[_key_of(partition)].end_offset
        if not lost or (sources and is_before_end):
            usable = {broker: offsets for broker, offsets in sources.items() if offsets.start == first}
            await self._copy(partition, usable, leader_epoch)
        elif self._is_loss_accepted(partition, lost, copies):
            await self._abandon(partition, lost[:INT32_MAX], leader_epoch)
        elif awaited := copies.unknown + copies.holders(lost):
            raise UnfillableGapError(f"broker {awaited[0]} may have them, but its replica is unavailable")
        else:
            raise UnfillableGapError(f"no replica has those below {first}" if sources else "no replica has them")

    def _first_kept(self, partition: Partition, gap: range, copies: PartitionCopies) -> int:
        """Returns the offset at which the log must start, given a gap at its current start."""
        key = _key_of(partition)
        if partition.config.diskless_enable:
            return gap.stop

        start = min(gap.stop, partition.log.local_start_offset)
        if self._bucket.catalogs[key].length:
            return start  # a former leader has deleted these records

        start = copies.contiguous_start(start)
        hold = hold_of(self._image(), key)
        if hold is None:
            return start
        if hold.keep_from is None:
            return gap.start if copies.unknown else start
        return min(start, hold.keep_from)

    def _is_loss_accepted(self, partition: Partition, gap: range, copies: PartitionCopies) -> bool:
        """Returns True for a gap that a restore or a recovery has left, or whose loss an operator has accepted."""
        if gap.stop > partition.log.local_start_offset:
            return False  # the leader's own log has some of the records

        key = _key_of(partition)
        before = self._bucket.catalogs[key].at_or_after(gap.start - 1)
        if before is not None and not before.segment.id.startswith(self._bucket.former.recovery_id()):
            return True

        state = self._image().partition(*key)
        awaited = {*copies.unknown, *copies.holders(gap)}.difference(() if state is None else state.removing_replicas)
        return partition.replica.accepts_loss and not awaited

    async def _copy(self, partition: Partition, sources: dict[int, range], leader_epoch: int) -> None:
        """Uploads one segment from the first broker that can serve its offsets."""
        reason = ""
        for broker, offsets in sources.items():
            try:
                await self._publish(partition, await self._read(partition, broker, offsets), leader_epoch)
            except (BadSegment, ProtocolError) as problem:
                reason = f"the copy from broker {broker} has failed: {problem}"
            else:
                return
        raise UnfillableGapError(reason)

    async def _read(self, partition: Partition, broker: int, offsets: range) -> GapSegment:
        """Reads one segment from a replica's disk. Raises `BadSegment`, `ProtocolError`."""
        segment = GapSegment(offsets)
        max_bytes = min(partition.config.max_segment_bytes, _SEGMENT_BYTES)
        read_bytes = min(max_bytes, self._uploads.chunk_bytes)
        while (offset := segment.end_offset) < offsets.stop and len(segment.batches) + read_bytes <= max_bytes:
            try:
                if broker == self._bucket.node_id:
                    read = await partition.read(offset, read_bytes, partition.high_watermark, minimum_one=True)
                else:
                    read = await self._replica_reader.read(partition, offset, read_bytes, brokers=[broker])
            except ApiError as problem:
                raise BadSegment(problem.message) from problem

            for buffer in read.buffers:
                await self._bucket.runtime.in_thread(partial(segment.add, buffer))
            if segment.end_offset == offset or not segment.batches:
                raise BadSegment(f"it returned no batch at offset {offset}")
        return segment

    async def _abandon(self, partition: Partition, gap: range, leader_epoch: int) -> None:
        epochs = LeaderEpochs(self._bucket.catalogs[_key_of(partition)].epochs())
        segment = GapSegment(gap)
        segment.add(b"".join(empty_batches(gap.start, gap.stop, max(epochs.epoch_of(gap.start), 0))))
        if await self._publish(partition, segment, leader_epoch):
            reason = f"offsets {gap.start} to {gap.stop - 1} are lost, and consumers now skip them"
            log.error("%s: %s", partition, reason)
            self._record_event("tier-gap-abandoned", str(partition), reason, start=gap.start, end=gap.stop)

    async def _publish(self, partition: Partition, content: GapSegment, leader_epoch: int) -> bool:
        size = self._uploads.chunk_bytes
        try:
            aborted = await self._segment_repair.aborted_in(partition, content.end_offset, content.pieces(size))
        except ApiError as problem:
            raise UnfillableGapError(f"the outcome of a transaction is unknown: {problem.message}") from problem

        segment = TierSegment(
            id=self._uploads.new_id(),
            base_offset=content.base_offset,
            end_offset=content.end_offset,
            size=len(content.batches),
            max_timestamp=-1,
            epochs=content.epochs.entries,
        )
        producers = partition.log.index.producers_at(segment.end_offset)
        return await self._uploads.publish(
            partition, segment, content.pieces(size), producers, leader_epoch, aborted, dated=segment.base_offset
        )


def _key_of(partition: Partition) -> TopicIdPartition:
    return partition.topic_id, partition.index
