"""Changes the members of a consumer group and their assignments, for members of both protocols.

`sprawl.broker.groups.membership` has the rules that other kinds of groups share.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final
from uuid import UUID

from sprawl.broker.groups.consumer.assignors import ASSIGNORS, AssignorMember, AssignorMembers
from sprawl.broker.groups.consumer.members import ConsumerGroupSettings, CurrentAssignment, MemberDetails, Partitions
from sprawl.broker.groups.consumer.reconciliation import reconcile
from sprawl.broker.groups.consumer.records import (
    CurrentRecord,
    GroupEpochRecord,
    MemberRecord,
    RegexRecord,
    TargetRecord,
)
from sprawl.broker.groups.consumer.state import ConsumerGroupState
from sprawl.broker.groups.deadlines import Alarm, DeadlineKind
from sprawl.broker.groups.membership import GroupMembership
from sprawl.broker.groups.records import encode
from sprawl.broker.groups.requests import Instant
from sprawl.broker.groups.subscribed_topics import cached_topic_ids, topic_ids_of
from sprawl.cluster.metadata.image import MetadataImage, TopicImage

_MAX_INLINE_SIZE: Final = 300
"""Maximum members plus partitions to assign on the event loop, which takes under 2 ms for any subscriptions."""


@dataclass(frozen=True, slots=True)
class AssignmentPlan:
    """The inputs for computing a group's target assignment.

    A large plan can run in a thread while the group keeps serving requests.
    """

    group_id: str
    epoch: int
    """The group's epoch."""
    assignor: str
    members: AssignorMembers
    partitions: Mapping[UUID, int]
    """Number of partitions by topic."""

    def make(self) -> Sequence[TargetRecord]:
        """Returns the target assignments that change, ready for the log."""
        targets = ASSIGNORS[self.assignor](self.members, self.partitions)
        records = [
            TargetRecord(self.group_id, member_id, frozenset(partitions))
            for member_id, partitions in targets.items()
            if partitions != self.members[member_id].target
        ]
        return [replace(record, encoded=encode(record)) for record in records]


class ConsumerMembership(GroupMembership[ConsumerGroupState, ConsumerGroupSettings]):
    max_size_name = "group.consumer.max.size"
    matched_topics: Mapping[str, TopicImage] | None = None
    """The cluster's topics when the regular expressions were matched last."""

    # Members

    def put(
        self, member_id: str, details: MemberDetails, owned: Partitions | None, now: Instant, image: MetadataImage
    ) -> CurrentAssignment:
        """Adds or changes a member, and moves it towards the target assignment. Returns its current assignment.

        `owned` are the partitions that the member reports, or None if it reports none. Raises `ApiError`.
        """
        state, assignor = self.state, self.assignor()
        previous = state.members.get(member_id)
        topics_before = frozenset[str]() if previous is None else state.topics_of(previous)
        if details != previous:
            self.write(MemberRecord(state.group_id, member_id, details))
        topics = state.topics_of(details)
        subscription_changed = topics != topics_before
        self.follow_topics(image, changed=previous is None or subscription_changed or assignor != self.assignor())
        self.assign(now, image)
        current = reconcile(
            state.current_of(member_id),
            frozenset() if self.is_paused else state.target.get(member_id, frozenset()),
            state.target_epoch,
            topic_ids_of(topics, image),
            owned,
            lambda partition: state.is_free(partition, member_id),
            subscription_changed=subscription_changed,
        )
        if current != state.current.get(member_id):
            self.write(CurrentRecord(state.group_id, member_id, current))
        return current

    # Target assignments

    def follow_topics(self, image: MetadataImage, *, changed: bool) -> None:
        group_id = self.state.group_id
        for regex in self.state.regexes.keys() - self.state.subscribed_regexes():
            self.write(RegexRecord(group_id, regex, None))
        epoch = self.next_epoch(image, changed=changed)
        if epoch is not None:
            self.write(GroupEpochRecord(group_id, epoch))

    def is_large(self, image: MetadataImage) -> bool:
        topics = (image.topics.get(name) for name in self.state.subscribed_topics())
        return (
            len(self.state.members) + sum(len(topic.partitions) for topic in topics if topic is not None)
            > _MAX_INLINE_SIZE
        )

    def new_plan(self, image: MetadataImage) -> AssignmentPlan:
        state, topic_ids = self.state, cached_topic_ids(image)
        members = {
            member_id: AssignorMember(
                details.instance_id, topic_ids(state.topics_of(details)), state.target.get(member_id, frozenset())
            )
            for member_id, details in state.members.items()
        }
        topics = frozenset[UUID]().union(*{member.topics for member in members.values()})
        partitions = {topic: len(image.topics_by_id[topic].partitions) for topic in topics}
        return AssignmentPlan(state.group_id, state.epoch, self.assignor(), members, partitions)

    def assignor(self) -> str:
        """Returns the assignor that most members ask for."""
        votes, order = self.state.assignor_votes, self.settings.assignors
        return max(order, key=lambda name: (votes[name], -order.index(name)))

    # Deadlines

    def session_timeout_ms(self, member_id: str) -> int:
        classic = self.state.members[member_id].classic
        return self.settings.session_timeout_ms if classic is None else classic.session_timeout_ms

    def is_revoking(self, member_id: str) -> bool:
        """Returns whether the member must confirm a revocation by heartbeat. Classic members rejoin instead."""
        return self.state.members[member_id].classic is None and super().is_revoking(member_id)

    def expect(self, kind: DeadlineKind, member_id: str, now: Instant) -> None:
        """Starts the member's rebalance timeout for a step that blocks the other members."""
        timeout_ms = self.state.members[member_id].rebalance_timeout_ms
        self.deadlines.set(Alarm(kind, member_id), now.monotonic_ms + timeout_ms)
