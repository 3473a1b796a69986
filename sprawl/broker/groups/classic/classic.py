"""A classic consumer group, in which one member computes the assignment (KIP-134, 345, 394, 814).

Its inputs are the members' requests (`join`, `sync`, `heartbeat`, `leave`, `check_commit`), time (`tick`), the results
of log writes (`written`), and the loss of coordination (`end`). Its output is `Decisions`: responses to tickets, and
records to write. It has no clock, randomness or I/O, so callers pass `now` and new member IDs, and the asyncio shell
sets one timer for `wake_at_ms`.

This module validates requests against the group's state. `rebalance.py` makes the state transitions, and
`static_members.py` handles static members that rejoin.

These invariants are asserted or tested: every ticket gets exactly one response; the leader is a member; the members of
a generation share a protocol; an assignment is sent only after it is in the log; and states follow `TRANSITIONS`.
"""

from __future__ import annotations

import logging
from math import inf
from typing import ClassVar, Final

from sprawl.base.contract.diagnosis import counted
from sprawl.broker.groups.classic.rebalance import (
    CAN_REBALANCE,
    Assigned,
    BecameEmpty,
    GroupOutbox,
    GroupRebalance,
    GroupState,
    Replaced,
    named,
)
from sprawl.broker.groups.classic.roster import GroupMember, GroupRoster, restored_roster, subscribed_topics
from sprawl.broker.groups.classic.static_members import StaticMembers
from sprawl.broker.groups.deadlines import DeadlineKind, Deadlines, session_of
from sprawl.broker.groups.rebalance_history import RebalanceHistory
from sprawl.broker.groups.requests import (
    NO_MEMBER,
    Decisions,
    GroupLimits,
    Instant,
    JoinRequest,
    JoinResult,
    LeaveResult,
    LeavingMember,
    MemberLeaveResult,
    StoredGroup,
    Strategy,
    SyncRequest,
    SyncResult,
    Ticket,
    WriteId,
)
from sprawl_protocol.errors import ApiError, ErrorCode

log: Final = logging.getLogger(__name__)


class ClassicGroup:
    group_type: ClassVar = "classic"
    """The type in ListGroups."""

    __slots__ = ("_limits", "_rebalance")

    def __init__(self, group_id: str, limits: GroupLimits, now: Instant, roster: GroupRoster | None = None) -> None:
        self._limits = limits
        self._rebalance = GroupRebalance(group_id, limits, now, roster)

    @property
    def _static_members(self) -> StaticMembers:
        return StaticMembers(self._rebalance)

    @property
    def _roster(self) -> GroupRoster:
        return self._rebalance.roster

    @property
    def _deadlines(self) -> Deadlines:
        return self._rebalance.deadlines

    @property
    def _outbox(self) -> GroupOutbox:
        return self._rebalance.outbox

    def continue_after(self, epoch: int) -> None:
        """Skips the epochs of the empty group that this one replaces, so that no late commit becomes valid again."""
        if self.state is GroupState.EMPTY:
            self._rebalance.generation = max(self.generation, epoch)

    def shrink(self) -> None:
        """Frees the memory that only members need, if the group is empty and has nothing pending."""
        workspace = self._rebalance.workspace
        if workspace is not None and workspace.is_unused:
            self._rebalance.workspace = None

    @classmethod
    def restore(
        cls,
        group_id: str,
        limits: GroupLimits,
        stored: StoredGroup,
        now: Instant,
        history: RebalanceHistory | None = None,
        roster: GroupRoster | None = None,
    ) -> ClassicGroup:
        """Restores a group from its last record in the log.

        Each member gets a full session timeout to send a heartbeat. A given `roster` supplies member details that the
        log lacks.
        """
        group = cls(group_id, limits, now, roster or restored_roster(stored))
        rebalance = group._rebalance
        rebalance.rebalance_history = history or rebalance.rebalance_history
        rebalance.rebalance_history.logged(stored)
        rebalance.stored = stored
        rebalance.generation = stored.generation
        rebalance.protocol_type = stored.protocol_type or None
        rebalance.protocol_name = (stored.protocol_name or "") if stored.members else None
        rebalance.since_ms = stored.since_ms
        rebalance.state = GroupState.STABLE if stored.members else GroupState.EMPTY
        for member in group._roster:
            rebalance.expect_heartbeat(member, now)
        rebalance.subscribed_topics = subscribed_topics(group._roster, rebalance.current)
        return group

    # Read access

    @property
    def group_id(self) -> str:
        return self._rebalance.group_id

    @property
    def state(self) -> GroupState:
        return self._rebalance.state

    @property
    def status(self) -> str:
        return self.state

    @property
    def is_empty(self) -> bool:
        return self._rebalance.state is GroupState.EMPTY

    @property
    def generation(self) -> int:
        return self._rebalance.generation

    @property
    def protocol_type(self) -> str | None:
        return self._rebalance.protocol_type

    @property
    def protocol_name(self) -> str | None:
        return self._rebalance.protocol_name

    @property
    def since_ms(self) -> int:
        """Wall-clock time at which the group entered its state."""
        return self._rebalance.since_ms

    @property
    def subscribed_topics(self) -> frozenset[str] | None:
        return self._rebalance.subscribed_topics

    @property
    def stored(self) -> StoredGroup | None:
        """The group's last record in the log, from which another coordinator would restore it."""
        return self._rebalance.stored

    @property
    def rebalance_history(self) -> RebalanceHistory:
        return self._rebalance.rebalance_history

    @property
    def is_consumer_group(self) -> bool:
        return self._rebalance.is_consumer_group

    @property
    def wake_at_ms(self) -> float:
        """Monotonic time before which `tick` has nothing to do; infinity if no deadline is set."""
        workspace = self._rebalance.workspace
        return inf if workspace is None else workspace.deadlines.wake_at

    @property
    def deadlines(self) -> Deadlines:
        return self._deadlines

    @property
    def members(self) -> tuple[GroupMember, ...]:
        return () if self._rebalance.workspace is None else tuple(self._roster)

    @property
    def leader(self) -> str | None:
        return None if self._rebalance.workspace is None else self._roster.leader

    @property
    def pending_members(self) -> frozenset[str]:
        return frozenset(() if self._rebalance.workspace is None else self._roster.pending)

    @property
    def is_blank(self) -> bool:
        """True if the group can be dropped, because it is empty, not in the log, and has nothing pending."""
        workspace = self._rebalance.workspace
        has_work = workspace is not None and (bool(workspace.roster.pending) or any(workspace.outbox.pending_writes()))
        return self.state is GroupState.EMPTY and self.stored is None and not has_work

    def awaits_sync(self, member_id: str) -> bool:
        """Returns True if the member has not asked for its assignment of this generation."""
        return member_id in self._rebalance.pending_sync

    def tombstone_written(self) -> None:
        """Marks the group as having no record in the log."""
        self._rebalance.stored = None

    def is_subscribed_to(self, topic: str) -> bool:
        """Returns True if a member subscribes to the topic, or if the subscriptions cannot be parsed."""
        if self.subscribed_topics is None:
            return self.is_consumer_group
        return topic in self.subscribed_topics

    # JoinGroup

    def join(self, ticket: Ticket, request: JoinRequest, now: Instant) -> Decisions:
        try:
            self._admit(request, now)
            if request.member_id == NO_MEMBER:
                self._join_new(ticket, request, now)
            elif request.member_id in self._roster.pending and request.instance_id is None:
                self._add(ticket, request.member_id, request, now)
            else:
                self._rejoin(ticket, request, now)
        except ApiError as error:
            member_id = NO_MEMBER if error.code is ErrorCode.GROUP_MAX_SIZE_REACHED else request.member_id
            self._outbox.answer(ticket, JoinResult(error.code, error.message, member_id))
        return self._outbox.take()

    def _admit(self, request: JoinRequest, now: Instant) -> None:
        self._check_not_dead()
        if not self._has_room_for(request.member_id):
            self._rebalance.drop(request.member_id)
            self._rebalance.maybe_complete_join(now)
            raise ApiError(
                ErrorCode.GROUP_MAX_SIZE_REACHED,
                f"group {self.group_id} is full: group.max.size is {self._limits.max_size}",
            )
        if not self._supports(request.protocol_type, request.strategies):
            raise ApiError(
                ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
                f"group {self.group_id} has protocol type {self.protocol_type!r}, and supports none of the assignors "
                f"{[strategy.name for strategy in request.strategies]} of type {request.protocol_type!r}",
            )

    def _has_room_for(self, member_id: str) -> bool:
        if self.state is GroupState.EMPTY:
            return True
        member = self._roster.get(member_id)
        if self.state is GroupState.PREPARING_REBALANCE:
            # A lowered limit may leave the group too large: the members that joined last are rejected.
            has_joined = member is not None and member.join_ticket is not None
            return has_joined or self._roster.awaiting_join < self._limits.max_size
        return member is not None or len(self._roster) < self._limits.max_size

    def _supports(self, protocol_type: str, strategies: tuple[Strategy, ...]) -> bool:
        if self.state is GroupState.EMPTY:
            return bool(protocol_type) and bool(strategies)
        names = (strategy.name for strategy in strategies)
        return self.protocol_type == protocol_type and self._roster.supported_by_all(names)

    def _join_new(self, ticket: Ticket, request: JoinRequest, now: Instant) -> None:
        replaced = self._roster.static_id(request.instance_id) if request.instance_id is not None else None
        if replaced is not None:
            self._static_members.replace_static(ticket, replaced, request, now)
        elif request.instance_id is None and request.requires_known_member_id:
            self._roster.pending.add(request.fresh_id)
            self._deadlines.set(session_of(request.fresh_id), now.monotonic_ms + request.session_timeout_ms)
            message = "rejoin with the member ID from this response"
            self._outbox.answer(ticket, JoinResult(ErrorCode.MEMBER_ID_REQUIRED, message, request.fresh_id))
        else:
            self._add(ticket, request.fresh_id, request, now)

    def _rejoin(self, ticket: Ticket, request: JoinRequest, now: Instant) -> None:
        member = self._roster.require(request.member_id, request.instance_id, self.group_id)
        unchanged = member.strategies == request.strategies
        missed_response = unchanged and self.state is GroupState.COMPLETING_REBALANCE
        is_unchanged_follower = (
            unchanged and self.state is GroupState.STABLE and member.member_id != self._roster.leader
        )
        if missed_response or is_unchanged_follower:
            self._outbox.answer(ticket, self._rebalance.joined(member))
        else:
            # A leader joins again to get a new assignment, perhaps because topics have more partitions now.
            self._roster.update(member, request)
            self._static_members.park_join(ticket, member)
            self._rebalance.begin_or_complete(
                f"{member.member_id} joined again ({request.reason or 'no reason given'})", now
            )

    def _add(self, ticket: Ticket, member_id: str, request: JoinRequest, now: Instant) -> None:
        if self.state is GroupState.PREPARING_REBALANCE and self._rebalance.previous_state is GroupState.EMPTY:
            self._rebalance.has_new_members = True
        if not len(self._roster):
            self._rebalance.protocol_type = request.protocol_type
        self._roster.add(
            GroupMember(
                member_id=member_id,
                instance_id=request.instance_id,
                client_id=request.client_id,
                client_host=request.client_host,
                rebalance_timeout_ms=request.rebalance_timeout_ms,
                session_timeout_ms=request.session_timeout_ms,
                strategies=request.strategies,
                is_new=True,
                join_ticket=ticket,
            )
        )
        self._deadlines.set(session_of(member_id), now.monotonic_ms + self._limits.new_member_join_timeout_ms)
        self._rebalance.begin_or_complete(f"{member_id} joined ({request.reason or 'no reason given'})", now)

    # SyncGroup, Heartbeat, OffsetCommit

    def sync(self, ticket: Ticket, request: SyncRequest, now: Instant) -> Decisions:
        try:
            member = self._validate_member(request.member_id, request.instance_id, request.generation)
            if member.former_epoch is None:  # a consumer group names a protocol for each member
                self._check_protocol(request.protocol_type, self.protocol_type)
                self._check_protocol(request.protocol_name, self.protocol_name)
            self._check_not_rebalancing()
            self._rebalance.pending_sync.discard(member.member_id)
            if self.state is GroupState.STABLE:
                self._outbox.answer(ticket, self._rebalance.synced(member))
            else:
                self._rebalance.await_assignment(ticket, member, request.assignments)
        except ApiError as error:
            self._outbox.answer(ticket, SyncResult(error.code, error.message))
        return self._outbox.take()

    def _check_protocol(self, requested: str | None, expected: str | None) -> None:
        if requested is not None and expected is not None and requested != expected:
            raise ApiError(
                ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
                f"group {self.group_id} uses {expected!r} in generation {self.generation}, not {requested!r}",
            )

    def heartbeat(self, member_id: str, instance_id: str | None, generation: int, now: Instant) -> None:
        """Extends the member's session. Raises `ApiError`: REBALANCE_IN_PROGRESS asks the member to join again."""
        self._rebalance.expect_heartbeat(self._validate_member(member_id, instance_id, generation), now)
        self._check_not_rebalancing()

    def check_commit(
        self, member_id: str, instance_id: str | None, generation: int, now: Instant, *, transactional: bool = False
    ) -> None:
        """Checks that the member may commit offsets; a commit also counts as a heartbeat. Raises `ApiError`."""
        self._check_not_dead()
        if generation < 0 and self.state is GroupState.EMPTY:
            return  # a consumer that assigns its own partitions, or an administrator
        if generation >= 0 or member_id != NO_MEMBER or instance_id is not None:
            member = self._validate_member(member_id, instance_id, generation)
            if not transactional and self.state is not GroupState.COMPLETING_REBALANCE:
                self._rebalance.expect_heartbeat(member, now)
        elif not transactional:
            raise ApiError(
                ErrorCode.UNKNOWN_MEMBER_ID,
                f"group {self.group_id} has members ({self.state}): commit with a member ID and its generation",
            )
        if not transactional and self.state is GroupState.COMPLETING_REBALANCE:
            raise self._rebalance_error()

    def check_offset_deletion(self) -> None:
        """Checks that the group's offsets can be deleted.

        Raises `ApiError` while the group has members of a protocol type whose subscriptions cannot be read.
        """
        self._check_not_dead()
        if self.state is not GroupState.EMPTY and not self.is_consumer_group:
            raise ApiError(
                ErrorCode.NON_EMPTY_GROUP,
                f"group {self.group_id} has members of protocol type {self.protocol_type!r}, whose topics are unknown:"
                " stop the members first",
            )

    # LeaveGroup and expired sessions

    def leave(self, ticket: Ticket, leaving: tuple[LeavingMember, ...], now: Instant) -> Decisions:
        try:
            self._check_not_dead()
        except ApiError as error:
            self._outbox.answer(ticket, LeaveResult(error.code, error.message))
            return self._outbox.take()
        results = tuple(self._leave_one(member) for member in leaving)
        removed = [result.member_id or str(result.instance_id) for result in results if result.error is ErrorCode.NONE]
        if removed and self.state in (GroupState.STABLE, GroupState.COMPLETING_REBALANCE):
            self._rebalance.begin(f"{named(removed)} left", now)
        elif removed:
            self._rebalance.maybe_complete_join(now)
        answer = LeaveResult(members=results)
        purpose = next(self._outbox.unsubmitted_writes(), None)
        if purpose is None:
            self._outbox.answer(ticket, answer)
        else:
            assert isinstance(purpose, BecameEmpty), "members leaving can only make a group empty"
            purpose.leave = (ticket, answer)
        return self._outbox.take()

    def _leave_one(self, leaving: LeavingMember) -> MemberLeaveResult:
        member_id = leaving.member_id
        try:
            if member_id == NO_MEMBER:
                static_id = self._roster.static_id(leaving.instance_id) if leaving.instance_id is not None else None
                if static_id is None:
                    message = f"group {self.group_id} has no static member {leaving.instance_id}"
                    raise ApiError(ErrorCode.UNKNOWN_MEMBER_ID, message)
                member_id = static_id
            elif member_id not in self._roster.pending:
                self._roster.require(member_id, leaving.instance_id, self.group_id)
        except ApiError as error:
            return MemberLeaveResult(leaving.member_id, leaving.instance_id, error.code, error.message)
        log.info("group %s: member %s left (%s)", self.group_id, member_id, leaving.reason or "no reason given")
        self._rebalance.drop(member_id)
        return MemberLeaveResult(leaving.member_id, leaving.instance_id)

    def _expire_session(self, member_id: str, now: Instant) -> None:
        member = self._roster.get(member_id)
        if member is not None and member.awaits_response:
            return  # its session starts again with the response
        log.info("group %s: session of member %s expired, member removed", self.group_id, member_id)
        self._rebalance.drop(member_id)
        if self.state is GroupState.PREPARING_REBALANCE:
            if self._roster.all_joined:
                self._rebalance.complete_join(now)
        elif member is not None and self.state in CAN_REBALANCE:
            self._rebalance.begin(f"session of {member_id} expired", now)

    # Timers, log writes, end of the group

    def tick(self, now: Instant) -> Decisions:
        while (alarm := self._deadlines.take_due(now.monotonic_ms)) is not None:
            match alarm.due:
                case DeadlineKind.JOIN_PHASE:
                    self._rebalance.on_join_timeout(now)
                case DeadlineKind.SYNC_PHASE:
                    self._rebalance.on_sync_timeout(now)
                case DeadlineKind.SESSION:
                    self._expire_session(alarm.member_id, now)
        return self._outbox.take()

    def written(self, write_id: WriteId, error: ErrorCode | None, now: Instant) -> Decisions:
        """Handles the result of a log write; `error` is None if the record is in the log, else the code for clients."""
        reported = self._outbox.reported(write_id)
        if reported is None:
            assert self.state is GroupState.DEAD, f"write {write_id} of group {self.group_id} was reported twice"
            return self._outbox.take()
        purpose, stored = reported
        if error is None:
            self._rebalance.stored = stored
        match purpose:
            case Assigned():
                self._rebalance.assignment_was_written(purpose, error, now)
            case Replaced():
                self._static_members.replacement_was_written(purpose, error, now)
            case BecameEmpty(leave=(ticket, answer)):
                if error is not None:
                    answer = LeaveResult(error, "the members left, but the log write failed")
                self._outbox.answer(ticket, answer)
        return self._outbox.take()

    def end(self, error: ErrorCode, message: str, now: Instant) -> Decisions:
        """Ends the group on this node (deleted, or moved to another coordinator) and answers all waiting requests."""
        for member in self._roster:
            self._rebalance.answer_join(member, JoinResult(error, message, member.member_id))
            self._rebalance.answer_sync(member, SyncResult(error, message))
        for purpose in self._outbox.pending_writes():
            if isinstance(purpose, BecameEmpty) and purpose.leave is not None:
                self._outbox.answer(purpose.leave[0], LeaveResult(error, message))
        self._outbox.clear_writes()
        self._deadlines.clear()
        if self.state is not GroupState.DEAD:
            self._rebalance.move_to(GroupState.DEAD, now)
        return self._outbox.take()

    def rebalance_if_needed(self, now: Instant) -> Decisions:
        """Rebalances a restored group that exceeds `group.max.size`, so that members can commit before some are
        rejected.

        Also rebalances a group whose assignment was made for a consumer group.
        """
        if self.state in CAN_REBALANCE and len(self._roster):
            if len(self._roster) > self._limits.max_size:
                reason = f"{counted(len(self._roster), 'member')}, but group.max.size is {self._limits.max_size}"
                self._rebalance.begin(reason, now)
            elif self.stored is not None and self.stored.leader is None:
                self._rebalance.begin("the last member with group.protocol=consumer left", now)
        return self._outbox.take()

    def rebalance(self, reason: str, now: Instant) -> Decisions:
        """Asks all members to join again, unless they are doing so."""
        if self.state in CAN_REBALANCE and len(self._roster):
            self._rebalance.begin(reason, now)
        return self._outbox.take()

    # Checks shared by the requests

    def _validate_member(self, member_id: str, instance_id: str | None, generation: int) -> GroupMember:
        self._check_not_dead()
        member = self._roster.require(member_id, instance_id, self.group_id)
        expected = self.generation if member.former_epoch is None else member.former_epoch
        if generation != expected:
            raise ApiError(
                ErrorCode.ILLEGAL_GENERATION,
                f"group {self.group_id} is at generation {expected}, not {generation}: join again",
            )
        return member

    def _check_not_dead(self) -> None:
        if self.state is GroupState.DEAD:
            raise ApiError(
                ErrorCode.COORDINATOR_NOT_AVAILABLE,
                f"group {self.group_id} was deleted or moved to another broker: find its coordinator again",
            )

    def _check_not_rebalancing(self) -> None:
        if self.state is GroupState.PREPARING_REBALANCE:
            raise self._rebalance_error()

    def _rebalance_error(self) -> ApiError:
        return ApiError(ErrorCode.REBALANCE_IN_PROGRESS, f"group {self.group_id} is rebalancing: join again")
