"""Reads the assignment of partitions with DescribeTopicPartitions, page by page.

Unlike Metadata, this API reports the real leaders even with `sprawl.routing=any`. Metadata is the fallback for brokers
that lack it, such as Redpanda and Kafka before 3.8.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING
from uuid import UUID

from sprawl.cluster.metadata.image import is_own_topic
from sprawl.operations.errors import ClusterRefusedError, must_succeed
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import MetadataResponsePartition
from sprawl_protocol.messages.metadata import (
    Cursor,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponseTopic,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseTopic,
    TopicRequest,
)

if TYPE_CHECKING:
    from sprawl.operations.cluster_queries import ClusterQueries


@dataclass(frozen=True, slots=True)
class Placed:
    topic: str
    topic_id: UUID
    partition: int
    leader: int
    """-1: none."""
    leader_epoch: int
    replicas: tuple[int, ...]
    in_sync: tuple[int, ...]
    internal: bool = False
    """True for topics in which the cluster keeps its own state."""
    unusable: tuple[int, ...] = ()
    """Replicas that are damaged, cannot be opened, or whose brokers are offline."""
    last_known_elr: tuple[int, ...] = ()
    """The last complete replica, if the partition is offline because that one is damaged."""
    eligible: tuple[int, ...] = ()
    """Replicas outside of the ISR that have all committed records (KIP-966)."""

    @property
    def name(self) -> str:
        return f"{self.topic}-{self.partition}"


async def layout(cluster: ClusterQueries, *topics: str) -> list[Placed]:
    """Returns the partitions of these topics, or of all."""
    try:
        return await _from_pages(cluster, topics)
    except ClusterRefusedError as refusal:
        if refusal.code is not ErrorCode.UNSUPPORTED_VERSION:
            raise
    wanted = [MetadataRequestTopic(name=name) for name in topics] or None
    answer = await cluster.ask(MetadataRequest(topics=wanted, allow_auto_topic_creation=False), MetadataResponse)
    placed = [place for topic in answer.topics for place in _partitions_of(topic)]
    return sorted(placed, key=lambda place: (place.topic, place.partition))


async def _from_pages(cluster: ClusterQueries, topics: Sequence[str]) -> list[Placed]:
    placed: list[Placed] = []
    cursor: Cursor | None = None
    while True:
        wanted = DescribeTopicPartitionsRequest(
            topics=[TopicRequest(name=name) for name in topics], response_partition_limit=2000, cursor=cursor
        )
        answer = await cluster.ask(wanted, DescribeTopicPartitionsResponse)
        for topic in answer.topics:
            placed += _partitions_of(topic)
        if answer.next_cursor is None:
            return placed
        further = answer.next_cursor
        cursor = Cursor(topic_name=further.topic_name, partition_index=further.partition_index)


def _partitions_of(topic: DescribeTopicPartitionsResponseTopic | MetadataResponseTopic) -> list[Placed]:
    must_succeed(topic.name or "?", topic)
    return [
        Placed(
            topic.name or "",
            topic.topic_id,
            partition.partition_index,
            partition.leader_id,
            partition.leader_epoch,
            tuple(partition.replica_nodes),
            tuple(partition.isr_nodes),
            is_own_topic(topic.name, topic.is_internal),
            unusable=tuple(partition.offline_replicas),
            last_known_elr=()
            if isinstance(partition, MetadataResponsePartition)
            else tuple(partition.last_known_elr or ()),
            eligible=()
            if isinstance(partition, MetadataResponsePartition)
            else tuple(partition.eligible_leader_replicas or ()),
        )
        for partition in topic.partitions
    ]


def leaders(placed: Iterable[Placed]) -> dict[tuple[str, int], int]:
    """Returns the leader of each partition."""
    return {(place.topic, place.partition): place.leader for place in placed}


def replicas_on(placed: Sequence[Placed], broker: int) -> int:
    return sum(broker in partition.replicas for partition in placed)


def led_by(placed: Sequence[Placed], broker: int) -> int:
    return sum(partition.leader == broker for partition in placed)
