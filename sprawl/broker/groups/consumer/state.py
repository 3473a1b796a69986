"""The replicated state of a consumer group, which changes only through `apply`.

A coordinator applies the records that it writes, and its successor applies the same records from the log. State that is
not in a record, such as sessions and heartbeat times, is kept elsewhere.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from sprawl.broker.groups.consumer.members import CurrentAssignment, MemberDetails, Partitions, ResolvedRegex
from sprawl.broker.groups.consumer.records import (
    ConsumerGroupRecord,
    CurrentRecord,
    GroupEpochRecord,
    MemberRecord,
    RegexRecord,
    TargetEpochRecord,
    TargetRecord,
)
from sprawl.broker.groups.modern_group import ModernGroupState
from sprawl.broker.groups.state_records import GroupEpoch, put_or_delete
from sprawl.cluster.metadata.image import TopicIdPartition


def _adjust_count[K](counts: Counter[K], key: K, delta: int) -> None:
    """Adjusts a count, and removes the key when it reaches zero."""
    counts[key] += delta
    if not counts[key]:
        del counts[key]


class ConsumerGroupState(ModernGroupState[MemberDetails, CurrentAssignment, Partitions]):
    member_record, current_record = MemberRecord, CurrentRecord
    target_record, target_epoch_record = TargetRecord, TargetEpochRecord
    no_assignment = CurrentAssignment()
    collections = (
        *ModernGroupState.collections,
        "regexes",
        "assignor_votes",
        "_instances",
        "_owners",
        "_subscriptions",
        "_regexes",
        "_classic_strategies",
    )

    def __init__(self, group_id: str) -> None:
        super().__init__(group_id)
        self.metadata_hash = 0
        self.regexes: dict[str, ResolvedRegex] = {}
        self._instances: dict[str, str] = {}
        """Member IDs by `group.instance.id`."""
        self._owners: dict[TopicIdPartition, str] = {}
        """The owner of each partition, including partitions that are pending revocation."""
        self._subscriptions: Counter[tuple[frozenset[str], str]] = Counter()
        """Number of members with each combination of topic names and regular expression."""
        self._regexes: Counter[str] = Counter()
        """Number of members with each regular expression. Unused expressions have no entry."""
        self.assignor_votes: Counter[str | None] = Counter()
        self.classic_members = 0
        """Number of members that use the classic protocol."""
        self._classic_strategies: Counter[str] = Counter()
        """Number of classic members that support each assignment protocol."""

    # Changes

    def apply_group_record(self, record: GroupEpochRecord | RegexRecord) -> None:
        if isinstance(record, RegexRecord):
            put_or_delete(self.regexes, record.regex, record.value)
        else:
            value = record.value or GroupEpoch(0, 0)
            self.epoch, self.metadata_hash = value.epoch, value.metadata_hash

    def put_member(self, member_id: str, details: MemberDetails | None) -> None:
        previous = self.members.get(member_id)
        if previous is not None:
            self._update_counts(previous, -1)
            if previous.instance_id is not None and self._instances.get(previous.instance_id) == member_id:
                del self._instances[previous.instance_id]
        super().put_member(member_id, details)
        if details is not None:
            self._update_counts(details, 1)
            if details.instance_id is not None:
                self._instances[details.instance_id] = member_id

    def _update_counts(self, details: MemberDetails, delta: int) -> None:
        _adjust_count(self._subscriptions, (details.topics, details.regex), delta)
        if details.regex:
            _adjust_count(self._regexes, details.regex, delta)
        self.assignor_votes[details.assignor] += delta
        if details.classic is not None:
            self.classic_members += delta
            for strategy in details.classic.strategies:
                self._classic_strategies[strategy.name] += delta

    def put_current(self, member_id: str, current: CurrentAssignment | None) -> None:
        previous = self.current_of(member_id)
        for partition in (*previous.assigned, *previous.revoking):
            if self._owners.get(partition) == member_id:
                del self._owners[partition]
        super().put_current(member_id, current)
        if current is not None:
            for partition in (*current.assigned, *current.revoking):
                self._owners[partition] = member_id

    # Queries

    def member_of_instance(self, instance_id: str | None) -> str | None:
        return None if instance_id is None else self._instances.get(instance_id)

    def supports_any(self, strategies: Iterable[str]) -> bool:
        """Returns whether at least one of `strategies` is supported by every classic member."""
        return any(self._classic_strategies[name] == self.classic_members for name in strategies)

    def is_free(self, partition: TopicIdPartition, member_id: str) -> bool:
        """Returns whether no other member has the partition."""
        return self._owners.get(partition, member_id) == member_id

    def topics_of(self, details: MemberDetails) -> frozenset[str]:
        """Returns the topics that a member subscribes to, by name or by regular expression."""
        return self._resolved(details.topics, details.regex)

    def subscribed_topics(self) -> frozenset[str]:
        return frozenset().union(*(self._resolved(topics, regex) for topics, regex in self._subscriptions))

    def subscribed_regexes(self) -> frozenset[str]:
        return frozenset(self._regexes)

    def _resolved(self, topics: frozenset[str], regex: str) -> frozenset[str]:
        resolved = self.regexes.get(regex)
        return topics if resolved is None else topics | resolved.topics

    # Records

    def group_level_records(self) -> tuple[ConsumerGroupRecord, ...]:
        epoch = GroupEpochRecord(self.group_id, GroupEpoch(self.epoch, self.metadata_hash))
        return epoch, *(RegexRecord(self.group_id, regex, resolved) for regex, resolved in self.regexes.items())

    def has(self, record: MemberRecord | TargetRecord | CurrentRecord) -> bool:
        """Returns whether a record from an earlier state still matches the current state."""
        match record:
            case MemberRecord():
                return self.members.get(record.member_id) is record.value
            case TargetRecord():
                return self.target.get(record.member_id) is record.value
            case CurrentRecord():
                return self.current.get(record.member_id) is record.value
