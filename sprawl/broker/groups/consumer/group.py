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
    JOIN_EPOCH,
    LEAVE_EPOCH,
    STATIC_LEAVE_EPOCH,
    ConsumerHeartbeat,
    CurrentAssignment,
    HeartbeatResult,
    MemberDetails,
    MemberState,
    ResolvedRegex,
)
from sprawl.broker.groups.consumer.membership import ConsumerMembership
from sprawl.broker.groups.consumer.records import CurrentRecord, RegexRecord
from sprawl.broker.groups.consumer.state import ConsumerGroupState
from sprawl.broker.groups.deadlines import Alarm, DeadlineKind
from sprawl.broker.groups.membership import check_commit_epoch, is_member_commit
from sprawl.broker.groups.migration import ClassicSuccessor
from sprawl.broker.groups.modern_group import ModernGroup
from sprawl.broker.groups.requests import Instant
from sprawl.broker.groups.subscribed_topics import compile_regex
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.errors import ApiError, ErrorCode

_REBALANCE_HEARTBEAT_MS: Final = 1_000
"""Time between two heartbeats of a member that waits for partitions. The usual 5 s would be added to each rebalance."""
_MIN_REGEX_INTERVAL_MS: Final = 10_000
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

    def upgrade_from_classic(self, state: ConsumerGroupState, now: Instant) -> None:
        """Adopts the members of the classic group that this group replaces."""
        if state.exists:
            for record in state.records():
                self.membership.write(record)
            for member_id in state.members:
                self.membership.expect_heartbeat(member_id, now)

    # Heartbeats

    def respond_if_unchanged(
        self, request: ConsumerHeartbeat, now: Instant, image: MetadataImage
    ) -> HeartbeatResult | None:
        """Returns the response to a heartbeat that changes nothing, or None if `heartbeat` has to decide on it."""
        self.membership.config.follow(image)
        state, member = self.state, self.state.members.get(request.member_id)
        current = state.current_of(request.member_id)
        is_reconciled = (
            current.epoch == request.epoch == state.target_epoch == state.epoch
            and current.state is MemberState.STABLE
            and self.membership.has_seen(image)
        )
        if not is_reconciled or member is None or _updated_details(member, request) != member:
            return None
        if request.instance_id is not None and state.member_of_instance(request.instance_id) != request.member_id:
            return None
        self.membership.expect_heartbeat(request.member_id, now)
        return self._build_response(request, current, current)

    def heartbeat(self, request: ConsumerHeartbeat, now: Instant, image: MetadataImage) -> HeartbeatResult:
        """Handles a ConsumerGroupHeartbeat. Raises `ApiError` before changing any state."""
        state, membership, member_id = self.state, self.membership, request.member_id
        membership.config.follow(image)
        if request.epoch in (LEAVE_EPOCH, STATIC_LEAVE_EPOCH):
            return self._leave(request, now, image)
        membership.check_max_size(member_id, request.instance_id)
        self._check_member(request)
        if request.regex and request.regex not in state.subscribed_regexes():
            compile_regex(request.regex)
        membership.replace_static(request.instance_id, member_id)
        previous = state.current_of(member_id)
        details = _updated_details(state.members.get(member_id, MemberDetails()), request)
        current = membership.put(member_id, details, request.owned, now, image)
        if current != previous:
            membership.expect_revocation(member_id, now)
        membership.expect_heartbeat(member_id, now)
        return self._build_response(request, previous, current)

    def _build_response(
        self, request: ConsumerHeartbeat, previous: CurrentAssignment, current: CurrentAssignment
    ) -> HeartbeatResult:
        missed_response = request.epoch != previous.epoch  # the last response was lost, or the member joins
        sends_assignment = (
            missed_response or request.epoch == JOIN_EPOCH or request.is_full or current.assigned != previous.assigned
        )
        interval_ms = self.membership.settings.heartbeat_interval_ms
        awaits_target = current.state is MemberState.STABLE and current.epoch < self.state.epoch
        if awaits_target or current.state is MemberState.UNRELEASED_PARTITIONS:
            interval_ms = min(interval_ms, _REBALANCE_HEARTBEAT_MS)
        return HeartbeatResult(
            request.member_id, current.epoch, interval_ms, current.assigned if sends_assignment else None
        )

    def _check_member(self, request: ConsumerHeartbeat) -> None:
        """Validates the member's ID and epoch.

        Raises `ApiError` if the member is fenced, or unknown and not joining.
        """
        state, member_id = self.state, request.member_id
        if request.epoch == JOIN_EPOCH:
            self._check_instance_released(request)
            return
        self.membership.require_member(member_id, request.instance_id)
        current = state.current_of(member_id)
        # If the member owns only assigned partitions, the response with the newer epoch was lost.
        has_previous_epoch = request.epoch == current.previous_epoch < current.epoch
        is_retry = has_previous_epoch and request.owned is not None and request.owned <= current.assigned.keys()
        if request.epoch != current.epoch and not is_retry:
            raise ApiError(
                ErrorCode.FENCED_MEMBER_EPOCH,
                f"member {member_id} is at epoch {current.epoch}, not {request.epoch}: "
                "revoke all partitions and rejoin",
            )

    def _check_instance_released(self, request: ConsumerHeartbeat) -> None:
        """Checks that no other member holds the instance ID, or raises `ApiError`. A classic member is replaced."""
        holder = self.state.member_of_instance(request.instance_id)
        if holder is None or holder == request.member_id or self.state.members[holder].classic is not None:
            return
        if self.state.current_of(holder).epoch != STATIC_LEAVE_EPOCH:
            raise ApiError(
                ErrorCode.UNRELEASED_INSTANCE_ID,
                f"instance ID {request.instance_id!r} is in use by member {holder}: stop that consumer first",
            )

    def _leave(self, request: ConsumerHeartbeat, now: Instant, image: MetadataImage) -> HeartbeatResult:
        state, member_id = self.state, request.member_id
        self.membership.require_member(member_id, request.instance_id)
        if request.epoch == STATIC_LEAVE_EPOCH:
            kept = dict.fromkeys(state.current_of(member_id).assigned, JOIN_EPOCH)
            departed = replace(state.current_of(member_id), epoch=STATIC_LEAVE_EPOCH, assigned=kept, revoking={})
            self.membership.write(CurrentRecord(state.group_id, member_id, departed))
            self.deadlines.cancel(Alarm(DeadlineKind.REVOCATION, member_id))
        else:
            self.membership.fence([member_id], now, image)
        return HeartbeatResult(member_id, request.epoch, self.membership.settings.heartbeat_interval_ms)

    # Regular expressions

    def due_regexes(self, now: Instant, image: MetadataImage) -> frozenset[str]:
        """Returns all subscribed regular expressions if they are due to be resolved, and otherwise none."""
        state = self.state
        subscribed = state.subscribed_regexes()
        if not subscribed:
            return subscribed
        last_ms = max((regex.resolved_ms for regex in state.regexes.values()), default=-_MIN_REGEX_INTERVAL_MS)
        if now.wall_ms < last_ms + _MIN_REGEX_INTERVAL_MS:
            return frozenset()
        is_resolved = subscribed <= state.regexes.keys() and image.topics is self.membership.matched_topics
        is_fresh = now.wall_ms < last_ms + self.membership.settings.regex_refresh_interval_ms
        return frozenset() if is_resolved and is_fresh else subscribed

    def regexes_resolved(self, matches: Mapping[str, frozenset[str]], now: Instant, image: MetadataImage) -> None:
        """Stores the topics that each regular expression matches in `image`."""
        state = self.state
        self.membership.matched_topics = image.topics
        changed = False
        for regex in matches.keys() & state.subscribed_regexes():
            previous = state.regexes.get(regex)
            # A topic that is new to one member counts, also if others read it already.
            changed |= matches[regex] != (frozenset() if previous is None else previous.topics)
            self.membership.write(
                RegexRecord(state.group_id, regex, ResolvedRegex(matches[regex], image.offset, now.wall_ms))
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
        supports_member_epoch: bool = True,
    ) -> None:
        """Checks that the member may commit offsets for these partitions. Raises `ApiError`.

        `supports_member_epoch` is False for requests that are older than the consumer protocol.
        """
        has_members = bool(self.state.members)
        if not is_member_commit(member_id, instance_id, epoch, transactional=transactional, has_members=has_members):
            return
        details, current = self.membership.require_member(member_id), self.state.current_of(member_id)
        if details.classic is None and not transactional and not supports_member_epoch:
            raise ApiError(
                ErrorCode.UNSUPPORTED_VERSION, "members of the consumer protocol need OffsetCommit version 9"
            )
        assignment_epochs = {**current.revoking, **current.assigned}
        check_commit_epoch(
            member_id, epoch, current.epoch, map(assignment_epochs.get, partitions), self._stale_epoch_error(details)
        )

    def _stale_epoch_error(self, member: MemberDetails) -> ErrorCode:
        return ErrorCode.STALE_MEMBER_EPOCH if member.classic is None else ErrorCode.ILLEGAL_GENERATION


def _updated_details(member: MemberDetails, request: ConsumerHeartbeat) -> MemberDetails:
    """Returns the member's details after a heartbeat."""
    return MemberDetails(
        client_id=request.client_id,
        client_host=request.client_host,
        instance_id=member.instance_id if request.instance_id is None else request.instance_id,
        rack_id=member.rack_id if request.rack_id is None else request.rack_id,
        rebalance_timeout_ms=(
            member.rebalance_timeout_ms if request.rebalance_timeout_ms is None else request.rebalance_timeout_ms
        ),
        topics=member.topics if request.topics is None else request.topics,
        regex=member.regex if request.regex is None else request.regex,
        assignor=member.assignor if request.assignor is None else request.assignor,
    )
