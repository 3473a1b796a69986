"""Converts a non-empty group between the classic and the KIP-848 protocol, during a rolling migration of its consumers.

A classic group becomes a consumer group when the first KIP-848 member joins, and its existing members keep using the
classic protocol (`consumer/classic_members.py`). When the last KIP-848 member leaves, the group becomes classic again.
Members keep their partitions, and may commit with their epoch until they rejoin.

The behavior follows Kafka's `GroupMetadataManager` and `group.consumer.migration.policy`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from sprawl.base.config.consumer_groups import MigrationPolicy
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.classic.roster import Generation, GroupMember, GroupRoster, stored_group
from sprawl.broker.groups.consumer.classic_members import encode_assignment, partition_ids
from sprawl.broker.groups.consumer.members import (
    ClassicMember,
    CurrentAssignment,
    MemberDetails,
    MemberState,
    Partitions,
)
from sprawl.broker.groups.consumer.records import (
    CurrentRecord,
    GroupEpochRecord,
    MemberRecord,
    TargetEpochRecord,
    TargetRecord,
)
from sprawl.broker.groups.consumer.state import ConsumerGroupState
from sprawl.broker.groups.requests import Instant, StoredGroup
from sprawl.broker.groups.state_records import GroupEpoch, TargetEpoch
from sprawl.broker.groups.subscribed_topics import metadata_hash_of
from sprawl.broker.groups.subscription import (
    CONSUMER_PROTOCOL_TYPE,
    ClassicSubscription,
    named_partitions,
    read_assignment,
    read_subscription,
)
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError

_STICKY_ASSIGNORS: Final = frozenset({"sticky", "cooperative-sticky"})
"""Assignors whose assignment user data holds only the previous partitions, which librdkafka writes there."""


@dataclass(frozen=True, slots=True)
class ClassicSuccessor:
    """The classic group that a consumer group becomes."""

    stored: StoredGroup
    roster: GroupRoster


class GroupMigration:
    def __init__(self, policy: MigrationPolicy, max_consumers: int, max_classic: int) -> None:
        """Sets the migration policy, and the size limits `group.consumer.max.size` and `group.max.size`."""
        self._policy = policy
        self._max_consumers = max_consumers
        self._max_classic = max_classic

    def check_classic_join(self, group_id: str) -> None:
        """Checks that the migration policy lets classic members join a consumer group. Raises `ApiError`."""
        if self._policy is MigrationPolicy.DISABLED:
            raise ApiError(
                ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
                f"group {group_id!r} has members with group.protocol=consumer, and group.consumer.migration.policy is "
                "disabled: stop those members first",
            )

    # To the consumer protocol

    def consumer_group(self, group: ClassicGroup, image: MetadataImage) -> ConsumerGroupState:
        """Returns the state of the consumer group that a classic group becomes. Raises `ApiError`.

        Members whose first JoinGroup is still pending are omitted, because they own no partitions and will rejoin.
        """
        state = ConsumerGroupState(group.group_id)
        if not group.members:
            return state
        self._check_upgrade(group)
        claimed: set[tuple[object, int]] = set()
        for member in group.members:
            if member.is_new:
                continue
            subscription, partitions = _partitions_of(group, member, image)
            owned = partitions - claimed
            claimed |= owned
            epoch = group.generation if member.former_epoch is None else member.former_epoch
            details = MemberDetails(
                client_id=member.client_id,
                client_host=member.client_host,
                instance_id=member.instance_id,
                rack_id=subscription.rack_id,
                rebalance_timeout_ms=member.rebalance_timeout_ms,
                topics=subscription.topics,
                classic=ClassicMember(member.session_timeout_ms, member.strategies),
            )
            assignment = CurrentAssignment(epoch, epoch, MemberState.STABLE, dict.fromkeys(owned, epoch))
            state.apply(MemberRecord(group.group_id, member.member_id, details))
            state.apply(TargetRecord(group.group_id, member.member_id, owned))
            state.apply(CurrentRecord(group.group_id, member.member_id, assignment))
        if state.members:
            metadata_hash = metadata_hash_of(state.subscribed_topics(), image)
            state.apply(GroupEpochRecord(group.group_id, GroupEpoch(group.generation, metadata_hash)))
            state.apply(TargetEpochRecord(group.group_id, TargetEpoch(group.generation, 0)))
        return state

    def _check_upgrade(self, group: ClassicGroup) -> None:
        problem = None
        if not self._policy.upgrades:
            problem = f"group.consumer.migration.policy is {self._policy}"
        elif not group.is_consumer_group:
            problem = f"its members are of protocol type {group.protocol_type!r}"
        elif len(group.members) > self._max_consumers:
            problem = f"group.consumer.max.size is {self._max_consumers}"
        if problem is not None:
            raise _upgrade_error(group.group_id, f"it has {len(group.members)} classic members, and {problem}")

    # To the classic protocol

    def classic_group(self, state: ConsumerGroupState, now: Instant, image: MetadataImage) -> ClassicSuccessor | None:
        """Returns the classic group that a consumer group becomes, or None if it stays as it is.

        The stored group has no leader, so that any coordinator that loads it starts a rebalance.
        """
        members = len(state.members)
        if not 0 < members == state.classic_members or not self._policy.downgrades or members > self._max_classic:
            return None
        roster = GroupRoster()
        for member_id, details in state.members.items():
            classic, current = details.classic, state.current_of(member_id)
            assert classic is not None, f"{member_id} is counted as a classic member"
            version = read_subscription(classic.strategies[0].metadata).version
            roster.add(
                GroupMember(
                    member_id=member_id,
                    instance_id=details.instance_id,
                    client_id=details.client_id,
                    client_host=details.client_host,
                    rebalance_timeout_ms=details.rebalance_timeout_ms,
                    session_timeout_ms=classic.session_timeout_ms,
                    strategies=classic.strategies,
                    assignment=encode_assignment([*current.assigned, *current.revoking], version, image),
                    former_epoch=current.epoch,
                )
            )
        number = max(state.target_epoch, 1)
        generation = Generation(number, CONSUMER_PROTOCOL_TYPE, roster.elect_protocol(), now.wall_ms)
        assignments = {member.member_id: member.assignment for member in roster}
        return ClassicSuccessor(replace(stored_group(generation, roster, assignments), leader=None), roster)


def _partitions_of(
    group: ClassicGroup, member: GroupMember, image: MetadataImage
) -> tuple[ClassicSubscription, Partitions]:
    """Returns the member's subscription and the partitions that it has. Raises `ApiError`.

    During a rebalance the assignment may be empty, in which case the subscription lists the owned partitions.
    """
    try:
        subscription = read_subscription(member.strategies[0].metadata)
        if not member.assignment:
            return subscription, partition_ids(subscription.owned, image)
        assignment = read_assignment(member.assignment)
    except ProtocolError as problem:
        raise _upgrade_error(
            group.group_id, f"the metadata of member {member.member_id} is not readable: {problem}"
        ) from None
    if assignment.user_data and group.protocol_name not in _STICKY_ASSIGNORS:
        raise _upgrade_error(
            group.group_id, "its assignor stores custom user data in the assignment: use another assignor"
        )
    return subscription, partition_ids(named_partitions(assignment), image)


def _upgrade_error(group_id: str, reason: str) -> ApiError:
    return ApiError(
        ErrorCode.GROUP_ID_NOT_FOUND, f"group {group_id!r} cannot change to the consumer protocol: {reason}"
    )
