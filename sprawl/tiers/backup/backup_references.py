"""Finds the segments and pages that the backup still references, whose deletion must wait because a restore needs them.

A section is written some time after the catalog has changed, sometimes long after the grace period. Once a section has
dropped a segment that is being deleted, it never references that segment again.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.backup.backup import HAS_PAGES, TIER, BadBackup, Section, TierBody, section_key
from sprawl.tiers.backup.backup_reading import body_of
from sprawl.tiers.catalog.pages import CatalogReader
from sprawl.tiers.catalog.segments import SegmentName, TierSegment
from sprawl.tiers.catalog.topic import TierTopic
from sprawl.tiers.objects.contract import Content
from sprawl.tiers.objects.errors import Corrupt, NotFound
from sprawl.tiers.objects.store import ObjectStore

_NAMES_PER_ITERATION: Final = 16
_CACHE_SECONDS: Final = 5.0
"""How long a section is cached, because many partitions share one."""


@dataclass(frozen=True, slots=True)
class _CachedSection:
    read_at: float
    raw: Content
    pages: Mapping[TopicIdPartition, Sequence[TierSegment]]


class BackupReferences:
    def __init__(
        self, cluster_id: str, store: ObjectStore, topic: TierTopic, clock: Clock, delete_grace_ms: int
    ) -> None:
        self._cluster_id = cluster_id
        self._store = store
        self._topic = topic
        self._clock = clock
        self._cache_seconds = min(_CACHE_SECONDS, delete_grace_ms / 2000)
        """The cache expires within the grace period, so that a section read before a deletion began is never used."""
        self._cache: dict[str, _CachedSection] = {}
        self._pages = CatalogReader(store)

    async def of(self, names: Sequence[SegmentName]) -> list[SegmentName]:
        """Returns those of the segments that the backup references.

        Raises `StoreError`, and `ApiError` if the tier's topic is gone.
        """
        referenced = []
        sections: dict[TopicIdPartition, _CachedSection] = {}
        async for name in cooperatively(names, _NAMES_PER_ITERATION):
            if name.key not in sections:
                sections[name.key] = await self._section(name.key)
            pages = sections[name.key].pages.get(name.key, ())
            if name.id.encode() in sections[name.key].raw or await self._pages.has(pages, name, if_lost=True):
                referenced.append(name)
        return referenced

    async def _section(self, key: TopicIdPartition) -> _CachedSection:
        name, now = section_key(self._cluster_id, f"{TIER}{self._topic.index_of(*key)}"), self._clock.monotonic()
        self._cache = {
            other: cached for other, cached in self._cache.items() if now - cached.read_at < self._cache_seconds
        }
        if name not in self._cache:
            try:
                raw = await self._store.get(name)
            except NotFound:
                raw = b""  # a section that is written later lists only segments that still exist
            pages = await self._store.in_thread(lambda: _pages_in(raw, name)) if HAS_PAGES.encode() in raw else {}
            self._cache[name] = _CachedSection(now, raw, pages)
        return self._cache[name]


def _pages_in(raw: Content, name: str) -> dict[TopicIdPartition, list[TierSegment]]:
    """Returns the catalog pages that a backup section lists, by partition. Raises `Corrupt`."""
    try:
        body = body_of(Section.parse(raw, name), TierBody.from_json)
    except BadBackup as problem:
        raise Corrupt(str(problem), "Until then, none of its segments is deleted") from problem
    return {partition.key: partition.pages for partition in body.partitions}
