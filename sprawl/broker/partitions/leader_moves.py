"""Tracks recent leader changes, on which the routing of produced batches depends.

The classes have no I/O or clock; they take `now` in seconds.
"""

from __future__ import annotations

from typing import Final
from uuid import UUID

from sprawl.base.contract.nodes import HOLD_SECONDS

_HANDOVER_SECONDS: Final = 10.0
"""Time after the start of a handover during which a leader change counts as its result."""
_PROPAGATION_SECONDS: Final = 1.0
"""Time after an election during which the new leader may not have the metadata yet."""


def partition_key(name: str, topic_id: UUID, index: int) -> object:
    """Returns the key of a partition in a request, which identifies its topic either by name or by ID."""
    return name or topic_id.int, index


class RecentPartitions:
    """A set of partitions whose members expire after `seconds`."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.added_at: dict[object, float] = {}
        """Insertion times by `partition_key`. The hot path skips its checks while this is empty."""
        self._pruned_at = 0.0

    def add(self, name: str, topic_id: UUID, index: int, now: float) -> None:
        self._prune(now)
        self.added_at[name, index] = now
        self.added_at[topic_id.int, index] = now

    def discard(self, name: str, topic_id: UUID, index: int) -> None:
        self.added_at.pop((name, index), None)
        self.added_at.pop((topic_id.int, index), None)

    def contains(self, key: object, now: float) -> bool:
        self._prune(now)
        added_at = self.added_at.get(key)
        return added_at is not None and now < added_at + self.seconds

    def _prune(self, now: float) -> None:
        if now >= self._pruned_at + self.seconds:
            self._pruned_at = now
            self.added_at = {key: at for key, at in self.added_at.items() if now < at + self.seconds}


class LeaderMoves:
    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self.handing_over = RecentPartitions(_HANDOVER_SECONDS)
        """Partitions whose leadership this broker may be about to transfer."""
        self.deferred_holds = RecentPartitions(HOLD_SECONDS)
        """Partitions that this broker was still taking over when their handover began."""
        self.handed_over = RecentPartitions(seconds=0.0)
        """Partitions that this broker has transferred. They expire after `sprawl.produce.forwarding.ms`."""
        self.elected = RecentPartitions(_PROPAGATION_SECONDS)
        """Partitions that have just got a new leader, on any broker and for any reason."""

    def leader_changed(self, name: str, topic_id: UUID, index: int, leader: int, now: float) -> None:
        """Records a committed leader change.

        A failover starts no forwarding, because the clients of a paused leader may have retried their batches
        elsewhere.
        """
        self.elected.add(name, topic_id, index, now)
        if leader == self._node_id:
            self.handed_over.discard(name, topic_id, index)
        elif self.handing_over.contains(partition_key(name, topic_id, index), now):
            self.handing_over.discard(name, topic_id, index)
            self.deferred_holds.discard(name, topic_id, index)
            self.handed_over.add(name, topic_id, index, now)

    def topic_deleted(self, name: str, topic_id: UUID, partitions: int) -> None:
        """Forgets a topic's moves, which would otherwise apply to a new topic of the same name."""
        for recent in (self.handing_over, self.deferred_holds, self.handed_over, self.elected):
            for index in range(partitions if recent.added_at else 0):
                recent.discard(name, topic_id, index)

    def may_have_stale_clients(self, key: object, now: float) -> bool:
        """Returns True if a known leader change explains why a client sends batches to the wrong broker."""
        return self.elected.contains(key, now) or self.handed_over.contains(key, now)
