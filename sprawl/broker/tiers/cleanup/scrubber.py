"""Reads all segments in the bucket from time to time, so that damage is found while a replica still has the records.

In: segments of the partitions that this node leads. Out: a call for each that is missing or damaged. Reads one segment
after the other, at a limited pace. Each segment has its own time in every interval, which follows from its id. So a new
leader, or a node that restarts, needs no saved state and does not begin again. The segments of a page share its time.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Iterable
from typing import Final

from crc32c import crc32c

from sprawl.base.objects.errors import StoreError
from sprawl.base.runtime.turns import in_turns
from sprawl.broker.tiers.backup.verify import read_through
from sprawl.broker.tiers.bucket.bucket import TierBucket
from sprawl.broker.tiers.catalog.catalog import SegmentState
from sprawl.broker.tiers.catalog.pages import LostPage
from sprawl.broker.tiers.catalog.segments import SegmentName, TierSegment
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.cleanup.walking import Pace

log = logging.getLogger("sprawl.tiers.scrubber")

_LOOK_SECONDS: Final = 60.0
_LEAST_MS: Final = 1000
_LOOKS: Final = 10
"""The least number of looks in an interval."""
_READ_BYTES: Final = 1024 * 1024


class TierScrubber:
    def __init__(
        self,
        interval_ms: int,
        bytes_per_second: float,
        bucket: TierBucket,
        led: Callable[[], Iterable[TopicIdPartition]],
        found: Callable[[TopicIdPartition, TierSegment, str], None],
    ) -> None:
        """`interval_ms`: -1 turns the scrubber off."""
        self._interval_ms = interval_ms if interval_ms < 0 else max(interval_ms, _LEAST_MS)
        self._bucket = bucket
        self._led = led
        self._found = found
        self._pace = Pace(lambda: bytes_per_second)

    async def run(self) -> None:
        """Ends with the node."""
        if self._interval_ms < 0:
            await asyncio.Event().wait()
        clock = self._bucket.runtime.clock
        since, missed = clock.wall_ms(), dict[TopicIdPartition, list[TierSegment]]()
        while True:
            await sleep(min(_LOOK_SECONDS, self._interval_ms / 1000 / _LOOKS))
            now, before, missed = clock.wall_ms(), missed, {}
            for key in self._led():
                chain = (entry.segment for entry in self._bucket.catalogs[key].chain)
                due = [part async for part in in_turns(chain) if is_due(part.id, since, now, self._interval_ms)]
                for segment in dict.fromkeys([*before.get(key, ()), *due]):
                    missed.setdefault(key, []).extend(await self._look(key, segment))
            since = now

    async def _look(self, key: TopicIdPartition, segment: TierSegment) -> list[TierSegment]:
        """Reads a segment, or all of a page. Returns those for which the store did not answer."""
        bucket = self._bucket
        try:
            if not await self._is_readable(key, segment):
                return []
            if segment.paged:
                members = await bucket.pages.segments(key, segment)
                return [missed for member in members for missed in await self._look(key, member)]
            findings = await read_through(bucket.store, bucket.runtime, key, segment, self._came, _READ_BYTES)
            if findings and await self._is_readable(key, segment):
                self._found(key, segment, f"{findings[0].object}: {findings[0].kind}, {findings[0].cause}")
        except LostPage as problem:
            log.error("%s-%d: %s", *key, problem)
        except StoreError as problem:
            log.info("segment %s not checked, retrying later: %s", segment.id, problem)
            return [segment]
        return []

    async def _is_readable(self, key: TopicIdPartition, segment: TierSegment) -> bool:
        return await self._bucket.state_of(SegmentName.of(key, segment)) is SegmentState.COPY_FINISHED

    async def _came(self, size: int) -> None:
        self._bucket.counters.scrubbed_bytes += size
        await self._pace.keep(size)


def is_due(segment_id: str, since_ms: int, now_ms: int, interval_ms: int) -> bool:
    """Returns True if the segment's time is after `since_ms` and not after `now_ms`."""
    moment = crc32c(segment_id.encode()) % interval_ms
    return (now_ms - moment) // interval_ms > (since_ms - moment) // interval_ms
