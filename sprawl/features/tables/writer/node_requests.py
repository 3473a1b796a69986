"""The cluster client for table writers inside a broker, which sends requests over inter-broker connections."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from sprawl.base.client.topic_client import Leader
from sprawl.base.config.tables import TABLE_MODE
from sprawl.broker.coordinators.topic import CoordinatorTopic
from sprawl.broker.internal_topics.common_topic import NodeChannel, TopicDependencies
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import READ_COMMITTED
from sprawl.cluster.metadata.deleted_topics import DeletedTopic, deleted_topics
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.cluster.metadata.own_settings import OwnTopicSettings, topics_that_set
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.features.tables.writer.topic_reader import Fetched

GROUP: Final = "sprawl-table-"
"""Prefix of the groups that show the progress of tables."""
_CHANNEL: Final = "tables"
_REQUEST_TIMEOUT_SECONDS: Final = 30.0
"""Timeout of a request to another broker."""
_MAX_FILE_READ_BYTES: Final = 32 * 1024 * 1024
"""A read of this size takes two event loop iterations, and half a second of the shared converter process."""


class NodeRequests(NodeChannel):
    """Implements the table writer's requests on inter-broker connections."""

    def __init__(
        self, dependencies: TopicDependencies, groups: CoordinatorTopic[Any], partitions: PartitionManager
    ) -> None:
        super().__init__(dependencies, _CHANNEL, _REQUEST_TIMEOUT_SECONDS)
        self._partitions = partitions
        self._groups = groups

    def find_in_file(self, topic: UUID, partition: int, leader: Leader, offset: int) -> Fetched | None:
        """Finds old records in the files of an in-sync replica here. Returns None if the leader must be asked.

        A fetch request reads and checks them on the event loop, where producers wait meanwhile. A replica outside of
        the ISR may have records that an unclean election has removed.
        """
        from sprawl.features.tables.writer.topic_reader import Fetched  # few nodes write tables

        found = self._partitions.find_by_id(topic, partition)
        if found is None or not found.replica.in_isr or found.leader_epoch != leader.epoch:
            return None
        log = found.log
        place = log.reader.batches_in_file(offset, _MAX_FILE_READ_BYTES, found.readable_until(READ_COMMITTED))
        if place is None:
            return None
        found.count_fetch(place.size)
        aborted = [(each.first_offset, each.producer_id) for each in log.aborted_transactions(offset, place.end)]
        return Fetched(partition, offset, aborted, b"", place)

    async def coordinator(self, group: str) -> int:
        await self._groups.ensure_topic()
        node = self._groups.leader_of(group)
        if node is None or node < 0:
            raise ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, f"group {group} has no coordinator yet")
        return node


def topics_with_tables(image: MetadataImage) -> Iterator[tuple[TopicImage, OwnTopicSettings]]:
    return ((topic, own) for topic, own in topics_that_set(image, TABLE_MODE) if own.has_table)


def kept_topics_with_tables(image: MetadataImage) -> Iterator[DeletedTopic]:
    """Yields the deleted topics that an undelete can restore together with their tables."""
    return (topic for topic in deleted_topics(image) if not topic.obstacle and topic.settings.has_table)
