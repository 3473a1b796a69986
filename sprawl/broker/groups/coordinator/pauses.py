"""The rules of a pause, during which the coordinator gives running members empty assignments. It does no I/O.

    state      members get        ends when
    paused     no partitions      an operator resumes the group, or the pause expires
    resuming   their partitions   the group is stable and has members again

The state is a Sprawl-specific record in `__consumer_offsets`, which Kafka's tools and earlier versions skip. The record
remains while the group resumes, so that a new coordinator repeats the rebalance, and late commits are still rejected.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from sprawl.base.contract.groups import RebalanceMember
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.classic.rebalance import GroupState
from sprawl.broker.groups.classic.roster import GroupMember
from sprawl.broker.groups.consumer.group import ConsumerGroup
from sprawl.broker.groups.consumer.members import STATIC_LEAVE_EPOCH
from sprawl.broker.groups.coordinator.shard import AnyGroup
from sprawl.broker.groups.modern_group import ModernGroup
from sprawl.broker.groups.records import StoredPause
from sprawl.broker.groups.requests import StoredMember
from sprawl.broker.groups.share.group import ShareGroup
from sprawl.broker.groups.streams.group import StreamsGroup
from sprawl.broker.groups.subscription import STREAMS_ASSIGNOR, assigned_partitions, read_subscription
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError


def is_streams(group: AnyGroup) -> bool:
    return isinstance(group, StreamsGroup) or (
        isinstance(group, ClassicGroup) and group.protocol_name == STREAMS_ASSIGNOR
    )


def unpausable_reason(group: AnyGroup) -> str | None:
    """Returns the reason why empty assignments would not stop the group's consumers, or would harm them."""
    if is_streams(group):
        return "it belongs to Kafka Streams, which assigns tasks with their state: stop the application instead"
    if not isinstance(group, ClassicGroup) or group.is_consumer_group:
        return None
    if group.protocol_type:
        return (
            f"its members use protocol type {group.protocol_type!r}, which does not assign partitions. For Kafka "
            "Connect, pause the connector, or the consumer group of its sink"
        )
    return (
        "no consumer has joined it, and consumers that call assign() choose their own partitions: stop those "
        "consumers instead"
    )


def holders(group: AnyGroup) -> list[RebalanceMember]:
    """Returns the members that block a pause, because they may still consume or commit, or have not rejoined."""
    if not isinstance(group, ClassicGroup):
        return [
            RebalanceMember(member_id, details.client_id, details.client_host)
            for member_id, details in group.members.items()
            if _has_partitions(group, member_id)
        ]
    readers = [member for member in group.members if _may_read(group, member)]
    members: Sequence[GroupMember | StoredMember] = _not_joined(readers) or readers
    if not members and (owners := _stored_owners(group)):
        members = _not_joined(group.members) or owners
    return [RebalanceMember(member.member_id, member.client_id, member.client_host) for member in members]


def _not_joined(members: Iterable[GroupMember]) -> list[GroupMember]:
    return [member for member in members if member.join_ticket is None]


def _stored_owners(group: ClassicGroup) -> list[StoredMember]:
    """Returns the partition owners in the stored generation, whose commits a new coordinator would accept."""
    members = () if group.stored is None else group.stored.members
    return [member for member in members if assigned_partitions(member.assignment)]


def _may_read(group: ClassicGroup, member: GroupMember) -> bool:
    """Returns whether a member may still be consuming. An eager member revokes its partitions before it joins."""
    is_assigned = bool(assigned_partitions(member.assignment)) or group.awaits_sync(member.member_id)
    return (is_assigned and member.join_ticket is None) or _kept_partitions(member)


def _kept_partitions(member: GroupMember) -> bool:
    """Returns whether the member kept partitions when it joined.

    A cooperative member keeps consuming during a rebalance, and commits after it receives its empty assignment.
    """
    try:
        return any(read_subscription(member.strategies[0].metadata).owned.values())
    except ProtocolError:  # such a member cannot report partitions, so it is eager
        return False


def _has_partitions(group: ModernGroup[Any, Any], member_id: str) -> bool:
    current = group.state.current_of(member_id)
    if isinstance(group, ShareGroup):
        return bool(current.partitions) or member_id in group.membership.pausing
    if isinstance(group, ConsumerGroup):
        return bool(current.assigned or current.revoking) and current.epoch != STATIC_LEAVE_EPOCH
    return True


def has_resumed(group: AnyGroup) -> bool:
    return group.status == GroupState.STABLE


def check_late_commit(group: AnyGroup, stored: StoredPause, member_id: str, *, transactional: bool) -> None:
    """Rejects a commit for records that were consumed before the group's offsets were reset. Raises `ApiError`.

    Transactional commits of older clients have no member ID, so they are rejected until some member has partitions
    again.
    """
    if not stored.has_moved or (group.is_empty and not (transactional and stored.is_paused)):
        return
    if isinstance(group, ClassicGroup):
        readers = (
            member.member_id
            for member in group.members
            if assigned_partitions(member.assignment) or _kept_partitions(member)
        )
    else:
        readers = (reader for reader in group.members if _has_partitions(group, reader))
    if not any(member_id in ("", reader) for reader in readers):
        has_epoch = isinstance(group, ConsumerGroup) and member_id and group.members[member_id].classic is None
        raise ApiError(
            ErrorCode.STALE_MEMBER_EPOCH if has_epoch else ErrorCode.ILLEGAL_GENERATION,
            "an operator has reset the group's offsets: commit again after the next assignment",
        )
