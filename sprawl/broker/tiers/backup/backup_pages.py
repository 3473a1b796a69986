"""Compares the pages of a backup with its bucket, one at a time, so that a restore of any size needs little memory.

A page whose segments are all there stays one entry of the backup. Any other is replaced by its segments. So the planner
of a restore and `tier verify` judge each flaw as in a backup without pages.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Final

from sprawl.base.objects.contract import ListedObject
from sprawl.base.objects.store import ObjectStore
from sprawl.base.runtime.tasks import side_by_side
from sprawl.broker.tiers.backup.backup import BackedPartition, BackedSegment
from sprawl.broker.tiers.backup.backup_reading import Backup
from sprawl.broker.tiers.catalog.pages import LostPage, holding, list_outside, list_within, read_page
from sprawl.broker.tiers.catalog.segments import LOG, MANIFEST, SegmentName, TierSegment, object_name, page_name
from sprawl.cluster.metadata.image import TopicIdPartition

Progress = Callable[[int, int], None]
"""Called with the number of bytes that are done, and the total."""
_AT_ONCE: Final = 4


async def list_backed(
    store: ObjectStore,
    backup: Backup,
    *,
    named: Collection[SegmentName] = (),
    only_named: bool = False,
    progress: Progress | None = None,
) -> tuple[Backup, dict[str, ListedObject]]:
    """Returns the backup with its flawed pages opened, and the objects below `topics/`. Raises `StoreError`.

    The name of a sound page stands for the objects of its segments. Pages with the offset of a `named` segment are
    opened in any case. With `only_named`, the others count as sound."""
    pages = await store.in_thread(lambda: {key: partition.pages for key, partition in backup.tier.items()})
    objects: dict[str, ListedObject] = {}
    async for outside in list_outside(store, lambda key: pages.get(key, ())):
        objects |= {listed.key: listed for listed in outside}
    offsets = [(name.key, name.base_offset) for name in named]
    offsets += [(key, extent.start) for key, extent in backup.extents.items()]
    needed = {page.id for key, offset in offsets if (page := holding(pages.get(key, ()), offset)) is not None}
    opened: dict[str, Sequence[TierSegment]] = {}
    done, total = 0, sum(page.size for of_partition in pages.values() for page in of_partition)

    async def compare(pair: tuple[TopicIdPartition, TierSegment]) -> None:
        nonlocal done
        key, page = pair
        if not only_named or page.id in needed:
            must_open = page.id in needed or page is backup.tier[key].segments[-1].segment
            opened[page.id], listed = await compare_page(store, key, page, must_open=must_open)
            objects.update(listed)
        else:
            objects.update(_sound(key, page))
        done += page.size
        if progress is not None:
            progress(done, total)

    await side_by_side(((key, page) for key, of_partition in pages.items() for page in of_partition), compare, _AT_ONCE)
    tier = await store.in_thread(lambda: {key: _with(opened, partition) for key, partition in backup.tier.items()})
    return replace(backup, tier=tier), objects


async def compare_page(
    store: ObjectStore, key: TopicIdPartition, page: TierSegment, *, must_open: bool
) -> tuple[Sequence[TierSegment], dict[str, ListedObject]]:
    """Returns the page or its segments; objects as `list_backed` does: none if it is lost. Raises `StoreError`."""
    try:
        segments = await read_page(store, key, page)
    except LostPage:
        return (page,), {}
    listed = await list_within(store, key, page)
    others = await store.in_thread(lambda: _other_objects(key, segments, listed))
    # A manifest that the page does not name may belong to a later segment (`later_segments.py`).
    if must_open or others is None or any(name.endswith(MANIFEST) for name in others):
        return segments, listed
    return (page,), others | _sound(key, page)


def _other_objects(
    key: TopicIdPartition, segments: Sequence[TierSegment], listed: Mapping[str, ListedObject]
) -> dict[str, ListedObject] | None:
    """Returns None if a segment is incomplete."""
    others = dict(listed)
    for segment in segments:
        name = object_name(*key, segment)
        batches, manifest = others.pop(name + LOG, None), others.pop(name + MANIFEST, None)
        if batches is None or manifest is None or batches.size != segment.size:
            return None
    return others


def _sound(key: TopicIdPartition, page: TierSegment) -> dict[str, ListedObject]:
    name = page_name(*key, page)
    return {name: ListedObject(name, page.size, 0)}


def _with(opened: Mapping[str, Sequence[TierSegment]], partition: BackedPartition) -> BackedPartition:
    segments: list[BackedSegment] = []
    for backed in partition.segments:
        segments += [BackedSegment(part, part.end_offset) for part in opened.get(backed.segment.id, ())] or [backed]
    return replace(partition, segments=tuple(segments))
