"""Deletes the segments of deleted topics from the tier.

In: the metadata image, the catalogs. Out: deletions. Also runs the cleanup of orphaned objects, once in a grace time.
The leader of a partition of `__sprawl_tier` deletes the segments that this partition names. A topic must be missing for
the whole grace time.

    topic gone > grace > DELETE_STARTED of each segment > delete grace > objects > DELETE_FINISHED > forgotten
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from typing import Final
from uuid import UUID

from sprawl.objects.errors import StoreError, StoreUnavailable
from sprawl.objects.store import ObjectStore
from sprawl.quorum.image import MetadataImage, TopicIdPartition
from sprawl.runtime import Runtime
from sprawl.tiers.backup_references import BackupReferences
from sprawl.tiers.catalog import SegmentState
from sprawl.tiers.catalogs import Catalogs
from sprawl.tiers.counters import TierCounters
from sprawl.tiers.orphaned_objects import OrphanedObjects, delete_segment
from sprawl.tiers.records import TOPIC_IS_GONE, RecordKind, TierRecord
from sprawl.tiers.segments import object_name
from sprawl.tiers.topic import TierTopic
from sprawl.wire.client import ClientError
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_ERRORS: Final = (StoreError, ApiError, ClientError, TimeoutError)
_LOOKS: Final = 8
"""Number of looks at the catalogs in a grace time. The store is listed once in that time."""


class DeletedTopics:
    def __init__(
        self,
        node_id: int,
        store: ObjectStore,
        topic: TierTopic,
        references: BackupReferences,
        orphaned_objects: OrphanedObjects,
        catalogs: Catalogs,
        image: Callable[[], MetadataImage],
        runtime: Runtime,
        counters: TierCounters,
        *,
        grace_ms: int,
        delete_grace_ms: int,
    ) -> None:
        self._node_id = node_id
        self._store = store
        self._topic = topic
        self._references = references
        self._catalogs = catalogs
        self._image = image
        self._runtime = runtime
        self._counters = counters
        self._grace_ms = grace_ms
        self._delete_grace_ms = delete_grace_ms
        self._orphaned_objects = orphaned_objects
        self._missing_since: dict[UUID, float] = {}
        """Topics with segments that are not in the image; monotonic times."""

    async def run(self) -> None:
        """Ends with the node."""
        looks = 0
        while True:
            await asyncio.sleep(self._grace_ms / 1000 / _LOOKS)
            looks += 1
            try:
                await self._collect_topics()
                if looks % _LOOKS == 0:
                    await self._orphaned_objects.clean_up()
            except _ERRORS as problem:
                log.warning("cloud tier: cleanup not finished, retrying: %s", str(problem) or repr(problem))

    # -- topics that are gone -------------------------------------------------------------------------------

    async def _collect_topics(self) -> None:
        """A partition that cannot be deleted keeps no other from being deleted. Raises `StoreUnavailable`."""
        for key in self._catalogs.keys():  # noqa: SIM118 - not a mapping
            if self._is_gone(key[0]) and self._topic.led_here(*key):
                try:
                    await self._collect(key)
                except StoreUnavailable:
                    raise
                except _ERRORS as problem:
                    log.warning("%s-%d: not deleted from the tier, retrying: %s", *key, str(problem) or repr(problem))

    def _is_gone(self, topic_id: UUID) -> bool:
        """Returns True if the topic was missing for the whole grace time. Only a node with a current image may tell."""
        image, now = self._image(), self._runtime.clock.monotonic()
        me = image.brokers.get(self._node_id)
        if topic_id in image.topics_by_id or me is None or not me.active:
            self._missing_since.pop(topic_id, None)
            return False
        return now - self._missing_since.setdefault(topic_id, now) >= self._grace_ms / 1000

    async def _collect(self, key: TopicIdPartition) -> None:
        now_ms = self._runtime.clock.expiry_ms()
        entries = self._catalogs[key].entries
        referenced = await self._references.of(key, [each.segment.id for each in entries])
        for entry in entries:
            if entry.state is not SegmentState.DELETE_STARTED:
                await self._write(key, RecordKind.DELETE_STARTED, entry.segment.id)
            elif now_ms - entry.since_ms >= self._delete_grace_ms and entry.segment.id not in referenced:
                name = object_name(*key, entry.segment)
                await delete_segment(self._store, name)
                await self._write(key, RecordKind.DELETE_FINISHED, entry.segment.id)
                self._counters.deleted_segments += 1
        if not len(self._catalogs[key]):
            self._catalogs.forget(key)

    async def _write(self, key: TopicIdPartition, kind: RecordKind, segment_id: str) -> None:
        record = TierRecord.now(self._runtime, self._node_id, kind, key, TOPIC_IS_GONE, segment_id=segment_id)
        refusal = await self._topic.write(record)
        if refusal is not None:
            log.warning("%s of %s-%d ignored: %s", kind.value, *key, refusal)
