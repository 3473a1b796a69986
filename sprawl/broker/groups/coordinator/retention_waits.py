"""Makes retention wait for the groups that a topic lists in `sprawl.retention.wait.groups`.

Each broker fetches the offsets of these groups from their coordinators, and passes the first unread offset to its
replicas. An unknown offset counts as 0. A full disk changes nothing, because the records may be unfinished jobs.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final
from uuid import UUID

from sprawl.base.client.topic_client import check
from sprawl.base.config.topics import WAIT_GROUPS
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.wire.client import ClientError
from sprawl.broker.internal_topics.common_topic import NodeChannel
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.own_settings import topic_settings, topics_that_set
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
)

log: Final = logging.getLogger(__name__)

_POLL_SECONDS: Final = 10.0

GroupPositions = Mapping[tuple[UUID, int], int]


def is_awaited(image: MetadataImage, topic: str, group: str) -> bool:
    return group in topic_settings(image, topic).awaited_groups


class RetentionWaits:
    def __init__(
        self,
        cluster: NodeChannel,
        coordinator_of: Callable[[str], int | None],
        find: Callable[[str, int], Partition | None],
    ) -> None:
        self._cluster = cluster
        self._coordinator_of = coordinator_of
        self._find = find
        self._positions: dict[str, GroupPositions] = {}
        self._waiting: Sequence[Partition] = ()

    async def run(self) -> None:
        while True:
            await self.poll()
            await sleep(_POLL_SECONDS)

    async def poll(self) -> None:
        previous, self._waiting = (
            self._waiting,
            [partition async for partition in cooperatively(self._configured_partitions())],
        )
        for partition in set(previous).difference(self._waiting):
            partition.log.retention_hold_offset = 0  # for the next setting, which may name other groups
        groups = {group for partition in self._waiting for group in partition.config.sprawl_retention_wait_groups}
        self._positions = {group: await self._positions_of(group) for group in sorted(groups)}
        async for partition in cooperatively(self._waiting):
            key, config = (partition.topic_id, partition.index), partition.config
            offsets = [self._positions.get(group, {}).get(key, 0) for group in config.sprawl_retention_wait_groups]
            partition.log.retention_hold_offset = min(offsets, default=0)

    def _configured_partitions(self) -> Iterator[Partition]:
        image: MetadataImage = self._cluster.image
        for topic, settings in topics_that_set(image, WAIT_GROUPS):
            if settings.awaited_groups:
                yield from filter(None, (self._find(topic.name, part.index) for part in topic.partitions))

    async def _positions_of(self, group: str) -> GroupPositions:
        """Fetches a group's offsets, or returns the previous ones if the coordinator does not respond."""
        node, previous = self._coordinator_of(group), self._positions.get(group, {})
        if node is None or node < 0:
            return previous
        try:
            return await self._committed_offsets(group, node) or await self._share_start_offsets(group, node)
        except (ApiError, ClientError) as problem:
            log.debug("group %s: cannot read its offsets, so retention uses the last known ones: %s", group, problem)
            return previous

    async def _committed_offsets(self, group: str, coordinator: int) -> GroupPositions:
        request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=None)])
        (response,) = (await self._cluster.ask(request, OffsetFetchResponse, coordinator)).groups
        check(response.error_code, f"group {group}")
        return {
            (topic.topic_id, partition.partition_index): max(partition.committed_offset, 0)
            for topic in response.topics
            for partition in topic.partitions
        }

    async def _share_start_offsets(self, group: str, coordinator: int) -> GroupPositions:
        """Returns a share group's first unfinished offsets. Other groups have none."""
        wanted = DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=None)
        request = DescribeShareGroupOffsetsRequest(groups=[wanted])
        (response,) = (await self._cluster.ask(request, DescribeShareGroupOffsetsResponse, coordinator)).groups
        check(response.error_code, f"share group {group}")
        return {
            (topic.topic_id, partition.partition_index): max(partition.start_offset, 0)
            for topic in response.topics
            for partition in topic.partitions
        }
