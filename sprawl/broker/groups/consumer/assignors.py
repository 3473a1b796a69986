"""Computes the target assignment of a consumer group.

- `uniform` gives all members the same number of partitions, and moves as few as possible.
- `range` gives each member a contiguous range of each topic, so that topics are co-partitioned.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sprawl.broker.groups.consumer.members import Partitions
from sprawl.cluster.metadata.image import TopicIdPartition


@dataclass(frozen=True, slots=True)
class AssignorMember:
    instance_id: str | None
    topics: frozenset[UUID]
    """Existing topics that the member subscribes to."""
    target: Partitions = frozenset()
    """The member's last target assignment."""


AssignorMembers = Mapping[str, AssignorMember]
"""The members to assign partitions to, by member ID."""
Assignor = Callable[[AssignorMembers, Mapping[UUID, int]], dict[str, set[TopicIdPartition]]]
"""Takes the members and the number of partitions of each topic."""


def assign_ranges(members: AssignorMembers, partitions: Mapping[UUID, int]) -> dict[str, set[TopicIdPartition]]:
    """Assigns contiguous ranges. Static members come first, so that a restart changes nothing."""
    order = sorted(
        members,
        key=lambda member_id: (members[member_id].instance_id is None, members[member_id].instance_id or member_id),
    )
    subscribers: defaultdict[UUID, list[str]] = defaultdict(list)
    for member_id in order:
        for topic in members[member_id].topics:
            subscribers[topic].append(member_id)
    assigned: dict[str, set[TopicIdPartition]] = {member_id: set() for member_id in order}
    for topic, member_ids in subscribers.items():
        minimum, extra = divmod(partitions[topic], len(member_ids))
        start = 0
        for rank, member_id in enumerate(member_ids):
            end = start + minimum + (rank < extra)
            assigned[member_id].update((topic, index) for index in range(start, end))
            start = end
    return assigned


def assign_uniformly(members: AssignorMembers, partitions: Mapping[UUID, int]) -> dict[str, set[TopicIdPartition]]:
    assigned, unassigned = _retain_current(members, partitions)
    if len({member.topics for member in members.values()}) == 1:
        _fill_quotas(assigned, unassigned)
    else:
        _balance(members, assigned, unassigned)
    return assigned


def _retain_current(
    members: AssignorMembers, partitions: Mapping[UUID, int]
) -> tuple[dict[str, set[TopicIdPartition]], list[TopicIdPartition]]:
    """Returns the partitions that may stay where they are, and all others that have a subscriber."""
    unassigned = {
        (topic, index): None
        for topic in dict.fromkeys(topic for member in members.values() for topic in sorted(member.topics))
        for index in range(partitions[topic])
    }
    assigned: dict[str, set[TopicIdPartition]] = {}
    for member_id, member in members.items():
        assigned[member_id] = {entry for entry in member.target if entry[0] in member.topics and entry in unassigned}
        for partition in assigned[member_id]:
            del unassigned[partition]
    return assigned, list(unassigned)


def _fill_quotas(assigned: dict[str, set[TopicIdPartition]], unassigned: list[TopicIdPartition]) -> None:
    """Balances members with identical subscriptions. Those with the most partitions may keep one extra."""
    total = sum(map(len, assigned.values())) + len(unassigned)
    minimum, extra = divmod(total, len(assigned))
    order = sorted(assigned, key=lambda member_id: -len(assigned[member_id]))
    quotas = {member_id: minimum + (rank < extra) for rank, member_id in enumerate(order)}
    for member_id, quota in quotas.items():
        if len(assigned[member_id]) > quota:
            surplus = list(assigned[member_id])[quota:]
            assigned[member_id].difference_update(surplus)
            unassigned.extend(surplus)
    free = iter(unassigned)
    for member_id, quota in quotas.items():
        for _ in range(quota - len(assigned[member_id])):
            assigned[member_id].add(next(free))


def _balance(
    members: AssignorMembers, assigned: dict[str, set[TopicIdPartition]], unassigned: Iterable[TopicIdPartition]
) -> None:
    """Gives each partition to the subscriber with the fewest, then moves partitions while that evens out the load."""
    subscribers: defaultdict[UUID, list[str]] = defaultdict(list)
    for member_id, member in members.items():
        for topic in member.topics:
            subscribers[topic].append(member_id)

    def least_loaded(topic: UUID) -> str:
        return min(subscribers[topic], key=lambda member_id: len(assigned[member_id]))

    for partition in sorted(unassigned, key=lambda entry: (len(subscribers[entry[0]]), entry)):
        assigned[least_loaded(partition[0])].add(partition)
    moved = True
    while moved:
        moved = False
        for member_id in sorted(assigned, key=lambda member_id: -len(assigned[member_id])):
            for topic in sorted({topic for topic, _ in assigned[member_id]}):
                other = least_loaded(topic)
                while len(assigned[other]) + 1 < len(assigned[member_id]):
                    highest = max((entry for entry in assigned[member_id] if entry[0] == topic), default=None)
                    if highest is None:
                        break
                    assigned[member_id].remove(highest)
                    assigned[other].add(highest)
                    moved = True
                    other = least_loaded(topic)


ASSIGNORS: Final[Mapping[str, Assignor]] = {"uniform": assign_uniformly, "range": assign_ranges}
"""The server-side assignors, by their names in `group.remote.assignor`."""
