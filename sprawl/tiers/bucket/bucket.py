"""One bucket of the tier, with the services that all work on it needs. A broker has one per region."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import Any

from sprawl.base.contract.tiers import TrashReason
from sprawl.base.runtime import Runtime
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.backup.backup_references import BackupReferences
from sprawl.tiers.bucket.fence import BucketFence
from sprawl.tiers.bucket.former_objects import FormerObjects
from sprawl.tiers.bucket.trash import SegmentTrash
from sprawl.tiers.catalog.catalog import Entry, SegmentState
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.counters import TierCounters
from sprawl.tiers.catalog.pages import CatalogReader, LostPage
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import LOG, SegmentName
from sprawl.tiers.catalog.topic import TierTopic
from sprawl.tiers.objects.contract import OldVersion
from sprawl.tiers.objects.deletion import delete_old_version
from sprawl.tiers.objects.store import ObjectStore

log = logging.getLogger(__name__)


class TierBucket:
    def __init__(
        self,
        cluster_id: str,
        node_id: int,
        store: ObjectStore,
        topic: TierTopic,
        catalogs: Catalogs,
        runtime: Runtime,
        counters: TierCounters,
        delete_grace_ms: int,
        former: FormerObjects,
        fence: BucketFence,
        trash_ms: Callable[[], int],
    ) -> None:
        self.fence = fence
        self.confirm = fence.confirm
        self.trash = SegmentTrash(store, runtime, fence.confirm, node_id, trash_ms)
        self.former = former
        self.pages = CatalogReader(former.first)
        """Reads the pages of the catalogs, which a second region may still lack."""
        self.cluster_id = cluster_id
        self.node_id = node_id
        self.store = store
        self.topic = topic
        self.catalogs = catalogs
        self.runtime = runtime
        self.counters = counters
        self.delete_grace_ms = delete_grace_ms
        """Time for which the objects of a segment stay after its deletion has begun."""
        self.references = BackupReferences(cluster_id, store, topic, runtime.clock, delete_grace_ms)

    async def write(self, kind: RecordKind, key: TopicIdPartition, leader_epoch: int, **fields: Any) -> str | None:
        """Writes a catalog record with `TierTopic.write`, and returns its result.

        For `fields`, see `TierRecord.now`.
        """
        return await self.topic.write(TierRecord.now(self.runtime, self.node_id, kind, key, leader_epoch, **fields))

    async def state_of(self, name: SegmentName) -> SegmentState | None:
        """Returns a segment's state, or None if neither the catalog nor its pages list it. Raises `StoreError`."""
        searched: set[str] = set()
        while (entry := self.catalogs[name.key].get(name.id)) is None:  # pages may change while one is read
            pages = self.catalogs[name.key].pages_over(name.base_offset)
            page = next((page for page in pages if page.segment.id not in searched), None)
            if page is None:
                return None
            if await self.pages.has([page.segment], name, if_lost=True):
                return page.state
            searched.add(page.segment.id)
        return entry.state

    async def has(self, name: SegmentName) -> bool:
        return await self.state_of(name) is not None

    async def released_segments(self, key: TopicIdPartition, entry: Entry) -> Sequence[Entry] | None:
        """Returns the segments of an entry that is being deleted, or None while the backup references any of them.

        Raises the same errors as `BackupReferences.of`.
        """
        if await self.references.of([SegmentName.of(key, entry.segment)]):
            return None
        try:
            members = [member async for member in self.pages.walk(key, [entry])]
        except LostPage as problem:
            log.warning(
                "%s-%d: cannot read a catalog page, so its segments will be deleted later as orphans: %s", *key, problem
            )
            return []
        names = [SegmentName.of(key, member.segment) for member in members if member is not entry]
        return None if await self.references.of(names) else members

    async def discard_segment(self, name: str, reason: TrashReason, newest_record_ms: int = -1) -> None:
        """Moves a segment to the trash. Raises `StoreError`."""
        if await self._prepare_deletion(name):
            await self.trash.discard(name, reason, newest_record_ms)

    async def erase_segment(self, name: str) -> None:
        """Permanently deletes a segment at a user's request. Raises `StoreError`."""
        if await self._prepare_deletion(name):
            await self.trash.erase(name)

    async def erase_old_version(self, version: OldVersion) -> bool:
        """Permanently deletes an old version of a deleted segment. Raises `StoreError`, `ApiError`.

        Returns False if the cluster still needs the segment, because the version may then be its only copy."""
        name = SegmentName.parse(version.key)
        if name is None or self.topic.is_loading or await self.former.kept_of([version.key]):
            return False
        if await self.state_of(name) is SegmentState.COPY_FINISHED or await self.references.of([name]):
            return False
        await delete_old_version(self.store, version, self.confirm)
        return True

    async def _prepare_deletion(self, name: str) -> bool:
        """Aborts a segment's unfinished uploads. Returns False for a former cluster's segment, which is retained.

        `OrphanedObjects` does not find all unfinished uploads, because MinIO lists them by the whole key only.
        """
        if await self.former.kept_of([name + LOG]):
            await self.trash.retain(name)
            return False
        await self.store.abort_uploads(name + LOG)
        return True
