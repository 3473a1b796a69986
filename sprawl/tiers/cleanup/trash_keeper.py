"""Deletes segments from the trash when they expire, or when an erasure requires it.

A partition's leader manages its trash or, once the topic is deleted, the broker that owns its catalog.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping
from typing import Final
from uuid import UUID

from sprawl.base.config.topics import FOREVER, TopicConfig
from sprawl.base.contract.tiers import TrashReason
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.bucket.trash import TrashMarker, read_trash_markers, trashed_names
from sprawl.tiers.catalog.catalog import Catalog, SegmentState
from sprawl.tiers.catalog.segments import LOG, SegmentName, parse_object_name
from sprawl.tiers.objects.errors import StoreError
from sprawl_protocol.errors import ApiError

log = logging.getLogger(__name__)

_MIN_SCAN_SECONDS: Final = 1.0
_MAX_SCAN_SECONDS: Final = 10.0


def must_be_erased(config: TopicConfig | None, catalog: Catalog, end_offset: int) -> bool:
    """Returns True if a deleted segment must skip the trash, to meet an erasure deadline (docs/erasure.md). Pure.

    Only explicit requests count: DeleteRecords, or `max.compaction.lag.ms`. The log start offset alone does not,
    because a bug may have moved it.
    """
    erases_keys = config is not None and config.compacts and config.max_compaction_lag_ms != FOREVER
    return erases_keys or end_offset <= catalog.tail.log_start


class TrashKeeper:
    def __init__(
        self,
        bucket: TierBucket,
        image: Callable[[], MetadataImage],
        partitions: Callable[[], Iterable[Partition]],
        listing_seconds: float,
    ) -> None:
        """Creates the keeper, which lists the trash markers of other brokers every `listing_seconds`."""
        self._bucket = bucket
        self._trash = bucket.trash
        self._clock = bucket.runtime.clock
        self._image = image
        self._partitions = partitions
        self._listing_seconds = listing_seconds
        self._next_listing = 0.0
        self._listed_epochs: set[tuple[TopicIdPartition, int]] = set()
        """The partitions that this broker led at the last listing, with their leader epochs."""
        self.bytes_by_topic: Mapping[UUID, int] | None = None
        """The size of each topic's trash at the last scan, or None if that scan failed."""

    async def run(self) -> None:
        """Scans the trash periodically, until the broker stops."""
        while True:
            try:
                await self._scan()
            except (StoreError, ApiError) as problem:
                self.bytes_by_topic = None
                log.warning("cloud tier: cannot empty the trash, retrying: %s", problem)
            await sleep(min(max(self._bucket.delete_grace_ms / 1000, _MIN_SCAN_SECONDS), _MAX_SCAN_SECONDS))

    async def _scan(self) -> None:
        led = {
            (partition.topic_id, partition.index): partition
            async for partition in cooperatively(self._partitions())
            if partition.leading
        }
        led_epochs = {(key, partition.leader_epoch) for key, partition in led.items() if key in self._bucket.catalogs}
        if not led_epochs <= self._listed_epochs or self._clock.monotonic() >= self._next_listing:
            await self._load_markers(led)
            self._listed_epochs = led_epochs
            self._next_listing = self._clock.monotonic() + self._listing_seconds
        sizes = Counter[UUID]()
        expired: list[TrashMarker] = []
        async for name, marker in cooperatively(list(self._trash.markers.items())):
            if not self._manages(marker.key, led):
                self._trash.forget(name)
                continue
            sizes[marker.topic_id] += marker.size
            if marker.reason == TrashReason.FORMER or self._is_expired(marker, led.get(marker.key)):
                expired.append(marker)
        of_former_cluster = await self._bucket.former.kept_of([marker.name + LOG for marker in expired])
        for marker in expired:
            if marker.name + LOG in of_former_cluster:
                continue
            if marker.reason == TrashReason.FORMER:  # released: the next sweep treats it as any other orphan
                await self._trash.delete_marker(marker.name)
            elif not await self._is_used(marker):
                await self._trash.erase(marker.name)
                sizes[marker.topic_id] -= marker.size
        self.bytes_by_topic = dict(+sizes)

    def _manages(self, key: TopicIdPartition, led: Container[TopicIdPartition]) -> bool:
        return key in led or (self._image().partition(*key) is None and self._bucket.topic.owns_catalog(*key))

    async def _load_markers(self, led: Container[TopicIdPartition]) -> None:
        unread = [
            name
            async for name in cooperatively(await trashed_names(self._bucket.store))
            if name not in self._trash.markers
            and (parsed := parse_object_name(name + LOG))
            and self._manages(parsed[:2], led)
        ]
        async for marker in cooperatively(await read_trash_markers(self._bucket.store, unread)):
            self._trash.remember(marker)

    def _is_expired(self, marker: TrashMarker, partition: Partition | None) -> bool:
        if self._clock.expiry_ms() >= min(marker.until_ms, marker.deleted_ms + self._trash.max_retention_ms()):
            return True
        config = None if partition is None else partition.config
        return must_be_erased(config, self._bucket.catalogs[marker.key], marker.end_offset or marker.base_offset + 1)

    async def _is_used(self, marker: TrashMarker) -> bool:
        """Returns whether a trashed segment is in use.

        A recovery may have adopted it before its manifest was deleted.
        """
        name = SegmentName(marker.key, marker.base_offset, marker.segment_id)
        is_readable = await self._bucket.state_of(name) is SegmentState.COPY_FINISHED
        return is_readable or bool(await self._bucket.references.of([name]))
