"""Decodes the subscription of a member of protocol type `consumer`, from its JoinGroup metadata.

All versions of `ConsumerProtocolSubscription` begin like version 0. A classic group needs no more than the topics in
that part, because its members compute the assignment. A consumer group needs the whole subscription.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import Struct, array, field, int16, string
from sprawl_protocol.messages import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    StreamsGroupDescribeResponseDescribedGroup,
    StreamsGroupDescribeResponseMember,
    StreamsGroupDescribeResponseSubtopology,
)
from sprawl_protocol.messages.embedded import read_embedded

CONSUMER_PROTOCOL_TYPE: Final = "consumer"
STREAMS_ASSIGNOR: Final = "stream"
NO_PARTITIONS: Final = bytes(10)
"""An empty assignment in version 0, because some clients cannot parse a zero-length one."""
SUBSCRIBING_PROTOCOL_TYPES: Final = frozenset({CONSUMER_PROTOCOL_TYPE, "streams"})
"""Protocol types of groups that read all partitions of their topics."""


class _SubscriptionStart(Struct, versions="0", flexible="none"):
    version: int = field(int16, default=0)
    topics: list[str] = field(array(string), default_factory=list)


@dataclass(frozen=True, slots=True)
class ClassicSubscription:
    version: int
    """Version of the metadata. The assignments for the member are written in it too."""
    topics: frozenset[str]
    owned: Mapping[str, Sequence[int]]
    """The partitions that the member had when it sent its JoinGroup. Empty if it revoked them all before joining."""
    rack_id: str | None


def read_subscription(metadata: bytes) -> ClassicSubscription:
    """Parses the subscription in a classic member's protocol metadata. Raises `ProtocolError`."""
    version, subscription = read_embedded(metadata, ConsumerProtocolSubscription)
    owned = {partition.topic: list(partition.partitions) for partition in subscription.owned_partitions}
    return ClassicSubscription(version, frozenset(subscription.topics), owned, subscription.rack_id)


def topics_of(metadata: bytes) -> frozenset[str] | None:
    """Returns the subscribed topics, or None if the metadata does not begin like a subscription."""
    try:
        start = _SubscriptionStart.parse(metadata, 0, tail=len(metadata))
    except ProtocolError:
        return None
    return frozenset(start.topics) if start.version >= 0 else None


def assigned_partitions(assignment: bytes) -> dict[str, list[int]]:
    """Returns the partitions by topic; empty if the members use another protocol type."""
    try:
        return named_partitions(read_assignment(assignment))
    except ProtocolError:
        return {}


def read_assignment(assignment: bytes) -> ConsumerProtocolAssignment:
    """Parses a classic member's assignment.

    Classic groups treat assignments as opaque bytes, because their members make them. Raises `ProtocolError`.
    """
    return read_embedded(assignment, ConsumerProtocolAssignment)[1]


def named_partitions(assignment: ConsumerProtocolAssignment) -> dict[str, list[int]]:
    return {partition.topic: list(partition.partitions) for partition in assignment.assigned_partitions}


def topics_of_tasks(group: StreamsGroupDescribeResponseDescribedGroup) -> MetadataRequest:
    """Builds the Metadata request for a streams group's input topics, whose response `task_partitions` needs."""
    names = {name for subtopology in _subtopologies(group) for name in _inputs(subtopology)}
    return MetadataRequest(
        topics=[MetadataRequestTopic(name=name) for name in sorted(names)], allow_auto_topic_creation=False
    )


def task_partitions(
    group: StreamsGroupDescribeResponseDescribedGroup,
    member: StreamsGroupDescribeResponseMember,
    topics: MetadataResponse,
) -> dict[str, list[int]]:
    """Returns the partitions that the active tasks of a member read, by topic.

    Topics with fewer partitions than others have none for some tasks.
    """
    counts = {topic.name: len(topic.partitions) for topic in topics.topics}
    inputs = {subtopology.subtopology_id: _inputs(subtopology) for subtopology in _subtopologies(group)}
    by_topic = {
        name: [partition for partition in tasks.partitions if partition < counts.get(name, 0)]
        for tasks in member.assignment.active_tasks
        for name in inputs.get(tasks.subtopology_id, ())
    }
    return {name: partitions for name, partitions in by_topic.items() if partitions}


def _subtopologies(group: StreamsGroupDescribeResponseDescribedGroup) -> list[StreamsGroupDescribeResponseSubtopology]:
    return (group.topology.subtopologies if group.topology is not None else None) or []


def _inputs(subtopology: StreamsGroupDescribeResponseSubtopology) -> list[str]:
    return [*subtopology.source_topics, *(topic.name for topic in subtopology.repartition_source_topics)]
