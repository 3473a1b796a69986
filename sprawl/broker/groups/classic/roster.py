"""The members of a classic group: current and pending members, the leader, and their common protocols.

The roster also holds the members' pending JoinGroup tickets, and elects the leader and the assignment protocol. It is
independent of group states and time.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from sprawl.broker.groups.requests import JoinedMember, JoinRequest, StoredGroup, StoredMember, Strategy, Ticket
from sprawl.broker.groups.subscription import CONSUMER_PROTOCOL_TYPE, topics_of
from sprawl_protocol.errors import ApiError, ErrorCode

_NO_TOPICS: Final[frozenset[str]] = frozenset()


@dataclass(slots=True)
class GroupMember:
    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    strategies: tuple[Strategy, ...]
    assignment: bytes = b""
    is_new: bool = False
    """True until the first JoinGroup is answered. The member does not know its ID yet, so it cannot send heartbeats."""
    join_ticket: Ticket | None = None
    sync_ticket: Ticket | None = None
    former_epoch: int | None = None
    """The member's epoch if the group was a consumer group, until the next generation."""

    def metadata(self, protocol_name: str) -> bytes:
        for strategy in self.strategies:
            if strategy.name == protocol_name:
                return strategy.metadata
        raise AssertionError(f"member {self.member_id} does not support the protocol {protocol_name} of its generation")

    def vote(self, candidates: frozenset[str]) -> str:
        """Returns the candidate that the member prefers."""
        return next(strategy.name for strategy in self.strategies if strategy.name in candidates)

    @property
    def is_static(self) -> bool:
        return self.instance_id is not None

    @property
    def awaits_response(self) -> bool:
        """True if a JoinGroup or SyncGroup waits for its response. The member need not send heartbeats meanwhile."""
        return not self.is_new and (self.join_ticket is not None or self.sync_ticket is not None)


class GroupRoster:
    __slots__ = ("_members", "_protocol_counts", "_static_members", "awaiting_join", "leader", "pending")

    def __init__(self) -> None:
        self.leader: str | None = None
        self.pending: set[str] = set()
        """IDs returned with MEMBER_ID_REQUIRED to clients that have not joined with them yet."""
        self._members: dict[str, GroupMember] = {}
        self._static_members: dict[str, str] = {}
        self._protocol_counts: Counter[str] = Counter()
        self.awaiting_join = 0

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[GroupMember]:
        return iter(tuple(self._members.values()))

    def __contains__(self, member_id: str) -> bool:
        return member_id in self._members

    def get(self, member_id: str) -> GroupMember | None:
        return self._members.get(member_id)

    def __getitem__(self, member_id: str) -> GroupMember:
        return self._members[member_id]

    def static_id(self, instance_id: str) -> str | None:
        """Returns the member ID that currently holds this `group.instance.id`."""
        return self._static_members.get(instance_id)

    def require(self, member_id: str, instance_id: str | None, group_id: str) -> GroupMember:
        """Returns a member of the group.

        Raises `ApiError`: UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if another process now holds the instance ID.
        """
        if instance_id is not None:
            current = self._static_members.get(instance_id)
            if current is None:
                raise ApiError(
                    ErrorCode.UNKNOWN_MEMBER_ID, f"group {group_id} has no static member {instance_id}: join again"
                )
            if current != member_id:
                raise ApiError(
                    ErrorCode.FENCED_INSTANCE_ID,
                    f"static member {instance_id} of group {group_id} is now {current}, not {member_id}:"
                    " check that no two clients use the same group.instance.id",
                )
        member = self._members.get(member_id)
        if member is None:
            raise ApiError(ErrorCode.UNKNOWN_MEMBER_ID, f"group {group_id} has no member {member_id}: join again")
        return member

    @property
    def all_joined(self) -> bool:
        return self.awaiting_join == len(self._members) and not self.pending

    @property
    def rebalance_timeout_ms(self) -> int:
        """Returns the longest rebalance timeout of all members."""
        return max((member.rebalance_timeout_ms for member in self._members.values()), default=0)

    def add(self, member: GroupMember) -> None:
        assert member.member_id not in self._members, f"{member.member_id} is a member already"
        if member.instance_id is not None:
            assert member.instance_id not in self._static_members, f"instance {member.instance_id} is a member already"
            self._static_members[member.instance_id] = member.member_id
        if self.leader is None:
            self.leader = member.member_id
        self._members[member.member_id] = member
        self._protocol_counts.update(strategy.name for strategy in member.strategies)
        if member.join_ticket is not None:
            self.awaiting_join += 1
        self.pending.discard(member.member_id)

    def remove(self, member_id: str) -> None:
        """Removes a member that has no pending requests. If it was the leader, the oldest member succeeds it."""
        self.pending.discard(member_id)
        member = self._members.pop(member_id, None)
        if member is None:
            return
        assert member.join_ticket is None and member.sync_ticket is None, f"{member_id} leaves with a request open"
        self._protocol_counts.subtract(strategy.name for strategy in member.strategies)
        if member.instance_id is not None:
            del self._static_members[member.instance_id]
        if self.leader == member_id:
            self.leader = next(iter(self._members), None)

    def rename(self, old_id: str, new_id: str) -> GroupMember:
        """Gives a returning static member its new ID. It keeps its place, assignment and leadership."""
        member = self._members.pop(old_id)
        assert member.instance_id is not None, f"{old_id} is not a static member"
        assert member.join_ticket is None and member.sync_ticket is None, f"{old_id} is replaced with a request open"
        member.member_id = new_id
        self._members[new_id] = member
        self._static_members[member.instance_id] = new_id
        if self.leader == old_id:
            self.leader = new_id
        return member

    def update(self, member: GroupMember, request: JoinRequest) -> None:
        self.set_strategies(member, request.strategies)
        member.rebalance_timeout_ms = request.rebalance_timeout_ms
        member.session_timeout_ms = request.session_timeout_ms

    def set_strategies(self, member: GroupMember, strategies: tuple[Strategy, ...]) -> None:
        self._protocol_counts.subtract(strategy.name for strategy in member.strategies)
        member.strategies = strategies
        self._protocol_counts.update(strategy.name for strategy in strategies)

    def park_join(self, member: GroupMember, ticket: Ticket) -> None:
        assert member.join_ticket is None, f"{member.member_id} has a JoinGroup open already"
        member.join_ticket = ticket
        self.awaiting_join += 1

    def take_join(self, member: GroupMember) -> Ticket | None:
        ticket = member.join_ticket
        if ticket is not None:
            member.join_ticket = None
            self.awaiting_join -= 1
        return ticket

    def elect_joined_leader(self) -> bool:
        """Keeps the leader if it rejoined, else takes the first member that did. Returns False if none rejoined."""
        if self.leader is None:
            return False
        if self._members[self.leader].join_ticket is not None:
            return True
        for member in self._members.values():
            if member.join_ticket is not None:
                self.leader = member.member_id
                return True
        return False

    def supported_by_all(self, names: Iterable[str]) -> bool:
        """Returns True if at least one of `names` is supported by every member."""
        return any(self._protocol_counts[name] == len(self._members) for name in names)

    def elect_protocol(self) -> str:
        """Selects the common protocol that most members prefer. A tie goes to the one that got the first vote."""
        candidates = frozenset(name for name, count in self._protocol_counts.items() if count == len(self._members))
        assert candidates, "the members have no protocol in common"
        votes = Counter(member.vote(candidates) for member in self._members.values())
        return max(votes, key=votes.__getitem__)


@dataclass(frozen=True, slots=True)
class Generation:
    number: int
    protocol_type: str | None
    protocol_name: str | None
    since_ms: int


def stored_group(generation: Generation, roster: GroupRoster, assignments: Mapping[str, bytes]) -> StoredGroup:
    name = generation.protocol_name
    return StoredGroup(
        protocol_type=generation.protocol_type or "",
        generation=generation.number,
        protocol_name=name,
        leader=roster.leader,
        since_ms=generation.since_ms,
        members=tuple(
            StoredMember(
                member_id=member.member_id,
                instance_id=member.instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                rebalance_timeout_ms=member.rebalance_timeout_ms,
                session_timeout_ms=member.session_timeout_ms,
                subscription=member.metadata(name) if name is not None else b"",
                assignment=assignments.get(member.member_id, b""),
            )
            for member in roster
        ),
    )


def restored_roster(stored: StoredGroup) -> GroupRoster:
    """Restores the members with one strategy each, because the log keeps only the elected protocol."""
    roster = GroupRoster()
    for member in stored.members:
        roster.add(
            GroupMember(
                member_id=member.member_id,
                instance_id=member.instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                rebalance_timeout_ms=member.rebalance_timeout_ms,
                session_timeout_ms=member.session_timeout_ms,
                strategies=(Strategy(stored.protocol_name or "", member.subscription),),
                assignment=member.assignment,
            )
        )
    if stored.leader is not None and stored.leader in roster:
        roster.leader = stored.leader
    return roster


def joined_members(roster: GroupRoster, protocol_name: str) -> tuple[JoinedMember, ...]:
    return tuple(
        JoinedMember(member.member_id, member.instance_id, member.metadata(protocol_name)) for member in roster
    )


def subscribed_topics(roster: GroupRoster, generation: Generation) -> frozenset[str] | None:
    """Returns the members' topics, or None if they are not consumers or their metadata cannot be parsed."""
    if generation.protocol_type != CONSUMER_PROTOCOL_TYPE:
        return None
    if not len(roster):
        return _NO_TOPICS
    if generation.protocol_name is None:
        return None
    topics: set[str] = set()
    for member in roster:
        member_topics = topics_of(member.metadata(generation.protocol_name))
        if member_topics is None:
            return None
        topics |= member_topics
    return frozenset(topics)
