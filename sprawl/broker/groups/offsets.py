"""The committed offsets of a group, and their expiration.

Offsets are added and removed in log order. `classic/classic.py` checks who may commit, and the coordinator's writer
does the I/O.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Set
from enum import IntEnum
from typing import Final
from uuid import UUID

from msgspec import Struct
from msgspec.structs import astuple

from sprawl.base.contract.fields import with_fields
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.classic.rebalance import GroupState

UNKNOWN_TOPIC_ID: Final = UUID(int=0)


class OffsetOrigin(IntEnum):
    """The writer of a committed offset, which determines whether a link synchronizes it."""

    CLIENT = 0
    LINK = 1
    TRANSACTION = 2
    SENT = 3
    """A client committed it, and a link has since seen the same offset at its source."""


class CommittedOffset(Struct, frozen=True, gc=False, eq=False):
    """A broker may have millions, so the garbage collector does not track them."""

    offset: int
    leader_epoch: int
    metadata: str
    committed_ms: int
    expires_ms: int | None = None
    """Set only if the client chose a retention time (OffsetCommit up to version 4)."""
    topic_id: UUID = UNKNOWN_TOPIC_ID
    """ID of the topic at the time of the commit. A new topic of the same name starts without offsets."""
    origin: OffsetOrigin = OffsetOrigin.CLIENT

    def __eq__(self, other: object) -> bool:
        """Ignores the origin."""
        return isinstance(other, CommittedOffset) and astuple(self)[:-1] == astuple(other)[:-1]

    def is_repeat_of(self, previous: CommittedOffset) -> bool:
        """Returns True if the two commits differ only in their timestamps."""
        return (
            self.offset == previous.offset
            and self.leader_epoch == previous.leader_epoch
            and self.metadata == previous.metadata
            and self.topic_id == previous.topic_id
            and self.origin is previous.origin
        )

    def differs_only_in_offset(self, other: CommittedOffset) -> bool:
        return astuple(self)[1:] == astuple(other)[1:]

    def belongs_to(self, topic_id: UUID) -> bool:
        """Returns whether the offset belongs to this topic, and not to another topic of the same name."""
        return UNKNOWN_TOPIC_ID in (topic_id, self.topic_id) or topic_id == self.topic_id


class TopicNamePartition(Struct, frozen=True, gc=False):
    topic: str
    partition: int


class GroupOffsets:
    """The committed offsets of one group."""

    __slots__ = ("_count", "_topics", "first_committed_ms", "last_change", "last_commit", "last_committed_ms")

    def __init__(self) -> None:
        self._topics: dict[str, dict[int, CommittedOffset]] = {}
        self._count = 0
        self.first_committed_ms = 0
        """Time of the oldest commit that this coordinator has loaded or written."""
        self.last_committed_ms = 0
        self.last_commit: object = None
        """A token that is replaced on every change."""
        self.last_change: object = None
        """A token that is replaced on every change except a repeated commit."""

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[tuple[TopicNamePartition, CommittedOffset]]:
        for topic, partitions in self._topics.items():
            for partition, committed in partitions.items():
                yield TopicNamePartition(topic, partition), committed

    def copy(self) -> GroupOffsets:
        duplicate = GroupOffsets()
        duplicate._topics = {topic: dict(partitions) for topic, partitions in self._topics.items()}
        duplicate._count = self._count
        return duplicate

    def topics(self) -> tuple[str, ...]:
        return tuple(self._topics)

    def partitions(self, topic: str) -> tuple[int, ...]:
        return tuple(self._topics.get(topic, ()))

    def get(self, topic: str, partition: int, topic_id: UUID = UNKNOWN_TOPIC_ID) -> CommittedOffset | None:
        """Returns a committed offset. With a topic ID, it ignores offsets for an earlier topic of the same name."""
        partitions = self._topics.get(topic)
        committed = None if partitions is None else partitions.get(partition)
        if committed is None or topic_id is UNKNOWN_TOPIC_ID:
            return committed
        return committed if committed.belongs_to(topic_id) else None

    def put(self, topic: str, partition: int, committed: CommittedOffset) -> None:
        topic_offsets = self._topics.get(topic)
        if topic_offsets is None:
            topic_offsets = self._topics[topic] = {}
        previous = topic_offsets.get(partition)
        self._count += previous is None
        committed_ms = committed.committed_ms
        if committed_ms > self.last_committed_ms:
            self.last_committed_ms = committed_ms
        if committed_ms < self.first_committed_ms or not self.first_committed_ms:
            self.first_committed_ms = committed_ms
        self.last_commit = object()
        if previous is None or not committed.is_repeat_of(previous):
            self.last_change = self.last_commit
        topic_offsets[partition] = committed

    def remove(self, topic: str, partition: int) -> None:
        topic_offsets = self._topics.get(topic)
        if topic_offsets is None or partition not in topic_offsets:
            return
        del topic_offsets[partition]
        self._count -= 1
        self.last_commit = self.last_change = object()
        if not topic_offsets:
            del self._topics[topic]

    def expiries(self, group: ClassicGroup, retention_ms: int) -> Iterator[tuple[TopicNamePartition, int]]:
        """Yields the partitions whose offsets expire, each with its time.

        Retention counts from the moment an empty group lost its last member. In a stable consumer group it counts from
        each commit, but offsets of subscribed topics never expire. For consumers without a group it counts from each
        commit. In all other cases nothing expires.
        """
        if group.protocol_type is None:
            since: int | None = None
        elif group.state is GroupState.EMPTY:
            since = group.since_ms if group.since_ms >= 0 else None
        elif group.state is GroupState.STABLE and group.is_consumer_group and group.subscribed_topics is not None:
            since = None
        else:
            return iter(())
        return self.expiries_since(since, group.is_subscribed_to, retention_ms)

    def expiries_since(
        self, since: int | None, is_subscribed_to: Callable[[str], bool], retention_ms: int, not_before_ms: int = 0
    ) -> Iterator[tuple[TopicNamePartition, int]]:
        """Yields expiration times in unsubscribed topics, counted from `since`, or from each commit if it is None.

        A commit before `not_before_ms` counts from that time.
        """
        for topic, partitions in self._topics.items():
            if not is_subscribed_to(topic):
                for partition, committed in partitions.items():
                    start_ms = max(committed.committed_ms, not_before_ms) if since is None else since
                    default_expiry_ms = start_ms + retention_ms
                    expires_ms = default_expiry_ms if committed.expires_ms is None else committed.expires_ms
                    yield TopicNamePartition(topic, partition), expires_ms


NO_PARTITIONS: Final[Set[TopicNamePartition]] = frozenset()


class TransactionalOffsets:
    """Offsets that producers committed in transactions which are still open (KIP-98, KIP-447).

    They are pending until a transaction marker arrives: a commit marker makes them the group's committed offsets, an
    abort marker drops them. Meanwhile readers of stable offsets must wait, and the committed offsets do not expire.
    Pending offsets are independent of group membership, so a rebalance does not affect them.
    """

    __slots__ = ("_by_group", "_by_producer")

    def __init__(self) -> None:
        self._by_producer: defaultdict[int, dict[tuple[str, TopicNamePartition], CommittedOffset]] = defaultdict(dict)
        """The pending offsets of each producer, by group ID and partition."""
        self._by_group: defaultdict[str, dict[TopicNamePartition, list[int]]] = defaultdict(dict)
        """The producers with a pending offset, by group ID and partition, the latest offset last. No collection in
        either is empty."""

    def put(self, producer_id: int, group_id: str, partition: TopicNamePartition, offset: CommittedOffset) -> None:
        self._by_producer[producer_id][(group_id, partition)] = with_fields(offset, origin=OffsetOrigin.TRANSACTION)
        producers = self._by_group[group_id].setdefault(partition, [])
        if producer_id in producers:
            producers.remove(producer_id)
        producers.append(producer_id)

    def end(self, producer_id: int, *, commit: bool) -> Mapping[tuple[str, TopicNamePartition], CommittedOffset]:
        """Removes and returns the pending offsets of a producer whose transaction has ended.

        Offsets that are committed also replace the older ones of transactions that are still open.
        """
        ended = self._by_producer.pop(producer_id, {})
        for group_id, partition in ended:
            producers = self._by_group[group_id][partition]
            older = producers[: producers.index(producer_id)] if commit else []
            producers.remove(producer_id)
            for older_producer in older:
                producers.remove(older_producer)
                self._drop(older_producer, group_id, partition)
            if not producers:
                self._forget_partition(group_id, partition)
        return ended

    def forget(self, group_id: str, partition: TopicNamePartition) -> None:
        """Drops all pending offsets of a partition, because its offset was deleted."""
        if partition not in self.partitions(group_id):
            return
        for producer_id in self._by_group[group_id][partition]:
            self._drop(producer_id, group_id, partition)
        self._forget_partition(group_id, partition)

    def partitions(self, group_id: str) -> Set[TopicNamePartition]:
        """Returns the partitions with a pending offset."""
        topics = self._by_group.get(group_id)
        return NO_PARTITIONS if topics is None else topics.keys()

    def latest(self, group_id: str, partition: TopicNamePartition) -> CommittedOffset | None:
        """Returns the pending offset of a partition that was committed last."""
        producers = self._by_group.get(group_id, {}).get(partition)
        return self._by_producer[producers[-1]][(group_id, partition)] if producers else None

    def groups(self) -> Set[str]:
        """Returns the groups with a pending offset."""
        return self._by_group.keys()

    def _drop(self, producer_id: int, group_id: str, partition: TopicNamePartition) -> None:
        pending = self._by_producer[producer_id]
        del pending[(group_id, partition)]
        if not pending:
            del self._by_producer[producer_id]

    def _forget_partition(self, group_id: str, partition: TopicNamePartition) -> None:
        group_partitions = self._by_group[group_id]
        del group_partitions[partition]
        if not group_partitions:
            del self._by_group[group_id]
