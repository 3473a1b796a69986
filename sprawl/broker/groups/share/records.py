"""The records of share groups in `__consumer_offsets`, in Apache Kafka's formats (keys 10 to 15)."""

from __future__ import annotations

from typing import Any, Final
from uuid import UUID

from sprawl.broker.groups.consumer.members import MemberState, Partitions
from sprawl.broker.groups.consumer.records import (
    ConsumerGroupTargetAssignmentMemberValue,
    TargetTopicPartitions,
    by_topic,
    read_partitions,
    read_target,
    write_partitions,
    write_target,
)
from sprawl.broker.groups.share.members import ShareAssignment, ShareMemberDetails, StoredStates
from sprawl.broker.groups.state_records import (
    GroupEpoch,
    GroupPart,
    MemberPart,
    RecordFormat,
    TargetEpoch,
    epoch_format,
    target_epoch_format,
)
from sprawl_protocol.message import StoredRecord, Struct, array, field, int8, int32, int64, string, uuid
from sprawl_protocol.primitives import NO_ID


class ShareMemberRecord(MemberPart[ShareMemberDetails]):
    __slots__ = ()


class ShareEpochRecord(GroupPart[GroupEpoch]):
    __slots__ = ()


class ShareTargetEpochRecord(GroupPart[TargetEpoch]):
    __slots__ = ()


class ShareTargetRecord(MemberPart[Partitions]):
    __slots__ = ()


class ShareCurrentRecord(MemberPart[ShareAssignment]):
    __slots__ = ()


class ShareStatesRecord(GroupPart[StoredStates]):
    __slots__ = ()


ShareGroupRecord = (
    ShareMemberRecord
    | ShareEpochRecord
    | ShareTargetEpochRecord
    | ShareTargetRecord
    | ShareCurrentRecord
    | ShareStatesRecord
)


class ShareGroupMetadataValue(StoredRecord, versions="0", flexible="0+"):
    epoch: int = field(int32, default=0)
    metadata_hash: int = field(int64, default=0)


class ShareGroupMemberMetadataValue(StoredRecord, versions="0", flexible="0+"):
    rack_id: str | None = field(string, default=None, nullable="0+")
    client_id: str = field(string, default="")
    client_host: str = field(string, default="")
    subscribed_topic_names: list[str] = field(array(string), default_factory=list)


class ShareGroupCurrentMemberAssignmentValue(StoredRecord, versions="0", flexible="0+"):
    member_epoch: int = field(int32, default=0)
    previous_member_epoch: int = field(int32, default=0)
    state: int = field(int8, default=0)
    assigned_partitions: list[TargetTopicPartitions] = field(array(TargetTopicPartitions), default_factory=list)


class StateTopicPartitions(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    topic_name: str = field(string, default="")
    partitions: list[int] = field(array(int32), default_factory=list)
    lost_ms: int = field(int64, default=0, tagged="0+", tag=100)
    """Sprawl's own field, which Kafka's tools and releases up to 0.8.0 ignore."""


class StateTopic(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    topic_name: str = field(string, default="")


class ShareGroupStatePartitionMetadataValue(StoredRecord, versions="0", flexible="0+"):
    initializing_topics: list[StateTopicPartitions] = field(array(StateTopicPartitions), default_factory=list)
    initialized_topics: list[StateTopicPartitions] = field(array(StateTopicPartitions), default_factory=list)
    deleting_topics: list[StateTopic] = field(array(StateTopic), default_factory=list)


def _member(value: ShareMemberDetails) -> ShareGroupMemberMetadataValue:
    return ShareGroupMemberMetadataValue(
        rack_id=value.rack_id,
        client_id=value.client_id,
        client_host=value.client_host,
        subscribed_topic_names=sorted(value.topics),
    )


def _read_member(value: ShareGroupMemberMetadataValue) -> ShareMemberDetails:
    return ShareMemberDetails(
        value.client_id, value.client_host, value.rack_id, frozenset(value.subscribed_topic_names)
    )


def _current(value: ShareAssignment) -> ShareGroupCurrentMemberAssignmentValue:
    return ShareGroupCurrentMemberAssignmentValue(
        member_epoch=value.epoch,
        previous_member_epoch=value.previous_epoch,
        state=int(MemberState.STABLE),
        assigned_partitions=write_partitions(value.partitions),
    )


def _read_current(value: ShareGroupCurrentMemberAssignmentValue) -> ShareAssignment:
    partitions = read_partitions(value.assigned_partitions)
    return ShareAssignment(value.member_epoch, value.previous_member_epoch, partitions)


def _states(value: StoredStates) -> ShareGroupStatePartitionMetadataValue:
    def named(partitions: Partitions) -> list[StateTopicPartitions]:
        return [
            StateTopicPartitions(
                topic_id=topic,
                topic_name=value.names.get(topic, ""),
                partitions=indexes,
                lost_ms=value.lost_ms.get(topic, 0),
            )
            for topic, indexes in by_topic(partitions).items()
        ]

    return ShareGroupStatePartitionMetadataValue(
        initializing_topics=named(value.initializing),
        initialized_topics=named(value.initialized),
        deleting_topics=[
            StateTopic(topic_id=topic, topic_name=value.names.get(topic, "")) for topic in sorted(value.deleting)
        ],
    )


def _read_states(value: ShareGroupStatePartitionMetadataValue) -> StoredStates:
    topics: list[Any] = [*value.initializing_topics, *value.initialized_topics, *value.deleting_topics]
    return StoredStates(
        initializing=read_partitions(value.initializing_topics),
        initialized=read_partitions(value.initialized_topics),
        deleting=frozenset(topic.topic_id for topic in value.deleting_topics),
        names={topic.topic_id: topic.topic_name for topic in topics},
        lost_ms={topic.topic_id: topic.lost_ms for topic in value.initialized_topics if topic.lost_ms},
    )


SHARE_FORMATS: Final = (
    RecordFormat(10, ShareMemberRecord, ShareGroupMemberMetadataValue, _member, _read_member),
    epoch_format(11, ShareEpochRecord, ShareGroupMetadataValue),
    target_epoch_format(12, ShareTargetEpochRecord),
    RecordFormat(13, ShareTargetRecord, ConsumerGroupTargetAssignmentMemberValue, write_target, read_target),
    RecordFormat(14, ShareCurrentRecord, ShareGroupCurrentMemberAssignmentValue, _current, _read_current),
    RecordFormat(15, ShareStatesRecord, ShareGroupStatePartitionMetadataValue, _states, _read_states),
)
