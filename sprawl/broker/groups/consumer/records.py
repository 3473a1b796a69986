"""The records of consumer groups in `__consumer_offsets`, in Apache Kafka's formats (keys 3 to 8, and 16).

Kafka up to 4.0 also wrote the topics of a group, with key 4. They are not needed since.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from dataclasses import field as dataclass_field
from typing import Final, Protocol
from uuid import UUID

from sprawl.broker.groups.consumer.members import (
    ClassicMember,
    CurrentAssignment,
    MemberDetails,
    MemberState,
    PartitionEpochs,
    Partitions,
    ResolvedRegex,
)
from sprawl.broker.groups.requests import Strategy
from sprawl.broker.groups.state_records import (
    GroupEpoch,
    GroupPart,
    MemberPart,
    RecordFormat,
    TargetEpoch,
    epoch_format,
    target_epoch_format,
)
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl_protocol.message import StoredRecord, Struct, array, binary, field, int8, int32, int64, string, struct, uuid
from sprawl_protocol.primitives import NO_ID, Buffer


class GroupEpochRecord(GroupPart[GroupEpoch]):
    __slots__ = ()


class MemberRecord(MemberPart[MemberDetails]):
    __slots__ = ()


class TargetEpochRecord(GroupPart[TargetEpoch]):
    __slots__ = ()


@dataclass(frozen=True, slots=True)
class TargetRecord(MemberPart[Partitions]):
    encoded: tuple[bytes, bytes | None] | None = dataclass_field(default=None, compare=False, repr=False)
    """Key and value, if a thread has encoded them: that takes 1 ms for 1,000 partitions."""


class CurrentRecord(MemberPart[CurrentAssignment]):
    __slots__ = ()


@dataclass(frozen=True, slots=True)
class RegexRecord:
    group_id: str
    regex: str
    value: ResolvedRegex | None


ConsumerGroupRecord = GroupEpochRecord | MemberRecord | TargetEpochRecord | TargetRecord | CurrentRecord | RegexRecord


class ConsumerGroupMetadataValue(StoredRecord, versions="0", flexible="0+"):
    epoch: int = field(int32, default=0)
    metadata_hash: int = field(int64, default=0, tagged="0+", tag=0)


class ClassicProtocol(Struct):
    name: str = field(string, default="")
    metadata: Buffer = field(binary, default=b"")


class ClassicMemberMetadata(Struct):
    session_timeout_ms: int = field(int32, default=0)
    supported_protocols: list[ClassicProtocol] = field(array(ClassicProtocol), default_factory=list)


class ConsumerGroupMemberMetadataValue(StoredRecord, versions="0", flexible="0+"):
    instance_id: str | None = field(string, default=None, nullable="0+")
    rack_id: str | None = field(string, default=None, nullable="0+")
    client_id: str = field(string, default="")
    client_host: str = field(string, default="")
    subscribed_topic_names: list[str] = field(array(string), default_factory=list)
    subscribed_topic_regex: str | None = field(string, default=None, nullable="0+")
    rebalance_timeout_ms: int = field(int32, default=-1)
    server_assignor: str | None = field(string, default=None, nullable="0+")
    classic_member_metadata: ClassicMemberMetadata | None = field(
        struct(ClassicMemberMetadata), default=None, nullable="0+", tagged="0+", tag=0
    )


class TargetTopicPartitions(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[int] = field(array(int32), default_factory=list)


class ConsumerGroupTargetAssignmentMemberValue(StoredRecord, versions="0", flexible="0+"):
    topic_partitions: list[TargetTopicPartitions] = field(array(TargetTopicPartitions), default_factory=list)


class CurrentTopicPartitions(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[int] = field(array(int32), default_factory=list)
    assignment_epochs: list[int] | None = field(array(int32), default=None, nullable="0+", tagged="0+", tag=0)


class ConsumerGroupCurrentMemberAssignmentValue(StoredRecord, versions="0", flexible="0+"):
    member_epoch: int = field(int32, default=0)
    previous_member_epoch: int = field(int32, default=0)
    state: int = field(int8, default=0)
    assigned_partitions: list[CurrentTopicPartitions] = field(array(CurrentTopicPartitions), default_factory=list)
    partitions_pending_revocation: list[CurrentTopicPartitions] = field(
        array(CurrentTopicPartitions), default_factory=list
    )


class ConsumerGroupRegularExpressionValue(StoredRecord, versions="0", flexible="0+"):
    topics: list[str] = field(array(string), default_factory=list)
    version: int = field(int64, default=0)
    timestamp: int = field(int64, default=0)


def _member(value: MemberDetails) -> ConsumerGroupMemberMetadataValue:
    return ConsumerGroupMemberMetadataValue(
        instance_id=value.instance_id,
        rack_id=value.rack_id,
        client_id=value.client_id,
        client_host=value.client_host,
        subscribed_topic_names=sorted(value.topics),
        subscribed_topic_regex=value.regex,
        rebalance_timeout_ms=value.rebalance_timeout_ms,
        server_assignor=value.assignor,
        classic_member_metadata=None if value.classic is None else _classic(value.classic),
    )


def _classic(value: ClassicMember) -> ClassicMemberMetadata:
    return ClassicMemberMetadata(
        session_timeout_ms=value.session_timeout_ms,
        supported_protocols=[
            ClassicProtocol(name=strategy.name, metadata=strategy.metadata) for strategy in value.strategies
        ],
    )


def _read_member(value: ConsumerGroupMemberMetadataValue) -> MemberDetails:
    classic = value.classic_member_metadata
    return MemberDetails(
        client_id=value.client_id,
        client_host=value.client_host,
        instance_id=value.instance_id,
        rack_id=value.rack_id,
        rebalance_timeout_ms=value.rebalance_timeout_ms,
        topics=frozenset(value.subscribed_topic_names),
        regex=value.subscribed_topic_regex or "",
        assignor=value.server_assignor,
        classic=None if classic is None else _read_classic(classic),
    )


def _read_classic(metadata: ClassicMemberMetadata) -> ClassicMember:
    strategies = tuple(Strategy(protocol.name, bytes(protocol.metadata)) for protocol in metadata.supported_protocols)
    return ClassicMember(metadata.session_timeout_ms, strategies)


def by_topic[K: (UUID, str)](partitions: Iterable[tuple[K, int]]) -> Mapping[K, list[int]]:
    """Returns sorted partitions by sorted topic, or tasks by subtopology.

    It never compares partitions of different topics, because comparing topic IDs is slow.
    """
    indexes: defaultdict[K, list[int]] = defaultdict(list)
    for topic, index in partitions:
        indexes[topic].append(index)
    return {topic: sorted(indexes[topic]) for topic in sorted(indexes)}


def write_target(partitions: Partitions) -> ConsumerGroupTargetAssignmentMemberValue:
    return ConsumerGroupTargetAssignmentMemberValue(topic_partitions=write_partitions(partitions))


def read_target(value: ConsumerGroupTargetAssignmentMemberValue) -> Partitions:
    return read_partitions(value.topic_partitions)


def write_partitions(partitions: Partitions) -> list[TargetTopicPartitions]:
    return [
        TargetTopicPartitions(topic_id=topic, partitions=indexes) for topic, indexes in by_topic(partitions).items()
    ]


class PartitionIndexes(Protocol):
    topic_id: UUID
    partitions: list[int]


def read_partitions(topics: Iterable[PartitionIndexes]) -> Partitions:
    return frozenset((topic.topic_id, index) for topic in topics for index in topic.partitions)


def _current(value: CurrentAssignment) -> ConsumerGroupCurrentMemberAssignmentValue:
    return ConsumerGroupCurrentMemberAssignmentValue(
        member_epoch=value.epoch,
        previous_member_epoch=value.previous_epoch,
        state=int(value.state),
        assigned_partitions=_with_epochs(value.assigned),
        partitions_pending_revocation=_with_epochs(value.revoking),
    )


def _with_epochs(partitions: PartitionEpochs) -> list[CurrentTopicPartitions]:
    return [
        CurrentTopicPartitions(
            topic_id=topic_id,
            partitions=indexes,
            assignment_epochs=[partitions[(topic_id, index)] for index in indexes],
        )
        for topic_id, indexes in by_topic(partitions).items()
    ]


def _read_current(value: ConsumerGroupCurrentMemberAssignmentValue) -> CurrentAssignment:
    is_known_state = value.state in (
        MemberState.STABLE,
        MemberState.UNREVOKED_PARTITIONS,
        MemberState.UNRELEASED_PARTITIONS,
    )
    return CurrentAssignment(
        epoch=value.member_epoch,
        previous_epoch=value.previous_member_epoch,
        state=MemberState(value.state) if is_known_state else MemberState.UNKNOWN,
        assigned=_read_epochs(value.assigned_partitions, value.member_epoch),
        revoking=_read_epochs(value.partitions_pending_revocation, value.member_epoch),
    )


def _read_epochs(topics: list[CurrentTopicPartitions], member_epoch: int) -> PartitionEpochs:
    """Reads the assignment epochs of partitions, which the records of Kafka 4.2 and older lack."""
    epochs_by_partition: dict[TopicIdPartition, int] = {}
    for topic in topics:
        epochs = topic.assignment_epochs
        if epochs is None or len(epochs) != len(topic.partitions):
            epochs = [member_epoch] * len(topic.partitions)
        epochs_by_partition.update(zip(((topic.topic_id, index) for index in topic.partitions), epochs, strict=True))
    return epochs_by_partition


def _regex(value: ResolvedRegex) -> ConsumerGroupRegularExpressionValue:
    return ConsumerGroupRegularExpressionValue(
        topics=sorted(value.topics), version=value.version, timestamp=value.resolved_ms
    )


def _read_regex(value: ConsumerGroupRegularExpressionValue) -> ResolvedRegex:
    return ResolvedRegex(frozenset(value.topics), value.version, value.timestamp)


CONSUMER_FORMATS: Final = (
    epoch_format(3, GroupEpochRecord, ConsumerGroupMetadataValue),
    RecordFormat(5, MemberRecord, ConsumerGroupMemberMetadataValue, _member, _read_member),
    target_epoch_format(6, TargetEpochRecord),
    RecordFormat(7, TargetRecord, ConsumerGroupTargetAssignmentMemberValue, write_target, read_target),
    RecordFormat(8, CurrentRecord, ConsumerGroupCurrentMemberAssignmentValue, _current, _read_current),
    RecordFormat(16, RegexRecord, ConsumerGroupRegularExpressionValue, _regex, _read_regex),
)
