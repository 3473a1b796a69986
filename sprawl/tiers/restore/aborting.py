"""Aborts transactions for a restore, by uploading copies of their segments with abort markers.

All records keep their offsets. The original objects stay unchanged, so the former cluster can be restored again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from dataclasses import replace
from uuid import UUID

from crc32c import crc32c

from sprawl.base.runtime import Buffer
from sprawl.base.runtime.cooperative import without_thread
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.cleanup.walking import whole_batches
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl.tiers.backup.backup import BackedSegment, BackedTopic
from sprawl.tiers.catalog.manifest import CHUNK_BYTES, ManifestBuilder, Origin
from sprawl.tiers.catalog.pages import CatalogReader
from sprawl.tiers.catalog.segments import LOG, MANIFEST, TierSegment, object_name
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import stream
from sprawl.tiers.objects.uploading import take
from sprawl.tiers.restore.late_transactions import TransactionPart, journal_batches
from sprawl.tiers.restore.restorable import read_manifest
from sprawl.tiers.restore.restore import RestoredPartition, RestorePlan
from sprawl_protocol.records import headers
from sprawl_protocol.transaction_markers import as_abort_marker


class TransactionAborter:
    def __init__(
        self, store: ObjectStore, cluster_id: str, node_id: int, now_ms: int, new_segment_id: Callable[[], str]
    ) -> None:
        """Writes segments for the restored cluster with this ID."""
        self._store = store
        self._cluster_id = cluster_id
        self._node_id = node_id
        self._now_ms = now_ms
        self._new_segment_id = new_segment_id

    async def abort(self, plan: RestorePlan, parts: Iterable[TransactionPart]) -> RestorePlan:
        """Returns the plan with the new segments. Raises `StoreError`, `BadSegment`, `ProtocolError`."""
        by_partition = defaultdict[TopicIdPartition, list[TransactionPart]](list)
        for part in parts:
            by_partition[part.key].append(part)
        topics = []
        for restored in plan.topics:
            partitions = [
                await self._abort_in(restored.topic, partition, own)
                if (own := by_partition.get((restored.topic.id, partition.index)))
                else partition
                for partition in restored.partitions
            ]
            topics.append(replace(restored, partitions=tuple(partitions)))
        return replace(plan, topics=tuple(topics))

    async def _abort_in(
        self, topic: BackedTopic, partition: RestoredPartition, parts: Sequence[TransactionPart]
    ) -> RestoredPartition:
        origin = Origin(
            cluster_id=self._cluster_id,
            topic=topic.name,
            topic_id=topic.id,
            partition=partition.index,
            partitions=len(topic.leader_epochs),
            configs=topic.configs,
            leader_epoch=max(partition.claimed_epoch, 0),
            node=self._node_id,
            time_ms=self._now_ms,
        )
        markers = {part.marker_offset for part in parts if part.marker_offset is not None}
        aborted = [
            TransactionIndexEntry(part.producer_id, part.first_offset, part.marker_offset or partition.end - 1, -1)
            for part in parts
        ]
        first = min(part.first_offset for part in parts)
        chain = [backed for backed in partition.segments if backed.end_offset <= first]
        async for backed in CatalogReader(self._store).walk(_key(origin), partition.segments[len(chain) :]):
            base = backed.segment.base_offset
            if any(entry.first_offset < backed.end_offset and entry.last_offset >= base for entry in aborted):
                chain.append(replace(backed, segment=await self._copy(origin, backed.segment, markers, aborted)))
            else:
                chain.append(backed)

        tier_end = chain[-1].end_offset if chain else 0
        if max(markers, default=-1) < tier_end:  # the first leader aborts the open transactions of a journal
            return replace(partition, segments=tuple(chain))
        tail = await self._copy_journal(origin, partition, markers, aborted)
        return replace(partition, segments=(*chain, BackedSegment(tail, tail.end_offset)), left=None)

    async def _copy(
        self, origin: Origin, segment: TierSegment, markers: Collection[int], aborted: Sequence[TransactionIndexEntry]
    ) -> TierSegment:
        manifest = await read_manifest(self._store, _key(origin), segment)
        pieces = stream(self._store, object_name(*_key(origin), segment) + LOG, crc32c=manifest.crc32c)
        batches = (_with_aborts(whole, markers) async for whole in whole_batches(pieces, without_thread))
        return await self._upload(origin, segment, batches, manifest.producers, [*manifest.aborted, *aborted])

    async def _copy_journal(
        self,
        origin: Origin,
        partition: RestoredPartition,
        markers: Collection[int],
        aborted: Sequence[TransactionIndexEntry],
    ) -> TierSegment:
        """Uploads the records of a journal section as a segment, because other partitions share its objects."""
        assert partition.left is not None, "a marker past the segments is in the journal"
        base = partition.left.base_offset
        producers = ProducerStates()
        if partition.segments:
            base = max(base, partition.segments[-1].end_offset)
            manifest = await read_manifest(self._store, _key(origin), partition.segments[-1].segment)
            producers = producers if manifest.producers is None else ProducerStates.load(manifest.producers)

        batches: list[Buffer] = []
        epochs: dict[int, int] = {}
        entries = {(entry.producer_id, entry.first_offset): entry for entry in aborted}
        next_offset = base
        async for stored in journal_batches(self._store, partition.left):
            content = _with_aborts(stored, markers)
            for position, header in headers(content):
                if next_offset <= header.base_offset < partition.end:
                    next_offset = header.next_offset
                    batches.append(content[position : position + header.size])
                    epochs.setdefault(header.partition_leader_epoch, header.base_offset)
                    if (entry := producers.observe(header, content, position, self._now_ms)) is not None:
                        entries[entry.producer_id, entry.first_offset] = entry
            producers.commit()
        for producer_id, first in producers.unstable.open.items():
            entries.setdefault((producer_id, first), TransactionIndexEntry(producer_id, first, partition.end - 1, -1))
        producers.end_open_transactions()

        segment = TierSegment("", base, partition.end, 0, -1, tuple(epochs.items()))
        return await self._upload(origin, segment, _each(batches), producers.dump(), entries.values())

    async def _upload(
        self,
        origin: Origin,
        segment: TierSegment,
        batches: AsyncIterator[Buffer],
        producers: bytes | None,
        aborted: Iterable[TransactionIndexEntry],
    ) -> TierSegment:
        segment = replace(segment, id=self._new_segment_id(), manifest_crc32c=-1)
        builder = ManifestBuilder(segment.base_offset, segment.end_offset, aborted=AbortedBatches(aborted))

        async def chunks() -> AsyncIterator[Buffer]:
            async for chunk in take(batches, CHUNK_BYTES):
                builder.feed(chunk)
                yield chunk

        name = object_name(*_key(origin), segment)
        await self._store.put_stream(name + LOG, chunks(), if_absent=True)
        manifest = builder.finish(origin, segment, producers)
        packed = manifest.pack()
        await self._store.put(name + MANIFEST, packed, if_absent=True)
        return replace(manifest.segment, manifest_crc32c=crc32c(packed))


def _key(origin: Origin) -> tuple[UUID, int]:
    return origin.topic_id, origin.partition


def _with_aborts(batches: Buffer, markers: Collection[int]) -> memoryview:
    """Returns a copy in which the commit markers at these offsets are abort markers."""
    content = bytearray(batches)
    for position, header in headers(batches):
        if header.is_control and header.base_offset in markers:
            content[position : position + header.size] = as_abort_marker(batches[position : position + header.size])
    return memoryview(content)


async def _each(batches: Iterable[Buffer]) -> AsyncIterator[Buffer]:
    for batch in batches:
        yield batch
