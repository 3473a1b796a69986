"""Gives a partition two new leaders in quick succession. The second has records that the first lacks (KIP-279).

The first heir falls behind, and the leader restarts. The heir is cut off as soon as it leads, before the other follower
has truncated its log. By chance alone this hardly happens, because it needs three faults within milliseconds.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from sprawl.broker.partitions.partition import Partition
from tools.simulate.cluster import SimulatedCluster, SimulatedMember

_BEHIND: Final = 0.3
"""Seconds for which the heir gets no records."""
_UNTIL_ELECTED: Final = 10.0
_POLL_SECONDS: Final = 0.002


class Succession:
    def __init__(
        self,
        cluster: SimulatedCluster,
        cut: Callable[[Sequence[tuple[str, str]], float], Awaitable[bool]],
        all_names: Callable[[], list[str]],
    ) -> None:
        """`cut` blocks links one way, for some seconds. `all_names` returns the names of nodes and clients."""
        self._cluster = cluster
        self._cut = cut
        self._all_names = all_names

    async def strike(self, rng: random.Random, length: float) -> bool:
        """Returns False if no partition has two followers in sync, or if the heir does not get to lead."""
        choices = [
            (member, partition, followers[0])
            for member in self._cluster.up
            for partition in _partitions_of(member)
            if not member.held and len(followers := _followers_in_sync(partition)) > 1
        ]
        if not choices:
            return False
        leader, partition, heir_id = rng.choice(choices)
        heir = self._cluster.members[heir_id]
        await self._cut([(leader.name, heir.name)], _BEHIND)
        if leader.held:
            return False
        leader.restart()
        with suppress(TimeoutError):
            async with asyncio.timeout(_UNTIL_ELECTED):
                while not _leads(heir, partition):
                    await asyncio.sleep(_POLL_SECONDS)
        if not _leads(heir, partition):
            return False
        others = [name for name in self._all_names() if name != heir.name]
        pairs = [pair for other in others for pair in ((heir.name, other), (other, heir.name))]
        return await self._cut(pairs, _until_replaced(heir) + length)


def _partitions_of(member: SimulatedMember) -> list[Partition]:
    services = member.node.services if member.up and member.node is not None else None
    return [] if services is None else list(services.records.partitions)


def _followers_in_sync(partition: Partition) -> list[int]:
    """Returns them in the order in which the controller elects them; none on a follower."""
    insync = partition.replica.insync
    return [] if insync is None else [node for node in insync.followers if node in insync.isr]


def _leads(member: SimulatedMember, wanted: Partition) -> bool:
    same = (each for each in _partitions_of(member) if (each.topic_id, each.index) == (wanted.topic_id, wanted.index))
    return any(each.leading for each in same)


def _until_replaced(member: SimulatedMember) -> float:
    return int(member.config["broker.session.timeout.ms"]) / 1000
