"""Moves a member from its current assignment toward the target assignment, one heartbeat at a time.

    state                    ends when
    STABLE                   the target assignment has a newer epoch
    UNREVOKED_PARTITIONS     the member no longer reports the revoked partitions as owned
    UNRELEASED_PARTITIONS    other members have released the missing partitions

A member first revokes partitions and keeps its epoch. It then gets the target's epoch, and those new partitions that no
other member owns. A partition therefore never has two owners, and unaffected members keep consuming. The behavior
follows KIP-848 and Kafka's `CurrentAssignmentBuilder`.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from dataclasses import replace
from uuid import UUID

from sprawl.broker.groups.consumer.members import CurrentAssignment, MemberState, PartitionEpochs, Partitions
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl_protocol.errors import ApiError, ErrorCode


def reconcile(
    current: CurrentAssignment,
    target: Partitions,
    target_epoch: int,
    topics: Set[UUID],
    owned: Partitions | None,
    is_free: Callable[[TopicIdPartition], bool],
    *,
    subscription_changed: bool,
) -> CurrentAssignment:
    """Returns the member's next assignment.

    `topics` are the topics that the member subscribes to, and `owned` the partitions that it reports, or None if it
    reports none. `is_free` returns whether no other member has a partition. Raises `ApiError`.
    """
    is_stable = current.state is MemberState.STABLE and current.epoch == target_epoch
    if is_stable or (current.state is MemberState.UNREVOKED_PARTITIONS and _still_owns(owned, current.revoking)):
        return _without_unsubscribed(current, topics, owned) if subscription_changed else current
    if current.state is MemberState.UNKNOWN and (owned is None or owned):
        raise ApiError(
            ErrorCode.FENCED_MEMBER_EPOCH,
            "the coordinator has no state for this member: revoke all partitions and rejoin",
        )
    wanted = {partition for partition in target if partition[0] in topics}
    kept = {partition: epoch for partition, epoch in current.assigned.items() if partition in wanted}
    revoking = {partition: epoch for partition, epoch in current.assigned.items() if partition not in wanted}
    if revoking and _still_owns(owned, revoking):
        return CurrentAssignment(current.epoch, current.epoch, MemberState.UNREVOKED_PARTITIONS, kept, revoking)
    missing = wanted - kept.keys()
    free = {partition: target_epoch for partition in missing if is_free(partition)}
    return CurrentAssignment(
        epoch=target_epoch,
        previous_epoch=current.epoch,
        state=MemberState.STABLE if len(free) == len(missing) else MemberState.UNRELEASED_PARTITIONS,
        assigned={**kept, **free},
    )


def _without_unsubscribed(current: CurrentAssignment, topics: Set[UUID], owned: Partitions | None) -> CurrentAssignment:
    """Revokes the partitions of unsubscribed topics, regardless of the target assignment."""
    kept = {partition: epoch for partition, epoch in current.assigned.items() if partition[0] in topics}
    if len(kept) == len(current.assigned):
        return current
    dropped = {partition: epoch for partition, epoch in current.assigned.items() if partition not in kept}
    revoking = {**current.revoking, **dropped}
    if _still_owns(owned, revoking):
        return CurrentAssignment(current.epoch, current.epoch, MemberState.UNREVOKED_PARTITIONS, kept, revoking)
    return replace(current, previous_epoch=current.epoch, assigned=kept)


def _still_owns(owned: Partitions | None, revoked: PartitionEpochs) -> bool:
    """Returns whether the member may still own any of the partitions, which is assumed if it sent no report."""
    return owned is None or not owned.isdisjoint(revoked)
