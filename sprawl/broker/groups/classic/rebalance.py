"""Rebalances a classic group: the join phase, the sync phase, the assignment.

A change of membership starts a rebalance (PreparingRebalance). Every member must then send JoinGroup again, and these
requests wait. The join phase ends when all members have joined or the longest rebalance timeout has passed. The group
drops members that did not join, elects a protocol and answers all JoinGroups (CompletingRebalance). Only the leader
gets the list of members. It sends the assignment with its SyncGroup, while the SyncGroups of the others wait. The group
writes the assignment to the log first, then sends it to the members (Stable).

`ClassicGroup` (classic.py) decides when to rebalance; this file makes every change of state. It has no clock,
randomness or I/O.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from sprawl.broker.groups.classic.roster import (
    Generation,
    GroupMember,
    GroupRoster,
    joined_members,
    stored_group,
    subscribed_topics,
)
from sprawl.broker.groups.deadlines import JOIN_PHASE, SYNC_PHASE, Deadlines, session_of
from sprawl.broker.groups.rebalance_history import RebalanceHistory
from sprawl.broker.groups.requests import (
    NO_MEMBER,
    Decisions,
    GroupLimits,
    GroupResult,
    GroupWrite,
    Instant,
    JoinResult,
    LeaveResult,
    StoredGroup,
    Strategy,
    SyncResult,
    Ticket,
    WriteId,
)
from sprawl.broker.groups.subscription import CONSUMER_PROTOCOL_TYPE
from sprawl_protocol.errors import ErrorCode

log: Final = logging.getLogger(__name__)


def named(names: Sequence[str], maximum: int = 10) -> str:
    """Lists the first names in a message, because thousands of members may leave together."""
    more = len(names) - maximum
    return ", ".join(names[:maximum]) + (f" and {more} more" if more > 0 else "")


class GroupWorkspace:
    """The state that a group needs only while it has members, deadlines or pending writes. It takes 2 KB."""

    __slots__ = ("deadlines", "outbox", "pending_sync", "roster")

    def __init__(self, roster: GroupRoster) -> None:
        self.roster: Final = roster
        self.pending_sync: set[str] = set()
        self.deadlines: Final = Deadlines()
        self.outbox: Final = GroupOutbox()

    @property
    def is_unused(self) -> bool:
        return not (len(self.roster) or self.roster.pending or len(self.deadlines) or any(self.outbox.pending_writes()))


class GroupRebalance:
    def __init__(self, group_id: str, limits: GroupLimits, now: Instant, roster: GroupRoster | None) -> None:
        self.group_id: Final = group_id
        self.state = GroupState.EMPTY
        self.generation = 0
        self.protocol_type: str | None = None
        self.protocol_name: str | None = None
        self.since_ms = now.wall_ms
        self.subscribed_topics: frozenset[str] | None = None
        self.stored: StoredGroup | None = None
        """The group's last record in the log, from which another coordinator would restore it."""
        self.rebalance_history = RebalanceHistory()
        self._limits = limits
        self.workspace = GroupWorkspace(roster) if roster else None
        """None while the group is empty and idle. The properties below create it on demand."""
        self.previous_state = GroupState.DEAD
        self.has_new_members = False
        self._initial_delay_ms = 0
        self._initial_remaining_ms = 0

    @property
    def roster(self) -> GroupRoster:
        return (self.workspace or self._new_workspace()).roster

    @property
    def pending_sync(self) -> set[str]:
        return (self.workspace or self._new_workspace()).pending_sync

    @property
    def deadlines(self) -> Deadlines:
        return (self.workspace or self._new_workspace()).deadlines

    @property
    def outbox(self) -> GroupOutbox:
        return (self.workspace or self._new_workspace()).outbox

    def _new_workspace(self) -> GroupWorkspace:
        self.workspace = GroupWorkspace(GroupRoster())
        return self.workspace

    @property
    def is_consumer_group(self) -> bool:
        return self.protocol_type == CONSUMER_PROTOCOL_TYPE

    # The join phase

    def begin_or_complete(self, reason: str, now: Instant) -> None:
        if self.state in CAN_REBALANCE:
            self.begin(reason, now)
        else:
            self.maybe_complete_join(now)

    def begin(self, reason: str, now: Instant) -> None:
        log.info("group %s: rebalancing after generation %d: %s", self.group_id, self.generation, reason)
        if self.state is GroupState.COMPLETING_REBALANCE:
            self._withdraw_assignment(ErrorCode.REBALANCE_IN_PROGRESS, f"another rebalance began: {reason}", now)
        self.rebalance_history.begins(self.generation + 1, reason, now)
        self.deadlines.cancel(SYNC_PHASE)
        initial = self.state is GroupState.EMPTY
        self.move_to(GroupState.PREPARING_REBALANCE, now)
        if initial:
            # Wait for more members: a starting group would otherwise rebalance for each of them.
            delay = self._limits.initial_rebalance_delay_ms
            self.has_new_members = False
            self._initial_delay_ms = delay
            self._initial_remaining_ms = max(self.roster.rebalance_timeout_ms - delay, 0)
            self.deadlines.set(JOIN_PHASE, now.monotonic_ms + delay)
        elif self.roster.all_joined:
            self.complete_join(now)
        else:
            self.deadlines.set(JOIN_PHASE, now.monotonic_ms + self.roster.rebalance_timeout_ms)

    def on_join_timeout(self, now: Instant) -> None:
        if self.previous_state is GroupState.EMPTY and self.has_new_members and self._initial_remaining_ms > 0:
            elapsed = self._initial_delay_ms
            self.has_new_members = False
            self._initial_delay_ms = min(self._limits.initial_rebalance_delay_ms, self._initial_remaining_ms)
            self._initial_remaining_ms = max(self._initial_remaining_ms - elapsed, 0)
            self.deadlines.set(JOIN_PHASE, now.monotonic_ms + self._initial_delay_ms)
        else:
            self.complete_join(now)

    def maybe_complete_join(self, now: Instant) -> None:
        """Ends the join phase if all members joined. The first rebalance of a group always waits for its full delay."""
        if (
            self.state is GroupState.PREPARING_REBALANCE
            and self.previous_state is not GroupState.EMPTY
            and self.roster.all_joined
        ):
            self.complete_join(now)

    def complete_join(self, now: Instant) -> None:
        self.deadlines.cancel(JOIN_PHASE)
        for member in self.roster:
            if member.join_ticket is None and not member.is_static:
                log.info("group %s: member %s did not rejoin in time, removed", self.group_id, member.member_id)
                self.drop(member.member_id)
        if not self.roster.elect_joined_leader() and len(self.roster):
            # Only static members remain and none has returned: wait until one does or their sessions expire.
            self.deadlines.set(JOIN_PHASE, now.monotonic_ms + self.roster.rebalance_timeout_ms)
            return
        self.generation += 1
        self.rebalance_history.formed(self.generation, self.roster)
        if len(self.roster):
            self._begin_generation(now)
        else:
            self._become_empty(now)

    def _become_empty(self, now: Instant) -> None:
        self.protocol_name = None
        self.move_to(GroupState.EMPTY, now)
        self.rebalance_history.done(now)
        self.subscribed_topics = subscribed_topics(self.roster, self.current)
        self.outbox.write(BecameEmpty(), stored_group(self.current, self.roster, {}))

    def _begin_generation(self, now: Instant) -> None:
        self.protocol_name = self.roster.elect_protocol()
        self.move_to(GroupState.COMPLETING_REBALANCE, now)
        self.subscribed_topics = subscribed_topics(self.roster, self.current)
        log.info(
            "group %s: generation %d formed with %d members, protocol %s, leader %s",
            self.group_id,
            self.generation,
            len(self.roster),
            self.protocol_name,
            self.roster.leader,
        )
        for member in self.roster:
            self.answer_join(member, self.joined(member))
            self.expect_heartbeat(member, now)
            member.is_new, member.former_epoch = False, None
        self.pending_sync.clear()
        self.pending_sync.update(member.member_id for member in self.roster)
        self.deadlines.set(SYNC_PHASE, now.monotonic_ms + self.roster.rebalance_timeout_ms)

    def joined(self, member: GroupMember) -> JoinResult:
        assert self.protocol_name is not None, "a group without a generation has no joined members"
        is_leader = member.member_id == self.roster.leader
        return JoinResult(
            member_id=member.member_id,
            generation=self.generation,
            protocol_type=self.protocol_type,
            protocol_name=self.protocol_name,
            leader=self.roster.leader or NO_MEMBER,
            members=joined_members(self.roster, self.protocol_name) if is_leader else (),
        )

    # The sync phase

    def await_assignment(self, ticket: Ticket, member: GroupMember, proposed: tuple[tuple[str, bytes], ...]) -> None:
        """Holds a SyncGroup until the assignment is written. The leader's request starts that write."""
        self.answer_sync(member, SyncResult(ErrorCode.REBALANCE_IN_PROGRESS, "replaced by a later SyncGroup"))
        member.sync_ticket = ticket
        if member.member_id == self.roster.leader and not self._assignment_is_being_written():
            by_member = dict(proposed)
            assignments = {member.member_id: by_member.get(member.member_id, b"") for member in self.roster}
            self.outbox.write(
                Assigned(self.generation, member.member_id, assignments),
                stored_group(self.current, self.roster, assignments),
            )

    def synced(self, member: GroupMember) -> SyncResult:
        return SyncResult(
            protocol_type=self.protocol_type, protocol_name=self.protocol_name, assignment=member.assignment
        )

    def _assignment_is_being_written(self) -> bool:
        return any(
            isinstance(purpose, Assigned) and purpose.generation == self.generation
            for purpose in self.outbox.pending_writes()
        )

    def assignment_was_written(self, purpose: Assigned, error: ErrorCode | None, now: Instant) -> None:
        if self.state is not GroupState.COMPLETING_REBALANCE or self.generation != purpose.generation:
            return  # another rebalance has begun and answered all members
        if error is not None:
            reason = f"the assignment of leader {purpose.leader} could not be written ({error.name})"
            self._withdraw_assignment(error, reason, now)
            self.begin(reason, now)
            return
        self.move_to(GroupState.STABLE, now)
        self.rebalance_history.done(now)
        for member in self.roster:
            member.assignment = purpose.assignments.get(member.member_id, b"")
            if self.answer_sync(member, self.synced(member)):
                self.expect_heartbeat(member, now)

    def _withdraw_assignment(self, error: ErrorCode, message: str, now: Instant) -> None:
        for member in self.roster:
            member.assignment = b""
            if self.answer_sync(member, SyncResult(error, message)):
                self.expect_heartbeat(member, now)

    def on_sync_timeout(self, now: Instant) -> None:
        if self.state not in (GroupState.COMPLETING_REBALANCE, GroupState.STABLE) or not self.pending_sync:
            return
        unsynced = sorted(self.pending_sync)
        for member_id in unsynced:
            self.drop(member_id)
        self.begin(f"no SyncGroup from {named(unsynced)}", now)

    # Shared with `ClassicGroup` and `StaticMembers`

    @property
    def current(self) -> Generation:
        return Generation(self.generation, self.protocol_type, self.protocol_name, self.since_ms)

    def move_to(self, state: GroupState, now: Instant) -> None:
        assert state in TRANSITIONS[self.state], f"group {self.group_id}: {self.state} cannot change to {state}"
        self.previous_state, self.state, self.since_ms = self.state, state, now.wall_ms

    def answer_join(self, member: GroupMember, answer: JoinResult) -> None:
        ticket = self.roster.take_join(member)
        if ticket is not None:
            self.outbox.answer(ticket, answer)

    def answer_sync(self, member: GroupMember, answer: SyncResult) -> bool:
        if member.sync_ticket is None:
            return False
        self.outbox.answer(member.sync_ticket, answer)
        member.sync_ticket = None
        return True

    def expect_heartbeat(self, member: GroupMember, now: Instant) -> None:
        self.deadlines.set(session_of(member.member_id), now.monotonic_ms + member.session_timeout_ms)

    def drop(self, member_id: str) -> None:
        """Removes the member. Its waiting requests get UNKNOWN_MEMBER_ID, upon which a live member joins again."""
        member = self.roster.get(member_id)
        if member is not None:
            message = f"{member_id} is no longer a member of group {self.group_id}"
            self.answer_join(member, JoinResult(ErrorCode.UNKNOWN_MEMBER_ID, message))
            self.answer_sync(member, SyncResult(ErrorCode.UNKNOWN_MEMBER_ID, message))
        self.roster.remove(member_id)
        self.pending_sync.discard(member_id)
        self.deadlines.cancel(session_of(member_id))


class GroupState(StrEnum):
    """The states of a classic group, by their names in Kafka's ListGroups and DescribeGroups responses.

        Empty                no members; may still hold committed offsets
        PreparingRebalance   members are joining: JoinGroup requests wait for their answer
        CompletingRebalance  a generation exists; its leader must send the assignment: SyncGroup requests wait
        Stable               every member of the generation can get its assignment
        Dead                 deleted, or coordinated by another node; final

    docs/inside/groups.md draws `TRANSITIONS`; a test compares the two.
    """

    EMPTY = "Empty"
    PREPARING_REBALANCE = "PreparingRebalance"
    COMPLETING_REBALANCE = "CompletingRebalance"
    STABLE = "Stable"
    DEAD = "Dead"


TRANSITIONS: Final[Mapping[GroupState, frozenset[GroupState]]] = {
    GroupState.EMPTY: frozenset({GroupState.PREPARING_REBALANCE, GroupState.DEAD}),
    GroupState.PREPARING_REBALANCE: frozenset({GroupState.COMPLETING_REBALANCE, GroupState.EMPTY, GroupState.DEAD}),
    GroupState.COMPLETING_REBALANCE: frozenset({GroupState.STABLE, GroupState.PREPARING_REBALANCE, GroupState.DEAD}),
    GroupState.STABLE: frozenset({GroupState.PREPARING_REBALANCE, GroupState.DEAD}),
    GroupState.DEAD: frozenset(),
}
"""Maps each state to the states that may directly follow it."""

CAN_REBALANCE: Final = frozenset(
    state for state, following in TRANSITIONS.items() if GroupState.PREPARING_REBALANCE in following
)
"""States in which a change of membership starts a rebalance, instead of joining one that is in progress."""


@dataclass(slots=True)
class BecameEmpty:
    """The write of a group that has become empty. The last member's LeaveGroup waits for it."""

    leave: tuple[Ticket, LeaveResult] | None = None


@dataclass(frozen=True, slots=True)
class Assigned:
    generation: int
    leader: str
    assignments: dict[str, bytes]


@dataclass(frozen=True, slots=True)
class Replaced:
    """A static member returned to a stable group under a new ID. Keeps the former values in case the write fails."""

    generation: int
    old_id: str
    new_id: str
    strategies: tuple[Strategy, ...]
    rebalance_timeout_ms: int
    session_timeout_ms: int
    may_skip_assignment: bool


WritePurpose = BecameEmpty | Assigned | Replaced


class GroupOutbox:
    """Buffers a group's responses and log writes for the shell, and tracks the writes until they complete.

    `take` returns them as `Decisions`. `reported` returns the purpose of a write, so that the group can act on its
    result.
    """

    __slots__ = ("_answers", "_in_flight", "_last_id", "_unsubmitted")

    def __init__(self) -> None:
        self._answers: list[tuple[Ticket, GroupResult]] = []
        self._unsubmitted: list[GroupWrite] = []
        self._in_flight: dict[WriteId, tuple[WritePurpose, StoredGroup]] = {}
        self._last_id = 0

    def answer(self, ticket: Ticket, answer: GroupResult) -> None:
        self._answers.append((ticket, answer))

    def write(self, purpose: WritePurpose, stored: StoredGroup) -> None:
        self._last_id += 1
        write_id = WriteId(self._last_id)
        self._in_flight[write_id] = (purpose, stored)
        self._unsubmitted.append(GroupWrite(write_id, stored))

    def take(self) -> Decisions:
        decisions = Decisions(tuple(self._answers), tuple(self._unsubmitted))
        self._answers.clear()
        self._unsubmitted.clear()
        return decisions

    def reported(self, write_id: WriteId) -> tuple[WritePurpose, StoredGroup] | None:
        return self._in_flight.pop(write_id, None)

    def pending_writes(self) -> Iterator[WritePurpose]:
        return (purpose for purpose, _ in self._in_flight.values())

    def unsubmitted_writes(self) -> Iterator[WritePurpose]:
        return (self._in_flight[write.id][0] for write in self._unsubmitted)

    def clear_writes(self) -> None:
        self._in_flight.clear()
        self._unsubmitted.clear()
