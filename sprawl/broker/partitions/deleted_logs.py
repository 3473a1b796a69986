"""Frees the retained logs of deleted topics, once the topics are purged or the disk is filling up."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final
from uuid import UUID

from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.cluster.metadata.deleted_topics import deleted_topics, find_kept
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.storage.manager import LogManager

log = logging.getLogger("sprawl.partitions.deleted_logs")

_POLL_SECONDS: Final = 0.5
"""Interval between checks of the free disk space, while logs are retained."""


class DeletedLogs:
    def __init__(
        self,
        node_id: int,
        logs: LogManager,
        image: Callable[[], MetadataImage],
        settled: Callable[[int], Awaitable[None]],
    ) -> None:
        """Creates the cleanup service.

        `settled` returns once the changes up to a metadata offset have been applied on this broker.
        """
        self._node_id = node_id
        self._logs = logs
        self._image = image
        self._settled = settled
        self._changed = asyncio.Event()

    def image_changed(self, old: MetadataImage | None, new: MetadataImage) -> None:
        if old is None or old.maps_version != new.maps_version:
            self._changed.set()

    async def run(self) -> None:
        """Frees retained logs after metadata changes, and when the disk fills up.

        Start it only after the broker has registered, because older metadata may not show that a topic was undeleted.
        """
        while True:
            self._changed.clear()
            await self._settled(self._image().offset)
            async for topic_id in cooperatively(self._logs.kept_topics()):
                await self._logs.free_kept(topic_id, self._unneeded(topic_id))
            while not await wait_for_event(self._changed, _POLL_SECONDS if self._logs.kept_topics() else None):
                await self._make_room()
            await self._make_room()

    def _unneeded(self, topic_id: UUID) -> list[int]:
        """Returns the partitions whose retained logs can no longer be restored on this broker."""
        image = self._image()
        if find_kept(image, topic_id) is not None:
            return []
        return [
            index
            for index in self._logs.kept(topic_id)
            if (partition := image.partition(topic_id, index)) is None or self._node_id not in partition.replicas
        ]

    async def _make_room(self) -> None:
        """Frees topics one at a time, oldest first, until the disk has enough space."""
        if not self._logs.kept_topics() or not (self._logs.full or self._logs.is_low_on_space()):
            return
        async for candidate in cooperatively(deleted_topics(self._image())):
            deleted = find_kept(self._image(), candidate.id)  # the image may have changed meanwhile
            if deleted is not None and not deleted.returning and self._logs.kept(deleted.id):
                log.warning("the disk is nearly full: freeing the records of the deleted topic %s", deleted.name)
                await self._logs.free_kept(deleted.id, list(self._logs.kept(deleted.id)))
                if not self._logs.is_low_on_space():
                    return
