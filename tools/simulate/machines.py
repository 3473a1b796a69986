"""Worlds in which several nodes share a machine or a rack, and lose their power or their network together.

Every layout has three machines or more, and no racks or three. So in the end the voters, and the replicas of each
partition, must all be on different machines and in different racks.
"""

from __future__ import annotations

import asyncio
import random
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from tools.simulate.cluster import SimulatedCluster, SimulatedMember, rack_of
from tools.simulate.invariants import InvariantError, Invariants

_SIZES: Final = ((3, 2, 2), (3, 2, 2), (3, 1, 1), (2, 2, 2), (2, 2, 1), (3, 3, 3), (1,) * 6)
"""The possible layouts, as the number of nodes on each machine."""
_MIN_INITIAL_NODES: Final = 3
_RACK_FAULT_RATE: Final = 0.5
"""The fraction of faults that affect a whole rack, in layouts with racks."""
_SPREAD_TIMEOUT_SECONDS: Final = 120.0


@dataclass(frozen=True, slots=True)
class MachineLayout:
    sizes: tuple[int, ...]
    """The number of nodes on each machine. IDs are assigned machine by machine, so the lowest share a
    machine or rack.
    """
    racks: bool = False
    late: bool = False
    """True if the other machines join only after the first one has topics."""

    @classmethod
    def drawn(cls, rng: random.Random) -> MachineLayout:
        sizes = rng.choice(_SIZES)
        racks = max(sizes) == 1 or (min(sizes) > 1 and rng.random() < 0.5)
        return cls(sizes, racks, late=sizes[0] >= _MIN_INITIAL_NODES and rng.random() < 0.7)

    @property
    def founders(self) -> int:
        """The number of nodes that run from the start."""
        return self.sizes[0] if self.late else sum(self.sizes)

    def settings_of(self, node_id: int) -> dict[str, str]:
        """Returns the host and rack settings of a node. Nodes beyond the layout are assigned round-robin."""
        machines = [machine for machine, size in enumerate(self.sizes) for _ in range(size)]
        machine = machines[node_id - 1] if node_id <= len(machines) else node_id % len(self.sizes)
        rack = {"broker.rack": rack_of(3 * machine // len(self.sizes))} if self.racks else {}
        return {"sprawl.host": f"machine-{machine}", **rack}

    def start_the_rest(self, cluster: SimulatedCluster) -> None:
        while len(cluster.members) < sum(self.sizes):
            cluster.join().start()


def members_by(cluster: SimulatedCluster, setting: str) -> dict[str, list[SimulatedMember]]:
    """Groups the nodes by `sprawl.host` or `broker.rack`. A node without the setting is a group of its own."""
    groups: dict[str, list[SimulatedMember]] = defaultdict(list)
    for member in cluster.members.values():
        groups[member.config.get(setting, member.name)].append(member)
    return groups


class MachineFaults:
    def __init__(
        self,
        cluster: SimulatedCluster,
        lose_power: Callable[[Sequence[SimulatedMember], float], Awaitable[bool]],
        cut: Callable[[Sequence[tuple[str, str]], float], Awaitable[bool]],
        start: Callable[[SimulatedMember], None],
    ) -> None:
        self._cluster = cluster
        self._lose_power = lose_power
        self._cut = cut
        self._start = start

    async def crash(self, rng: random.Random, length: float) -> bool:
        return await self._lose_power(self._choose_victims(rng), length)

    async def isolate(self, rng: random.Random, length: float) -> bool:
        """Cuts a machine or a rack off from the other nodes, half the time from clients too."""
        inside = [member.name for member in self._choose_victims(rng)]
        outside = [member.name for member in self._cluster.members.values() if member.name not in inside]
        if rng.random() < 0.5:
            outside.append(self._cluster.world.driver.name)
        outward = [(near, far) for near in inside for far in outside]
        return await self._cut([*outward, *((far, near) for near, far in outward)], length)

    async def restart(self, rng: random.Random, length: float) -> bool:
        """Shuts down all nodes of a machine or a rack cleanly and concurrently, as their supervisor does, and restarts
        them.
        """
        running = [member for member in self._choose_victims(rng) if member.up and member.node and member.node.ready]
        stopping = asyncio.gather(*(member.stop() for member in running))
        try:
            await asyncio.shield(stopping)
        except asyncio.CancelledError:  # the faults are over. A kill would lose what only the memory has
            for member in running:
                member.machine.resume()
            await stopping
            raise
        await asyncio.sleep(rng.choice([0.05, length]))
        for member in running:
            self._start(member)
        return bool(running)

    def _choose_victims(self, rng: random.Random) -> list[SimulatedMember]:
        has_racks = any("broker.rack" in member.config for member in self._cluster.members.values())
        setting = "broker.rack" if has_racks and rng.random() < _RACK_FAULT_RATE else "sprawl.host"
        return rng.choice(list(members_by(self._cluster, setting).values()))


async def until_spread(cluster: SimulatedCluster, invariants: Invariants) -> None:
    """Waits until no two voters, and no two replicas, share a machine or a rack. Raises `InvariantError`."""
    problem = ""
    try:
        async with asyncio.timeout(_SPREAD_TIMEOUT_SECONDS):
            while problem := invariants.unhealthy_reason() or next(_placement_violations(cluster), ""):
                await asyncio.sleep(0.25)
    except TimeoutError:
        raise InvariantError(f"not spread within {_SPREAD_TIMEOUT_SECONDS:g} s: {problem}") from None


def _placement_violations(cluster: SimulatedCluster) -> Iterator[str]:
    """Describes each machine or rack that has two voters, or two replicas of a partition. Needs a quorum leader."""
    quorums = (member.node.services.quorum for member in cluster.up if member.node and member.node.services)
    quorum = next(quorum for quorum in quorums if quorum.leading)
    holders = {"the voters": tuple(quorum.voters.ids)}
    for topic in quorum.image.topics.values():
        holders |= {f"the replicas of {topic.name}-{part.index}": part.replicas for part in topic.partitions}
    for setting in ("sprawl.host", "broker.rack"):
        for place, members in members_by(cluster, setting).items():
            for subject, node_ids in holders.items():
                if sum(member.node_id in node_ids for member in members) > 1:
                    yield f"{subject}, {node_ids}, share {place}"
