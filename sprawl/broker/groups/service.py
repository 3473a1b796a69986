"""Assembles a broker's group coordinator.

`topic` runs a `GroupCoordinatorShard` for each partition of `__consumer_offsets` that the broker leads, and handlers
call `coordinator`. The service also removes the offsets of deleted topics, and initializes offsets in added partitions.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.broker.coordinators.led_partitions import Sweep
from sprawl.broker.coordinators.topic import CoordinatorNode, CoordinatorTopic
from sprawl.broker.coordinators.writer import CoordinatorWriter
from sprawl.broker.groups.coordinator.added_partitions import RecentAdditions
from sprawl.broker.groups.coordinator.coordinator import GroupCoordinator
from sprawl.broker.groups.coordinator.coordinator_shard import GroupCoordinatorShard
from sprawl.broker.groups.coordinator.share_shell import ShareCoordinators
from sprawl.broker.groups.records import HISTORY_KEY, PAUSE_KEY, SAVED_OFFSET_KEY
from sprawl.broker.groups.settings import GroupSettings
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError
from sprawl_protocol.message import StoredRecord

log: Final = logging.getLogger(__name__)

_RECHECK_SECONDS: Final = 5.0
"""Interval between checks for missing offsets in added partitions, because this broker may have gained groups."""
_NOT_BACKED_UP: Final = (SAVED_OFFSET_KEY, HISTORY_KEY, PAUSE_KEY)
_SHARE_STATE_VERIFICATION: Final[Sweep[GroupCoordinatorShard]] = Sweep(
    "verification of share partitions", 60_000, lambda shard: shard.shares.verify_all(), deletes_state=False
)


class GroupService:
    def __init__(
        self,
        runtime: Runtime,
        settings: GroupSettings,
        node: CoordinatorNode,
        group_log: KeyedLog,
        share_states: ShareCoordinators,
    ) -> None:
        """Builds the group coordinator. `share_states` is its client for the share coordinators."""
        self._clock = runtime.clock
        self._additions = RecentAdditions()
        self._added = asyncio.Event()

        def make_shard(writer: CoordinatorWriter) -> GroupCoordinatorShard:
            return GroupCoordinatorShard(runtime, settings, writer, node.image, share_states, self._additions)

        sweeps = [expiry_of_offsets(settings), _SHARE_STATE_VERIFICATION]
        self.topic: Final = CoordinatorTopic(
            settings.topic, node, group_log, make_shard, sweeps, self._on_topics_deleted
        )
        self.coordinator: Final = GroupCoordinator(self.topic.led, settings)

    def image_changed(self, old: MetadataImage | None, new: MetadataImage) -> None:
        self.topic.image_changed(old, new)
        if old is not None and self._additions.image_changed(old, new, self._clock.monotonic() * 1000):
            self._added.set()

    async def start_added_partitions(self) -> None:
        """Commits the groups' start offsets in added partitions, until cancelled."""
        while True:
            if self._additions.at(self._clock.monotonic() * 1000):
                await wait_for_event(self._added, _RECHECK_SECONDS)
            else:
                await self._added.wait()
            self._added.clear()
            for led, shard in list(self.topic.led.loaded()):
                try:
                    await shard.start_added_partitions()
                except ApiError as error:
                    log.info("%s: cannot write the offsets for added partitions, retrying: %s", led.name, error.message)

    async def _on_topics_deleted(self, deleted: Mapping[UUID, str]) -> None:
        await self.coordinator.forget_topics({name: topic_id for topic_id, name in deleted.items()})

    def records(self) -> Iterator[tuple[int, int, tuple[object, ...], Callable[[], list[tuple[bytes, bytes]]]]]:
        """Implements `GroupRecords` for the backup."""
        for led, shard in self.topic.led.loaded():
            yield led.partition, led.epoch, shard.restorable_state(), partial(_live_records, shard)


def _live_records(shard: GroupCoordinatorShard) -> list[tuple[bytes, bytes]]:
    """Selects the records to back up.

    Saved offsets, histories and pauses are omitted, because a restored cluster has nothing to undo, and new consumers.
    """
    return [
        (key, value)
        for key, value in shard.live_records()
        if value is not None and StoredRecord.version_of(key) not in _NOT_BACKED_UP
    ]


def expiry_of_offsets(settings: GroupSettings) -> Sweep[GroupCoordinatorShard]:
    return Sweep("expiry of offsets", settings.retention_check_interval_ms, GroupCoordinatorShard.expire)
