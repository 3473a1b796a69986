"""Makes the voters of the metadata quorum time out together, so that they compete in one epoch.

The leader is killed. All other voters then become candidates at once, as if each had received its pre-votes before the
others' requests. Random faults cause this only once in many thousand elections.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from sprawl.cluster.raft.raft import Raft, Role
from sprawl.cluster.raft.replica import QuorumReplica
from tools.simulate.cluster import SimulatedCluster, SimulatedMember

_LAG_SECONDS: Final = 2.0


class Rivals:
    def __init__(
        self,
        cluster: SimulatedCluster,
        start: Callable[[SimulatedMember], None],
        cut: Callable[[Sequence[tuple[str, str]], float], Awaitable[bool]],
    ) -> None:
        self._cut = cut
        self._cluster = cluster
        self._start = start

    async def stand(self, rng: random.Random, length: float) -> bool:
        """Forces a contested election. In half of the cases, one voter lacks the leader's last records."""
        roles = {member.name: replica.raft.role for member in self._cluster.up if (replica := _voter_replica(member))}
        followers = [name for name, role in roles.items() if role is Role.FOLLOWER]
        if followers and rng.random() < 0.5:
            behind = rng.choice(followers)
            await self._cut([(name, behind) for name, role in roles.items() if role is Role.LEADER], _LAG_SECONDS)
        return await self._kill_leader(length)

    async def _kill_leader(self, length: float) -> bool:
        """Kills the leader for `length` seconds. Returns False if there is none, or fewer than two other voters."""
        voters = {
            each.node_id: (each, replica) for each in self._cluster.up if (replica := _voter_replica(each)) is not None
        }
        leader = next((each for each, replica in voters.values() if replica.raft.role is Role.LEADER), None)
        if leader is None or leader.held or len(voters) < 3:
            return False
        leader.kill()
        for member, replica in voters.values():
            if member is not leader:
                member.machine.run(_become_candidate(replica))
        await asyncio.sleep(length)
        self._start(leader)
        return True


def _voter_replica(member: SimulatedMember) -> QuorumReplica | None:
    services = member.node.services if member.node is not None else None
    if services is None:
        return None
    replica = services.quorum._replica
    return replica if replica.started and not replica._stopped and replica.raft.is_voter else None


async def _become_candidate(replica: QuorumReplica) -> None:
    replica.raft.deadline = 0.0
    replica._tick()
    if replica.raft.role is Role.PROSPECTIVE:
        replica.decide(Raft._become_candidate)
