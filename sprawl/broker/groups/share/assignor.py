"""Computes the assignment of a share group, as Kafka's `simple` assignor does.

Every partition gets a member, and every member a partition. Partitions are shared evenly, and members keep theirs where
possible. A member that represents HTTP workers reads all partitions, so it does not take any from others.

In a group with key order or backoff, every member gets all partitions, so that no record waits while a member is idle.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from sprawl.broker.groups.consumer.assignors import AssignorMember
from sprawl.broker.groups.consumer.members import Partitions
from sprawl.broker.groups.consumer.records import by_topic
from sprawl.cluster.metadata.image import TopicIdPartition

NAME: Final = "simple"
HTTP_MEMBER_PREFIX: Final = "http-"
_MAX_QUEUE_PAIRS: Final = 20_000
"""Members times partitions, beyond which a queue's assignment would take too long to compute and store."""


def assign_shared(
    members: Mapping[str, AssignorMember], partitions: Partitions, *, is_queue: bool = False
) -> dict[str, frozenset[TopicIdPartition]]:
    """Assigns the readable `partitions` to the members. An HTTP member gets all partitions of its topics."""
    shares_all = is_queue and len(members) * len(partitions) <= _MAX_QUEUE_PAIRS
    complete = {
        member_id: frozenset(partition for partition in partitions if partition[0] in member.topics)
        for member_id, member in members.items()
        if shares_all or member_id.startswith(HTTP_MEMBER_PREFIX)
    }
    consumers = {member_id: member for member_id, member in members.items() if member_id not in complete}
    return _assign_consumers(consumers, partitions) | complete


def _assign_consumers(
    members: Mapping[str, AssignorMember], partitions: Partitions
) -> dict[str, frozenset[TopicIdPartition]]:
    """Assigns all topics together if the subscriptions are identical, and otherwise each topic separately."""
    assigned: dict[str, set[TopicIdPartition]] = {member_id: set() for member_id in members}
    if len({member.topics for member in members.values()}) == 1:
        topics = next(iter(members.values())).topics
        pools = [(_in_order(partition for partition in partitions if partition[0] in topics), sorted(members))]
    else:
        pools = [
            (
                [(topic, index) for index in indexes],
                sorted(member_id for member_id, member in members.items() if topic in member.topics),
            )
            for topic, indexes in by_topic(partitions).items()
        ]
    for pool, readers in pools:
        if pool and readers:
            _distribute(pool, {member_id: members[member_id].target for member_id in readers}, assigned)
    return {member_id: frozenset(member_partitions) for member_id, member_partitions in assigned.items()}


def _in_order(partitions: Iterable[TopicIdPartition]) -> list[TopicIdPartition]:
    return [(topic, index) for topic, indexes in by_topic(partitions).items() for index in indexes]


def _distribute(
    partitions: Sequence[TopicIdPartition],
    readers: Mapping[str, Partitions],
    assigned: dict[str, set[TopicIdPartition]],
) -> None:
    """Gives each partition the same number of readers. The readers' partition counts differ by at most one."""
    pool = frozenset(partitions)
    readers_per_partition = -(-len(readers) // len(partitions))
    order = sorted(readers, key=lambda member_id: -len(readers[member_id] & pool))
    minimum, extra = divmod(readers_per_partition * len(partitions), len(readers))
    quotas = {member_id: minimum + (rank < extra) for rank, member_id in enumerate(order)}
    reader_counts: Counter[TopicIdPartition] = Counter()
    owned: dict[str, set[TopicIdPartition]] = {}
    for member_id in order:
        kept = [
            partition
            for partition in _in_order(readers[member_id] & pool)
            if reader_counts[partition] < readers_per_partition
        ][: quotas[member_id]]
        owned[member_id] = set(kept)
        reader_counts.update(kept)
    slots = deque(
        partition
        for slot in range(readers_per_partition)
        for partition in partitions
        if reader_counts[partition] <= slot
    )
    for member_id in order:
        for _ in range(quotas[member_id] - len(owned[member_id])):
            _take_slot(slots, owned[member_id])
        assigned[member_id] |= owned[member_id]


def _take_slot(slots: deque[TopicIdPartition], owned: set[TopicIdPartition]) -> None:
    """Takes the first partition that the reader does not have yet."""
    for skipped in range(len(slots)):
        partition = slots.popleft()
        if partition not in owned:
            owned.add(partition)
            slots.rotate(skipped)
            return
        slots.append(partition)
