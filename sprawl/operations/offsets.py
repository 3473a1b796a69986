"""Finds leaders of partitions, and offsets in their logs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Final
from uuid import UUID

from sprawl.base.client.topic_client import EARLIEST as EARLIEST
from sprawl.base.client.topic_client import LATEST as LATEST
from sprawl.base.client.topic_client import Leader, Place, TopicClient, offsets_of
from sprawl.operations.cluster_queries import ClusterQueries
from sprawl.operations.errors import ClusterRefusedError, must_succeed
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import MetadataRequest, MetadataRequestTopic, MetadataResponse

Partition = Place

_END_UNKNOWN: Final = (
    "the new leader does not know its high watermark until min.insync.replicas replicas are in sync; "
    "run `cluster doctor`"
)


async def leaders_of(cluster: ClusterQueries, topics: Iterable[str], *, all_there: bool = True) -> dict[Partition, int]:
    """Returns the leader of each partition; -1: none. Leaves out missing and forbidden topics without `all_there`."""
    request = MetadataRequest(
        topics=[MetadataRequestTopic(name=name) for name in sorted(set(topics))], allow_auto_topic_creation=False
    )
    answer = await cluster.ask(request, MetadataResponse)
    for topic in answer.topics:
        if topic.error_code and all_there:
            raise ClusterRefusedError.of(topic.name or "?", topic.error_code, None)
    return {
        (topic.name or "", partition.partition_index): partition.leader_id
        for topic in answer.topics
        for partition in topic.partitions
    }


async def offsets_at(cluster: ClusterQueries, parts: Iterable[Partition], timestamp: int) -> dict[Partition, int]:
    """Returns the first offset at or after a time, -1 if there is none; or the log's start or end.

    Raises `ClusterRefusedError`, also if a leader does not know its offset.
    """
    wanted = set(parts)
    leaders = await leaders_of(cluster, {topic for topic, _ in wanted}) if wanted else {}
    wanted_leaders = {part: leaders.get(part, -1) for part in sorted(wanted)}
    for (topic, partition), leader in wanted_leaders.items():
        if leader < 0:
            raise ClusterRefusedError(
                f"{topic}-{partition} has no leader; run `cluster doctor` to find the cause", retriable=True
            )
    answers = await offsets_of(cluster, {part: Leader(node) for part, node in wanted_leaders.items()}, timestamp)
    for (topic, partition), answer in answers.items():
        if answer.error_code == ErrorCode.OFFSET_NOT_AVAILABLE:
            raise ClusterRefusedError.of(f"{topic}-{partition}", answer.error_code, _END_UNKNOWN)
        must_succeed(f"{topic}-{partition}", answer)
    return {part: one.offset for part, one in answers.items()}


async def known_offsets(
    cluster: ClusterQueries, leaders: Mapping[Partition, int], timestamp: int, *, committed: bool = False
) -> dict[Partition, int]:
    """Queries all leaders concurrently, and omits partitions without a response. Raises nothing.

    `committed`: the end of the log is the first record of an open transaction.
    """
    answers = await offsets_of(
        cluster,
        {part: Leader(node) for part, node in leaders.items()},
        timestamp,
        committed=committed,
        unless=(ClusterRefusedError,),  # the next metadata will show the new leader
    )
    return {part: answer.offset for part, answer in answers.items() if not answer.error_code}


def by_topic(parts: Iterable[Partition]) -> dict[str, list[int]]:
    indexes: defaultdict[str, list[int]] = defaultdict(list)
    for topic, index in parts:
        indexes[topic].append(index)
    return indexes


def topic_clients(cluster: ClusterQueries, leaders: Mapping[Partition, int]) -> list[TopicClient]:
    """Returns a client for each topic, which begins with these leaders."""
    return [
        TopicClient(RetryingQueries(cluster), topic, None, {index: Leader(leaders[topic, index]) for index in indexes})
        for topic, indexes in by_topic(leaders).items()
    ]


class RetryingQueries:
    """Adapts `ClusterQueries` for a `TopicClient`."""

    def __init__(self, cluster: ClusterQueries) -> None:
        self.ask = cluster.ask
        self._cluster = cluster

    async def leaders(self, topic: str) -> tuple[UUID | None, dict[int, Leader]]:
        """Returns a topic's leaders, without its ID.

        Waits for a broker if none can be reached: the only one may be restarting. Raises `ClusterRefusedError`.
        """
        current = await self._cluster.with_retries(partial(leaders_of, self._cluster, [topic]), only_reads=True)
        return None, {partition: Leader(node) for (_, partition), node in current.items()}
