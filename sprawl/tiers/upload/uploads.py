"""Uploads a closed part of a log to the object store, and publishes it.

It writes, in this order, a "copy started" record, the batches, the manifest, and a "copy finished" record. A failure
leaves an unfinished segment, which the partition's leader deletes after a grace period. Each batch is verified on the
way, so that no corruption is uploaded. A thread reads and verifies one part at a time, so that reading never outpaces
sending.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final
from uuid import UUID

from crc32c import crc32c

from sprawl.base.contract.tiers import TrashReason
from sprawl.base.runtime import Buffer
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.files.transactions import AbortedBatches
from sprawl.storage.log.log_reader import ClosedPart
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.manifest import CHUNK_BYTES, BadSegment, ManifestBuilder, Origin
from sprawl.tiers.catalog.records import RecordKind
from sprawl.tiers.catalog.segments import LOG, MANIFEST, TierSegment, object_name
from sprawl.tiers.upload.ordered_uploads import WaitForEarlier

log = logging.getLogger(__name__)

_CHUNKS_PER_READ: Final = 8
"""Chunks that are read together: one part of the upload (`sprawl.tiers.objects.store.Policy`)."""


class Uploads:
    def __init__(
        self,
        bucket: TierBucket,
        describe_topic: Callable[[UUID], tuple[int, Mapping[str, str]]],
        chunk_bytes: int = CHUNK_BYTES,
    ) -> None:
        """Uploads to `bucket`. `describe_topic` returns a topic's partition count and settings."""
        self._bucket = bucket
        self._runtime = bucket.runtime
        self._describe_topic = describe_topic
        self.chunk_bytes = chunk_bytes

    def new_id(self) -> str:
        """Returns an ID that begins with that of the last recovery, and ends with the bucket's segment tag."""
        tag = self._bucket.fence.segment_tag
        return self._bucket.former.recovery_id() + self._runtime.token_bytes(16).hex()[len(tag) :] + tag

    async def copy(
        self, partition: Partition, part: ClosedPart, leader_epoch: int, wait_for_earlier: WaitForEarlier
    ) -> bool:
        """Uploads and publishes a part of the local log. Raises the errors of `publish`."""
        segment, aborted = self._segment_of(part), AbortedBatches(part.aborted)
        return await self.publish(
            partition,
            segment,
            self._pieces(part),
            part.producers,
            leader_epoch,
            aborted,
            wait_for_earlier=wait_for_earlier,
        )

    async def store(self, partition: Partition, part: ClosedPart, leader_epoch: int) -> TierSegment:
        """Uploads a part at shutdown, without catalog records, because `__sprawl_tier` may already be offline.

        A restore finds the objects anyway (`backup/later_segments.py`). Without `announce`, the cluster later deletes
        them as orphans. Raises the errors of `publish`.
        """
        segment, aborted = self._segment_of(part), AbortedBatches(part.aborted)
        return await self._put(partition, segment, self._pieces(part), part.producers, leader_epoch, aborted)

    async def announce(self, partition: Partition, stored: TierSegment, leader_epoch: int) -> bool:
        """Adds a segment that `store` has uploaded to the catalog. Returns False if the leadership has moved.

        Raises `StoreError`, `ApiError`, `ClientError`, `TimeoutError`.
        """
        key = (partition.topic_id, partition.index)
        if await self._write_is_rejected(RecordKind.COPY_STARTED, key, leader_epoch, segment=stored):
            return False
        return await self._finish(partition, stored, leader_epoch)

    def _segment_of(self, part: ClosedPart) -> TierSegment:
        return TierSegment(
            self.new_id(), part.base_offset, part.end_offset, part.size, part.segment.max_timestamp, part.epochs
        )

    async def publish(
        self,
        partition: Partition,
        segment: TierSegment,
        pieces: AsyncIterator[Buffer],
        producers: bytes | None,
        leader_epoch: int,
        aborted: AbortedBatches,
        replaces: str = "",
        dated: int = -1,
        wait_for_earlier: WaitForEarlier | None = None,
    ) -> bool:
        """Uploads a segment and adds it to the catalog. Returns False if the leadership has moved.

        The size of each piece except the last is a multiple of `chunk_bytes`. `aborted` must cover a piece's batches
        when the piece arrives. `replaces` identifies the segment to replace, and `dated` is as in `TierRecord`.
        `wait_for_earlier` is awaited after the upload and before the segment becomes visible.

        Raises `StoreError`, `ApiError`, `ClientError`, `TimeoutError`, `OSError`, `ValueError`, `BadSegment`. The
        caller may then retry with a new segment ID.
        """
        key = (partition.topic_id, partition.index)
        if await self._write_is_rejected(RecordKind.COPY_STARTED, key, leader_epoch, segment=segment):
            return False
        finished = await self._put(partition, segment, pieces, producers, leader_epoch, aborted)
        if wait_for_earlier is not None:
            await wait_for_earlier()
        return await self._finish(partition, finished, leader_epoch, replaces, dated)

    async def _put(
        self,
        partition: Partition,
        segment: TierSegment,
        pieces: AsyncIterator[Buffer],
        producers: bytes | None,
        leader_epoch: int,
        aborted: AbortedBatches,
    ) -> TierSegment:
        """Uploads the batches and the manifest, and returns the segment with its actual size and checksum."""
        await self._bucket.confirm()
        name = object_name(partition.topic_id, partition.index, segment)
        builder = ManifestBuilder(segment.base_offset, segment.end_offset, self.chunk_bytes, segment.epochs, aborted)
        info = await self._bucket.store.put_stream(name + LOG, self._validated(pieces, builder), if_absent=True)
        manifest = builder.finish(self._origin(partition, leader_epoch), segment, producers)
        if info.size != manifest.segment.size or info.crc32c not in (None, manifest.crc32c):
            raise BadSegment(
                f"the stored copy of {name + LOG} differs from the upload: {info.size} of {manifest.segment.size} bytes"
            )
        packed = await self._runtime.in_thread(manifest.pack)
        await self._bucket.store.put(name + MANIFEST, packed, if_absent=True)
        await self._bucket.fence.verify(name + LOG, name + MANIFEST)
        return replace(manifest.segment, manifest_crc32c=crc32c(packed))

    async def _finish(
        self, partition: Partition, finished: TierSegment, leader_epoch: int, replaces: str = "", dated: int = -1
    ) -> bool:
        key = (partition.topic_id, partition.index)
        if partition.leader_epoch != leader_epoch or not partition.leading:
            return False
        if await self._write_is_rejected(
            RecordKind.COPY_FINISHED,
            key,
            leader_epoch,
            segment=finished,
            replaces=replaces,
            dated=dated,
            offset=partition.log.log_start_offset,
        ):
            await self._bucket.discard_segment(object_name(*key, finished), TrashReason.REPLACED)
            return False
        self._bucket.counters.copied_segments += 1
        self._bucket.counters.copied_bytes += finished.size
        log.info("%s: uploaded offsets %d to %d", partition, finished.base_offset, finished.end_offset - 1)
        return True

    async def _write_is_rejected(
        self, kind: RecordKind, key: TopicIdPartition, leader_epoch: int, **fields: Any
    ) -> bool:
        """Writes a catalog record, and returns True if the catalog rejects it."""
        rejection = await self._bucket.write(kind, key, leader_epoch, **fields)
        if rejection is not None:
            self._bucket.counters.copies_refused += 1
            log.info("%s-%d: %s ignored: %s", *key, kind.value, rejection)
        return rejection is not None

    def _origin(self, partition: Partition, leader_epoch: int) -> Origin:
        partitions, configs = self._describe_topic(partition.topic_id)
        return Origin(
            self._bucket.cluster_id,
            partition.topic,
            partition.topic_id,
            partition.index,
            partitions,
            configs,
            leader_epoch,
            self._bucket.node_id,
            self._runtime.clock.agreed_ms(),
        )

    async def _validated(self, pieces: AsyncIterator[Buffer], builder: ManifestBuilder) -> AsyncIterator[Buffer]:
        def validate_piece(piece: Buffer) -> None:
            for position in range(0, len(piece), self.chunk_bytes):
                builder.feed(memoryview(piece)[position : position + self.chunk_bytes])

        async for piece in pieces:
            await self._runtime.in_thread(partial(validate_piece, piece))
            yield piece

    async def _pieces(self, part: ClosedPart) -> AsyncIterator[Buffer]:
        position, max_bytes = 0, _CHUNKS_PER_READ * self.chunk_bytes
        while position < part.size:
            piece = await part.read(position, max_bytes)
            if len(piece) != min(max_bytes, part.size - position):
                raise BadSegment(f"{part.segment.file.path} ends at byte {part.position + position + len(piece)}")
            yield piece
            position += len(piece)
