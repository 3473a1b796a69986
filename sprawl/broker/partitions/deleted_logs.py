"""Frees the retained logs of deleted topics, once the topics are purged or the disk is filling up.

It also removes `cut.*-stray` directories. They may be the only copy of acknowledged records, so they go only with their
topic.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from typing import Final
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.cluster.metadata.deleted_topics import deleted_topics, find_kept, is_live_or_kept, removed_markers
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.stray_copies import StrayCopy, find_stray_copies, remove_stray_copy
from sprawl.storage.manager import LogManager

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 0.5
"""Interval between checks of the free disk space, while logs are retained."""


class DeletedLogs:
    def __init__(
        self,
        node_id: int,
        runtime: Runtime,
        logs: LogManager,
        record_removal: Callable[[str, range, str], None],
        image: Callable[[], MetadataImage],
        settled: Callable[[int], Awaitable[None]],
    ) -> None:
        """Creates the cleanup service.

        `record_removal` records an event with the path of a set-aside copy, its offsets and the reason.
        `settled` returns once the changes up to a metadata offset have been applied on this broker.
        """
        self._node_id = node_id
        self._files = runtime.files
        self._disk = DiskWork(runtime)
        self._logs = logs
        self._record_removal = record_removal
        self._image = image
        self._settled = settled
        self._changed = asyncio.Event()
        self._is_registered = False
        self._deleted: set[UUID] = set()
        """Topics whose deletion or purge this broker has seen. A missing ID could also mean lost metadata."""

    def image_changed(self, old: MetadataImage | None, new: MetadataImage) -> None:
        if old is None or old.maps_version != new.maps_version:
            self._changed.set()
            if old is not None:
                self._deleted.update(deleted.id for deleted in removed_markers(old, new))
        if old is not None and self._is_registered:
            for name in new.changed_topics(old):
                if name in old.topics and old.topics[name].id not in new.topics_by_id:
                    self._deleted.add(old.topics[name].id)
                    self._changed.set()

    async def run(self) -> None:
        """Frees retained logs after metadata changes, and when the disk fills up.

        Start it only after the broker has registered, because older metadata may not show that a topic was undeleted.
        """
        self._is_registered = True
        try:
            await self._follow_metadata()
        finally:
            await self._disk.ended()

    async def _follow_metadata(self) -> None:
        while True:
            self._changed.clear()
            deleted, self._deleted = self._deleted, set()
            await self._settled(self._image().offset)
            async for topic_id in cooperatively(self._logs.kept_topics()):
                await self._logs.free_kept(topic_id, self._unneeded(topic_id))
            await self._remove_purged_copies(deleted)

            is_changed = False
            while not is_changed:
                is_changed = await wait_for_event(self._changed, _POLL_SECONDS if self._logs.kept_topics() else None)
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

    async def _remove_purged_copies(self, deleted: set[UUID]) -> None:
        image = self._image()
        if purged := {topic_id for topic_id in deleted if not is_live_or_kept(image, topic_id)}:
            for copy in await self._stray_copies():
                if copy.topic_id in purged:
                    await self._remove_copy(copy)

    async def _stray_copies(self) -> list[StrayCopy]:
        try:
            return await self._disk.run(find_stray_copies, self._files, self._logs.directory)
        except OSError as error:
            log.error("broker %d cannot list its set-aside copies, so it removes none: %s", self._node_id, error)
            return []

    async def _remove_copy(self, copy: StrayCopy) -> None:
        broker = self._node_id
        try:
            offsets = await remove_stray_copy(self._files, self._disk, copy)
        except OSError as error:
            log.error("broker %d cannot remove %s of a permanently deleted topic: %s", broker, copy.path, error)
            return

        content = f"offsets {offsets.start} to {offsets[-1]}" if offsets else "no intact records"
        reason = f"removed the set-aside copy {copy.path} ({content}), because its topic was permanently deleted"
        log.warning("broker %d %s", broker, reason)
        self._record_removal(copy.path, offsets, reason)
