"""A transactional producer on a simulated cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from typing import Any

from sprawl.base.wire.client import ClientError
from sprawl.base.wire.dispatch import Handler, Hangup, RequestContext
from sprawl.broker.coordinators.led_partitions import partition_of
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    TopicRequest,
    WriteTxnMarkersRequest,
)
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.transactions import TransactionWriter, read_committed
from tools.simulated_runtime import Simulation

ID = "copier"
STATE = "__transaction_state"
GROUP = "readers"
OFFSETS = "__consumer_offsets"


class Scene:
    """A cluster with a topic of three partitions on all nodes."""

    def __init__(self, world: Simulation, cluster: SimulatedCluster) -> None:
        self.world = world
        self.cluster = cluster
        self.names = [each.name for each in cluster.members.values()]
        self.links = ClientLinks(world.driver.runtime, self.names)
        self.hold_markers = False
        """While True, no node accepts markers from another one."""
        self.held = 0
        self.held_requests: list[Callable[[], Any]] = []
        """Each delivers a request that was held."""

    def intercept(self, context: RequestContext, request: Request, handler: Handler) -> Any:
        if self.hold_markers and isinstance(request, WriteTxnMarkersRequest):
            self.held += 1
            self.held_requests.append(partial(handler, context, request))
            raise Hangup("markers are held")
        return handler(context, request)

    def producer(self, version: int, **settings: int) -> TransactionWriter:
        return TransactionWriter(self.world.driver.runtime, self.names, ID, version=version, **settings)

    async def leader_of(self, topic: str, partition: int) -> SimulatedMember:
        while True:
            with suppress(ClientError):  # a paused node does not answer
                if (name := (await self.links.leaders(topic)).get(partition)) is not None:
                    return next(member for member in self.cluster.members.values() if member.name == name)
            await asyncio.sleep(0.1)

    async def coordinator(self) -> SimulatedMember:
        return await self.leader_of(STATE, partition_of(ID, 3))

    async def expect(self, partition: int, *values: bytes) -> None:
        assert await read_committed(self.links, partition, count=len(values)) == list(values)


def run_transaction_scene(
    story: Callable[[Scene], Coroutine[None, None, None]],
    seed: int = 5,
    routing: str = "direct",
    settings: dict[str, str] | None = None,
) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        scene = Scene(cluster.world, cluster)
        cluster.start()
        await create(scene.links, partitions=3, replicas=3, min_isr=2)
        for member in cluster.members.values():
            assert member.node is not None
            member.node.intercept(scene.intercept)
        await story(scene)

    run_cluster(scenario, 3, {"sprawl.routing": routing, **(settings or {})}, seed=seed, limit=300, start=False)


async def disturb(scene: Scene) -> None:
    """Kills, crashes or pauses one node after the other."""
    random = scene.world.driver.runtime.rng
    while True:
        await asyncio.sleep(0.5 + 2 * random.random())
        victim = random.choice(list(scene.cluster.members.values()))
        how = random.choice([victim.kill, victim.crash, victim.machine.pause])
        how()
        await asyncio.sleep(0.5 + 3 * random.random())
        if how == victim.machine.pause:
            victim.machine.resume()
        if not victim.up:
            victim.start()


async def group_coordinator(scene: Scene) -> SimulatedMember:
    """Returns the true coordinator, whatever `sprawl.routing` is."""
    request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=OFFSETS)])
    while True:
        with suppress(ClientError, OSError):
            answer = await (await scene.links.any()).request(request, expect=DescribeTopicPartitionsResponse)
            leaders = {each.partition_index: each.leader_id for each in answer.topics[0].partitions}
            leader = leaders.get(partition_of(GROUP, len(leaders) or 1), -1)
            if leader >= 0:
                return scene.cluster.members[leader]
        await asyncio.sleep(0.1)
