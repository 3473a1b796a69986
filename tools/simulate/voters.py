"""Fails the quorum leader during a voter change that has reached only one other node.

It needs more nodes than voters. The leader adds a voter, removes another, and loses its power or its disk when only the
removed voter has that record. The others still count that voter, and need its vote. Random faults cause this only once
in a few thousand worlds.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable
from typing import Final

from sprawl.cluster.metadata.addresses import peer_address
from sprawl.cluster.raft.quorum import MetadataQuorum
from sprawl_protocol.errors import ApiError
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.node import NodeDownError

_MIN_VOTERS: Final = 3
"""The minimum number of voters before the change."""
_CAUGHT_UP_WITHIN: Final = 1.0
_WAIT_LIMIT_SECONDS: Final = 1.0
"""Short, because a leader steps down soon after a majority stops fetching from it."""

Loss = Callable[[SimulatedMember, random.Random, float], Awaitable[bool]]


class VoterFaults:
    def __init__(self, world: Simulation, cluster: SimulatedCluster, lose_disk: Loss, lose_power: Loss) -> None:
        """Prepares the faults. `lose_disk` must do nothing and return False while the loss of a disk is unsafe."""
        self._world = world
        self._cluster = cluster
        self._lose_disk = lose_disk
        self._lose_power = lose_power

    async def interrupt(self, rng: random.Random, length: float) -> bool:
        """Injects the fault. Returns False if there is no leader, or no registered broker that could become a voter."""
        quorums = {each: each.node.services.quorum for each in self._cluster.up if each.node and each.node.services}
        leader = next((each for each, quorum in quorums.items() if quorum.leading), None)
        if leader is None or leader.held:
            return False
        voters = quorums[leader].voters
        others = [each for each, quorum in quorums.items() if quorum.me in voters and each is not leader]
        registered = quorums[leader].image.brokers  # a node that has just joined fetches metadata before it registers
        spare = [each for each in quorums if each.node_id in registered and voters.key_of(each.node_id) is None]
        if len(voters) < _MIN_VOTERS or not others or not spare:
            return False
        removed, added = rng.choice(others), rng.choice(spare)
        if not quorums[leader].has_caught_up(quorums[added].me, _CAUGHT_UP_WITHIN):
            return False
        try:
            await leader.machine.run(self._change(leader, quorums[leader], quorums[removed], quorums[added]))
        except ApiError, NodeDownError, TimeoutError:
            return False
        finally:
            self._cut(leader, removed, blocked=False)
        return await self._lose_disk(leader, rng, length) or await self._lose_power(leader, rng, length)

    async def _change(
        self, leader: SimulatedMember, quorum: MetadataQuorum, removed: MetadataQuorum, added: MetadataQuorum
    ) -> None:
        """Adds a voter, and replicates the removal of another only to the removed one.

        Raises `ApiError` if another change is in progress, and `TimeoutError` if the record does not arrive.
        """
        async with asyncio.timeout(_WAIT_LIMIT_SECONDS):
            address = peer_address(quorum.image.brokers[added.node_id])
            await quorum.change_voters(quorum.voters.with_voter(added.me, address))
            self._cut(leader, self._cluster.members[removed.node_id], blocked=True)
            wanted = quorum.voters.without(removed.me)
            changing = asyncio.create_task(quorum.change_voters(wanted))
            changing.add_done_callback(lambda done: done.cancelled() or done.exception())
            while removed.voters != wanted:
                await asyncio.sleep(0.01)

    def _cut(self, leader: SimulatedMember, removed: SimulatedMember, *, blocked: bool) -> None:
        """Cuts or restores the connections between the leader and all voters except the removed one."""
        for each in self._cluster.members.values():
            if each not in (leader, removed):
                for pair in ((leader.name, each.name), (each.name, leader.name)):
                    self._world.links.between(*pair).tcp_blocked = blocked
