"""Deletes the tiered segments of deleted topics, and runs the orphan cleanup once per grace period.

The leader of each `__sprawl_tier` partition deletes the segments that it lists. A topic must be absent for a whole
grace period after it can no longer be undeleted, so its segments skip the trash.

    topic gone > grace > DELETE_STARTED of each segment > delete grace > objects > DELETE_FINISHED > forgotten
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Callable
from typing import Final
from uuid import UUID

from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.deleted_topics import is_live_or_kept
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.bucket.trash import trashed_names
from sprawl.tiers.catalog.catalog import Entry, SegmentState
from sprawl.tiers.catalog.records import DELETED_TOPIC_EPOCH, RecordKind
from sprawl.tiers.catalog.segments import object_name, partition_prefix
from sprawl.tiers.cleanup.orphaned_objects import OrphanedObjects
from sprawl.tiers.objects.errors import StoreError, StoreUnavailable
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_ERRORS: Final = (StoreError, ApiError, ClientError, TimeoutError)
_POLLS_PER_GRACE_PERIOD: Final = 8
"""Catalog scans per grace period. The store is listed once per period."""


class DeletedTopics:
    def __init__(self, bucket: TierBucket, image: Callable[[], MetadataImage], grace_ms: int) -> None:
        self._bucket = bucket
        self._catalogs = bucket.catalogs
        self._clock = bucket.runtime.clock
        self._image = image
        self._grace_ms = grace_ms
        self._orphaned_objects = OrphanedObjects(bucket, grace_ms)
        self._missing_since: dict[UUID, float] = {}
        """The monotonic time since which each topic with tiered segments has been missing from the metadata."""

    async def run(self) -> None:
        """Cleans up deleted topics and orphaned objects, until the broker stops."""
        polls = 0
        while True:
            await sleep(self._grace_ms / 1000 / _POLLS_PER_GRACE_PERIOD)
            polls += 1
            try:
                await self._delete_topics()
                if polls % _POLLS_PER_GRACE_PERIOD == 0:
                    await self._orphaned_objects.clean_up()
            except _ERRORS as problem:
                log.warning("cloud tier: cleanup failed, retrying: %s", str(problem) or repr(problem))

    # -- deleted topics ----- -------------------------------------------------------------------------------

    async def _delete_topics(self) -> None:
        """Deletes the segments of deleted topics.

        One partition's failure does not block the others. Raises `StoreUnavailable`.
        """
        keys = self._catalogs.keys()
        topics = {topic_id for topic_id, _ in keys}
        self._missing_since = {topic: since for topic, since in self._missing_since.items() if topic in topics}
        for key in keys:
            if self._is_deleted(key[0]) and self._bucket.topic.owns_catalog(*key):
                try:
                    await self._delete_partition(key)
                except StoreUnavailable:
                    raise
                except _ERRORS as problem:
                    log.warning(
                        "%s-%d: cannot delete it from the tier, retrying: %s", *key, str(problem) or repr(problem)
                    )

    def _is_deleted(self, topic_id: UUID) -> bool:
        """Returns True if the topic was missing for the whole grace period. This requires a current metadata image."""
        image, now = self._image(), self._clock.monotonic()
        broker = image.brokers.get(self._bucket.node_id)
        if is_live_or_kept(image, topic_id) or broker is None or not broker.active:
            self._missing_since.pop(topic_id, None)
            return False
        return now - self._missing_since.setdefault(topic_id, now) >= self._grace_ms / 1000

    async def _delete_partition(self, key: TopicIdPartition) -> None:
        now_ms = self._clock.expiry_ms()
        entries = self._catalogs[key].entries
        for name in await trashed_names(self._bucket.store, partition_prefix(*key)):
            await self._bucket.erase_segment(name)
        for entry in entries:
            if entry.state is not SegmentState.DELETE_STARTED:
                await self._write(key, RecordKind.DELETE_STARTED, entry.segment.id)
            elif now_ms - entry.since_ms >= self._bucket.delete_grace_ms:
                await self._erase(key, entry)
        if not entries:
            await self._write(key, RecordKind.CLAIM, "")  # all nodes forget the partition

    async def _erase(self, key: TopicIdPartition, entry: Entry) -> None:
        if (members := await self._bucket.released_segments(key, entry)) is not None:
            for member in members:
                await self._bucket.erase_segment(object_name(*key, member.segment))
            await self._write(key, RecordKind.DELETE_FINISHED, entry.segment.id)
            self._bucket.counters.deleted_segments += len(members)

    async def _write(self, key: TopicIdPartition, kind: RecordKind, segment_id: str) -> None:
        rejection = await self._bucket.write(kind, key, DELETED_TOPIC_EPOCH, segment_id=segment_id)
        if rejection is not None:
            log.warning("%s of %s-%d ignored: %s", kind.value, *key, rejection)
