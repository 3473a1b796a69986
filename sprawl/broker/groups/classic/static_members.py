"""Replaces a static member that restarted, without a rebalance where possible (KIP-345, KIP-814).

A member with a `group.instance.id` keeps its place and assignment over a restart. The restarted client gets a new
member ID, and the old ID is fenced. A stable group needs no rebalance for this. It only writes a record with the new
id, and answers the JoinGroup after that.
"""

from __future__ import annotations

from dataclasses import replace

from sprawl.broker.groups.classic.rebalance import GroupRebalance, GroupState, Replaced
from sprawl.broker.groups.classic.roster import GroupMember, stored_group
from sprawl.broker.groups.deadlines import session_of
from sprawl.broker.groups.requests import Instant, JoinRequest, JoinResult, Strategy, SyncResult, Ticket
from sprawl.broker.groups.subscription import topics_of
from sprawl_protocol.errors import ErrorCode


class StaticMembers:
    def __init__(self, rebalance: GroupRebalance) -> None:
        self._rebalance = rebalance
        self._roster = rebalance.roster
        self._outbox = rebalance.outbox

    def replace_static(self, ticket: Ticket, old_id: str, request: JoinRequest, now: Instant) -> None:
        """Gives the member's place to the restarted client, and fences the old member ID."""
        member = self._roster[old_id]
        fenced = f"{request.instance_id} of group {self._rebalance.group_id} joined again as {request.fresh_id}"
        self._rebalance.answer_join(member, JoinResult(ErrorCode.FENCED_INSTANCE_ID, fenced, old_id))
        self._rebalance.answer_sync(member, SyncResult(ErrorCode.FENCED_INSTANCE_ID, fenced))
        replacement = Replaced(
            generation=self._rebalance.generation,
            old_id=old_id,
            new_id=request.fresh_id,
            strategies=member.strategies,
            rebalance_timeout_ms=member.rebalance_timeout_ms,
            session_timeout_ms=member.session_timeout_ms,
            may_skip_assignment=request.may_skip_assignment,
        )
        self._rename(old_id, request.fresh_id)
        self._roster.update(member, request)
        member.client_id = request.client_id
        member.client_host = request.client_host
        member.is_new = False
        self._rebalance.expect_heartbeat(member, now)
        self.park_join(ticket, member)
        if self._rebalance.state is GroupState.STABLE and self._can_keep_assignment(replacement.strategies, member):
            assignments = {member.member_id: member.assignment for member in self._roster}
            self._outbox.write(replacement, stored_group(self._rebalance.current, self._roster, assignments))
        else:
            # In CompletingRebalance too: the leader may be computing an assignment for the old id.
            self._rebalance.begin_or_complete(
                f"static member {request.instance_id} returned as {request.fresh_id}", now
            )

    def _can_keep_assignment(self, previous: tuple[Strategy, ...], member: GroupMember) -> bool:
        """Returns True if the assignment can stay: same elected protocol, same topics.

        The rest of the metadata may differ (owned partitions, user data), because a restart must not cause a rebalance.
        """
        assert self._rebalance.protocol_name is not None, "a stable group has a protocol"
        if self._roster.elect_protocol() != self._rebalance.protocol_name:
            return False
        if not self._rebalance.is_consumer_group:
            return True
        before = next(
            (strategy.metadata for strategy in previous if strategy.name == self._rebalance.protocol_name), b""
        )
        return topics_of(before) == topics_of(member.metadata(self._rebalance.protocol_name))

    def replacement_was_written(self, purpose: Replaced, error: ErrorCode | None, now: Instant) -> None:
        member = self._roster.get(purpose.new_id)
        if (
            self._rebalance.state is not GroupState.STABLE
            or self._rebalance.generation != purpose.generation
            or member is None
        ):
            return  # a rebalance has begun and will answer the new member's JoinGroup
        if error is None:
            answer = self._rebalance.joined(member)
            if member.member_id == self._roster.leader:
                if purpose.may_skip_assignment:
                    answer = replace(answer, skip_assignment=True)
                else:
                    # Report the old ID as the leader, because the client would otherwise compute a new assignment.
                    answer = replace(answer, leader=purpose.old_id, members=())
            self._rebalance.answer_join(member, answer)
        else:
            message = f"the replacement of {purpose.old_id} by {purpose.new_id} could not be written"
            self._rebalance.answer_join(member, JoinResult(error, message))
            self._roster.set_strategies(member, purpose.strategies)
            member.rebalance_timeout_ms = purpose.rebalance_timeout_ms
            member.session_timeout_ms = purpose.session_timeout_ms
            self._rename(purpose.new_id, purpose.old_id)
        self._rebalance.expect_heartbeat(member, now)

    def _rename(self, old_id: str, new_id: str) -> None:
        self._rebalance.deadlines.cancel(session_of(old_id))
        self._roster.rename(old_id, new_id)
        if old_id in self._rebalance.pending_sync:
            self._rebalance.pending_sync.remove(old_id)
            self._rebalance.pending_sync.add(new_id)

    def park_join(self, ticket: Ticket, member: GroupMember) -> None:
        message = "replaced by a later JoinGroup"
        self._rebalance.answer_join(member, JoinResult(ErrorCode.REBALANCE_IN_PROGRESS, message, member.member_id))
        self._roster.park_join(member, ticket)
