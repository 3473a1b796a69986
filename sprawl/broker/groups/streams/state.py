"""The replicated state of a streams group, which changes only through `apply`."""

from __future__ import annotations

from sprawl.broker.groups.modern_group import FIRST_EPOCH, ModernGroupState, ModernGroupStatus
from sprawl.broker.groups.state_records import TargetEpoch
from sprawl.broker.groups.streams.members import StreamsMemberDetails
from sprawl.broker.groups.streams.records import (
    StreamsCurrentRecord,
    StreamsEpoch,
    StreamsEpochRecord,
    StreamsGroupRecord,
    StreamsMemberRecord,
    StreamsTargetEpochRecord,
    StreamsTargetRecord,
    StreamsTopologyRecord,
)
from sprawl.broker.groups.streams.topology import AssignedTasks, CurrentTasks, StreamsTopology, TaskId


class StreamsGroupState(ModernGroupState[StreamsMemberDetails, CurrentTasks, AssignedTasks]):
    member_record, current_record = StreamsMemberRecord, StreamsCurrentRecord
    target_record, target_epoch_record = StreamsTargetRecord, StreamsTargetEpochRecord
    no_target_epoch = TargetEpoch(FIRST_EPOCH, 0)
    no_assignment = CurrentTasks()

    def __init__(self, group_id: str) -> None:
        super().__init__(group_id)
        self.stored_epoch = StreamsEpoch()
        """The group epoch, with the metadata hash and settings that it was computed for."""
        self.topology = StreamsTopology(0)

    def apply_group_record(self, record: StreamsEpochRecord | StreamsTopologyRecord) -> None:
        if isinstance(record, StreamsTopologyRecord):
            self.topology = record.value or StreamsTopology(0)
        else:
            self.stored_epoch = record.value or StreamsEpoch()
            self.epoch = self.stored_epoch.epoch

    def group_level_records(self) -> tuple[StreamsGroupRecord, ...]:
        return StreamsEpochRecord(self.group_id, self.stored_epoch), StreamsTopologyRecord(self.group_id, self.topology)

    # Queries

    @property
    def status(self) -> ModernGroupStatus:
        is_ready = self.stored_epoch.validated_topology == self.topology.epoch
        return super().status if is_ready or not self.members else ModernGroupStatus.NOT_READY

    def member_of_instance(self, instance_id: str | None) -> str | None:
        if instance_id is None:
            return None
        return next(
            (member_id for member_id, details in self.members.items() if details.instance_id == instance_id), None
        )

    def may_host_standby(self, task: TaskId, member_id: str) -> bool:
        """Returns whether no other member of the same process has the task."""
        process_id = self.members[member_id].process_id
        return not any(
            self.members[other].process_id == process_id and current.runs(task)
            for other, current in self.current.items()
            if other != member_id
        )

    def may_run(self, task: TaskId, member_id: str) -> bool:
        """Returns whether no other member runs the task, and `may_host_standby` is true."""
        running = any(
            task in current.active or task in current.revoking
            for other, current in self.current.items()
            if other != member_id
        )
        return not running and self.may_host_standby(task, member_id)

    def subscribed_topics(self) -> frozenset[str]:
        """Returns the subscribed topics. An empty group has none, so that its offsets expire."""
        return frozenset(self.topology.subtopology_by_input) if self.members else frozenset()
