"""Catalog pages, which are immutable objects that list old segments so that no broker keeps them in memory.

    pages/<topic id>/<partition>/<offset>-<id>.json

In a catalog and in the backup, one `TierSegment` represents the whole page, with its segments' totals and its object's
checksum. A page's segments are contiguous, untruncated and timestamped. A page contains nothing that their manifests
lack, so a lost one is rebuilt from them and verified by its checksum.

`upload/paging.py` writes pages. To visit every segment of a partition, use `CatalogReader.walk`.
"""

from __future__ import annotations

import json
import logging
from bisect import bisect_right
from collections import OrderedDict, defaultdict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from operator import attrgetter
from typing import Final, Protocol, Self

from crc32c import crc32c

from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.catalog.segments import (
    MANIFEST,
    ROOT,
    SegmentName,
    TierSegment,
    epochs_of,
    offset_prefix,
    page_name,
)
from sprawl.tiers.objects.contract import Content, ListedObject
from sprawl.tiers.objects.errors import MALFORMED_JSON, Corrupt, NotFound
from sprawl.tiers.objects.store import ObjectStore

log = logging.getLogger(__name__)

_FORMAT: Final = 1
_MAX_CONCURRENT_READS: Final = 8
_CACHED_PAGES: Final = 2
_MAX_LISTED: Final = 1000
_LISTING_MARGIN: Final = 40
"""Extra capacity in a listing for objects that the page does not reference."""
_MAX_REBUILD_STEPS: Final = 100_000


class LostPage(Corrupt):
    """A page is missing or damaged, and so is the manifest of one of its segments."""


def pack_page(segments: Iterable[TierSegment]) -> bytes:
    """Serializes a page.

    The bytes must never change for the same segments, because a rebuilt page must have its former checksum.
    """
    rows = [
        (part.id, part.base_offset, part.end_offset, part.size, part.max_timestamp, part.epochs, part.manifest_crc32c)
        for part in segments
    ]
    return json.dumps({"format": _FORMAT, "segments": rows}, separators=(",", ":")).encode()


def parse_page(raw: Content) -> tuple[TierSegment, ...]:
    """Returns the segments of a serialized catalog page. Raises `BadSegment`."""
    try:
        return tuple(
            TierSegment(id_, base, end, size, newest, tuple((epoch, start) for epoch, start in epochs), checksum)
            for id_, base, end, size, newest, epochs, checksum in json.loads(raw)["segments"]
        )
    except MALFORMED_JSON as error:
        raise BadSegment(f"invalid catalog page: {error!r}") from error


def page_of(page_id: str, segments: Sequence[TierSegment]) -> tuple[TierSegment, bytes]:
    """Builds a page from segments, and returns its catalog entry and its serialized object."""
    packed = pack_page(segments)
    page = TierSegment(
        id=page_id,
        base_offset=segments[0].base_offset,
        end_offset=segments[-1].end_offset,
        size=sum(segment.size for segment in segments),
        max_timestamp=max(segment.max_timestamp for segment in segments),
        epochs=epochs_of(segments),
        manifest_crc32c=crc32c(packed),
        paged=len(segments),
    )
    return page, packed


def segment_at(segments: Sequence[TierSegment], offset: int) -> TierSegment | None:
    """Returns the segment or page that has the offset. They must be in order."""
    index = bisect_right(segments, offset, key=attrgetter("base_offset")) - 1
    return segments[index] if index >= 0 and offset < segments[index].end_offset else None


async def read_page(store: ObjectStore, key: TopicIdPartition, page: TierSegment) -> tuple[TierSegment, ...]:
    """Downloads a catalog page, or rebuilds it from manifests if it is missing or corrupt.

    Raises `LostPage`, and other `StoreError`s.
    """
    name = page_name(*key, page)
    try:
        return await store.in_thread(partial(parse_page, await store.get(name, crc32c=page.manifest_crc32c)))
    except (NotFound, Corrupt, BadSegment) as problem:
        segments = await _rebuild(store, key, page)
        if segments is None:
            raise LostPage(
                f"{name} is missing or damaged, and cannot be rebuilt, because a manifest between offsets "
                f"{page.base_offset} and {page.end_offset} is unreadable too",
                "Restore the page from a copy of the bucket",
            ) from problem
        log.warning(
            "catalog page %s cannot be read, so the manifests of its segments were read instead: %s", name, problem
        )
        return segments


async def _rebuild(store: ObjectStore, key: TopicIdPartition, page: TierSegment) -> tuple[TierSegment, ...] | None:
    names = [name for name in await list_within(store, key, page) if name.endswith(MANIFEST)]
    if len(names) < page.paged:
        return None
    by_base = defaultdict[int, list[TierSegment]](list)

    async def read(name: str) -> None:
        with suppress(NotFound, Corrupt, BadSegment):  # the checksum tells whether the page needs this manifest
            raw = await store.get(name)
            segment = (await store.in_thread(partial(Manifest.parse, raw))).segment
            by_base[segment.base_offset].append(replace(segment, manifest_crc32c=crc32c(raw)))

    await for_each_concurrently(names, read, _MAX_CONCURRENT_READS)
    matching = (chain for chain in _candidate_chains(page, by_base) if crc32c(pack_page(chain)) == page.manifest_crc32c)
    return await store.in_thread(lambda: next(matching, None))


def _candidate_chains(
    page: TierSegment, by_base: Mapping[int, Sequence[TierSegment]]
) -> Iterator[tuple[TierSegment, ...]]:
    """Yields each sequence of segments that spans the page. There are several until replaced segments are deleted."""
    partial_chains: list[tuple[TierSegment, ...]] = [()]
    steps = 0
    while partial_chains and steps < _MAX_REBUILD_STEPS:
        steps += 1
        chain = partial_chains.pop()
        end = chain[-1].end_offset if chain else page.base_offset
        if len(chain) < page.paged:
            partial_chains += [
                (*chain, segment) for segment in sorted(by_base.get(end, ()), key=attrgetter("end_offset"))
            ]
        elif end == page.end_offset:
            yield chain


class ChainEntry(Protocol):
    """A segment or a page, in a catalog or in a backup."""

    @property
    def segment(self) -> TierSegment: ...

    @property
    def end_offset(self) -> int: ...

    def member(self, segment: TierSegment) -> Self: ...


class CatalogReader:
    """The segment iterator: reads a chain as plain segments, whether or not pages list them.

    It caches the last few pages, so use one reader for sequential work. All methods raise as `read_page`."""

    def __init__(self, store: ObjectStore) -> None:
        self._store = store
        self._recent: OrderedDict[str, tuple[TierSegment, ...]] = OrderedDict()

    async def segments(self, key: TopicIdPartition, entry: TierSegment) -> tuple[TierSegment, ...]:
        """Returns the segments of one entry of a chain."""
        if not entry.paged:
            return (entry,)
        segments = self._recent.get(entry.id)
        if segments is None:
            segments = self._recent[entry.id] = await read_page(self._store, key, entry)
            if len(self._recent) > _CACHED_PAGES:
                self._recent.popitem(last=False)
        return segments

    async def walk[E: ChainEntry](self, key: TopicIdPartition, chain: Iterable[E]) -> AsyncIterator[E]:
        """Yields an entry for every segment of a chain, in order. Reads a page only when the caller reaches it."""
        for entry in chain:
            if entry.segment.paged:
                for segment in await self.segments(key, entry.segment):
                    yield entry.member(segment)
            else:
                yield entry

    async def has(self, chain: Sequence[TierSegment], name: SegmentName, *, if_lost: bool) -> bool:
        """Returns True if the chain contains the segment, or `if_lost` if the page to check is lost."""
        entry = segment_at(chain, name.base_offset)
        if entry is None:
            return False
        try:
            segment = segment_at(await self.segments(name.key, entry), name.base_offset)
        except LostPage:
            return if_lost
        return segment is not None and segment.id == name.id


async def list_within(store: ObjectStore, key: TopicIdPartition, page: TierSegment) -> dict[str, ListedObject]:
    """Lists the objects of all segments that begin within the offsets of a page. Raises `StoreError`."""
    end = offset_prefix(*key, page.end_offset)
    after: str | None = offset_prefix(*key, page.base_offset)
    limit = min(2 * page.paged + _LISTING_MARGIN, _MAX_LISTED)
    objects: dict[str, ListedObject] = {}
    while after is not None:
        listing = await store.list(end.rpartition("/")[0] + "/", after=after, limit=limit)
        objects |= {listed.key: listed for listed in listing.objects if listed.key < end}
        is_past_end = bool(listing.objects) and listing.objects[-1].key >= end
        after = None if is_past_end else listing.after
    return objects


async def list_outside(
    store: ObjectStore, pages_of: Callable[[TopicIdPartition], Sequence[TierSegment]], prefix: str = ROOT
) -> AsyncIterator[list[ListedObject]]:
    """Yields the objects of each list request, skipping the offsets of these pages. Raises `StoreError`."""
    after: str | None = None
    skipped_until = ""
    while True:
        listing = await store.list(prefix, after=after)
        pages: dict[TopicIdPartition, Sequence[TierSegment]] = {}
        outside = []
        for listed in listing.objects:
            if listed.key >= skipped_until and (name := SegmentName.parse(listed.key)) is not None:
                if name.key not in pages:
                    pages[name.key] = pages_of(name.key)
                offset = name.base_offset
                while (page := segment_at(pages[name.key], offset)) is not None:
                    offset = page.end_offset
                    skipped_until = offset_prefix(*name.key, offset)
            if listed.key >= skipped_until:
                outside.append(listed)
        yield outside
        if listing.after is None:
            return
        ends_within_page = bool(listing.objects) and listing.objects[-1].key < skipped_until
        after = skipped_until if ends_within_page else listing.after
