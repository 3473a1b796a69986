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

from sprawl.base.objects.errors import StoreError
from sprawl.broker.tiers.catalog.counters import TierCounters
from sprawl.broker.tiers.catalog.manifest import BadSegment
from sprawl.broker.tiers.catalog.segments import TierSegment
from sprawl.broker.tiers.read.cache import ChunkCache
from sprawl.broker.tiers.read.fetching import TierFetching
from sprawl.cluster.metadata.image import TopicIdPartition

HOT: Final = 1.5
"""A segment of this heat is fetched."""
COOL: Final = 0.5
"""A segment below this heat is released."""
_HOTTER: Final = 2.0
"""Minimum heat ratio at which one segment displaces another."""
_HALF_LIFE: Final = 600.0
_WATCHED: Final = 4096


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
        """Segments that were read lately, the latest last."""
        self._placed: dict[str, int] = {}

    @property
    def placed(self) -> frozenset[str]:
        return frozenset(self._placed)

    @property
    def placed_bytes(self) -> int:
        return sum(self._placed.values())

    def read(self, segment: str, size: int, taken: int, now: float) -> None:
        """Records a read of `taken` bytes from a segment of `size` bytes."""
        heat = self._heats.get(segment)
        if heat is None:
            heat = self._heats[segment] = _Heat(size, 0.0, now)
        heat.value = self._now(heat, now) + min(taken / max(size, 1), 1.0)
        heat.at = now
        self._heats.move_to_end(segment)
        while len(self._heats) > _WATCHED:
            self._heats.popitem(last=False)

    def heat(self, segment: str, now: float) -> float:
        heat = self._heats.get(segment)
        return 0.0 if heat is None else self._now(heat, now)

    def gone(self, segment: str) -> None:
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
                (self._now(heat, now), segment)
                for segment, heat in self._heats.items()
                if segment not in self._placed and heat.size <= self._budget
            ),
            reverse=True,
        )
        fetch: list[str] = []
        for value, segment in hot:
            if value < HOT:
                break
            displaced = self._room_for(self._heats[segment].size, value, now)
            if displaced is None:
                continue
            for each in displaced:
                del self._placed[each]
                if each in fetch:
                    fetch.remove(each)
                else:
                    release.append(each)
            self._placed[segment] = self._heats[segment].size
            fetch.append(segment)
        return HotSegmentChanges(tuple(fetch), tuple(release))

    def _room_for(self, size: int, value: float, now: float) -> list[str] | None:
        """Returns the segments that must go to make room; None if one of them is too hot."""
        over = self.placed_bytes + size - self._budget
        going: list[str] = []
        for other in sorted(self._placed, key=lambda each: self.heat(each, now)):
            if over <= 0:
                break
            if self.heat(other, now) * _HOTTER > value:
                return None
            going.append(other)
            over -= self._placed[other]
        return going

    def _now(self, heat: _Heat, now: float) -> float:
        return float(heat.value * 0.5 ** (max(now - heat.at, 0.0) / _HALF_LIFE))


log = logging.getLogger("sprawl.tiers.hot_segments")

_EVERY: Final = 5.0
_BUSY_PAUSE: Final = 0.5
_KNOWN: Final = 4096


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
        self._where: OrderedDict[str, tuple[TopicIdPartition, TierSegment]] = OrderedDict()
        self._something_read = asyncio.Event()
        fetching.on_read(self.read)

    def read(self, key: TopicIdPartition, segment: TierSegment, taken: int) -> None:
        self._hot_segments.read(segment.id, segment.size, taken, self._now())
        self._where[segment.id] = (key, segment)
        self._where.move_to_end(segment.id)
        self._something_read.set()
        while len(self._where) > _KNOWN:
            self._where.popitem(last=False)

    async def run(self) -> None:
        """Updates the pinned segments until the broker stops.

        Sleeps while nothing is read from the tier and nothing is pinned.
        """
        while True:
            if not self._hot_segments.placed:
                self._something_read.clear()
                await self._something_read.wait()
            await sleep(_EVERY)
            await self.once()

    async def once(self) -> None:
        decided = self._hot_segments.decide(self._now())
        for segment_id in decided.release:
            self._cache.unpin(segment_id)
            self._counters.released_segments += 1
        for segment_id in decided.fetch:
            found = self._where.get(segment_id)
            try:
                if found is None:
                    raise BadSegment(f"segment {segment_id} has been deleted")
                self._cache.pin(segment_id)
                await self._bring(*found)
                self._counters.placed_segments += 1
            except (StoreError, BadSegment) as problem:
                log.info("cannot cache the frequently read segment %s: %s", segment_id, problem)
                self._hot_segments.gone(segment_id)
                self._cache.unpin(segment_id)

    async def _bring(self, key: TopicIdPartition, segment: TierSegment) -> None:
        manifest = await self._fetching.manifest(key, segment)
        for number in range(len(manifest.chunks)):
            while self._fetching.busy:
                await sleep(_BUSY_PAUSE)
            await self._fetching.bring(key, manifest, number)
