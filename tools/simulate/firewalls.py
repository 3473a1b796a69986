"""Faults of the network between nodes that go on running, and that clients still reach.

They last three times as long as other faults, so that nodes are isolated and cuts are found before they end.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulated_runtime.fabric import Link

_LONGER: Final = 3
_SMALL_SEGMENT: Final = 1400


class Firewalls:
    def __init__(
        self,
        cluster: SimulatedCluster,
        choose: Callable[[random.Random], SimulatedMember],
        move_coordinators: Callable[[random.Random, Callable[[int], None]], Awaitable[bool]],
    ) -> None:
        """`choose` draws a node. `move_coordinators`: see `VoterMembership`."""
        self._cluster = cluster
        self._choose = choose
        self._move_coordinators = move_coordinators

    async def reject(self, rng: random.Random, length: float) -> bool:
        """Lets one node and all others refuse each other's connections, as if their processes were gone."""
        links = self.links_of(self._choose(rng))
        return await _for_a_while(links, _LONGER * length, tcp_rejected=True, udp_blocked=True)

    async def drop_large_packets(self, rng: random.Random, length: float) -> bool:
        return await _for_a_while(self.links_of(self._choose(rng)), _LONGER * length, largest_segment=_SMALL_SEGMENT)

    async def cut_link(self, rng: random.Random, length: float) -> bool:
        """Cuts two nodes off from each other only."""
        member = self._choose(rng)
        links = self.links_of(member, [rng.choice(self._others(member))])
        return await _for_a_while(links, _LONGER * length, tcp_blocked=True, udp_blocked=True)

    async def move_coordinators(self, rng: random.Random, length: float) -> bool:
        """Moves the coordinators away from a node. Half of the time, the controller's packets to this node are lost
        soon after the request, so that the node neither hands over nor learns of the move."""
        links, is_deaf = self._cluster.world.links, rng.random() < 0.5
        async with asyncio.TaskGroup() as group:

            def cut(node: int) -> None:
                member = self._cluster.members[node]
                deaf = [links.between(other.name, member.name) for other in self._others(member) if _controls(other)]
                if is_deaf:
                    group.create_task(_for_a_while(deaf, _LONGER * length, tcp_blocked=True))

            return await self._move_coordinators(rng, cut)

    def links_of(self, member: SimulatedMember, others: Sequence[SimulatedMember] | None = None) -> list[Link]:
        """Returns the links in both directions between a node and other nodes; by default, all of them."""
        links = self._cluster.world.links
        pairs = [(member.name, other.name) for other in others or self._others(member)]
        return [links.between(*ends) for pair in pairs for ends in (pair, pair[::-1])]

    def _others(self, member: SimulatedMember) -> list[SimulatedMember]:
        return [other for other in self._cluster.members.values() if other is not member]


def _controls(member: SimulatedMember) -> bool:
    services = member.node.services if member.up and member.node is not None else None
    return services is not None and services.quorum.leading


async def _for_a_while(links: Sequence[Link], seconds: float, **conditions: object) -> bool:
    usual = Link()
    for link in links:
        for name, value in conditions.items():
            setattr(link, name, value)
    await asyncio.sleep(seconds)
    for link in links:
        for name in conditions:
            setattr(link, name, getattr(usual, name))
    return True
