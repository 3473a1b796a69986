"""Compares a backup with the listing of its bucket, one page at a time, so that any size needs little memory.

A page whose segments are all intact remains one entry of the backup, and any other page is replaced by its segments.
The restore planner and the audit therefore treat each defect as in a backup without pages.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from typing import Final

from sprawl.base.contract.tiers import Trouble
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.backup.backup import BackedPartition, BackedSegment
from sprawl.tiers.backup.backup_reading import Backup
from sprawl.tiers.catalog.pages import LostPage, list_outside, list_within, read_page, segment_at
from sprawl.tiers.catalog.segments import LOG, MANIFEST, SegmentName, TierSegment, objects_of, page_name
from sprawl.tiers.objects.contract import ListedObject
from sprawl.tiers.objects.errors import Archived, NotFound
from sprawl.tiers.objects.store import ObjectStore

Progress = Callable[[int, int], None]
"""Called with the number of bytes that are done, and the total."""
_MAX_CONCURRENT_PAGES: Final = 4
_MAX_CONCURRENT_PROBES: Final = 16
_SAMPLED_PAGES: Final = 8


async def list_backed(
    store: ObjectStore,
    backup: Backup,
    *,
    named: Collection[SegmentName] = (),
    seed: bytes | None = None,
    progress: Progress | None = None,
) -> tuple[Backup, dict[str, ListedObject]]:
    """Returns the backup with its defective pages expanded, and the objects below `topics/`. Raises `StoreError`.

    An intact page is listed as one object, in place of its segments' objects. A page that contains the offset of a
    `named` segment is always expanded. With a `seed`, only a sample of the other pages is checked, and the rest are
    assumed to be intact.
    """
    pages = await store.in_thread(lambda: {key: partition.pages for key, partition in backup.tier.items()})
    objects: dict[str, ListedObject] = {}
    async for outside in list_outside(store, lambda key: pages.get(key, ())):
        objects |= await _confirm_archived(store, {listed.key: listed for listed in outside})
    offsets = [(name.key, name.base_offset) for name in named]
    offsets += [(key, extent.start) for key, extent in backup.extents.items()]
    if seed is not None:
        offsets += await store.in_thread(lambda: _sample(pages, seed))
    needed = {page.id for key, offset in offsets if (page := segment_at(pages.get(key, ()), offset)) is not None}
    opened: dict[str, Sequence[TierSegment]] = {}
    compared_bytes, total = 0, sum(page.size for partition_pages in pages.values() for page in partition_pages)

    async def compare(pair: tuple[TopicIdPartition, TierSegment]) -> None:
        nonlocal compared_bytes
        key, page = pair
        if seed is None or page.id in needed:
            must_open = page.id in needed or page is backup.tier[key].segments[-1].segment
            opened[page.id], listed = await compare_page(store, key, page, must_open=must_open)
            objects.update(listed)
        else:
            objects.update(_intact_page_listing(key, page))
        compared_bytes += page.size
        if progress is not None:
            progress(compared_bytes, total)

    await for_each_concurrently(
        ((key, page) for key, partition_pages in pages.items() for page in partition_pages),
        compare,
        _MAX_CONCURRENT_PAGES,
    )
    tier = await store.in_thread(
        lambda: {key: _with_opened_pages(opened, partition) for key, partition in backup.tier.items()}
    )
    return replace(backup, tier=tier), objects


def _sample(pages: Mapping[TopicIdPartition, Sequence[TierSegment]], seed: bytes) -> list[tuple[TopicIdPartition, int]]:
    """Returns the base offsets of a sample of pages. IDs are not used, because the last page's changes as it grows."""
    starts = ((key, page.base_offset) for key, partition_pages in pages.items() for page in partition_pages)
    return heapq.nsmallest(_SAMPLED_PAGES, starts, key=lambda start: sha256(seed + repr(start).encode()).digest())


def count_objects(backup: Backup, objects: Mapping[str, ListedObject]) -> int:
    """Counts the objects from `list_backed`, including those that an intact page stands for."""
    intact = (page for key, part in backup.tier.items() for page in part.pages if page_name(*key, page) in objects)
    return len(objects) + sum(2 * page.paged - 1 for page in intact)


async def compare_page(
    store: ObjectStore, key: TopicIdPartition, page: TierSegment, *, must_open: bool
) -> tuple[Sequence[TierSegment], dict[str, ListedObject]]:
    """Checks a page's segments against the bucket, and returns its backup entries and objects, as in `list_backed`.

    The entries are the page itself if it is intact, or its segments if it must be expanded. A lost page is returned
    without objects. Raises `StoreError`.
    """
    try:
        segments = await read_page(store, key, page)
    except LostPage:
        return (page,), {}
    listed = await _confirm_archived(store, await list_within(store, key, page))
    others = await store.in_thread(lambda: _other_objects(key, segments, listed))
    # A manifest that the page does not name may belong to a later segment (`later_segments.py`).
    if must_open or others is None or any(name.endswith(MANIFEST) for name in others):
        return segments, listed
    return (page,), others | _intact_page_listing(key, page)


def listed_defects(
    key: TopicIdPartition, segment: TierSegment, objects: Mapping[str, ListedObject]
) -> Iterator[tuple[Trouble, str, str]]:
    """Yields the kind, object key and description of each defect that the listing reveals in a segment or page."""
    for name in objects_of(key, segment):
        listed = objects.get(name)
        if listed is None and segment.paged:
            yield (
                Trouble.MISSING,
                name,
                f"is missing or damaged, and cannot be rebuilt, because a manifest of its {segment.paged} segments is "
                "unreadable too",
            )
        elif listed is None:
            yield Trouble.MISSING, name, "is missing"
        elif listed.is_archived:
            yield Trouble.ARCHIVED, name, f"is archived in the storage class {listed.storage_class}, and cannot be read"
        elif name.endswith(LOG) and listed.size != segment.size:
            yield Trouble.SIZE, name, f"has {listed.size} bytes, not {segment.size}"


async def _confirm_archived(store: ObjectStore, objects: dict[str, ListedObject]) -> dict[str, ListedObject]:
    """Checks which objects are really archived, because the storage class in a listing is not conclusive.

    An object keeps its storage class when it is restored from an archive, or moves within Intelligent-Tiering.
    """

    async def look_up(listed: ListedObject) -> None:
        try:
            info = await store.head(listed.key)  # a read would move the object to the most expensive access tier
        except NotFound:
            del objects[listed.key]
        else:
            objects[listed.key] = replace(listed, is_archived=info.is_archived)

    async def try_to_read(listed: ListedObject) -> None:
        with suppress(Archived, NotFound):
            await store.get(listed.key, 0, 1)
            objects[listed.key] = replace(listed, is_archived=False)

    if archived := [listed for listed in objects.values() if listed.is_archived]:
        await for_each_concurrently(archived, try_to_read, _MAX_CONCURRENT_PROBES)
    if uncertain := [listed for listed in objects.values() if listed.may_be_archived]:
        await for_each_concurrently(uncertain, look_up, _MAX_CONCURRENT_PROBES)
    return objects


def _other_objects(
    key: TopicIdPartition, segments: Sequence[TierSegment], listed: Mapping[str, ListedObject]
) -> dict[str, ListedObject] | None:
    """Returns the listed objects that are not part of the segments, or None if a segment has a defect."""
    if any(any(listed_defects(key, segment, listed)) for segment in segments):
        return None
    referenced = {name for segment in segments for name in objects_of(key, segment)}
    return {name: entry for name, entry in listed.items() if name not in referenced}


def _intact_page_listing(key: TopicIdPartition, page: TierSegment) -> dict[str, ListedObject]:
    name = page_name(*key, page)
    return {name: ListedObject(name, page.size, 0)}


def _with_opened_pages(opened: Mapping[str, Sequence[TierSegment]], partition: BackedPartition) -> BackedPartition:
    segments: list[BackedSegment] = []
    for backed in partition.segments:
        segments += [BackedSegment(part, part.end_offset) for part in opened.get(backed.segment.id, ())] or [backed]
    return replace(partition, segments=tuple(segments))
