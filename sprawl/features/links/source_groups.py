"""Reads and writes the types and positions of a source's groups.

A share group's *position* in a partition is its start offset. For any other group, it is the committed offset.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple
from uuid import UUID

from sprawl.base.client.topic_client import check, error_code
from sprawl.broker.coordinators.topic import CoordinatorKind
from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.broker.share.partition_state import SharePartitionKey, batches_of
from sprawl.broker.share.record_states import RecordStateBatch
from sprawl.features.links.source import OPTIONAL, SourceCluster
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseGroup,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    ListGroupsRequest,
    ListGroupsResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
    ReadShareGroupStateRequest,
    ReadShareGroupStateResponse,
    ReadStateData,
    ReadStatePartition,
)

SHARE: Final = "share"
STREAMS: Final = "streams"
_GROUPS_PER_REQUEST: Final = 100
"""The maximum number of groups whose positions are fetched in one round trip."""
_LAST_VERSION_WITH_NAMES: Final = 9
"""The last version of OffsetFetch and OffsetCommit that identifies topics by name."""
_BATCHED_OFFSET_FETCH_VERSION: Final = 8
_REQUIRE_STABLE_VERSION: Final = 7
_BATCHED_FIND_COORDINATOR_VERSION: Final = 4
_WITHOUT_MEMBERS: Final = ("Empty", "Dead")
_NO_GROUP: Final = (ErrorCode.NONE, ErrorCode.GROUP_ID_NOT_FOUND)
_HIDDEN_TOPIC: Final = (ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
"""Errors for topics that the link cannot follow anyway."""


@dataclass(frozen=True, slots=True)
class SourceGroup:
    name: str
    coordinator: int
    kind: str = ""
    """Kafka's type of the group; empty if the source does not report it."""
    has_members: bool = False


class SourcePosition(NamedTuple):
    offset: int
    leader_epoch: int = -1
    metadata: str = ""
    lag: int = -1
    """Unfinished records of a share group; -1: unknown."""


SourcePositions = dict[TopicNamePartition, SourcePosition]


async def list_groups(source: SourceCluster) -> dict[str, SourceGroup]:
    """Returns groups of all kinds. Raises `ApiError`, `ClientError`."""
    groups = {}
    for broker in await source.brokers():
        answer = await source.ask(ListGroupsRequest(), ListGroupsResponse, broker)
        check(answer.error_code, "the source does not list its groups")
        for listed in answer.groups:
            has_members = listed.group_state not in _WITHOUT_MEMBERS
            groups[listed.group_id] = SourceGroup(listed.group_id, broker, listed.group_type.lower(), has_members)
    return groups


async def coordinator_of(source: SourceCluster, group: str) -> int:
    """Returns the ID of a group's coordinator at the source. Raises `ApiError`, `ClientError`."""
    several = await source.version_of(FindCoordinatorRequest) >= _BATCHED_FIND_COORDINATOR_VERSION
    request = FindCoordinatorRequest(key="" if several else group, key_type=0)
    if several:
        request.coordinator_keys = [group]
    answer = await source.ask(request, FindCoordinatorResponse)
    coordinator = answer.coordinators[0] if answer.coordinators else answer
    check(coordinator.error_code, f"the source did not report the coordinator of group {group}")
    return coordinator.node_id


async def topics_seen_by(source: SourceCluster, coordinator: int, topics: Iterable[str]) -> set[UUID]:
    """Returns the ids of those topics that a broker shows to the link's user. Raises `ClientError`."""
    wanted = [MetadataRequestTopic(name=topic) for topic in topics]
    request = MetadataRequest(topics=wanted, allow_auto_topic_creation=False)
    answer = await source.ask(request, MetadataResponse, coordinator)
    return {topic.topic_id for topic in answer.topics if not topic.error_code}


async def read_positions(
    source: SourceCluster, groups: Iterable[SourceGroup], *, stable: bool = False
) -> dict[str, SourcePositions | ErrorCode]:
    """Returns the positions of each group, or the source's error. Raises `ClientError`.

    With `stable`, a group whose offsets wait for the end of a transaction gets UNSTABLE_OFFSET_COMMIT."""
    alike: dict[tuple[int, bool], list[str]] = {}
    for group in groups:
        alike.setdefault((group.coordinator, group.kind == SHARE), []).append(group.name)
    positions: dict[str, SourcePositions | ErrorCode] = {}
    for (broker, is_share), names in alike.items():
        for start in range(0, len(names), _GROUPS_PER_REQUEST):
            some = names[start : start + _GROUPS_PER_REQUEST]
            if is_share:
                positions |= await _start_offsets(source, broker, some)
            else:
                positions |= await _committed_offsets(source, broker, some, stable=stable)
    return positions


async def _committed_offsets(
    source: SourceCluster, broker: int, groups: Sequence[str], *, stable: bool
) -> dict[str, SourcePositions | ErrorCode]:
    version = min(await source.version_of(OffsetFetchRequest, broker), _LAST_VERSION_WITH_NAMES)
    stable = stable and version >= _REQUIRE_STABLE_VERSION
    if version >= _BATCHED_OFFSET_FETCH_VERSION:
        wanted = [OffsetFetchRequestGroup(group_id=group, topics=None) for group in groups]
        request = OffsetFetchRequest(groups=wanted, require_stable=stable)
        answer = await source.ask(request, OffsetFetchResponse, broker, version=version)
        return {group.group_id: _offsets_in(group.error_code, group.topics) for group in answer.groups}
    requests = [OffsetFetchRequest(group_id=group, topics=None, require_stable=stable) for group in groups]
    answers = await asyncio.gather(*(source.ask(request, OffsetFetchResponse, broker) for request in requests))
    return {group: _offsets_in(answer.error_code, answer.topics) for group, answer in zip(groups, answers, strict=True)}


def _offsets_in(
    error: int, topics: Iterable[OffsetFetchResponseTopic | OffsetFetchResponseTopics]
) -> SourcePositions | ErrorCode:
    if error not in _NO_GROUP:
        return error_code(error)
    positions = {}
    for topic in topics:
        for partition in topic.partitions:
            if partition.error_code and partition.error_code not in _HIDDEN_TOPIC:
                return error_code(partition.error_code)
            if not partition.error_code and partition.committed_offset >= 0:
                positions[TopicNamePartition(topic.name, partition.partition_index)] = SourcePosition(
                    partition.committed_offset, partition.committed_leader_epoch, partition.metadata or ""
                )
    return positions


async def _start_offsets(
    source: SourceCluster, broker: int, groups: Sequence[str]
) -> dict[str, SourcePositions | ErrorCode]:
    if await source.version_of(DescribeShareGroupOffsetsRequest, broker) < 0:
        return dict.fromkeys(groups, ErrorCode.UNSUPPORTED_VERSION)
    wanted = [DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=None) for group in groups]
    answer = await source.ask(
        DescribeShareGroupOffsetsRequest(groups=wanted), DescribeShareGroupOffsetsResponse, broker
    )
    return {group.group_id: _starts_in(group) for group in answer.groups}


def _starts_in(group: DescribeShareGroupOffsetsResponseGroup) -> SourcePositions | ErrorCode:
    if group.error_code not in _NO_GROUP:
        return error_code(group.error_code)
    positions = {}
    for topic in group.topics:
        for partition in topic.partitions:
            if partition.error_code and partition.error_code not in _HIDDEN_TOPIC:
                return error_code(partition.error_code)
            if not partition.error_code and partition.start_offset >= 0:
                at = TopicNamePartition(topic.topic_name, partition.partition_index)
                positions[at] = SourcePosition(partition.start_offset, partition.leader_epoch, lag=partition.lag)
    return positions


async def read_record_states(
    source: SourceCluster, key: SharePartitionKey, leader_epoch: int
) -> tuple[RecordStateBatch, ...]:
    """Returns the states of a share group's records. Needs CLUSTER_ACTION. Raises `ApiError`, `ClientError`.

    This is an inter-broker API. With the leader epoch that the source reported, it changes nothing there.
    """
    if await source.version_of(ReadShareGroupStateRequest) < 0:
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, "the source did not report the delivery states of records")
    finding = FindCoordinatorRequest(key_type=CoordinatorKind.SHARE, coordinator_keys=[str(key)])
    (coordinator,) = (await source.ask(finding, FindCoordinatorResponse, channel=OPTIONAL)).coordinators
    check(coordinator.error_code, "the source did not report its share coordinator")
    partition = ReadStatePartition(partition=key.partition, leader_epoch=leader_epoch)
    topic = ReadStateData(topic_id=key.topic_id, partitions=[partition])
    request = ReadShareGroupStateRequest(group_id=key.group_id, topics=[topic])
    answer = await source.ask(request, ReadShareGroupStateResponse, coordinator.node_id, channel=OPTIONAL)
    states = [state for result in answer.results for state in result.partitions]
    check(
        states[0].error_code if states else ErrorCode.UNKNOWN_SERVER_ERROR,
        "the source did not report the states of its share partitions",
    )
    return batches_of(states[0].state_batches)


async def write_positions(
    source: SourceCluster, group: SourceGroup, positions: Mapping[TopicNamePartition, CommittedOffset]
) -> dict[TopicNamePartition, ErrorCode]:
    """Commits positions at the source, and returns each partition's result.

    The source rejects them if the group has members. Raises `ClientError`.
    """
    by_topic: dict[str, list[tuple[int, CommittedOffset]]] = {}
    for at, position in positions.items():
        by_topic.setdefault(at.topic, []).append((at.partition, position))
    if group.kind == SHARE:
        return await _write_start_offsets(source, group, by_topic)
    request = OffsetCommitRequest(group_id=group.name)
    for name, partitions in by_topic.items():
        parts = [
            OffsetCommitRequestPartition(
                partition_index=index, committed_offset=position.offset, committed_metadata=position.metadata
            )
            for index, position in partitions
        ]
        request.topics.append(OffsetCommitRequestTopic(name=name, partitions=parts))
    answer = await source.ask(request, OffsetCommitResponse, group.coordinator, version=_LAST_VERSION_WITH_NAMES)
    return {
        TopicNamePartition(topic.name, partition.partition_index): error_code(partition.error_code)
        for topic in answer.topics
        for partition in topic.partitions
    }


async def _write_start_offsets(
    source: SourceCluster, group: SourceGroup, by_topic: Mapping[str, Sequence[tuple[int, CommittedOffset]]]
) -> dict[TopicNamePartition, ErrorCode]:
    places = [TopicNamePartition(name, index) for name, partitions in by_topic.items() for index, _ in partitions]
    if await source.version_of(AlterShareGroupOffsetsRequest, group.coordinator) < 0:
        return dict.fromkeys(places, ErrorCode.UNSUPPORTED_VERSION)
    request = AlterShareGroupOffsetsRequest(group_id=group.name)
    for name, partitions in by_topic.items():
        parts = [
            AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=position.offset)
            for index, position in partitions
        ]
        request.topics.append(AlterShareGroupOffsetsRequestTopic(topic_name=name, partitions=parts))
    answer = await source.ask(request, AlterShareGroupOffsetsResponse, group.coordinator)
    if answer.error_code:
        return dict.fromkeys(places, error_code(answer.error_code))
    return {
        TopicNamePartition(topic.topic_name, partition.partition_index): error_code(partition.error_code)
        for topic in answer.responses
        for partition in topic.partitions
    }
