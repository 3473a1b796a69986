"""Polls the offsets that table writers commit for their groups, so that retention can wait for the tables."""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from typing import Final
from uuid import UUID

from sprawl.base.wire.client import ClientError
from sprawl.cluster.metadata.image import TopicImage
from sprawl.features.tables.writer.node_requests import GROUP, NodeRequests, topics_with_tables
from sprawl.node.wiring.feature_hooks import UnwrittenRecords
from sprawl_protocol.errors import ApiError
from sprawl_protocol.messages import OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse

log = logging.getLogger(__name__)

_POLL_SECONDS: Final = 60.0


async def follow_table_offsets(cluster: NodeRequests, unwritten: UnwrittenRecords) -> None:
    """Runs until the broker stops."""
    while True:
        offsets: dict[tuple[UUID, int], int] = {}
        for topic, _ in topics_with_tables(cluster.image):
            try:
                offsets |= await _committed(cluster, topic)
            except (ApiError, ClientError) as problem:
                log.debug("table of %s: cannot fetch its offsets: %s", topic.name, problem)
                offsets |= {key: offset for key, offset in unwritten.next_offsets.items() if key[0] == topic.id}
        unwritten.next_offsets = offsets
        await sleep(_POLL_SECONDS)


async def _committed(cluster: NodeRequests, topic: TopicImage) -> dict[tuple[UUID, int], int]:
    """Returns the committed offsets of a table's writer. Raises `ApiError`, `ClientError`."""
    group = GROUP + topic.name
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=None)])
    answer = await cluster.ask(request, OffsetFetchResponse, await cluster.coordinator(group))
    return {
        (topic.id, one.partition_index): one.committed_offset
        for each in answer.groups[0].topics
        if topic.id == each.topic_id or topic.name == each.name
        for one in each.partitions
    }
