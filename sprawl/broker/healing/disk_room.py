"""Decides whether new replicas fit on the disks of their targets."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

PartitionName = tuple[str, int]
SPARE: Final = 0.05
"""Fraction of a disk that reassignments leave free, because a full disk rejects writes. Below it, alerts fire."""


@dataclass(frozen=True, slots=True)
class NodeDisk:
    """The disk of one node."""

    sizes: Mapping[PartitionName, int]
    """Bytes by topic and partition."""
    free: int
    total: int = 0


@dataclass(frozen=True, slots=True)
class ReplicaCopy:
    """A replica that is, or would be, copied to a node."""

    topic: str
    partition: int
    target: int

    @property
    def name(self) -> PartitionName:
        return self.topic, self.partition


def without_room(
    disks: Mapping[int, NodeDisk], under_way: Iterable[ReplicaCopy], wanted: Sequence[ReplicaCopy]
) -> list[ReplicaCopy]:
    """Returns those of the `wanted` copies that would fill the disk of their target.

    Copies in progress need room too. A target with an unknown disk counts as having room.
    """
    room = {node: disk.free - SPARE * disk.total for node, disk in disks.items()}

    def left(copy: ReplicaCopy) -> int:
        """Returns the bytes that are not on the target yet."""
        size = max((disk.sizes.get(copy.name, 0) for disk in disks.values()), default=0)
        return size - disks[copy.target].sizes.get(copy.name, 0)

    for copy in under_way:
        if copy.target in room:
            room[copy.target] -= left(copy)
    refused = []
    for copy in wanted:
        if copy.target not in room:
            continue
        size = left(copy)
        if size > room[copy.target]:
            refused.append(copy)
        else:
            room[copy.target] -= size
    return refused
