"""Lists the trash of a bucket, and reads the records in it. Needs no cluster, and writes nothing."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from itertools import pairwise
from operator import attrgetter
from uuid import UUID

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.tiers import TrashedRecords
from sprawl.base.contract.units import timestamp_text
from sprawl.base.runtime import Buffer
from sprawl.base.runtime.cooperative import without_thread
from sprawl.storage.cleanup.walking import whole_batches
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl.tiers.backup.backup_reading import owner_of
from sprawl.tiers.bucket.trash import TrashMarker, read_trash_markers, trashed_names
from sprawl.tiers.catalog.segments import LOG
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import stream
from sprawl_protocol.batches import without_producer
from sprawl_protocol.records import HEADER_SIZE, BatchHeader, headers


async def read_trash(store: ObjectStore) -> list[TrashMarker]:
    """Returns all trash markers, sorted by name.

    Raises `StoreError`, and `NoCluster`, because a mistyped prefix must not look like an empty trash.
    """
    markers = await read_trash_markers(store, await trashed_names(store))
    if not markers:
        await owner_of(store)
    names = {marker.topic_id: marker.topic for marker in sorted(markers, key=attrgetter("stored_ms")) if marker.topic}
    return [with_fields(marker, topic=names.get(marker.topic_id)) for marker in sorted(markers, key=attrgetter("name"))]


def trash_rows(markers: Iterable[TrashMarker]) -> list[TrashedRecords]:
    grouped = defaultdict[tuple[str, UUID, int, str], list[TrashMarker]](list)
    for marker in markers:
        grouped[marker.topic or "", marker.topic_id, marker.partition, marker.reason].append(marker)
    return [
        TrashedRecords(
            topic=topic or None,
            topic_id=str(topic_id),
            partition=partition,
            reason=reason,
            first_offset=min(marker.base_offset for marker in segments),
            last_offset=max((marker.end_offset - 1 for marker in segments if marker.end_offset), default=None),
            segments=len(segments),
            bytes=sum(marker.size for marker in segments),
            first_expiry=timestamp_text(min(marker.until_ms for marker in segments)),
            last_expiry=timestamp_text(max(marker.until_ms for marker in segments)),
        )
        for (topic, topic_id, partition, reason), segments in sorted(grouped.items())
    ]


async def trashed_batches(store: ObjectStore, markers: Iterable[TrashMarker]) -> AsyncIterator[Buffer]:
    """Yields the batches of one partition in order, each once, without aborted transactions.

    The batches of a segment without a manifest keep their producers and markers, because only these tell the outcomes.
    Raises `StoreError`, `ProtocolError`."""
    spans = [(range(marker.base_offset, await _end_of(store, marker)), marker) for marker in markers]
    next_offset = 0
    for offsets, marker in _choose_sources(spans):
        aborted = AbortedBatches(TransactionIndexEntry(*span, -1) for span in marker.aborted)
        async for header, batch in _batches_of(store, marker):
            if header.last_offset not in offsets or header.base_offset < next_offset or not header.record_count:
                continue
            next_offset = header.next_offset
            if marker.end_offset is None or header.is_control or not header.is_transactional:
                yield batch
            elif aborted.transaction_of(header) is None:
                yield without_producer(header, header.last_offset_delta, batch[HEADER_SIZE:])


def _choose_sources(spans: Iterable[tuple[range, TrashMarker]]) -> list[tuple[range, TrashMarker]]:
    """Selects the segment from which to read each offset range. Pure.

    It prefers the oldest segment with a manifest, because a later copy may be compacted.
    """
    waiting = sorted(spans, key=lambda span: span[0].start, reverse=True)
    bounds = sorted({bound for offsets, _ in waiting for bound in (offsets.start, offsets.stop)})
    covering: list[tuple[range, TrashMarker]] = []
    chosen: list[tuple[range, TrashMarker]] = []
    for start, stop in pairwise(bounds):
        while waiting and waiting[-1][0].start <= start:
            covering.append(waiting.pop())
        covering = [span for span in covering if start in span[0]]
        if covering:
            _, marker = min(
                covering, key=lambda span: (span[1].end_offset is None, span[1].stored_ms, span[1].deleted_ms)
            )
            first = chosen.pop()[0].start if chosen and chosen[-1][1] is marker else start
            chosen.append((range(first, stop), marker))
    return chosen


async def _end_of(store: ObjectStore, marker: TrashMarker) -> int:
    if marker.end_offset is not None:
        return marker.end_offset
    end = marker.base_offset
    async for header, _ in _batches_of(store, marker):
        end = header.next_offset
    return end


async def _batches_of(store: ObjectStore, marker: TrashMarker) -> AsyncIterator[tuple[BatchHeader, memoryview]]:
    async for batches in whole_batches(stream(store, marker.name + LOG, crc32c=marker.crc32c), without_thread):
        for position, header in headers(batches):
            yield header, batches[position : position + header.size]
