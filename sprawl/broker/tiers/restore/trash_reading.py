"""Lists the trash of a bucket, and reads the records in it. Needs no cluster, and writes nothing."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from itertools import pairwise
from operator import attrgetter
from uuid import UUID

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.tiers import TrashedRecords
from sprawl.base.objects.store import ObjectStore
from sprawl.base.objects.streaming import stream
from sprawl.base.runtime import Buffer
from sprawl.base.runtime.cooperative import without_thread
from sprawl.base.runtime.durations import timestamp_text
from sprawl.broker.tiers.backup.backup_reading import owner_of
from sprawl.broker.tiers.bucket.trash import TrashMarker, read_trash_markers, trashed_names
from sprawl.broker.tiers.catalog.segments import LOG
from sprawl.storage.cleanup.walking import whole_batches
from sprawl.storage.files.transactions import AbortedBatches, TransactionIndexEntry
from sprawl_protocol.batches import without_producer
from sprawl_protocol.records import HEADER_SIZE, BatchHeader, headers


async def read_trash(store: ObjectStore) -> list[TrashMarker]:
    """Returns all trash markers, sorted by name.

    Raises `StoreError`, and `NoCluster`, because a mistyped prefix must not look like an empty trash.
    """
    notes = await read_trash_markers(store, await trashed_names(store))
    if not notes:
        await owner_of(store)
    names = {note.topic_id: note.topic for note in sorted(notes, key=attrgetter("stored_ms")) if note.topic}
    return [with_fields(note, topic=names.get(note.topic_id)) for note in sorted(notes, key=attrgetter("name"))]


def trash_rows(notes: Iterable[TrashMarker]) -> list[TrashedRecords]:
    alike = defaultdict[tuple[str, UUID, int, str], list[TrashMarker]](list)
    for note in notes:
        alike[note.topic or "", note.topic_id, note.partition, note.reason].append(note)
    return [
        TrashedRecords(
            topic=topic or None,
            topic_id=str(topic_id),
            partition=partition,
            reason=reason,
            first_offset=min(note.base_offset for note in segments),
            last_offset=max((note.end_offset - 1 for note in segments if note.end_offset), default=None),
            segments=len(segments),
            bytes=sum(note.size for note in segments),
            first_expiry=timestamp_text(min(note.until_ms for note in segments)),
            last_expiry=timestamp_text(max(note.until_ms for note in segments)),
        )
        for (topic, topic_id, partition, reason), segments in sorted(alike.items())
    ]


async def trashed_batches(store: ObjectStore, notes: Iterable[TrashMarker]) -> AsyncIterator[Buffer]:
    """Yields the batches of one partition in order, each once, without aborted transactions.

    The batches of a segment without a manifest keep their producers and markers, because only these tell the outcomes.
    Raises `StoreError`, `ProtocolError`."""
    spans = [(range(note.base_offset, await _end_of(store, note)), note) for note in notes]
    next_offset = 0
    for offsets, note in _choose_sources(spans):
        aborted = AbortedBatches(TransactionIndexEntry(*span, -1) for span in note.aborted)
        async for header, batch in _batches_of(store, note):
            if header.last_offset not in offsets or header.base_offset < next_offset or not header.record_count:
                continue
            next_offset = header.next_offset
            if note.end_offset is None or header.is_control or not header.is_transactional:
                yield batch
            elif aborted.transaction_of(header) is None:
                yield without_producer(header, header.last_offset_delta, batch[HEADER_SIZE:])


def _choose_sources(spans: Iterable[tuple[range, TrashMarker]]) -> list[tuple[range, TrashMarker]]:
    """Gives each offset to the oldest whole segment that has it, because a later one may be compacted. Pure."""
    waiting = sorted(spans, key=lambda span: span[0].start, reverse=True)
    bounds = sorted({bound for offsets, _ in waiting for bound in (offsets.start, offsets.stop)})
    present: list[tuple[range, TrashMarker]] = []
    chosen: list[tuple[range, TrashMarker]] = []
    for start, stop in pairwise(bounds):
        while waiting and waiting[-1][0].start <= start:
            present.append(waiting.pop())
        present = [span for span in present if start in span[0]]
        if present:
            _, note = min(present, key=lambda span: (span[1].end_offset is None, span[1].stored_ms, span[1].deleted_ms))
            first = chosen.pop()[0].start if chosen and chosen[-1][1] is note else start
            chosen.append((range(first, stop), note))
    return chosen


async def _end_of(store: ObjectStore, note: TrashMarker) -> int:
    if note.end_offset is not None:
        return note.end_offset
    end = note.base_offset
    async for header, _ in _batches_of(store, note):
        end = header.next_offset
    return end


async def _batches_of(store: ObjectStore, note: TrashMarker) -> AsyncIterator[tuple[BatchHeader, memoryview]]:
    async for batches in whole_batches(stream(store, note.name + LOG, crc32c=note.crc32c), without_thread):
        for position, header in headers(batches):
            yield header, batches[position : position + header.size]
