"""Chooses which tiered segments to keep entirely on the local disk. It has no I/O and no clock.

A segment's heat is the bytes read divided by its size, with a half-life of ten minutes. One consumer's single pass
gives a heat of at most 1, so it takes a second one to make the segment hot. A hot segment is downloaded if the budget
has room, or in place of a much cooler one. It stays until it has cooled down, so it is rarely downloaded twice.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.read.cache import ChunkCache
from sprawl.tiers.read.fetching import TierFetching

HOT: Final = 1.5
"""A segment of this heat is fetched."""
COOL: Final = 0.5
"""A segment below this heat is released."""
_DISPLACEMENT_RATIO: Final = 2.0
"""Minimum heat ratio at which one segment displaces another."""
_HALF_LIFE: Final = 600.0
_MAX_TRACKED_SEGMENTS: Final = 4096


@dataclass(slots=True)
class _Heat:
    size: int
    value: float
    at: float


@dataclass(frozen=True, slots=True)
class HotSegmentChanges:
    """Segments to fetch, and to release."""

    fetch: tuple[str, ...]
    """Hottest first."""
    release: tuple[str, ...]


class HotSegments:
    def __init__(self, budget: int) -> None:
        """Limits the total size of the locally stored segments to `budget` bytes."""
        self._budget = budget
        self._heats: OrderedDict[str, _Heat] = OrderedDict()
        """The heat of recently read segments, in LRU order."""
        self._placed: dict[str, int] = {}

    @property
    def placed(self) -> frozenset[str]:
        return frozenset(self._placed)

    @property
    def placed_bytes(self) -> int:
        return sum(self._placed.values())

    def read(self, segment: str, size: int, read_bytes: int, now: float) -> None:
        """Records a read of `read_bytes` bytes from a segment of `size` bytes."""
        heat = self._heats.get(segment)
        if heat is None:
            heat = self._heats[segment] = _Heat(size, 0.0, now)
        heat.value = self._decayed(heat, now) + min(read_bytes / max(size, 1), 1.0)
        heat.at = now
        self._heats.move_to_end(segment)
        while len(self._heats) > _MAX_TRACKED_SEGMENTS:
            self._heats.popitem(last=False)

    def heat(self, segment: str, now: float) -> float:
        heat = self._heats.get(segment)
        return 0.0 if heat is None else self._decayed(heat, now)

    def remove(self, segment: str) -> None:
        """Drops a segment that could not be fetched, or has left the tier."""
        self._heats.pop(segment, None)
        self._placed.pop(segment, None)

    def decide(self, now: float) -> HotSegmentChanges:
        """Returns the segments to fetch and to release. Those to fetch count against the budget immediately."""
        release = [segment for segment in self._placed if self.heat(segment, now) < COOL]
        for segment in release:
            del self._placed[segment]
        hot = sorted(
            (
                (self._decayed(heat, now), segment)
                for segment, heat in self._heats.items()
                if segment not in self._placed and heat.size <= self._budget
            ),
            reverse=True,
        )
        fetch: list[str] = []
        for value, segment in hot:
            if value < HOT:
                break
            displaced = self._evictions_for(self._heats[segment].size, value, now)
            if displaced is None:
                continue
            for victim in displaced:
                del self._placed[victim]
                if victim in fetch:
                    fetch.remove(victim)
                else:
                    release.append(victim)
            self._placed[segment] = self._heats[segment].size
            fetch.append(segment)
        return HotSegmentChanges(tuple(fetch), tuple(release))

    def _evictions_for(self, size: int, value: float, now: float) -> list[str] | None:
        """Returns the segments to evict for `size` more bytes, or None if one of them is too hot."""
        excess_bytes = self.placed_bytes + size - self._budget
        evicted: list[str] = []
        for other in sorted(self._placed, key=lambda segment: self.heat(segment, now)):
            if excess_bytes <= 0:
                break
            if self.heat(other, now) * _DISPLACEMENT_RATIO > value:
                return None
            evicted.append(other)
            excess_bytes -= self._placed[other]
        return evicted

    def _decayed(self, heat: _Heat, now: float) -> float:
        return float(heat.value * 0.5 ** (max(now - heat.at, 0.0) / _HALF_LIFE))


log = logging.getLogger(__name__)

_UPDATE_SECONDS: Final = 5.0
_BUSY_BACKOFF: Final = 0.5
_MAX_LOCATIONS: Final = 4096


class HotSegmentCache:
    """Fetches hot segments into the cache and pins them there. Sends one request at a time, and none while readers wait
    for the store."""

    def __init__(
        self,
        hot_segments: HotSegments,
        fetching: TierFetching,
        cache: ChunkCache,
        now: Callable[[], float],
        counters: TierCounters,
    ) -> None:
        self._hot_segments = hot_segments
        self._fetching = fetching
        self._cache = cache
        self._now = now
        self._counters = counters
        self._locations: OrderedDict[str, tuple[TopicIdPartition, TierSegment]] = OrderedDict()
        self._something_read = asyncio.Event()
        fetching.on_read(self.read)

    def read(self, key: TopicIdPartition, segment: TierSegment, read_bytes: int) -> None:
        self._hot_segments.read(segment.id, segment.size, read_bytes, self._now())
        self._locations[segment.id] = (key, segment)
        self._locations.move_to_end(segment.id)
        self._something_read.set()
        while len(self._locations) > _MAX_LOCATIONS:
            self._locations.popitem(last=False)

    async def run(self) -> None:
        """Updates the pinned segments until the broker stops.

        Sleeps while nothing is read from the tier and nothing is pinned.
        """
        while True:
            if not self._hot_segments.placed:
                self._something_read.clear()
                await self._something_read.wait()
            await sleep(_UPDATE_SECONDS)
            await self.update()

    async def update(self) -> None:
        changes = self._hot_segments.decide(self._now())
        for segment_id in changes.release:
            self._cache.unpin(segment_id)
            self._counters.released_segments += 1
        for segment_id in changes.fetch:
            location = self._locations.get(segment_id)
            try:
                if location is None:
                    raise BadSegment(f"segment {segment_id} has been deleted")
                self._cache.pin(segment_id)
                await self._download(*location)
                self._counters.placed_segments += 1
            except (StoreError, BadSegment) as problem:
                log.info("cannot cache the frequently read segment %s: %s", segment_id, problem)
                self._hot_segments.remove(segment_id)
                self._cache.unpin(segment_id)

    async def _download(self, key: TopicIdPartition, segment: TierSegment) -> None:
        manifest = await self._fetching.manifest(key, segment)
        for number in range(len(manifest.chunks)):
            while self._fetching.busy:
                await sleep(_BUSY_BACKOFF)
            await self._fetching.download_to_cache(key, manifest, number)
