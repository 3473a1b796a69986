"""Moves a member from its current tasks toward its target, one heartbeat at a time.

    state                    ends when
    STABLE                   the target has a newer epoch
    UNREVOKED_PARTITIONS     the member no longer reports the revoked tasks as owned
    UNRELEASED_PARTITIONS    other members have released the missing tasks

A member first revokes tasks and keeps its epoch. It then gets the target's epoch and the tasks that are free. An active
task is free if no other member runs it, and no task is free while another member of the same process has it.

A task changes its role in place, so that the member keeps its state. A standby task remains until the member runs it,
and a member that revokes a task may keep it as a standby. The behavior follows Kafka's `CurrentAssignmentBuilder`.
"""

from __future__ import annotations

from sprawl.broker.groups.consumer.members import MemberState
from sprawl.broker.groups.streams.state import StreamsGroupState
from sprawl.broker.groups.streams.topology import NO_TASKS, AssignedTasks, CurrentTasks
from sprawl_protocol.errors import ApiError, ErrorCode


def reconcile_tasks(state: StreamsGroupState, member_id: str, owned: AssignedTasks | None) -> CurrentTasks:
    """Returns the member's next tasks. `owned` are the tasks that it reports, or None if it reports none. Raises
    `ApiError`."""
    current, target, target_epoch = (
        state.current_of(member_id),
        state.target.get(member_id, NO_TASKS),
        state.target_epoch,
    )
    match current.state:
        case MemberState.STABLE if current.epoch == target_epoch:
            return current
        case MemberState.UNREVOKED_PARTITIONS if _still_owns(
            owned, AssignedTasks(frozenset(current.revoking), current.revoking_standby)
        ):
            return current
        case MemberState.UNKNOWN if owned is None or owned != AssignedTasks():
            raise ApiError(
                ErrorCode.FENCED_MEMBER_EPOCH,
                "the coordinator has no state for this member: revoke all tasks and rejoin",
            )
    kept = {task: epoch for task, epoch in current.active.items() if task in target.active}
    revoking = {task: epoch for task, epoch in current.active.items() if task not in target.active}
    promoted = current.standby & target.active
    kept_standby = current.standby & target.standby
    demoted = frozenset(task for task in target.standby & revoking.keys() if state.may_host_standby(task, member_id))
    revoking_standby = current.standby - kept_standby - promoted
    revoked = AssignedTasks(frozenset(revoking), revoking_standby)
    if revoked != AssignedTasks() and _still_owns(owned, revoked):
        return CurrentTasks(
            epoch=current.epoch,
            previous_epoch=current.epoch,
            state=MemberState.UNREVOKED_PARTITIONS,
            active=kept,
            standby=kept_standby | demoted | promoted,
            revoking=revoking,
            revoking_standby=revoking_standby,
        )
    missing, missing_standby = target.active - kept.keys(), target.standby - kept_standby
    acquired = {task: target_epoch for task in missing if state.may_run(task, member_id)}
    acquired_standby = frozenset(task for task in missing_standby if state.may_host_standby(task, member_id))
    complete = len(acquired) == len(missing) and len(acquired_standby) == len(missing_standby)
    return CurrentTasks(
        epoch=target_epoch,
        previous_epoch=current.epoch,
        state=MemberState.STABLE if complete else MemberState.UNRELEASED_PARTITIONS,
        active={**kept, **acquired},
        standby=kept_standby | acquired_standby | (promoted - acquired.keys()),
    )


def _still_owns(owned: AssignedTasks | None, tasks: AssignedTasks) -> bool:
    """Returns whether the member may still own any revoked task, which is assumed if it sent no report."""
    return owned is None or not (owned.active.isdisjoint(tasks.active) and owned.standby.isdisjoint(tasks.standby))
