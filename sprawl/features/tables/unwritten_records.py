"""Knows how far the tables of topics are, so that retention can wait for them.

Each node asks for the offsets that table writers commit for their groups. Offsets that are not known yet count as 0.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from typing import Final
from uuid import UUID

from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.tables.writer.node_requests import GROUP, NodeRequests, topics_with_tables
from sprawl.storage.log.log import Log
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse

log_ = logging.getLogger("sprawl.lake.unwritten_records")

_LOOK_SECONDS: Final = 60.0


class UnwrittenRecords:
    def __init__(self) -> None:
        self._next: dict[tuple[UUID, int], int] = {}

    def begin(self, log: Log) -> int | None:
        """Returns the first offset that the topic's table lacks; None if the topic has no table."""
        if log.config.sprawl_table_mode == "off":
            return None
        return 0 if log.topic_id is None else self._next.get((log.topic_id, log.partition), 0)

    async def run(self, cluster: NodeRequests) -> None:
        while True:
            found: dict[tuple[UUID, int], int] = {}
            for topic, _ in topics_with_tables(cluster.image):
                try:
                    found.update(await _committed(cluster, topic))
                except (ApiError, ClientError) as problem:
                    log_.debug("table of %s: its offsets are not known: %s", topic.name, problem)
                    found.update({place: each for place, each in self._next.items() if place[0] == topic.id})
            self._next = found
            await sleep(_LOOK_SECONDS)


async def _committed(cluster: NodeRequests, topic: TopicImage) -> dict[tuple[UUID, int], int]:
    """Raises `ApiError`, `ClientError`."""
    group = GROUP + topic.name
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=None)])
    answer = await cluster.ask(request, OffsetFetchResponse, await cluster.coordinator(group))
    return {
        (topic.id, one.partition_index): one.committed_offset
        for each in answer.groups[0].topics
        if topic.id == each.topic_id or topic.name == each.name
        for one in each.partitions
    }
