"""Handles the heartbeats of a KIP-848 consumer group without I/O, following Kafka's `GroupMetadataManager`.

`membership.py` changes members and assignments, and `classic_members.py` serves members of the classic protocol. Each
decision is a list of records that is applied to the state immediately. Callers must therefore decide on a `draft` of
the group, and keep the draft once its records are written.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from typing import Final

from sprawl.broker.groups.consumer.classic_members import ClassicMembers
from sprawl.broker.groups.consumer.members import (
    JOINING,
    LEAVING,
    LEAVING_FOR_A_WHILE,
    ConsumerHeartbeat,
    CurrentAssignment,
    HeartbeatAnswer,
    MemberDetails,
    MemberState,
    ResolvedRegex,
)
from sprawl.broker.groups.consumer.membership import ConsumerMembership
from sprawl.broker.groups.consumer.records import CurrentRecord, RegexRecord
from sprawl.broker.groups.consumer.state import ConsumerGroupState
from sprawl.broker.groups.deadlines import Alarm, DeadlineKind
from sprawl.broker.groups.membership import check_commit_epoch, is_for_members
from sprawl.broker.groups.migration import ClassicSuccessor
from sprawl.broker.groups.modern_group import ModernGroup
from sprawl.broker.groups.requests import Instant
from sprawl.broker.groups.subscribed_topics import compile_regex
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.errors import ApiError, ErrorCode

_WAITING_INTERVAL_MS: Final = 1_000
"""Time between two heartbeats of a member that waits for partitions. The usual 5 s would be added to each rebalance."""
_REGEX_PAUSE_MS: Final = 10_000
"""Minimum interval between evaluations of a group's regular expressions."""


class ConsumerGroup(ModernGroup[ConsumerGroupState, ConsumerMembership]):
    group_type = "consumer"
    state_type, membership_type = ConsumerGroupState, ConsumerMembership

    def __init__(self, membership: ConsumerMembership) -> None:
        super().__init__(membership)
        self.classic: Final = ClassicMembers(membership)
        """Serves the members that use the classic protocol."""
        self.successor: ClassicSuccessor | None = None
        """The classic group that a draft of this one becomes once its records are written."""

    def restored(self, now: Instant, image: MetadataImage) -> None:
        super().restored(now, image)
        for member_id, details in self.state.members.items():
            if details.classic is None:
                self.membership.expect_revocation(member_id, now)

    def take_over(self, state: ConsumerGroupState, now: Instant) -> None:
        """Takes the members of a classic group, which this group replaces."""
        if state.exists:
            for record in state.records():
                self.membership.write(record)
            for member_id in state.members:
                self.membership.expect_heartbeat(member_id, now)

    # Heartbeats

    def quiet_answer(self, beat: ConsumerHeartbeat, now: Instant, image: MetadataImage) -> HeartbeatAnswer | None:
        """Returns the response to a heartbeat that changes nothing, or None if `heartbeat` has to decide on it."""
        self.membership.config.follow(image)
        state, known = self.state, self.state.members.get(beat.member_id)
        current = state.current_of(beat.member_id)
        settled = (
            current.epoch == beat.epoch == state.target_epoch == state.epoch
            and current.state is MemberState.STABLE
            and self.membership.has_seen(image)
        )
        if not settled or known is None or _merged(known, beat) != known:
            return None
        if beat.instance_id is not None and state.member_of_instance(beat.instance_id) != beat.member_id:
            return None
        self.membership.expect_heartbeat(beat.member_id, now)
        return self._answer(beat, current, current)

    def heartbeat(self, beat: ConsumerHeartbeat, now: Instant, image: MetadataImage) -> HeartbeatAnswer:
        """Handles a ConsumerGroupHeartbeat. Raises `ApiError` before changing any state."""
        state, membership, member_id = self.state, self.membership, beat.member_id
        membership.config.follow(image)
        if beat.epoch in (LEAVING, LEAVING_FOR_A_WHILE):
            return self._leave(beat, image)
        membership.must_have_room(member_id, beat.instance_id)
        self._check_member(beat)
        if beat.regex and beat.regex not in state.subscribed_regexes():
            compile_regex(beat.regex)
        membership.replace_static(beat.instance_id, member_id)
        before = state.current_of(member_id)
        details = _merged(state.members.get(member_id, MemberDetails()), beat)
        current = membership.put(member_id, details, beat.owned, now, image)
        if current != before:
            membership.expect_revocation(member_id, now)
        membership.expect_heartbeat(member_id, now)
        return self._answer(beat, before, current)

    def _answer(
        self, beat: ConsumerHeartbeat, before: CurrentAssignment, current: CurrentAssignment
    ) -> HeartbeatAnswer:
        missed = beat.epoch != before.epoch  # the last response was lost, or the member joins
        tells = missed or beat.epoch == JOINING or beat.is_full or current.assigned != before.assigned
        interval_ms = self.membership.settings.heartbeat_interval_ms
        behind = current.state is MemberState.STABLE and current.epoch < self.state.epoch
        if behind or current.state is MemberState.UNRELEASED_PARTITIONS:
            interval_ms = min(interval_ms, _WAITING_INTERVAL_MS)
        return HeartbeatAnswer(beat.member_id, current.epoch, interval_ms, current.assigned if tells else None)

    def _check_member(self, beat: ConsumerHeartbeat) -> None:
        """Validates the member's ID and epoch.

        Raises `ApiError` if the member is fenced, or unknown and not joining.
        """
        state, member_id = self.state, beat.member_id
        if beat.epoch == JOINING:
            self._check_release(beat)
            return
        self.membership.must_have(member_id, beat.instance_id)
        current = state.current_of(member_id)
        # If the member owns only assigned partitions, the response with the newer epoch was lost.
        knows_former_epoch = beat.epoch == current.previous_epoch < current.epoch
        retries = knows_former_epoch and beat.owned is not None and beat.owned <= current.assigned.keys()
        if beat.epoch != current.epoch and not retries:
            raise ApiError(
                ErrorCode.FENCED_MEMBER_EPOCH,
                f"member {member_id} is at epoch {current.epoch}, not {beat.epoch}: revoke all partitions and rejoin",
            )

    def _check_release(self, beat: ConsumerHeartbeat) -> None:
        """Checks that no other member holds the instance ID, or raises `ApiError`. A classic member is replaced."""
        holder = self.state.member_of_instance(beat.instance_id)
        if holder is None or holder == beat.member_id or self.state.members[holder].classic is not None:
            return
        if self.state.current_of(holder).epoch != LEAVING_FOR_A_WHILE:
            raise ApiError(
                ErrorCode.UNRELEASED_INSTANCE_ID,
                f"instance ID {beat.instance_id!r} is in use by member {holder}: stop that consumer first",
            )

    def _leave(self, beat: ConsumerHeartbeat, image: MetadataImage) -> HeartbeatAnswer:
        state, member_id = self.state, beat.member_id
        self.membership.must_have(member_id, beat.instance_id)
        if beat.epoch == LEAVING_FOR_A_WHILE:
            kept = dict.fromkeys(state.current_of(member_id).assigned, JOINING)
            waiting = replace(state.current_of(member_id), epoch=LEAVING_FOR_A_WHILE, assigned=kept, revoking={})
            self.membership.write(CurrentRecord(state.group_id, member_id, waiting))
            self.deadlines.cancel(Alarm(DeadlineKind.REVOCATION, member_id))
        else:
            self.membership.fence([member_id], image)
        return HeartbeatAnswer(member_id, beat.epoch, self.membership.settings.heartbeat_interval_ms)

    # Regular expressions

    def due_regexes(self, now: Instant, image: MetadataImage) -> frozenset[str]:
        """Returns the regular expressions to match with the cluster's topics now, all or none."""
        state = self.state
        subscribed = state.subscribed_regexes()
        if not subscribed:
            return subscribed
        last_ms = max((regex.resolved_ms for regex in state.regexes.values()), default=-_REGEX_PAUSE_MS)
        if now.wall_ms < last_ms + _REGEX_PAUSE_MS:
            return frozenset()
        known = subscribed <= state.regexes.keys() and image.topics is self.membership.matched_topics
        fresh = now.wall_ms < last_ms + self.membership.settings.regex_refresh_interval_ms
        return frozenset() if known and fresh else subscribed

    def regexes_resolved(self, found: Mapping[str, frozenset[str]], now: Instant, image: MetadataImage) -> None:
        """Stores the topics that each regular expression matches in `image`."""
        state = self.state
        self.membership.matched_topics = image.topics
        changed = False
        for regex in found.keys() & state.subscribed_regexes():
            former = state.regexes.get(regex)
            # A topic that is new to one member counts, also if others read it already.
            changed |= found[regex] != (frozenset() if former is None else former.topics)
            self.membership.write(
                RegexRecord(state.group_id, regex, ResolvedRegex(found[regex], image.offset, now.wall_ms))
            )
        self.membership.follow_topics(image, changed=changed)

    # Offsets

    def check_commit(
        self,
        member_id: str,
        instance_id: str | None,
        epoch: int,
        partitions: Iterable[TopicIdPartition],
        *,
        transactional: bool,
        knows_epochs: bool = True,
    ) -> None:
        """Checks that the member may commit offsets for these partitions. Raises `ApiError`.

        `knows_epochs` is False for requests that are older than the consumer protocol.
        """
        has_members = bool(self.state.members)
        if not is_for_members(member_id, instance_id, epoch, transactional=transactional, has_members=has_members):
            return
        details, current = self.membership.must_have(member_id), self.state.current_of(member_id)
        if details.classic is None and not transactional and not knows_epochs:
            raise ApiError(
                ErrorCode.UNSUPPORTED_VERSION, "members of the consumer protocol need OffsetCommit version 9"
            )
        held = {**current.revoking, **current.assigned}
        check_commit_epoch(member_id, epoch, current.epoch, map(held.get, partitions), self._stale_epoch(details))

    def _stale_epoch(self, member: MemberDetails) -> ErrorCode:
        return ErrorCode.STALE_MEMBER_EPOCH if member.classic is None else ErrorCode.ILLEGAL_GENERATION


def _merged(known: MemberDetails, beat: ConsumerHeartbeat) -> MemberDetails:
    """Returns the member's details after a heartbeat."""
    return MemberDetails(
        client_id=beat.client_id,
        client_host=beat.client_host,
        instance_id=known.instance_id if beat.instance_id is None else beat.instance_id,
        rack_id=known.rack_id if beat.rack_id is None else beat.rack_id,
        rebalance_timeout_ms=(
            known.rebalance_timeout_ms if beat.rebalance_timeout_ms is None else beat.rebalance_timeout_ms
        ),
        topics=known.topics if beat.topics is None else beat.topics,
        regex=known.regex if beat.regex is None else beat.regex,
        assignor=known.assignor if beat.assignor is None else beat.assignor,
    )
