"""Uploads a closed part of a log to the object store, and publishes it.

In: the part's bytes, and the leader epoch. Out: two objects and two records, in this order: record "copy started",
batches, manifest, record "copy finished". A failure leaves a segment that was started and never finished; the
partition's leader deletes it after a grace time. Each batch is checked on its way, so that no damage is uploaded. A
thread reads and checks the bytes, as many at a time as are sent in one part, so that they do not come in faster than
they are sent.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final
from uuid import UUID

from sprawl.objects.store import ObjectStore
from sprawl.partitions.partition import Partition
from sprawl.runtime import Buffer, Runtime
from sprawl.storage.log_reader import ClosedPart
from sprawl.storage.transactions import AbortedBatches
from sprawl.tiers.counters import TierCounters
from sprawl.tiers.manifest import CHUNK_BYTES, BadSegment, Manifest, ManifestBuilder, Origin
from sprawl.tiers.ordered_uploads import Turn
from sprawl.tiers.orphaned_objects import delete_segment
from sprawl.tiers.records import RecordKind, TierRecord
from sprawl.tiers.segments import LOG, MANIFEST, TierSegment, object_name
from sprawl.tiers.topic import TierTopic
from sprawl_protocol.checksum import crc32c

log = logging.getLogger(__name__)

_AT_ONCE: Final = 8
"""Chunks that are read together: one part of the upload (`sprawl.objects.store.Policy`)."""


class Uploads:
    def __init__(
        self,
        cluster_id: str,
        node_id: int,
        store: ObjectStore,
        topic: TierTopic,
        runtime: Runtime,
        described: Callable[[UUID], tuple[int, Mapping[str, str]]],
        counters: TierCounters,
        chunk_bytes: int = CHUNK_BYTES,
    ) -> None:
        """`described`: returns the number of a topic's partitions, and its settings."""
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._store = store
        self._topic = topic
        self._runtime = runtime
        self._described = described
        self._counters = counters
        self.chunk_bytes = chunk_bytes

    def new_id(self) -> str:
        return self._runtime.token_bytes(16).hex()

    def record(self, partition: Partition, leader_epoch: int, kind: RecordKind, **fields: Any) -> TierRecord:
        """`fields`: see `TierRecord.now`."""
        key = (partition.topic_id, partition.index)
        return TierRecord.now(self._runtime, self._node_id, kind, key, leader_epoch, **fields)

    async def copy(self, partition: Partition, part: ClosedPart, leader_epoch: int, turn: Turn) -> bool:
        """Publishes a part of the log on the disk. Raises as `publish`."""
        segment = TierSegment(
            self.new_id(), part.base_offset, part.end_offset, part.size, part.segment.max_timestamp, part.epochs
        )
        aborted = AbortedBatches(part.aborted)
        return await self.publish(
            partition, segment, self._pieces(part), part.producers, leader_epoch, aborted, turn=turn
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
        turn: Turn | None = None,
    ) -> bool:
        """`pieces` have `chunk_bytes` each, or a multiple of that, the last one excepted; `aborted`: knows the batches
        of a piece when the piece comes; `replaces`: the segment whose place it takes; `dated`: as in the record;
        `turn`: waited for once all is in the store, before it counts.

        Returns False if another node leads by now. Raises `StoreError`, `ApiError`, `ClientError`, `TimeoutError`,
        `OSError`, `ValueError`, `BadSegment`: the caller may try again, with another id.
        """
        started = self.record(partition, leader_epoch, RecordKind.COPY_STARTED, segment=segment)
        if await self._void(started):
            return False
        name = object_name(partition.topic_id, partition.index, segment)
        manifest = await self._put(partition, segment, pieces, producers, leader_epoch, aborted, name)
        finished = replace(manifest.segment, manifest_crc32c=await self._put_manifest(name, manifest))
        if turn is not None:
            await turn()
        if partition.leader_epoch != leader_epoch or not partition.leading:
            return False
        record = self.record(
            partition, leader_epoch, RecordKind.COPY_FINISHED, segment=finished, replaces=replaces, dated=dated
        )
        if await self._void(record):
            await delete_segment(self._store, name)
            return False
        self._counters.copied_segments += 1
        self._counters.copied_bytes += finished.size
        log.info("%s: uploaded offsets %d to %d", partition, finished.base_offset, finished.end_offset - 1)
        return True

    async def _void(self, record: TierRecord) -> bool:
        refusal = await self._topic.write(record)
        if refusal is not None:
            self._counters.copies_refused += 1
            log.info("%s-%d: %s ignored: %s", record.topic_id, record.partition, record.kind.value, refusal)
        return refusal is not None

    async def _put(
        self,
        partition: Partition,
        segment: TierSegment,
        pieces: AsyncIterator[Buffer],
        producers: bytes | None,
        leader_epoch: int,
        aborted: AbortedBatches,
        name: str,
    ) -> Manifest:
        builder = ManifestBuilder(segment.base_offset, segment.end_offset, self.chunk_bytes, segment.epochs, aborted)
        info = await self._store.put_stream(name + LOG, self._looked_at(pieces, builder), if_absent=True)
        partitions, configs = self._described(partition.topic_id)
        origin = Origin(
            self._cluster_id,
            partition.topic,
            partition.topic_id,
            partition.index,
            partitions,
            configs,
            leader_epoch,
            self._node_id,
            self._runtime.clock.agreed_ms(),
        )
        manifest = builder.finish(origin, segment, producers)
        if info.size != manifest.segment.size or info.crc32c not in (None, manifest.crc32c):
            raise BadSegment(f"the store has other bytes of {name + LOG}: {info.size} of {manifest.segment.size}")
        return manifest

    async def _put_manifest(self, name: str, manifest: Manifest) -> int:
        packed = await self._runtime.in_thread(manifest.pack)
        await self._store.put(name + MANIFEST, packed, if_absent=True)
        return crc32c(packed)

    async def _looked_at(self, pieces: AsyncIterator[Buffer], builder: ManifestBuilder) -> AsyncIterator[Buffer]:
        def look(piece: Buffer) -> None:
            for at in range(0, len(piece), self.chunk_bytes):
                builder.feed(memoryview(piece)[at : at + self.chunk_bytes])

        async for piece in pieces:
            await self._runtime.in_thread(partial(look, piece))
            yield piece

    async def _pieces(self, part: ClosedPart) -> AsyncIterator[Buffer]:
        at, most = 0, _AT_ONCE * self.chunk_bytes
        while at < part.size:
            piece = await part.read(at, most)
            if len(piece) != min(most, part.size - at):
                raise BadSegment(f"{part.segment.file.path} ends at byte {part.position + at + len(piece)}")
            yield piece
            at += len(piece)
