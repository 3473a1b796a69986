"""Copies segments to the second region's bucket as soon as they are in the first.

In: the segments that `Mirror` names. Out: the same objects under the same names; first the batches, then the manifest,
which has their checksum. An object that is there already is not sent again. A failed copy is tried again after a
growing pause, and delays no other. A few parts of a segment bound the memory, a setting bounds the bandwidth. Either
bucket may be slow or away for any time.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator
from typing import Final

from sprawl.metadata.image import TopicIdPartition
from sprawl.objects.contract import Content
from sprawl.objects.errors import Corrupt, NotFound, StoreError
from sprawl.objects.store import ObjectStore
from sprawl.objects.streaming import list_all, stream
from sprawl.runtime.pauses import pause_after
from sprawl.storage.walking import Pace
from sprawl.tiers.bucket import TierBucket
from sprawl.tiers.manifest import BadSegment, Manifest
from sprawl.tiers.mirror import DueCopy, Mirror
from sprawl.tiers.segments import LOG, MANIFEST, TierSegment, object_name, partition_prefix

log = logging.getLogger(__name__)

_AT_ONCE: Final = 2
_IDLE: Final = 1.0
_LEAST_PAUSE: Final = 0.5
_MOST_PAUSE: Final = 60.0


class Mirroring:
    def __init__(self, first: ObjectStore, bucket: TierBucket, mirror: Mirror, bytes_per_second: int) -> None:
        """`bucket`: that of the second region."""
        self._first = first
        self._second = bucket.store
        self._bucket = bucket
        self._mirror = mirror
        self._runtime = bucket.runtime
        self._pace = Pace(lambda: bytes_per_second)
        self._turn = asyncio.Lock()

    async def run(self) -> None:
        """Ends with the node."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._look())
            for _ in range(_AT_ONCE):
                tasks.create_task(self._work())

    async def check(self) -> None:
        """Looks for segments that are missing in the second bucket, and has them copied again. Raises `StoreError`."""
        for key in self._mirror.keys():  # noqa: SIM118 - not a mapping
            segments = [each.segment for each in self._mirror.in_bucket(key)]
            listed = await self._listed(key)
            suspected = [each for each in segments if each.id not in listed]
            lost = [each.id for each in suspected if not await self._are_there(key, each)]
            if lost:
                log.warning(
                    "%d segments of %s-%d are missing in %s; copying them again", len(lost), *key, self._second.url
                )
                self._mirror.lost(key, lost)

    # -- what is there --------------------------------------------------------------------------------------

    async def _look(self) -> None:
        failures = 0
        while True:
            try:
                for key in self._mirror.unknown():
                    self._mirror.found(key, await self._listed(key))
                failures = 0
            except StoreError as problem:
                failures += 1
                self._bucket.counters.copy_errors += 1
                log.warning("second region: bucket not listed, retrying: %s", problem)
            await sleep(pause_after(failures, _LEAST_PAUSE, _MOST_PAUSE, self._runtime.rng) if failures else _IDLE)

    async def _listed(self, key: TopicIdPartition) -> set[str]:
        """Returns the segments whose objects are both in the second bucket's list."""
        sizes = {each.key: each.size async for each in list_all(self._second, partition_prefix(*key))}
        found = set()
        for entry in self._bucket.catalogs[key].chain:
            name = object_name(*key, entry.segment)
            if name + MANIFEST in sizes and sizes.get(name + LOG) == entry.segment.size:
                found.add(entry.segment.id)
        return found

    async def _are_there(self, key: TopicIdPartition, segment: TierSegment) -> bool:
        name = object_name(*key, segment)
        return await self._is_there(name + LOG, segment.size) and await self._is_there(name + MANIFEST)

    async def _is_there(self, name: str, size: int | None = None, crc32c: int | None = None) -> bool:
        """Looks the object up, because lists may be outdated."""
        try:
            info = await self._second.head(name)
        except (NotFound, Corrupt):
            return False
        return size in (None, info.size) and (crc32c is None or info.crc32c in (None, crc32c))

    # -- copying --------------------------------------------------------------------------------------------

    async def _work(self) -> None:
        while True:
            due = self._mirror.next_due(self._runtime.clock.monotonic())
            if due is None:
                await sleep(_IDLE * (0.5 + self._runtime.rng.random()))
                continue
            due.under_way = True
            try:
                await self._copy(due.key, due.entry.segment)
                self._mirror.copied(due)
                self._bucket.counters.copied_segments += 1
            except (StoreError, BadSegment) as problem:
                self._failed(due, problem)
            finally:
                due.under_way = False

    def _failed(self, due: DueCopy, problem: Exception) -> None:
        segment_id = due.entry.segment.id
        if isinstance(problem, NotFound) and due.entry not in self._bucket.catalogs[due.key].chain:
            return  # deleted meanwhile
        due.failures += 1
        pause = pause_after(due.failures, _LEAST_PAUSE, _MOST_PAUSE, self._runtime.rng)
        due.not_before = self._runtime.clock.monotonic() + pause
        self._bucket.counters.copy_errors += 1
        log.warning(
            "second region: segment %s of %s-%d not copied, retrying in %.1f s: %s",
            segment_id,
            *due.key,
            pause,
            problem,
        )

    async def _copy(self, key: TopicIdPartition, segment: TierSegment) -> None:
        """Raises `StoreError`, `BadSegment`."""
        name = object_name(*key, segment)
        packed = await self._first.get(name + MANIFEST, crc32c=segment.manifest_crc32c)
        manifest = await self._runtime.in_thread(lambda: Manifest.parse(packed))
        if not await self._is_there(name + LOG, segment.size, manifest.crc32c):
            await self._second.put_stream(name + LOG, self._bytes(name + LOG, manifest.crc32c), crc32c=manifest.crc32c)
            await self._second.abort_uploads(name + LOG)  # left by nodes that died while they copied it
        if not await self._is_there(name + MANIFEST, len(packed), segment.manifest_crc32c):
            await self._second.put(name + MANIFEST, packed, crc32c=segment.manifest_crc32c)

    async def _bytes(self, name: str, crc32c: int) -> AsyncIterator[Content]:
        async for piece in stream(self._first, name, crc32c=crc32c):
            async with self._turn:
                await self._pace.keep(len(piece))
            self._bucket.counters.copied_bytes += len(piece)
            yield piece
