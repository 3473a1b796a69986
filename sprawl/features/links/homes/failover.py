"""Turns mirrors into ordinary topics while their source is unreachable. Records that were not copied are lost.

It does not need the brokers that followed the source, so it also works after the link has been deleted.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.base.client.topic_client import LATEST, BrokerRequests, Leader, offsets_of
from sprawl.base.wire.client import ClientError
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.topic_changes import DecisionContext
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.cluster.metadata.records import MetadataRecord
from sprawl.features.links.changes import promote_topic
from sprawl_protocol.errors import ApiError, ErrorCode

_KEEP_ALL: Final = {"retention.ms": "-1", "retention.bytes": "-1"}
"""Retention after a failover, because the lost source cannot report its own."""


async def plan_failover(context: DecisionContext, topics: Sequence[str], nodes: BrokerRequests) -> dict[str, str]:
    """Returns each topic with its open transactions and its adjusted settings. Raises `ApiError`."""
    image = context.image
    ends = await ends_of(image, topics, nodes)
    stable = await ends_of(image, topics, nodes, committed=True)
    plan = {}
    for topic in topics:
        aborted = [
            f"partition {index}: the open transaction from offset {stable[topic][index]} onward will be aborted"
            for index, end in enumerate(ends[topic])
            if stable[topic][index] < end
        ]
        plan[topic] = ", ".join(aborted + promote_topic(context, topic, ends[topic], _KEEP_ALL, lost=True).report)
    return plan


async def fail_over(image: MetadataImage, topics: Sequence[str], controller: Controller, nodes: BrokerRequests) -> None:
    """Promotes mirrors with the records that are here. Raises `ApiError`."""
    ends = await ends_of(image, topics, nodes)

    def decide(context: DecisionContext) -> list[MetadataRecord]:
        return [
            record
            for topic in topics
            for record in promote_topic(context, topic, ends[topic], _KEEP_ALL, lost=True).records
        ]

    await controller.commit(decide)


async def ends_of(
    image: MetadataImage, topics: Sequence[str], nodes: BrokerRequests, *, committed: bool = False
) -> dict[str, list[int]]:
    """Returns the end offsets of the topics' partitions. Raises `ApiError`."""
    leaders = {
        (topic, partition.index): Leader(partition.leader)
        for topic in topics
        for partition in image.topics[topic].partitions
    }
    answers = await offsets_of(nodes, leaders, LATEST, committed=committed, unless=(ClientError,))
    ends: dict[str, list[int]] = {topic: [] for topic in topics}
    for (topic, index), latest in sorted(answers.items()):
        if latest.error_code:
            raise ApiError(ErrorCode.LEADER_NOT_AVAILABLE, f"The leader of {topic}-{index} does not respond.")
        ends[topic].append(latest.offset)
    return ends
