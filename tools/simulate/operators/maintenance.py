"""Planned maintenance: growth from one node, and shutdowns through the preStop hook, as on Kubernetes.

In addition to the checks of `judge.py`, these steps check three guarantees:

- No two machines hold a grant together, and none gets one while the cluster needs it.
- Topics that took records on one machine take them after the death of the second.
- An eviction that the disruption budget allows loses no record, even with a local disk and no time for the hook.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final

from sprawl.base.contract.nodes import StopAnswer, StopVerdict
from sprawl.cluster.controller.leadership import all_partitions
from sprawl.cluster.controller.stop_grants import GRANT_SECONDS, STOP_SECONDS
from sprawl.node.wiring.stops_feature import StopsFeature
from tools.history.ledger import HistoryError
from tools.simulate.cluster import DIRECTORY, SimulatedMember
from tools.simulate.operators.world import OperatorStory, OperatorWorld, Step
from tools.simulated_runtime import NodeDownError

_MACHINES: Final = 3
_REQUEST_TIMEOUT_SECONDS: Final = 5.0
_EVICTION_TIMEOUT_SECONDS: Final = 150.0


class MaintenanceStory(OperatorWorld):
    name = "maintenance"

    def draw(self, rng: random.Random) -> OperatorStory:
        second: Sequence[Step] = rng.choice([(), (add_machine,), *[(add_machine, lose_second_machine)] * 2])
        rest: Step = rng.choice([grow, grow_and_evict, grow_and_evict])
        stops: list[Step] = [stop_together, stop_together, update_beside_a_dead_machine, abandon_a_stop]
        return OperatorStory(
            (*second, rest, *rng.sample(stops, 2)),
            nodes=1,
            replicas=-1,
            tiered=rng.random() < 0.2,
            min_isr=None,
            settings={"sprawl.rebuild.partitions.max": str(rng.choice([1, 1, 4]))},
        )


# -- growth -----------------------------------------------------------------------------------------------------------


async def add_machine(world: OperatorWorld) -> None:
    world.add_machine()


async def lose_second_machine(world: OperatorWorld) -> None:
    second = world.members[1]
    async with world.calm:
        await _until_in_sync(world)
        second.crash()
        await world.check()
        second.restart()
    world.done["death of the second machine"] += 1


async def grow(world: OperatorWorld) -> None:
    while len(world.members) < _MACHINES:
        world.add_machine()
    world.done["growth"] += 1


async def grow_and_evict(world: OperatorWorld) -> None:
    """Evicts the first machine as soon as the disruption budget allows.

    Faults are suspended, because a fault in addition to the lost disk could legitimately lose records.
    """
    async with world.calm:
        await grow(world)
        first, *others = world.members
        deadline = world.simulation.now + _EVICTION_TIMEOUT_SECONDS
        while {await _stop_verdict(member, StopsFeature.is_available) for member in others} != {StopVerdict.YES}:
            if world.simulation.now > deadline:
                raise HistoryError("the budget never allows an eviction")
            await asyncio.sleep(0.3)
        await _stop(first)
        first.machine.boot().files.remove_tree(DIRECTORY)
        # A topic that was deleted before the growth got no further replicas.
        world.stage.record_lost_logs(first.node_id, only_deleted=True)
        first.config["sprawl.seeds"] = others[-1].config["sprawl.seeds"]
        world.cluster.prepare(first)
        _start(first)
        await world.check()
        await _until_in_sync(world)
    world.done["eviction during growth"] += 1


# -- stops ------------------------------------------------------------------------------------------------------------


class StopHooks:
    """Runs the preStop hooks of three machines that each have all replicas, and checks each granted stop."""

    def __init__(self, world: OperatorWorld) -> None:
        self._world = world
        self._granted: dict[SimulatedMember, tuple[int, float]] = {}
        """The process incarnation in which each machine got its grant, and the time."""
        self.known_down: set[SimulatedMember] = set()

    async def wait(self, member: SimulatedMember, seconds: float) -> bool:
        """Requests a stop until it is granted, and checks that this is safe. Returns False on timeout."""
        simulation = self._world.simulation
        deadline = simulation.now + seconds
        while await _stop_verdict(member, StopsFeature.request_stop) is not StopVerdict.YES:
            if simulation.now >= deadline:
                self._world.done["hook out of time"] += 1
                return False
            await asyncio.sleep(1)
        for other, (life, at) in self._granted.items():
            if other is not member and other.lives == life and simulation.now - at < STOP_SECONDS:
                raise HistoryError(f"{member.name} and {other.name} may both stop")
        if self.known_down:
            raise HistoryError(f"{member.name} may stop while another machine is down")
        self._granted[member] = member.lives, simulation.now
        self._world.done["granted stop"] += 1
        return True

    async def restart(self, member: SimulatedMember, seconds: float) -> None:
        """Runs the hook, and restarts the machine even without a grant."""
        rng = self._world.rng
        if await self.wait(member, seconds) and rng.random() < 0.3:
            await asyncio.sleep(1)
            await self.wait(member, seconds)  # Kubernetes may run a hook twice
        await asyncio.sleep(rng.uniform(0, 5))
        await _stop(member)
        await asyncio.sleep(rng.uniform(0, 8))
        _start(member)


async def stop_together(world: OperatorWorld) -> None:
    hooks, rng = StopHooks(world), world.rng
    stopping = rng.sample(world.members, rng.randint(2, _MACHINES))
    await asyncio.gather(*(hooks.restart(member, rng.choice([3, 60, 60])) for member in stopping))


async def update_beside_a_dead_machine(world: OperatorWorld) -> None:
    hooks = StopHooks(world)
    dead, updated, other = world.rng.sample(world.members, _MACHINES)
    async with world.calm:
        await _until_in_sync(world)
        dead.held = True
        dead.crash()
        await world.until("the machine is fenced", lambda: world.image and world.image.brokers[dead.node_id].fenced)
        await world.check()
        if StopVerdict.YES not in [
            await _stop_verdict(member, StopsFeature.is_available) for member in (updated, other)
        ]:
            raise HistoryError("no survivor is available")
    hooks.known_down.add(dead)
    await hooks.wait(updated, 10)
    hooks.known_down.clear()
    _start(dead)
    await hooks.restart(updated, 60)


async def abandon_a_stop(world: OperatorWorld) -> None:
    """Checks that a host may stop after another host was granted a stop but kept running."""
    hooks = StopHooks(world)
    first, second = world.rng.sample(world.members, 2)
    await world.running.calm_down()  # this step waits for minutes
    async with world.calm:
        for member in (first, second):
            if not await hooks.wait(member, GRANT_SECONDS + STOP_SECONDS):
                raise HistoryError(f"{member.name} gets no grant in a healthy cluster")
    await hooks.restart(second, 3)


async def _stop_verdict(
    member: SimulatedMember, question: Callable[[StopsFeature], Coroutine[Any, Any, StopAnswer]]
) -> StopVerdict:
    if member.ready and member.node is not None and member.node.services is not None:
        with suppress(NodeDownError, TimeoutError):
            asking = member.machine.run(question(member.node.services.stops))
            return (await asyncio.wait_for(asking, _REQUEST_TIMEOUT_SECONDS)).verdict
    return StopVerdict.UNKNOWN


async def _until_in_sync(world: OperatorWorld) -> None:
    def is_fully_replicated() -> bool:
        image, machines = world.image, len(world.members)
        if image is None or not all(member.ready for member in world.members):
            return False
        return all(len(partition.isr) == machines for _, partition in all_partitions(image))

    await asyncio.sleep(2)  # for the controller to notice the last fault
    await world.until("each machine has each partition", is_fully_replicated)


async def _stop(member: SimulatedMember) -> None:
    member.held = True
    if member.ready:
        await member.stop()
    if member.machine.process.alive:
        member.kill()


def _start(member: SimulatedMember) -> None:
    member.held = False
    member.restart()
