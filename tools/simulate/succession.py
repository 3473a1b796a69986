"""Gives a partition two new leaders in quick succession. The second has records that the first lacks (KIP-279).

The first successor lags, and the leader restarts. The successor is isolated as soon as it leads, before the other
follower has truncated its log. Random faults rarely cause this, because it needs three of them within milliseconds.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from sprawl.broker.partitions.partition import Partition
from tools.simulate.cluster import SimulatedCluster, SimulatedMember

_LAG_SECONDS: Final = 0.3
"""Seconds for which the successor gets no records."""
_ELECTION_TIMEOUT_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.002


class Succession:
    def __init__(
        self,
        cluster: SimulatedCluster,
        cut: Callable[[Sequence[tuple[str, str]], float], Awaitable[bool]],
        all_names: Callable[[], list[str]],
    ) -> None:
        """Prepares the fault. `cut` blocks links one way for some seconds, and `all_names` lists nodes and clients."""
        self._cluster = cluster
        self._cut = cut
        self._all_names = all_names

    async def strike(self, rng: random.Random, length: float) -> bool:
        """Injects the fault. Returns False if no partition has two in-sync followers, or the successor is
        not elected.
        """
        choices = [
            (member, partition, followers[0])
            for member in self._cluster.up
            for partition in _partitions_of(member)
            if not member.held and len(followers := _followers_in_sync(partition)) > 1
        ]
        if not choices:
            return False
        leader, partition, successor_id = rng.choice(choices)
        successor = self._cluster.members[successor_id]
        await self._cut([(leader.name, successor.name)], _LAG_SECONDS)
        if leader.held:
            return False
        leader.restart()
        with suppress(TimeoutError):
            async with asyncio.timeout(_ELECTION_TIMEOUT_SECONDS):
                while not _leads(successor, partition):
                    await asyncio.sleep(_POLL_SECONDS)
        if not _leads(successor, partition):
            return False
        others = [name for name in self._all_names() if name != successor.name]
        pairs = [pair for other in others for pair in ((successor.name, other), (other, successor.name))]
        return await self._cut(pairs, _session_timeout_seconds(successor) + length)


def _partitions_of(member: SimulatedMember) -> list[Partition]:
    services = member.node.services if member.up and member.node is not None else None
    return [] if services is None else list(services.records.partitions)


def _followers_in_sync(partition: Partition) -> list[int]:
    """Returns a leader's in-sync followers in the controller's election order, or an empty list on a follower."""
    insync = partition.replica.insync
    return [] if insync is None else [node for node in insync.followers if node in insync.isr]


def _leads(member: SimulatedMember, wanted: Partition) -> bool:
    same = (each for each in _partitions_of(member) if (each.topic_id, each.index) == (wanted.topic_id, wanted.index))
    return any(each.leading for each in same)


def _session_timeout_seconds(member: SimulatedMember) -> float:
    return int(member.config["broker.session.timeout.ms"]) / 1000
