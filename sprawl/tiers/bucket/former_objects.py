"""Identifies the objects of a former cluster, which have no expiry after a recovery or a restore until their release.

The IDs of new segments and journals begin with the ID of the recovery. So an object's name shows which cluster wrote
it, regardless of clocks and late arrivals. The cluster deletes only its own objects, and those that the recovery took
over. It lists all other segments in the trash (`trash.py`).

    recoveries/<id>/inherited.json   ids of these segments and journals; in the first region only
    recoveries/<id>/pages.json       pages that list further such segments. Their own objects stay until the release
    recoveries/<id>/released         written by `sprawl-admin tier release`, in each region's bucket by itself
"""

from __future__ import annotations

import json
import logging
from asyncio.tasks import sleep
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from typing import Final
from uuid import UUID

import msgspec

from sprawl.base.contract.tiers import KeptObjects
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.backup.backup import BEFORE_RECOVERY
from sprawl.tiers.catalog import segments
from sprawl.tiers.catalog.pages import CatalogReader, list_outside
from sprawl.tiers.catalog.segments import SegmentName, TierSegment
from sprawl.tiers.diskless import objects as journals
from sprawl.tiers.objects.errors import Corrupt, NotFound, StoreError
from sprawl.tiers.objects.marker import Marker
from sprawl.tiers.objects.store import ObjectStore

log = logging.getLogger(__name__)

_INHERITED: Final = "recoveries/{}/inherited.json"
_PAGES: Final = "recoveries/{}/pages.json"
_RELEASED: Final = "recoveries/{}/released"
_POLL_SECONDS: Final = 10.0
_POLLS_PER_LIST: Final = 360
_OBJECTS_PER_POLL: Final = 30
"""Scales the listing interval with the bucket's size, to an average of ten list requests per hour."""
IsUsed = Callable[[SegmentName], Awaitable[bool]]
_StoredPages = list[tuple[TopicIdPartition, list[TierSegment]]]


def former_backup(recovery_id: str) -> str:
    """Returns the cluster ID under which a recovery keeps the former cluster's backup."""
    return BEFORE_RECOVERY + recovery_id


async def mark_inherited(
    store: ObjectStore, recovery_id: str, ids: Iterable[str], pages: Mapping[TopicIdPartition, Sequence[TierSegment]]
) -> None:
    """Stores the IDs and catalog pages that a recovery has inherited. Raises `StoreError`."""
    if stored := [(key, partition_pages) for key, partition_pages in pages.items() if partition_pages]:
        await store.put(_PAGES.format(recovery_id), msgspec.json.encode(stored))
    await store.put(_INHERITED.format(recovery_id), json.dumps(sorted(ids)).encode())


async def release(store: ObjectStore, recovery_id: str) -> None:
    """Marks the objects that a recovery retained as released. Raises `StoreError`."""
    await store.put(_RELEASED.format(recovery_id), b"released\n")


class FormerObjects:
    def __init__(self, store: ObjectStore, first: ObjectStore, recovery_id: Callable[[], str]) -> None:
        """Tracks the former objects in `store`.

        `first` is the first region's store. `recovery_id` returns the ID of the last recovery, or an empty string.
        """
        self.store = store
        self.first = first
        self._recovery_id = recovery_id
        self._inherited: dict[str, frozenset[str]] = {}
        self._inherited_pages: dict[str, Mapping[TopicIdPartition, Sequence[TierSegment]]] = {}
        self._pages = CatalogReader(first)
        self._objects_listed = 0
        self._released = {""}
        """IDs of the recoveries whose objects were released."""
        self.listed: list[KeptObjects] = []
        """The former cluster's retained objects, as last listed by `watch`."""

    @classmethod
    def of_owner(cls, store: ObjectStore, marker: Marker) -> FormerObjects:
        """Creates an instance from the bucket alone, for commands."""
        return cls(store, store, lambda: marker.recovery)

    def recovery_id(self) -> str:
        return self._recovery_id()

    def clear_cache(self) -> None:
        """Drops the lists that were read, because they may be from a wrong store."""
        self._inherited.clear()
        self._inherited_pages.clear()

    async def kept(self, ids: Collection[str]) -> frozenset[str]:
        """Returns the journal and page IDs that must be retained. For segments, use `kept_of`. Raises `StoreError`."""
        recovery_id = self.recovery_id()
        former = frozenset(id_ for id_ in ids if not id_.rpartition("-")[2].startswith(recovery_id))
        if former and recovery_id not in self._released:
            former -= await self._inherited_by(recovery_id)
        return frozenset() if not former or await self._is_released(recovery_id) else former

    async def kept_of(self, keys: Iterable[str]) -> set[str]:
        """Returns the keys of the segment and journal objects that must be retained. Raises `StoreError`."""
        ids = {key: id_ for key in keys if (id_ := _id_in(key)) is not None}
        kept = await self.kept(set(ids.values()))
        return {
            key async for key in cooperatively(ids) if ids[key] in kept and not await self._is_in_inherited_page(key)
        }

    async def summary(self, names: Mapping[UUID, str], is_used: IsUsed, *, whole: bool) -> list[KeptObjects]:
        """Summarizes the retained objects by prefix. Raises `StoreError`.

        The offset ranges of inherited pages are listed only if `whole` is set. `names` maps topic IDs to names.
        """
        self._objects_listed = 0
        if await self._is_released(self.recovery_id()):
            return []
        skipped = {} if whole else await self._pages_of(self.recovery_id())
        sizes = defaultdict[tuple[str, str], list[int]](list)
        for root in (segments.ROOT, journals.ROOT):
            async for objects in list_outside(self.store, lambda key: skipped.get(key, ()), root):
                self._objects_listed += len(objects)
                kept = await self.kept_of(listed.key for listed in objects)
                for listed in (listed for listed in objects if listed.key in kept):
                    if (name := SegmentName.parse(listed.key)) is None or not await is_used(name):
                        sizes[listed.key.rpartition("/")[0] + "/", _describe_object(listed.key, names)].append(
                            listed.size
                        )
        return [
            KeptObjects(prefix, content, len(object_sizes), sum(object_sizes))
            for (prefix, content), object_sizes in sizes.items()
        ]

    async def watch(
        self, is_controller: Callable[[], bool], names: Callable[[], Mapping[UUID, str]], is_used: IsUsed
    ) -> None:
        """Keeps `listed` up to date on the controller, for the doctor. Runs until the broker stops."""
        polls = 0
        while True:
            await sleep(_POLL_SECONDS)
            try:
                if not is_controller() or (self.listed and await self._is_released(self.recovery_id())):
                    self.listed, polls = [], -1
                elif polls % max(_POLLS_PER_LIST, self._objects_listed // _OBJECTS_PER_POLL) == 0:
                    self.listed, polls = await self.summary(names(), is_used, whole=False), 0
                polls += 1
            except StoreError as problem:
                log.warning("cannot list the objects of the former cluster, retrying: %s", problem)

    async def _inherited_by(self, recovery_id: str) -> frozenset[str]:
        """Returns the IDs that a recovery inherited. There are none if it could not read the bucket."""
        if recovery_id not in self._inherited:
            key, ids = _INHERITED.format(recovery_id), frozenset[str]()
            try:
                ids = msgspec.json.decode(await self.first.get(key), type=frozenset[str])
            except (NotFound, Corrupt, msgspec.DecodeError) as problem:
                log.info("%s cannot be read, so all objects of the former cluster are kept: %s", key, problem)
            self._inherited[recovery_id] = ids
        return self._inherited[recovery_id]

    async def _is_in_inherited_page(self, key: str) -> bool:
        if (name := SegmentName.parse(key)) is None:
            return False
        pages = (await self._pages_of(self.recovery_id())).get(name.key, ())
        return await self._pages.has(pages, name, if_lost=False)

    async def _pages_of(self, recovery_id: str) -> Mapping[TopicIdPartition, Sequence[TierSegment]]:
        if recovery_id not in self._inherited_pages:
            key, pages = _PAGES.format(recovery_id), _StoredPages()
            try:
                pages = msgspec.json.decode(await self.first.get(key), type=_StoredPages)
            except NotFound:
                log.debug("%s does not exist, because the former cluster had no catalog pages", key)
            except (Corrupt, msgspec.DecodeError) as problem:
                log.warning("%s cannot be read, so the old segments of the former cluster are kept: %s", key, problem)
            self._inherited_pages[recovery_id] = dict(pages)
        return self._inherited_pages[recovery_id]

    async def _is_released(self, recovery_id: str) -> bool:
        if recovery_id not in self._released:
            try:
                await self.store.head(_RELEASED.format(recovery_id))
            except NotFound:
                return False
            self._released.add(recovery_id)
        return True


def _id_in(key: str) -> str | None:
    segment = segments.parse_object_name(key)
    return journals.journal_in(key) if segment is None else segment[2]


def _describe_object(key: str, names: Mapping[UUID, str]) -> str:
    segment = segments.parse_object_name(key)
    if segment is None:
        return "a journal of diskless topics"
    topic_id, index, _ = segment
    return f"{names[topic_id]}-{index}" if topic_id in names else f"partition {index} of an unknown topic"
