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
from sprawl.base.objects.errors import StoreError
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.tiers.bucket.bucket import TierBucket
from sprawl.broker.tiers.bucket.trash import TrashMarker, read_trash_markers, trashed_names
from sprawl.broker.tiers.catalog.catalog import Catalog, SegmentState
from sprawl.broker.tiers.catalog.segments import LOG, SegmentName, parse_object_name
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.errors import ApiError

log = logging.getLogger("sprawl.tiers.trash_keeper")

_MIN_SECONDS: Final = 1.0
_MAX_SECONDS: Final = 10.0


def must_be_erased(config: TopicConfig | None, catalog: Catalog, end_offset: int) -> bool:
    """Returns True if a deadline of docs/erasure.md forbids a stay in the trash. Pure.

    Only explicit requests count: a trim, or a compaction deadline. The log's start does not, because a bug may have
    moved it.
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
        self._listed_for: set[tuple[TopicIdPartition, int]] = set()
        """The partitions that this node led at the last listing, with their leader epochs."""
        self.bytes_by_topic: Mapping[UUID, int] | None = None
        """As of the last poll; None if that has failed."""

    async def run(self) -> None:
        """Scans the trash periodically, until the broker stops."""
        while True:
            try:
                await self._scan()
            except (StoreError, ApiError) as problem:
                self.bytes_by_topic = None
                log.warning("cloud tier: cannot empty the trash, retrying: %s", problem)
            await sleep(min(max(self._bucket.delete_grace_ms / 1000, _MIN_SECONDS), _MAX_SECONDS))

    async def _scan(self) -> None:
        led = {
            (partition.topic_id, partition.index): partition
            async for partition in cooperatively(self._partitions())
            if partition.leading
        }
        terms = {(key, partition.leader_epoch) for key, partition in led.items() if key in self._bucket.catalogs}
        if not terms <= self._listed_for or self._clock.monotonic() >= self._next_listing:
            await self._list(led)
            self._listed_for = terms
            self._next_listing = self._clock.monotonic() + self._listing_seconds
        sizes = Counter[UUID]()
        over: list[TrashMarker] = []
        async for name, note in cooperatively(list(self._trash.notes.items())):
            if not self._keeps(note.key, led):
                self._trash.forget(name)
                continue
            sizes[note.topic_id] += note.size
            if note.reason == TrashReason.FORMER or self._is_over(note, led.get(note.key)):
                over.append(note)
        of_former_cluster = await self._bucket.former.kept_of([note.name + LOG for note in over])
        for note in over:
            if note.name + LOG in of_former_cluster:
                continue
            if note.reason == TrashReason.FORMER:  # released: the next sweep treats it as any other orphan
                await self._trash.delete_note(note.name)
            elif not await self._is_used(note):
                await self._trash.erase(note.name)
                sizes[note.topic_id] -= note.size
        self.bytes_by_topic = dict(+sizes)

    def _keeps(self, key: TopicIdPartition, led: Container[TopicIdPartition]) -> bool:
        return key in led or (self._image().partition(*key) is None and self._bucket.topic.led_here(*key))

    async def _list(self, led: Container[TopicIdPartition]) -> None:
        unread = [
            name
            async for name in cooperatively(await trashed_names(self._bucket.store))
            if name not in self._trash.notes
            and (parsed := parse_object_name(name + LOG))
            and self._keeps(parsed[:2], led)
        ]
        async for note in cooperatively(await read_trash_markers(self._bucket.store, unread)):
            self._trash.remember(note)

    def _is_over(self, note: TrashMarker, partition: Partition | None) -> bool:
        if self._clock.expiry_ms() >= min(note.until_ms, note.deleted_ms + self._trash.longest_ms()):
            return True
        config = None if partition is None else partition.config
        return must_be_erased(config, self._bucket.catalogs[note.key], note.end_offset or note.base_offset + 1)

    async def _is_used(self, note: TrashMarker) -> bool:
        """Returns whether a trashed segment is in use.

        A recovery may have adopted it before its manifest was deleted.
        """
        name = SegmentName(note.key, note.base_offset, note.segment_id)
        is_readable = await self._bucket.state_of(name) is SegmentState.COPY_FINISHED
        return is_readable or bool(await self._bucket.references.of([name]))
