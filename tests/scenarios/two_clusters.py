"""Two simulated clusters, of which one follows the other while a producer writes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from tests.scenarios.cluster_state import until_whole
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, create
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.links import following_cluster, stored_batches

Story = Callable[["TwoClusters"], Coroutine[Any, Any, None]]


class TwoClusters:
    def __init__(self, source: SimulatedCluster) -> None:
        self.world = world = source.world
        self.source = source
        self.copy = following_cluster(world, source, len(source.members))
        runtime = world.driver.runtime
        self.at_source, self.at_copy = (
            ClientLinks(runtime, [member.name for member in each.members.values()]) for each in (self.source, self.copy)
        )
        self.seen = ProducerHistory()

    async def produce_while(self, story: Story) -> None:
        names = [member.name for member in self.source.members.values()]
        producer = SimulatedProducer(self.world.driver.runtime, names, 0, self.seen, pause=0.02)
        producing = asyncio.create_task(producer.run())
        await asyncio.sleep(2)
        await story(self)
        await until_whole(self.world, self.source, [self.seen])
        producing.cancel()
        await asyncio.gather(producing, return_exceptions=True)

    async def until_equal(self) -> None:
        end = max(self.seen.acknowledged.values()) + 1
        expected = await stored_batches(self.at_source, 0, end)
        assert await stored_batches(self.at_copy, 0, end) == expected
        assert len(expected) > 50


async def leading(cluster: SimulatedCluster, links: ClientLinks) -> SimulatedMember:
    """Returns the node that leads the partition, once there is one."""
    while not (leaders := await links.leaders(TOPIC)):
        await asyncio.sleep(0.1)
    return next(each for each in cluster.members.values() if each.name == leaders[0])


def run_two_clusters(story: Story, nodes: int = 3, seed: int = 5) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        both = TwoClusters(cluster)
        both.source.start()
        await create(both.at_source, partitions=1, replicas=nodes, min_isr=min(nodes, 2))
        both.copy.start()
        await both.produce_while(story)
        await both.until_equal()

    run_cluster(scenario, nodes, {"default.replication.factor": str(nodes)}, seed=seed, limit=600, start=False)
