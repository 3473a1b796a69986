"""The records of streams groups in `__consumer_offsets`, in Apache Kafka's formats (keys 17, and 19 to 23)."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from dataclasses import field as dataclass_field
from typing import Final

from sprawl.broker.groups.consumer.members import MemberState
from sprawl.broker.groups.consumer.records import by_topic
from sprawl.broker.groups.state_records import GroupPart, MemberPart, RecordFormat, TargetEpoch, target_epoch_format
from sprawl.broker.groups.streams.members import StreamsMemberDetails
from sprawl.broker.groups.streams.topology import (
    AssignedTasks,
    CurrentTasks,
    StreamsTopology,
    TaskEpochs,
    TaskId,
    read_topology,
    topology_message,
)
from sprawl_protocol.errors import ApiError, ProtocolError
from sprawl_protocol.message import StoredRecord, Struct, array, field, int8, int32, int64, string, struct
from sprawl_protocol.messages.streams_groups import Endpoint, KeyValue, Subtopology, TaskIds, Topology

NO_TOPOLOGY: Final = -1


@dataclass(frozen=True, slots=True)
class StreamsEpoch:
    epoch: int = 0
    metadata_hash: int = 0
    """Hash of the application's topics: if it changes, the group needs another assignment."""
    validated_topology: int = NO_TOPOLOGY
    """Epoch of the topology, if all of its topics exist and fit together."""
    assignment_settings: tuple[tuple[str, str], ...] = ()


class StreamsEpochRecord(GroupPart[StreamsEpoch]):
    __slots__ = ()


class StreamsMemberRecord(MemberPart[StreamsMemberDetails]):
    __slots__ = ()


class StreamsTargetEpochRecord(GroupPart[TargetEpoch]):
    __slots__ = ()


@dataclass(frozen=True, slots=True)
class StreamsTargetRecord(MemberPart[AssignedTasks]):
    encoded: tuple[bytes, bytes | None] | None = dataclass_field(default=None, compare=False, repr=False)
    """Key and value, if a thread has encoded them."""


class StreamsCurrentRecord(MemberPart[CurrentTasks]):
    __slots__ = ()


class StreamsTopologyRecord(GroupPart[StreamsTopology]):
    __slots__ = ()


StreamsGroupRecord = (
    StreamsEpochRecord
    | StreamsMemberRecord
    | StreamsTargetEpochRecord
    | StreamsTargetRecord
    | StreamsCurrentRecord
    | StreamsTopologyRecord
)


class LastAssignmentConfig(Struct):
    key: str = field(string, default="")
    value: str = field(string, default="")


class StreamsGroupMetadataValue(StoredRecord, versions="0", flexible="0+"):
    epoch: int = field(int32, default=0)
    metadata_hash: int = field(int64, default=0)
    validated_topology_epoch: int = field(int32, default=NO_TOPOLOGY, tagged="0+", tag=0)
    last_assignment_configs: list[LastAssignmentConfig] | None = field(
        array(LastAssignmentConfig), default=None, nullable="0+", tagged="0+", tag=1
    )


class StreamsGroupMemberMetadataValue(StoredRecord, versions="0", flexible="0+"):
    instance_id: str | None = field(string, default=None, nullable="0+")
    rack_id: str | None = field(string, default=None, nullable="0+")
    client_id: str = field(string, default="")
    client_host: str = field(string, default="")
    rebalance_timeout_ms: int = field(int32, default=-1)
    topology_epoch: int = field(int32, default=0)
    process_id: str = field(string, default="")
    user_endpoint: Endpoint | None = field(struct(Endpoint), default=None, nullable="0+")
    client_tags: list[KeyValue] = field(array(KeyValue), default_factory=list)


class StreamsGroupTargetAssignmentMemberValue(StoredRecord, versions="0", flexible="0+"):
    active_tasks: list[TaskIds] = field(array(TaskIds), default_factory=list)
    standby_tasks: list[TaskIds] = field(array(TaskIds), default_factory=list)
    warmup_tasks: list[TaskIds] = field(array(TaskIds), default_factory=list)


class CurrentTaskIds(Struct):
    subtopology_id: str = field(string, default="")
    partitions: list[int] = field(array(int32), default_factory=list)
    assignment_epochs: list[int] | None = field(array(int32), default=None, nullable="0+", tagged="0+", tag=0)


class StreamsGroupCurrentMemberAssignmentValue(StoredRecord, versions="0", flexible="0+"):
    member_epoch: int = field(int32, default=0)
    previous_member_epoch: int = field(int32, default=0)
    state: int = field(int8, default=0)
    active_tasks: list[CurrentTaskIds] = field(array(CurrentTaskIds), default_factory=list)
    standby_tasks: list[CurrentTaskIds] = field(array(CurrentTaskIds), default_factory=list)
    warmup_tasks: list[CurrentTaskIds] = field(array(CurrentTaskIds), default_factory=list)
    active_tasks_pending_revocation: list[CurrentTaskIds] = field(array(CurrentTaskIds), default_factory=list)
    standby_tasks_pending_revocation: list[CurrentTaskIds] = field(array(CurrentTaskIds), default_factory=list)
    warmup_tasks_pending_revocation: list[CurrentTaskIds] = field(array(CurrentTaskIds), default_factory=list)


class StreamsGroupTopologyValue(StoredRecord, versions="0", flexible="0+"):
    epoch: int = field(int32, default=0)
    subtopologies: list[Subtopology] = field(array(Subtopology), default_factory=list)


_STATES: Final = {
    MemberState.STABLE: 1,
    MemberState.UNREVOKED_PARTITIONS: 2,
    MemberState.UNRELEASED_PARTITIONS: 3,
    MemberState.UNKNOWN: 127,
}
"""Kafka's numbers for members of streams groups."""
_STATES_BY_NUMBER: Final = {number: state for state, number in _STATES.items()}


def _epoch(value: StreamsEpoch) -> StreamsGroupMetadataValue:
    return StreamsGroupMetadataValue(
        epoch=value.epoch,
        metadata_hash=value.metadata_hash,
        validated_topology_epoch=value.validated_topology,
        last_assignment_configs=[LastAssignmentConfig(key=key, value=text) for key, text in value.assignment_settings],
    )


def _read_epoch(value: StreamsGroupMetadataValue) -> StreamsEpoch:
    settings = tuple((config.key, config.value) for config in value.last_assignment_configs or ())
    return StreamsEpoch(value.epoch, value.metadata_hash, value.validated_topology_epoch, settings)


def _member(value: StreamsMemberDetails) -> StreamsGroupMemberMetadataValue:
    return StreamsGroupMemberMetadataValue(
        instance_id=value.instance_id,
        rack_id=value.rack_id,
        client_id=value.client_id,
        client_host=value.client_host,
        rebalance_timeout_ms=value.rebalance_timeout_ms,
        topology_epoch=value.topology_epoch,
        process_id=value.process_id,
        user_endpoint=None if value.endpoint is None else Endpoint(host=value.endpoint[0], port=value.endpoint[1]),
        client_tags=[KeyValue(key=key, value=text) for key, text in value.client_tags],
    )


def _read_member(value: StreamsGroupMemberMetadataValue) -> StreamsMemberDetails:
    endpoint = value.user_endpoint
    return StreamsMemberDetails(
        client_id=value.client_id,
        client_host=value.client_host,
        instance_id=value.instance_id,
        rack_id=value.rack_id,
        rebalance_timeout_ms=value.rebalance_timeout_ms,
        topology_epoch=value.topology_epoch,
        process_id=value.process_id,
        endpoint=None if endpoint is None else (endpoint.host, endpoint.port),
        client_tags=tuple((tag.key, tag.value) for tag in value.client_tags),
    )


def task_messages(tasks: Iterable[TaskId]) -> list[TaskIds]:
    return [TaskIds(subtopology_id=name, partitions=indexes) for name, indexes in by_topic(tasks).items()]


def tasks_of(messages: Iterable[TaskIds | CurrentTaskIds]) -> frozenset[TaskId]:
    return frozenset((task_ids.subtopology_id, partition) for task_ids in messages for partition in task_ids.partitions)


def _target(value: AssignedTasks) -> StreamsGroupTargetAssignmentMemberValue:
    return StreamsGroupTargetAssignmentMemberValue(
        active_tasks=task_messages(value.active), standby_tasks=task_messages(value.standby)
    )


def _read_target(value: StreamsGroupTargetAssignmentMemberValue) -> AssignedTasks:
    return AssignedTasks(tasks_of(value.active_tasks), tasks_of(value.standby_tasks))


def _current(value: CurrentTasks) -> StreamsGroupCurrentMemberAssignmentValue:
    return StreamsGroupCurrentMemberAssignmentValue(
        member_epoch=value.epoch,
        previous_member_epoch=value.previous_epoch,
        state=_STATES[value.state],
        active_tasks=_with_epochs(value.active),
        standby_tasks=_without_epochs(value.standby),
        active_tasks_pending_revocation=_with_epochs(value.revoking),
        standby_tasks_pending_revocation=_without_epochs(value.revoking_standby),
    )


def _with_epochs(tasks: TaskEpochs) -> list[CurrentTaskIds]:
    return [
        CurrentTaskIds(
            subtopology_id=name, partitions=indexes, assignment_epochs=[tasks[name, partition] for partition in indexes]
        )
        for name, indexes in by_topic(tasks).items()
    ]


def _without_epochs(tasks: Iterable[TaskId]) -> list[CurrentTaskIds]:
    return [CurrentTaskIds(subtopology_id=name, partitions=indexes) for name, indexes in by_topic(tasks).items()]


def _read_current(value: StreamsGroupCurrentMemberAssignmentValue) -> CurrentTasks:
    return CurrentTasks(
        epoch=value.member_epoch,
        previous_epoch=value.previous_member_epoch,
        state=_STATES_BY_NUMBER.get(value.state, MemberState.UNKNOWN),
        active=_read_epochs(value.active_tasks, value.member_epoch),
        standby=tasks_of(value.standby_tasks),
        revoking=_read_epochs(value.active_tasks_pending_revocation, value.member_epoch),
        revoking_standby=tasks_of(value.standby_tasks_pending_revocation),
    )


def _read_epochs(tasks: Iterable[CurrentTaskIds], member_epoch: int) -> TaskEpochs:
    """Reads the assignment epochs of tasks, which Kafka's older records lack."""
    epochs_by_task: dict[TaskId, int] = {}
    for task in tasks:
        epochs = task.assignment_epochs or [member_epoch] * len(task.partitions)
        if len(epochs) != len(task.partitions):
            raise ProtocolError(f"subtopology {task.subtopology_id!r} has {len(epochs)} epochs for its tasks")
        epochs_by_task.update(zip(((task.subtopology_id, index) for index in task.partitions), epochs, strict=True))
    return epochs_by_task


def _topology(value: StreamsTopology) -> StreamsGroupTopologyValue:
    message = topology_message(value)
    return StreamsGroupTopologyValue(epoch=message.epoch, subtopologies=message.subtopologies)


def _read_topology(value: StreamsGroupTopologyValue) -> StreamsTopology:
    try:
        return read_topology(Topology(epoch=value.epoch, subtopologies=value.subtopologies))
    except ApiError as problem:
        raise ProtocolError(problem.message) from None


STREAMS_FORMATS: Final = (
    RecordFormat(17, StreamsEpochRecord, StreamsGroupMetadataValue, _epoch, _read_epoch),
    RecordFormat(19, StreamsMemberRecord, StreamsGroupMemberMetadataValue, _member, _read_member),
    target_epoch_format(20, StreamsTargetEpochRecord),
    RecordFormat(21, StreamsTargetRecord, StreamsGroupTargetAssignmentMemberValue, _target, _read_target),
    RecordFormat(22, StreamsCurrentRecord, StreamsGroupCurrentMemberAssignmentValue, _current, _read_current),
    RecordFormat(23, StreamsTopologyRecord, StreamsGroupTopologyValue, _topology, _read_topology),
)
