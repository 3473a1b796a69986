"""Throttles the replication of out-of-sync replicas, to leave capacity for clients (KIP-73).

The throttles take transferred bytes and `now`, and report whether a partition must wait. A transfer costs a pause of
its own duration minus one second.

A replica that has caught up is not throttled, although it has yet to join the ISR. Commits and the handover of a
reassignment already wait for it, so throttling it would pause producers.

- On the follower, partitions in a topic's `follower.replication.throttled.replicas` share
  `follower.replication.throttled.rate` bytes/s. All others share `sprawl.rebuild.bytes.per.second`.
- On the leader, partitions in `leader.replication.throttled.replicas` share `leader.replication.throttled.rate`.
  In-sync replicas are neither delayed nor counted. Kafka counts them, so there a rate below the produce rate stalls a
  reassignment forever.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final

from sprawl.broker.partitions.partition import Partition

_WILDCARD: Final = "*"
UNLIMITED: Final = 2**63 - 1
_BURST_SECONDS: Final = 1.0
"""Debt, in seconds at the configured rate, that is allowed before transfers are delayed."""


@dataclass(slots=True)
class _Budget:
    rate: Callable[[], int]
    """Returns the rate in bytes/s. A change also applies to the existing debt."""
    _debt: float = 0.0
    """The debt in bytes at `_spent_at`."""
    _spent_at: float = 0.0

    @property
    def limited(self) -> bool:
        return self.rate() != UNLIMITED

    def exhausted(self, now: float) -> bool:
        return self._debt_at(now) > max(self.rate(), 1) * _BURST_SECONDS

    def spend(self, size: int, now: float) -> None:
        self._debt = self._debt_at(now) + size
        self._spent_at = now

    def _debt_at(self, now: float) -> float:
        return max(self._debt - max(self.rate(), 1) * (now - self._spent_at), 0.0)


class ReplicationThrottle:
    """Limits the rate at which this broker fetches from leaders."""

    def __init__(
        self, node_id: int, rate: Callable[[], int], now: Callable[[], float], rebuild_rate: int = UNLIMITED
    ) -> None:
        """Creates the follower's budgets.

        `rate` applies to a topic's throttled replicas, and `rebuild_rate` to all others. Both are in bytes/s.
        """
        self._node_id = node_id
        self._now = now
        self._listed = _Budget(rate)
        self._rebuild = _Budget(lambda: rebuild_rate)

    @property
    def state(self) -> tuple[bool, bool]:
        """Returns which budgets are exhausted. The results of `is_throttled` change only when this does."""
        now = self._now()
        return self._listed.limited and self._listed.exhausted(now), self._rebuild.limited and self._rebuild.exhausted(
            now
        )

    def is_throttled(self, partition: Partition) -> bool:
        budget = self._budget_of(partition)
        return budget is not None and budget.exhausted(self._now())

    def max_fetch_bytes(self, partition: Partition) -> int | None:
        """Returns one second's worth of a throttled partition, so that a single fetch cannot bypass the rate."""
        budget = self._budget_of(partition)
        return None if budget is None else max(budget.rate(), 1)

    def record_fetched(self, partition: Partition, size: int) -> None:
        budget = self._budget_of(partition)
        if size and budget is not None:
            budget.spend(size, self._now())

    def _budget_of(self, partition: Partition) -> _Budget | None:
        if partition.replica.in_isr or partition.replica.has_caught_up:
            return None
        is_listed = _is_listed(partition.config.follower_replication_throttled_replicas, partition, self._node_id)
        budget = self._listed if is_listed else self._rebuild
        return budget if budget.limited else None


class LeaderThrottle:
    """Limits the rate at which followers fetch from this broker."""

    def __init__(self, node_id: int, rate: Callable[[], int], now: Callable[[], float]) -> None:
        """Creates the leader's budget, with a rate in bytes/s."""
        self._node_id = node_id
        self._now = now
        self._budget = _Budget(rate)

    def room(self, partition: Partition, follower: int) -> int:
        """Returns the bytes that `follower` may fetch now, which is either none or one second's worth."""
        if not self._is_throttled(partition, follower):
            return UNLIMITED
        return 0 if self._budget.exhausted(self._now()) else max(self._budget.rate(), 1)

    def record_sent(self, partition: Partition, follower: int, size: int) -> None:
        if size and self._is_throttled(partition, follower):
            self._budget.spend(size, self._now())

    def _is_throttled(self, partition: Partition, follower: int) -> bool:
        insync = partition.replica.insync
        if insync is None or follower in insync.isr:
            return False
        state = insync.followers.get(follower)
        if state is not None and (state.nearly_caught_up or state.end_offset >= partition.replica.high_watermark):
            return False
        throttled = partition.config.leader_replication_throttled_replicas
        return _is_listed(throttled, partition, self._node_id) and self._budget.limited


def _is_listed(throttled: Collection[str], partition: Partition, node_id: int) -> bool:
    return _WILDCARD in throttled or f"{partition.index}:{node_id}" in throttled
