"""Moves objects that no catalog references to the trash.

The leader of each `__sprawl_tier` partition checks the objects that belong to it. An object is an orphan only if it is
older than the grace period, the broker has read the whole topic since listing it, and the backup does not reference it.
A former cluster's objects get no expiry (`bucket/former_objects.py`).

    unknown object    > grace > trash: an upload that outlived its leader, or a delete that the store dropped
    unfinished upload > grace > aborted
    unknown page      > grace > deleted, because it has no records
    missing page              > written again

The offset range of a catalog page is scanned for orphans while the page is new, and then once per 720 grace periods,
which is a month by default.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.tiers import TrashReason
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.bucket.trash import trashed_names
from sprawl.tiers.catalog.catalog import SegmentState
from sprawl.tiers.catalog.pages import LostPage, list_outside, pack_page
from sprawl.tiers.catalog.segments import LOG, PAGES, SegmentName, TierSegment, is_due, page_name
from sprawl.tiers.objects.deletion import delete_objects
from sprawl.tiers.objects.probe import TRIALS
from sprawl.tiers.objects.streaming import list_all

log = logging.getLogger(__name__)

_NEW_PAGE_GRACE_PERIODS: Final = 3
_PAGE_SWEEP_GRACE_PERIODS: Final = 720


class OrphanedObjects:
    def __init__(self, bucket: TierBucket, grace_ms: int) -> None:
        self._bucket = bucket
        self._store = bucket.store
        self._clock = bucket.runtime.clock
        self._grace_ms = grace_ms
        self._swept_ms = self._clock.agreed_ms() - grace_ms
        """Start of the last complete sweep."""

    def skipped_pages(self, key: TopicIdPartition) -> Sequence[TierSegment]:
        """Returns the pages whose offsets the next sweep leaves out."""
        catalog, now_ms = self._bucket.catalogs[key], self._clock.agreed_ms()
        if not catalog.pages or not self._bucket.topic.owns_catalog(*key):
            return catalog.pages
        return [
            entry.segment
            for entry in catalog.chain
            if entry.segment.paged
            and entry.since_ms < self._swept_ms - _NEW_PAGE_GRACE_PERIODS * self._grace_ms
            and not is_due(entry.segment.id, self._swept_ms, now_ms, _PAGE_SWEEP_GRACE_PERIODS * self._grace_ms)
        ]

    async def clean_up(self) -> None:
        """Removes orphaned segments, uploads, probes and pages once their grace period has passed.

        Raises `StoreError`, `ApiError`.
        """
        started_ms = self._clock.agreed_ms()
        trashed = {name + LOG async for name in cooperatively(await trashed_names(self._store))}
        async for objects in list_outside(self._store, self.skipped_pages):
            listed_at = self._clock.monotonic()
            cutoff_ms = self._clock.expiry_ms() - self._grace_ms
            old = [stored.key for stored in objects if stored.modified_ms < cutoff_ms and stored.key not in trashed]
            unknown = [key async for key in cooperatively(old) if await self._is_unknown(SegmentName.parse(key))]
            kept = await self._bucket.former.kept_of(unknown)
            if orphans := [key for key in unknown if key not in kept]:
                await self._trash_orphans(orphans, listed_at)
            for key in sorted(key for key in kept if key.endswith(LOG)):
                await self._bucket.trash.retain(key.removesuffix(LOG))
        for upload in await self._store.uploads():
            if upload.started_ms < cutoff_ms and (
                upload.key.startswith((TRIALS, PAGES)) or await self._is_upload_abandoned(upload.key)
            ):
                await self._store.abort_upload(upload)
        probes = [stored.key for stored in (await self._store.list(TRIALS)).objects if stored.modified_ms < cutoff_ms]
        if probes:  # left by nodes that died while they probed the store
            await delete_objects(self._store, probes, self._bucket.confirm)
        self._swept_ms = started_ms
        await self._sweep_pages(cutoff_ms)

    async def _trash_orphans(self, keys: list[str], listed_at: float) -> None:
        """Moves orphans to the trash, once this broker has read every record that existed when they were listed."""
        await sleep(self._bucket.topic.catch_up_seconds)
        deletable = [key for key in keys if await self._is_orphan(SegmentName.parse(key), listed_at)]
        if deletable:
            await self._bucket.confirm()
            log.warning("deleting %d orphaned objects in %s: %s, ...", len(deletable), self._store.url, deletable[0])
            for name in dict.fromkeys(key.rpartition(".")[0] for key in deletable):
                await self._bucket.trash.discard(name, TrashReason.ORPHANED)
            self._bucket.counters.orphans_deleted += len(deletable)

    async def _sweep_pages(self, cutoff_ms: int) -> None:
        bucket = self._bucket
        recorded_by = self._clock.monotonic() - self._grace_ms / 2000  # older pages were in the catalog by then
        keys = bucket.catalogs.keys()
        owned = [key for key in keys if bucket.catalogs[key].pages and bucket.topic.owns_catalog(*key)]
        unlisted = {page.id: (key, page) for key in owned for page in bucket.catalogs[key].pages}
        unknown: dict[str, SegmentName] = {}
        async for stored in list_all(self._store, PAGES):
            name = SegmentName.of_page(stored.key)
            if (
                name
                and not unlisted.pop(name.id, None)
                and stored.modified_ms < cutoff_ms
                and bucket.topic.owns_catalog(*name.key)
            ):
                unknown[stored.key] = name
        if self._store is bucket.former.first:  # `region/mirroring.py` copies them to a second region
            for key, page in unlisted.values():
                await self._rewrite_page(key, page)
        kept = await bucket.former.kept([name.id for name in unknown.values()])
        orphans = [
            key for key, name in unknown.items() if name.id not in kept and await self._is_orphan(name, recorded_by)
        ]
        await delete_objects(self._store, orphans, bucket.confirm)

    async def _rewrite_page(self, key: TopicIdPartition, page: TierSegment) -> None:
        try:
            packed = pack_page(await self._bucket.pages.segments(key, page))
        except LostPage as problem:
            log.error("%s-%d: %s", *key, problem)
            return
        await self._bucket.confirm()
        await self._store.put(page_name(*key, page), packed, crc32c=page.manifest_crc32c)

    async def _is_orphan(self, name: SegmentName | None, listed_at: float) -> bool:
        if name is None or not self._bucket.topic.up_to_date(*name.key, listed_at):
            return False
        return await self._is_unknown(name) and not await self._bucket.references.of([name])

    async def _is_unknown(self, name: SegmentName | None) -> bool:
        """Returns True if this broker owns the partition, and its catalog lacks the name."""
        return name is not None and self._bucket.topic.owns_catalog(*name.key) and not await self._bucket.has(name)

    async def _is_upload_abandoned(self, key: str) -> bool:
        """Returns True if an upload's segment is unknown, or was finished by another upload."""
        name = SegmentName.parse(key)
        if name is None or not self._bucket.topic.owns_catalog(*name.key):
            return False
        return await self._bucket.state_of(name) in (None, SegmentState.COPY_FINISHED)
