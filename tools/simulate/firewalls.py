"""Network faults between nodes that keep running and that clients can still reach.

They last three times as long as other faults, so that the cluster detects them before they end.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulated_runtime.fabric import Link

_DURATION_FACTOR: Final = 3
_SMALL_SEGMENT: Final = 1400


class Firewalls:
    def __init__(
        self,
        cluster: SimulatedCluster,
        choose: Callable[[random.Random], SimulatedMember],
        move_coordinators: Callable[[random.Random, Callable[[int], None]], Awaitable[bool]],
    ) -> None:
        """Prepares the faults. `choose` picks the target node, and `move_coordinators` reassigns its coordinators."""
        self._cluster = cluster
        self._choose = choose
        self._move_coordinators = move_coordinators

    async def reject(self, rng: random.Random, length: float) -> bool:
        """Refuses all connections between one node and the others, as if the peer's process had died."""
        links = self.links_of(self._choose(rng))
        return await _apply_temporarily(links, _DURATION_FACTOR * length, tcp_rejected=True, udp_blocked=True)

    async def drop_large_packets(self, rng: random.Random, length: float) -> bool:
        return await _apply_temporarily(
            self.links_of(self._choose(rng)), _DURATION_FACTOR * length, largest_segment=_SMALL_SEGMENT
        )

    async def cut_link(self, rng: random.Random, length: float) -> bool:
        """Blocks only the link between two nodes."""
        member = self._choose(rng)
        links = self.links_of(member, [rng.choice(self._others(member))])
        return await _apply_temporarily(links, _DURATION_FACTOR * length, tcp_blocked=True, udp_blocked=True)

    async def move_coordinators(self, rng: random.Random, length: float) -> bool:
        """Moves the coordinators away from a node.

        Half of the time, the controller's packets to this node are lost soon after the request, so that the node
        neither hands over nor learns of the move.
        """
        links, is_deaf = self._cluster.world.links, rng.random() < 0.5
        async with asyncio.TaskGroup() as group:

            def cut(node: int) -> None:
                member = self._cluster.members[node]
                deaf = [
                    links.between(other.name, member.name) for other in self._others(member) if _is_controller(other)
                ]
                if is_deaf:
                    group.create_task(_apply_temporarily(deaf, _DURATION_FACTOR * length, tcp_blocked=True))

            return await self._move_coordinators(rng, cut)

    def links_of(self, member: SimulatedMember, others: Sequence[SimulatedMember] | None = None) -> list[Link]:
        """Returns the links in both directions between a node and other nodes; by default, all of them."""
        links = self._cluster.world.links
        pairs = [(member.name, other.name) for other in others or self._others(member)]
        return [links.between(*ends) for pair in pairs for ends in (pair, pair[::-1])]

    def _others(self, member: SimulatedMember) -> list[SimulatedMember]:
        return [other for other in self._cluster.members.values() if other is not member]


def _is_controller(member: SimulatedMember) -> bool:
    services = member.node.services if member.up and member.node is not None else None
    return services is not None and services.quorum.leading


async def _apply_temporarily(links: Sequence[Link], seconds: float, **conditions: object) -> bool:
    usual = Link()
    for link in links:
        for name, value in conditions.items():
            setattr(link, name, value)
    await asyncio.sleep(seconds)
    for link in links:
        for name in conditions:
            setattr(link, name, getattr(usual, name))
    return True
