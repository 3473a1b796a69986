"""Copies segments to the second region's bucket as soon as they are in the first.

Objects keep their keys, and those that already exist are skipped. The batches are copied first, followed by the
manifest with their checksum. A failed copy is retried with backoff, and delays no other. Memory is bounded to a few
parts of a segment, and bandwidth by a setting. Either bucket may be slow or unavailable for any length of time.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Final

from sprawl.base.runtime.pauses import backoff_delay
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.cleanup.walking import IoThrottler
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.manifest import BadSegment, Manifest
from sprawl.tiers.catalog.pages import LostPage, list_outside, list_within, pack_page
from sprawl.tiers.catalog.segments import (
    LOG,
    MANIFEST,
    TierSegment,
    object_name,
    objects_of,
    page_name,
    pages_prefix,
    partition_prefix,
)
from sprawl.tiers.objects.contract import Content, ListedObject
from sprawl.tiers.objects.errors import Corrupt, NotFound, StoreError
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all, stream
from sprawl.tiers.region.mirror import Mirror, PendingCopy

log = logging.getLogger(__name__)

_COPY_WORKERS: Final = 2
_IDLE_SECONDS: Final = 1.0
_MIN_BACKOFF: Final = 0.5
_MAX_BACKOFF: Final = 60.0


class Mirroring:
    def __init__(self, first: ObjectStore, bucket: TierBucket, mirror: Mirror, bytes_per_second: int) -> None:
        """Copies from the store `first` to `bucket`, which is in the second region."""
        self._first = first
        self._second = bucket.store
        self._bucket = bucket
        self._mirror = mirror
        self._runtime = bucket.runtime
        self._throttler = IoThrottler(lambda: bytes_per_second)
        self._throttle_lock = asyncio.Lock()

    async def run(self) -> None:
        """Finds and copies missing segments, until the broker stops."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._scan())
            for _ in range(_COPY_WORKERS):
                tasks.create_task(self._copy_pending())

    async def check(self, skipped_pages: Callable[[TopicIdPartition], Sequence[TierSegment]]) -> None:
        """Finds segments that have disappeared from the second bucket, and schedules new copies. Raises `StoreError`.

        The segments of `skipped_pages` are not checked.
        """
        for key in self._mirror.keys():  # noqa: SIM118 - not a mapping
            segments = [entry.segment for entry in self._mirror.in_bucket(key)]
            listed = await self._listed(key)
            skipped = {page.id for page in skipped_pages(key)}
            suspected = [
                segment
                for segment in segments
                if segment.id not in listed or (segment.paged and segment.id not in skipped)
            ]
            lost = [segment.id for segment in suspected if not await self._has_objects_of(key, segment)]
            if lost:
                log.warning(
                    "%d segments of %s-%d are missing in %s; copying them again", len(lost), *key, self._second.url
                )
                self._mirror.record_loss(key, lost)

    # -- listing ------ --------------------------------------------------------------------------------------

    async def _scan(self) -> None:
        failures = 0
        while True:
            try:
                for key in self._mirror.unknown():
                    self._mirror.record_listing(key, await self._listed(key))
                failures = 0
            except StoreError as problem:
                failures += 1
                self._bucket.counters.copy_errors += 1
                log.warning("second region: cannot list the bucket, retrying: %s", problem)
            await sleep(
                backoff_delay(failures, _MIN_BACKOFF, _MAX_BACKOFF, self._runtime.rng) if failures else _IDLE_SECONDS
            )

    async def _listed(self, key: TopicIdPartition) -> set[str]:
        """Returns the segments and pages whose objects are in the second bucket's list.

        It uploads any missing page whose segments are all present, because a new owner's backup would otherwise end
        before that page.
        """
        catalog = self._bucket.catalogs[key]
        chain, pages = catalog.chain, catalog.pages
        objects = {stored.key: stored async for stored in list_all(self._second, pages_prefix(*key))} if pages else {}
        async for outside in list_outside(self._second, lambda _: pages, partition_prefix(*key)):
            objects |= {listed.key: listed for listed in outside}
        present_ids: set[str] = set()
        for index, segment in enumerate(entry.segment for entry in chain):
            if _is_listed(key, segment, objects):
                present_ids.add(segment.id)
            elif segment.paged and len(present_ids) == index and await self._has_segments_of(key, segment):
                await self._put_page(key, segment)
                present_ids.add(segment.id)
        return present_ids

    async def _has_objects_of(self, key: TopicIdPartition, segment: TierSegment) -> bool:
        if segment.paged:
            return await self._has_object(page_name(*key, segment)) and await self._has_segments_of(key, segment)
        name = object_name(*key, segment)
        return await self._has_object(name + LOG, segment.size) and await self._has_object(name + MANIFEST)

    async def _has_segments_of(self, key: TopicIdPartition, page: TierSegment) -> bool:
        try:
            unlisted = await self._unlisted(key, page)
        except LostPage as problem:  # the backup here may be the only one that still has these segments
            log.error("second region: %s", problem)
            return await self._has_object(page_name(*key, page))
        for segment in unlisted:
            if not await self._has_objects_of(key, segment):
                return False
        return True

    async def _unlisted(self, key: TopicIdPartition, page: TierSegment) -> list[TierSegment]:
        objects = await list_within(self._second, key, page)
        return [part for part in await self._bucket.pages.segments(key, page) if not _is_listed(key, part, objects)]

    async def _has_object(self, name: str, size: int | None = None, crc32c: int | None = None) -> bool:
        """Checks an object with a HEAD request, because listings may be stale."""
        try:
            info = await self._second.head(name)
        except NotFound, Corrupt:
            return False
        return size in (None, info.size) and (crc32c is None or info.crc32c in (None, crc32c))

    # -- copying --------------------------------------------------------------------------------------------

    async def _copy_pending(self) -> None:
        while True:
            due = self._mirror.next_due(self._runtime.clock.monotonic())
            if due is None:
                await sleep(_IDLE_SECONDS * (0.5 + self._runtime.rng.random()))
                continue
            due.in_flight = True
            try:
                await self._bucket.confirm()
                await self._copy(due.key, due.entry.segment)
                await self._bucket.fence.verify(*objects_of(due.key, due.entry.segment))
                self._mirror.record_copy(due)
            except (StoreError, BadSegment) as problem:
                self._schedule_retry(due, problem)
            finally:
                due.in_flight = False

    def _schedule_retry(self, due: PendingCopy, problem: Exception) -> None:
        segment_id = due.entry.segment.id
        if isinstance(problem, NotFound) and due.entry not in self._bucket.catalogs[due.key].chain:
            return  # deleted meanwhile
        due.failures += 1
        backoff = backoff_delay(due.failures, _MIN_BACKOFF, _MAX_BACKOFF, self._runtime.rng)
        due.not_before = self._runtime.clock.monotonic() + backoff
        self._bucket.counters.copy_errors += 1
        log.warning(
            "second region: cannot copy segment %s of %s-%d, retrying in %.1f s: %s",
            segment_id,
            *due.key,
            backoff,
            problem,
        )

    async def _copy(self, key: TopicIdPartition, segment: TierSegment) -> None:
        """Copies a segment with its manifest, or a page with its segments, to the second region.

        Raises `StoreError`, `BadSegment`.
        """
        if segment.paged:
            for member in await self._unlisted(key, segment):
                await self._copy(key, member)
            await self._put_page(key, segment)
            return
        name = object_name(*key, segment)
        packed = await self._first.get(name + MANIFEST, crc32c=segment.manifest_crc32c)
        manifest = await self._runtime.in_thread(lambda: Manifest.parse(packed))
        if not await self._has_object(name + LOG, segment.size, manifest.crc32c):
            await self._second.put_stream(
                name + LOG, self._throttled_stream(name + LOG, manifest.crc32c), crc32c=manifest.crc32c
            )
            await self._second.abort_uploads(name + LOG)  # left by nodes that died while they copied it
        if not await self._has_object(name + MANIFEST, len(packed), segment.manifest_crc32c):
            await self._second.put(name + MANIFEST, packed, crc32c=segment.manifest_crc32c)
        self._bucket.counters.copied_segments += 1

    async def _put_page(self, key: TopicIdPartition, page: TierSegment) -> None:
        packed = pack_page(await self._bucket.pages.segments(key, page))
        await self._second.put(page_name(*key, page), packed, crc32c=page.manifest_crc32c)

    async def _throttled_stream(self, name: str, crc32c: int) -> AsyncIterator[Content]:
        async for piece in stream(self._first, name, crc32c=crc32c):
            async with self._throttle_lock:
                await self._throttler.throttle(len(piece))
            self._bucket.counters.copied_bytes += len(piece)
            yield piece


def _is_listed(key: TopicIdPartition, segment: TierSegment, objects: Mapping[str, ListedObject]) -> bool:
    names = objects_of(key, segment)
    return all(name in objects for name in names) and (bool(segment.paged) or objects[names[0]].size == segment.size)
