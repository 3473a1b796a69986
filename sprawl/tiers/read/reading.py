"""Reads one partition's tiered records by offset and by timestamp, for `sprawl.broker.partitions.unified_log`.

It returns whole batches from one segment at a time, with the aborted transactions from the segment's manifest, and
prefetches chunks for sequential consumers. A read waits for the store only for a limited time, but its requests
continue, so that a later read finds their results.
"""

from __future__ import annotations

import asyncio
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from crc32c import crc32c

from sprawl.base.contract.replica_copies import SegmentVersion
from sprawl.base.runtime import Buffer, FilePart
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.broker.partitions.unified_log import ResumePoint
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.files.large_batches import TimestampMatch, first_record
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.reading import LogRead
from sprawl.tiers.catalog.catalog import Catalog, Entry
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.catalog.pages import segment_at
from sprawl.tiers.catalog.segments import LOG, MANIFEST, object_name, offset_prefix, partition_prefix
from sprawl.tiers.objects.contract import Content
from sprawl.tiers.objects.errors import Corrupt, NotFound, StoreError
from sprawl.tiers.objects.streaming import list_all
from sprawl.tiers.read.chunked import ChunkNotLoaded, Chunks, batches_starting_in, read_chunks
from sprawl.tiers.read.fetching import TierFetching
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import BatchHeader, newest_timestamp

log = logging.getLogger(__name__)

_MAX_READ_POSITIONS: Final = 1024
"""Number of read end positions that are tracked."""
_PREFETCH_CHUNKS: Final = 4
"""Chunks per request for a sequential consumer."""
_OBJECT_READ_BYTES: Final = 2 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class ReadTimeouts:
    """Read timeouts, in seconds."""

    read: float = 0.5
    search: float = 30.0


class SequentialReads:
    """Detects sequential consumers, by tracking the offsets at which recent reads ended."""

    def __init__(self) -> None:
        self._positions: OrderedDict[tuple[TopicIdPartition, int], None] = OrderedDict()

    def continues(self, key: TopicIdPartition, offset: int) -> bool:
        return (key, offset) in self._positions

    def advance(self, key: TopicIdPartition, offset: int, next_offset: int) -> None:
        self._positions.pop((key, offset), None)
        self._positions[(key, next_offset)] = None
        if len(self._positions) > _MAX_READ_POSITIONS:
            self._positions.popitem(last=False)


class TieredRecords:
    """Implements `RemoteLog`."""

    def __init__(
        self,
        key: TopicIdPartition,
        catalogs: Catalogs,
        fetching: TierFetching,
        readers: SequentialReads,
        timeouts: Callable[[], ReadTimeouts],
        is_in_bucket: Callable[[Catalog], bool],
        is_loaded: Callable[[], bool],
    ) -> None:
        self._awaited: Entry | None = None
        """The segment whose manifest `resume_point_now` is downloading."""
        self._is_loaded = is_loaded
        self._is_in_bucket = is_in_bucket
        self._key = key
        self._catalogs = catalogs
        self._fetching = fetching
        self._readers = readers
        self._timeouts = timeouts

    @property
    def end_offset(self) -> int:
        return self._catalogs[self._key].end_offset

    @property
    def is_loaded(self) -> bool:
        return self._is_loaded()

    def epochs_before(self, offset: int) -> tuple[tuple[int, int], ...]:
        return self._catalogs[self._key].epochs_before(offset)

    def covers(self, offset: int) -> bool:
        return not self._catalogs[self._key].missing(offset, offset + 1)

    def can_replace(self, start: int, end: int) -> bool:
        catalog = self._catalogs[self._key]
        return self._is_in_bucket(catalog) and not catalog.missing(max(start, catalog.start_offset), end)

    def read_now(self, offset: int, max_bytes: int, until: int, minimum_one: bool) -> LogRead | None:
        entry = self._segment_now(self._entry_at(offset, until), offset)
        if entry is None or (manifest := self._fetching.manifest_now(self._key, entry.segment)) is None:
            return None
        try:
            chunks = partial(self._fetching.chunk_now, manifest)
            log_read = read_chunks(manifest, offset, max_bytes, min(until, entry.end_offset), chunks)
        except ChunkNotLoaded, BadSegment:
            return None
        return self._complete_read(entry, manifest, log_read, offset, max_bytes, minimum_one)

    async def read(self, offset: int, max_bytes: int, until: int, minimum_one: bool) -> LogRead:
        entry = self._entry_at(offset, until)
        try:
            async with asyncio.timeout(self._timeouts().read):
                return await self._with_api_errors(self._read(entry, offset, max_bytes, until, minimum_one))
        except TimeoutError:
            return LogRead([], 0, offset)  # the downloads continue in the background

    async def _read(self, entry: Entry, offset: int, max_bytes: int, until: int, minimum_one: bool) -> LogRead:
        entry = await self._segment(entry, offset)
        manifest = await self._fetching.manifest(self._key, entry.segment)
        until = min(until, entry.end_offset)
        is_sequential = self._readers.continues(self._key, offset)
        ahead = _PREFETCH_CHUNKS - 1 if is_sequential else min(max_bytes // manifest.chunk_bytes, _PREFETCH_CHUNKS - 1)
        log_read = await self._with_chunks(
            manifest, lambda chunks: read_chunks(manifest, offset, max_bytes, until, chunks), ahead
        )
        return self._complete_read(entry, manifest, log_read, offset, max_bytes, minimum_one)

    def _complete_read(
        self, entry: Entry, manifest: Manifest, log_read: LogRead, offset: int, max_bytes: int, minimum_one: bool
    ) -> LogRead:
        """Applies the size limit, adds the aborted transactions, and prefetches for a sequential consumer."""
        if not log_read.size:
            # The offset lies in a gap at the segment's end; the next records are in the next segment.
            return LogRead([], 0, max(offset, entry.end_offset))
        if log_read.size > max_bytes and not minimum_one:
            return LogRead([], 0, offset)
        self._fetching.record_read(self._key, entry.segment, log_read.size)
        if self._readers.continues(self._key, offset):
            self._fetch_ahead(manifest, log_read.next_offset)
        self._readers.advance(self._key, offset, log_read.next_offset)
        log_read.aborted = manifest.aborted_within(offset, log_read.next_offset)
        return log_read

    def _entry_at(self, offset: int, until: int) -> Entry:
        """Returns the entry that contains the offset. Raises `ApiError` within a gap, so that no reader skips it."""
        entry = self._catalogs[self._key].at_or_after(offset)
        if entry is None or entry.segment.base_offset > offset or entry.segment.base_offset >= until:
            raise self._missing_offset_error(offset)
        return entry

    def _segment_now(self, entry: Entry | None, offset: int) -> Entry | None:
        """Resolves a page entry to its segment. If the page is not cached, starts downloading it and returns None."""
        if entry is None or not entry.segment.paged:
            return entry
        segments = self._fetching.page_now(self._key, entry.segment)
        return None if segments is None else entry.member(segment_at(segments, offset) or segments[0])

    async def _segment(self, entry: Entry, offset: int) -> Entry:
        """Resolves a page entry to its segment for `offset`, and returns other entries unchanged.

        Raises `StoreError`.
        """
        if not entry.segment.paged:
            return entry
        segments = await self._fetching.page(self._key, entry.segment)
        return entry.member(segment_at(segments, offset) or segments[0])

    async def _members(self, entry: Entry) -> list[Entry]:
        """Returns the entries in a page, or the entry itself if it is not a page. Raises `StoreError`."""
        if not entry.segment.paged:
            return [entry]
        return list(map(entry.member, await self._fetching.page(self._key, entry.segment)))

    async def chain_around(self, offsets: Iterable[int] | None) -> list[Entry]:
        """Returns the chain with the pages at these offsets expanded, or all pages for None. Raises `ApiError`."""
        catalog = self._catalogs[self._key]
        chain = catalog.chain
        if offsets is None:
            offsets = (page.base_offset for page in catalog.pages)
        members: dict[str, list[Entry]] = {}

        async def read(page: Entry) -> None:
            members[page.segment.id] = await self._members(page)

        if pages := list(filter(None, map(catalog.page_at, offsets))):
            await self._with_api_errors(for_each_concurrently(pages, read, _PREFETCH_CHUNKS))
        return [member for entry in chain for member in members.get(entry.segment.id, (entry,))]

    async def spill_to_disk(self, read: LogRead) -> FilePart | None:
        return await self._fetching.spill_to_disk(read.buffers)

    def expect(self, offset: int, max_bytes: int) -> None:
        entry = self._segment_now(self._catalogs[self._key].at_or_after(offset), offset)
        if entry is None:
            return
        manifest = self._fetching.manifest_now(self._key, entry.segment)
        if manifest is not None:
            number, count = manifest.chunk_of(offset), 1 + min(max_bytes // manifest.chunk_bytes, _PREFETCH_CHUNKS - 1)
            if not self._fetching.has(entry.segment, number):
                self._fetching.prefetch(self._key, manifest, number, count)

    def _fetch_ahead(self, manifest: Manifest, offset: int) -> None:
        """Prefetches the chunks after the last read."""
        current = manifest.chunk_of(offset)
        last = len(manifest.chunks) - 1
        nearest = next(
            (
                n
                for n in range(current + 1, min(current + _PREFETCH_CHUNKS, last + 1))
                if not self._fetching.has(manifest.segment, n)
            ),
            None,
        )
        if nearest is not None and nearest - current <= _PREFETCH_CHUNKS // 2:
            self._fetching.prefetch(self._key, manifest, nearest, _PREFETCH_CHUNKS)
        elif last - current < _PREFETCH_CHUNKS:
            end = manifest.segment.end_offset
            following = self._segment_now(self._catalogs[self._key].at_or_after(end), end)
            next_manifest = None if following is None else self._fetching.manifest_now(self._key, following.segment)
            if next_manifest is not None and not self._fetching.has(next_manifest.segment, 0):
                self._fetching.prefetch(self._key, next_manifest, 0, _PREFETCH_CHUNKS)

    async def _with_chunks[R](self, manifest: Manifest, read: Callable[[Chunks], R], ahead: int = 0) -> R:
        """Fetches chunks until `read` has all that it needs, and returns its result. Raises `StoreError`,
        `BadSegment`."""
        loaded: dict[int, Content] = {}
        while True:
            try:
                return read(loaded.get)
            except ChunkNotLoaded as missing:
                number = missing.number
            loaded[number] = await self._fetching.chunk(self._key, manifest, number, ahead)

    # -- by time --------------------------------------------------------------------------------------------

    async def first_at_or_after(self, timestamp: int, from_offset: int) -> TimestampMatch | None:
        try:
            async with asyncio.timeout(self._timeouts().search):
                return await self._with_api_errors(
                    self._search(self._catalogs[self._key].chain, timestamp, from_offset)
                )
        except TimeoutError:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "the cloud tier did not respond in time: retry") from None

    async def newest(self, from_offset: int) -> TimestampMatch | None:
        chain = [entry for entry in await self.chain_around([from_offset]) if entry.end_offset > from_offset]
        largest = max((entry.segment.max_timestamp for entry in chain), default=-1)
        return None if largest < 0 else await self.first_at_or_after(largest, from_offset)

    async def _search(self, chain: Sequence[Entry], timestamp: int, from_offset: int) -> TimestampMatch | None:
        for entry in chain:
            if entry.segment.max_timestamp < timestamp or entry.end_offset <= from_offset:
                continue
            if entry.segment.paged:
                match = await self._search(await self._members(entry), timestamp, from_offset)
            else:
                manifest = await self._fetching.manifest(self._key, entry.segment)
                number = manifest.chunk_with_time(timestamp, manifest.chunk_of(from_offset))
                match = (
                    None if number is None else await self._search_in(entry, manifest, number, timestamp, from_offset)
                )
            if match is not None:
                return match
        return None

    async def _search_in(
        self, entry: Entry, manifest: Manifest, number: int, timestamp: int, from_offset: int
    ) -> TimestampMatch | None:
        """Searches a segment for the first record at or after `timestamp`, starting with chunk `number`."""
        for chunk_number in range(number, len(manifest.chunks)):
            for batches in await self._with_chunks(manifest, partial(batches_starting_in, manifest, chunk_number)):
                find_batches = partial(_batches_from, batches, timestamp, from_offset)
                for position, header in await self._fetching.in_thread(find_batches):
                    if header.base_offset >= entry.end_offset:
                        return None
                    match = await first_record(
                        batches[position:], header, timestamp, from_offset, self._fetching.in_thread
                    )
                    if match is not None:
                        return match
        return None

    # -- for replicas ---------------------------------------------------------------------------------------

    async def objects_for(self, offsets: range) -> list[SegmentVersion]:
        catalog = self._catalogs[self._key]
        if not self._is_in_bucket(catalog) and catalog.missing(offsets.start, offsets.stop) != [offsets]:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "the store is not the bucket that has the uploaded segments")
        return await self._with_api_errors(self._list_objects(catalog, offsets))

    async def _list_objects(self, catalog: Catalog, offsets: range) -> list[SegmentVersion]:
        """Lists from the segment that contains the first offset, or from the start of the gap that does."""
        if self.covers(offsets.start):
            entry = await self._segment(self._entry_at(offsets.start, offsets.stop), offsets.start)
            first = entry.segment.base_offset
        else:
            first = catalog.missing(0, offsets.start + 1)[-1].start

        prefix = partition_prefix(*self._key)
        segments = []
        async for listed in list_all(self._fetching.store, prefix, after=offset_prefix(*self._key, first)):
            digits = listed.key.removeprefix(prefix).partition("-")[0]
            if listed.key.endswith(LOG) and digits.isdecimal():
                if int(digits) >= offsets.stop:
                    break
                segments.append(SegmentVersion(int(digits), listed.size, listed.key))
        return segments

    async def read_object(self, segment: SegmentVersion, position: int) -> Buffer:
        size = min(_OBJECT_READ_BYTES, segment.size - position)
        try:
            return await self._with_api_errors(self._fetching.store.get(segment.identity, position, size))
        except ApiError as problem:
            if not isinstance(problem.__cause__, NotFound):
                raise
            return b""

    async def uncatalogued_upload(self, base_offset: int) -> Manifest | None:
        """Returns the newest complete upload that starts there, which its broker may have failed to announce."""
        manifests = []
        for listed in await self.objects_for(range(base_offset, base_offset + 1)):
            with suppress(NotFound, BadSegment):  # the upload has not finished
                raw = await self._fetching.store.get(listed.identity.removesuffix(LOG) + MANIFEST)
                manifest = await self._fetching.in_thread(partial(Manifest.parse, raw))
                if (manifest.segment.base_offset, manifest.segment.size) == (base_offset, listed.size):
                    manifests.append(replace(manifest, segment=replace(manifest.segment, manifest_crc32c=crc32c(raw))))
        return max(manifests, key=lambda found: (found.origin.leader_epoch, found.segment.end_offset), default=None)

    async def aborted_within(self, offsets: range) -> list[TransactionIndexEntry] | None:
        catalog = self._catalogs[self._key]
        if catalog.missing(offsets.start, offsets.stop):
            return None
        aborted: dict[TransactionIndexEntry, None] = {}
        offset = offsets.start
        while offset < offsets.stop:
            entry = await self._with_api_errors(self._segment(self._entry_at(offset, offsets.stop), offset))
            manifest = await self._with_api_errors(self._fetching.manifest(self._key, entry.segment))
            aborted |= dict.fromkeys(manifest.aborted)
            offset = entry.end_offset
        return list(aborted)

    def resume_point_now(self) -> ResumePoint | None:
        """Returns the end of the newest segment whose manifest is in memory, and starts to download the last one's.

        A busy partition may upload a segment between any two calls, so the last one might never be ready.
        """
        catalog = self._catalogs[self._key]
        if not catalog.length or (last := self._segment_now(catalog.chain[-1], catalog.end_offset - 1)) is None:
            return None

        awaited = self._awaited
        if awaited is None or catalog.at_or_after(awaited.end_offset - 1) != awaited:
            awaited = last
        resume_point = self._resume_point_after(last) or self._resume_point_after(awaited)
        self._awaited = awaited if resume_point is None else None
        return resume_point

    def _resume_point_after(self, last: Entry) -> ResumePoint | None:
        catalog = self._catalogs[self._key]
        producers = ProducerStates()
        if last.end_offset >= last.segment.end_offset:
            manifest = self._fetching.manifest_now(self._key, last.segment)
            if manifest is None:
                return None
            with suppress(ValueError):
                producers = ProducerStates.load(manifest.producers or b"")
        return ResumePoint(last.end_offset, catalog.epochs_before(last.end_offset), producers)

    async def beginning(self) -> ResumePoint:
        """Returns the state from which a replica resumes at the tier's end, downloading the last manifest if necessary.

        The tier must not be empty. Raises `StoreError`, `ValueError`.
        """
        while (resume_point := self.resume_point_now()) is None or resume_point.offset < self.end_offset:
            try:
                last = await self._segment(self._catalogs[self._key].chain[-1], self.end_offset - 1)
                await self._fetching.manifest(self._key, last.segment)
            except BadSegment as problem:
                raise ValueError(f"the last segment in the tier: {problem}") from problem
        return resume_point

    async def producers_of_deleted(self, end_offset: int) -> ProducerStates:
        """Returns the producer states from a segment that ends there and awaits deletion, or none if there is none.

        Raises `StoreError`.
        """
        for entry in self._catalogs[self._key].unfinished:
            if entry.segment.end_offset == end_offset and not entry.segment.paged:
                with suppress(NotFound, Corrupt, BadSegment, ValueError):  # a failed upload, or already deleted
                    raw = await self._fetching.store.get(object_name(*self._key, entry.segment) + MANIFEST)
                    manifest = await self._fetching.in_thread(partial(Manifest.parse, raw))
                    return ProducerStates.load(manifest.producers or b"")
        return ProducerStates()

    async def _with_api_errors[R](self, work: Awaitable[R]) -> R:
        """Awaits `work`, and converts store errors and corruption to KAFKA_STORAGE_ERROR."""
        try:
            return await work
        except (StoreError, BadSegment) as problem:
            log.error("%s-%d: read from the tier failed: %s", *self._key, problem)
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, f"the cloud tier: {problem}") from problem

    def _missing_offset_error(self, offset: int) -> ApiError:
        """Returns a retriable error, because the log start may be about to move, or the catalog may be lagging."""
        topic, partition = self._key
        return ApiError(
            ErrorCode.KAFKA_STORAGE_ERROR,
            f"{topic}-{partition}: offset {offset} is not in this broker's cloud tier catalog yet: retry. If this "
            "persists, check for a gap with `sprawl-admin cluster doctor`",
        )


def _batches_from(batches: memoryview, timestamp: int, from_offset: int) -> list[tuple[int, BatchHeader]]:
    """Returns batches that have a record as new as `timestamp`, at or past `from_offset`."""
    return [
        (position, header)
        for position, header in headers(batches)
        if header.last_offset >= from_offset and newest_timestamp(batches, position, header) >= timestamp
    ]
