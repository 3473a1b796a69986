"""Assembles the group coordinator of a node.

`topic` runs a `GroupCoordinatorShard` for each partition of `__consumer_offsets` that this node leads. Handlers call
`coordinator`. The service also forgets the offsets of deleted topics.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final
from uuid import UUID

from sprawl.coordinators.journal import CoordinatorJournal
from sprawl.coordinators.led_partitions import Sweep
from sprawl.coordinators.topic import CoordinatorNode, CoordinatorTopic
from sprawl.groups.coordinator import GroupCoordinator
from sprawl.groups.coordinator_shard import GroupCoordinatorShard
from sprawl.groups.records import SAVED_OFFSET_KEY
from sprawl.groups.settings import GroupSettings
from sprawl.groups.share_shell import ShareCoordinators
from sprawl.routing.keyed_log import KeyedLog
from sprawl.runtime import Runtime
from sprawl_protocol.message import StoredRecord


class GroupService:
    def __init__(
        self,
        runtime: Runtime,
        settings: GroupSettings,
        node: CoordinatorNode,
        group_log: KeyedLog,
        share_states: ShareCoordinators,
    ) -> None:
        """`share_states` asks share coordinators about the partitions of share groups."""

        def make_shard(journal: CoordinatorJournal) -> GroupCoordinatorShard:
            return GroupCoordinatorShard(runtime, settings, journal, node.image, share_states)

        self.topic: Final = CoordinatorTopic(
            settings.topic, node, group_log, make_shard, [expiry_of_offsets(settings)], self._forget
        )
        self.coordinator: Final = GroupCoordinator(self.topic.led, settings)

    async def _forget(self, deleted: Mapping[UUID, str]) -> None:
        await self.coordinator.forget_topics({name: topic_id for topic_id, name in deleted.items()})

    def records(self) -> Iterator[tuple[int, int, list[tuple[bytes, bytes]]]]:
        """Yields partition, leader epoch and live records of each `__consumer_offsets` partition led by this node.

        Leaves out saved offsets, because a restored cluster has nothing to undo.
        """
        for led, shard in self.topic.led.loaded():
            snapshot_records = (record for chunk in shard.snapshot() for record in chunk)
            live = [
                (key, value)
                for key, value in snapshot_records
                if value is not None and StoredRecord.version_of(key) != SAVED_OFFSET_KEY
            ]
            yield led.partition, led.epoch, live


def expiry_of_offsets(settings: GroupSettings) -> Sweep[GroupCoordinatorShard]:
    return Sweep("expiry of offsets", settings.retention_check_interval_ms, GroupCoordinatorShard.expire)
