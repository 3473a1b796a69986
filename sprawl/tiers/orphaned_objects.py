"""Moves objects that no record of the tier names to the trash.

In: a bucket's lists, the catalogs. Out: deletions. The leader of a partition of `__sprawl_tier` checks the objects
whose records belong in that partition. An object must be older than the grace time, this node must have read all
records after it was listed, and the backup in the bucket must not name it. Objects of a former cluster stay
(`former_objects.py`).

    object unknown    > grace > trash: an upload that outlived its leader, a delete that the store did not do
    upload unfinished > grace > aborted
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from uuid import UUID

from sprawl.contract.tiers import TrashReason
from sprawl.objects.deletion import delete_objects
from sprawl.objects.probe import TRIALS
from sprawl.runtime.turns import in_turns
from sprawl.tiers.bucket import TierBucket
from sprawl.tiers.catalog import SegmentState
from sprawl.tiers.segments import LOG, ROOT, parse_object_name
from sprawl.tiers.trash import trashed_names

log = logging.getLogger(__name__)


class OrphanedObjects:
    def __init__(self, bucket: TierBucket, grace_ms: int) -> None:
        self._bucket = bucket
        self._store = bucket.store
        self._clock = bucket.runtime.clock
        self._grace_ms = grace_ms

    async def clean_up(self) -> None:
        """Raises `StoreError`, `ApiError`."""
        after: str | None = None
        trashed = {name + LOG async for name in in_turns(await trashed_names(self._store))}
        while True:
            page = await self._store.list(ROOT, after=after)
            listed = self._clock.monotonic()
            limit = self._clock.expiry_ms() - self._grace_ms
            old = [each for each in page.objects if each.modified_ms < limit and self._is_unknown(each.key)]
            kept = set(await self._bucket.former.kept_of(old))
            if orphans := [each.key for each in old if each not in kept and each.key not in trashed]:
                await self._delete_unknown(orphans, listed)
            if page.after is None:
                break
            after = page.after
        for upload in await self._store.uploads():
            if upload.started_ms < limit and (upload.key.startswith(TRIALS) or self._is_over(upload.key)):
                await self._store.abort_upload(upload)
        trials = [each.key for each in (await self._store.list(TRIALS)).objects if each.modified_ms < limit]
        if trials:  # left by nodes that died while they probed the store
            await delete_objects(self._store, trials, self._bucket.confirm)

    async def _delete_unknown(self, keys: list[str], listed: float) -> None:
        """Waits first until this node has read every record that existed when the objects were listed."""
        await sleep(self._bucket.topic.longest_wait)
        deletable = []
        for key in keys:
            found = parse_object_name(key)
            assert found is not None, "otherwise it would not be unknown"
            topic_id, partition, segment_id = found
            if not self._bucket.topic.up_to_date(topic_id, partition, listed) or not self._is_unknown(key):
                continue
            if not await self._bucket.references.of((topic_id, partition), [segment_id]):
                deletable.append(key)
        if deletable:
            await self._bucket.confirm()
            log.warning("deleting %d orphaned objects in %s: %s, ...", len(deletable), self._store.url, deletable[0])
            for name in dict.fromkeys(key.rpartition(".")[0] for key in deletable):
                await self._bucket.trash.discard(name, TrashReason.ORPHANED)
            self._bucket.counters.orphans_deleted += len(deletable)

    def _is_unknown(self, key: str) -> bool:
        """Returns True if this node owns the partition, and the object belongs to none of its segments."""
        owned = self._owned(key)
        return owned is not None and self._bucket.catalogs[owned[:2]].get(owned[2]) is None

    def _is_over(self, key: str) -> bool:
        """Returns True if an upload's segment is unknown, or was finished by another upload."""
        owned = self._owned(key)
        if owned is None:
            return False
        entry = self._bucket.catalogs[owned[:2]].get(owned[2])
        return entry is None or entry.state is SegmentState.COPY_FINISHED

    def _owned(self, key: str) -> tuple[UUID, int, str] | None:
        """Returns topic, partition and segment id if this node owns the partition."""
        found = parse_object_name(key)
        return None if found is None or not self._bucket.topic.led_here(found[0], found[1]) else found
