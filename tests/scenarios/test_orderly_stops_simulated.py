"""Nodes that stop one after the other, as in an upgrade, leave a quorum that can decide."""

from __future__ import annotations

import asyncio

import pytest

from tests.scenarios.cluster_state import controller
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import ClientLinks, create
from tools.simulate.cluster import SimulatedCluster, services_of


def test_two_of_four_nodes_that_stop_shortly_after_each_other_leave_a_controller() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        leader = await controller(cluster)
        quorum = services_of(leader).quorum
        while len(quorum.voters) < 3 or sum(each.active for each in quorum.image.brokers.values()) < 4:
            await asyncio.sleep(0.1)
        voters = quorum.voters.ids
        members = list(cluster.members.values())
        stopping = [leader, next(each for each in members if each.node_id in voters and each is not leader)]
        for member in stopping:
            assert member.node is not None
            member.machine.run(member.node.stop())
            await asyncio.sleep(2)
        others = [each.name for each in members if each not in stopping]
        async with asyncio.timeout(15):
            await create(ClientLinks(cluster.world.driver.runtime, others), partitions=1, replicas=2, min_isr=1)

    run_cluster(story, 4, seed=3, limit=120)


@pytest.mark.long
@pytest.mark.parametrize("seed", [1, 2])
def test_controllers_that_stop_as_soon_as_they_lead_leave_a_controller(seed: int) -> None:
    """A new controller does not know yet which nodes have all metadata, and has to wait for their fetches."""

    async def story(cluster: SimulatedCluster) -> None:
        quorum = services_of(await controller(cluster)).quorum
        while len(quorum.voters) < 3 or sum(each.active for each in quorum.image.brokers.values()) < 6:
            await asyncio.sleep(0.1)
        running = list(cluster.members.values())
        for _ in range(3):
            while not (leaders := [each for each in running if services_of(each).quorum.leading]):
                await asyncio.sleep(0.001)
            running.remove(leaders[0])
            assert leaders[0].node is not None
            await leaders[0].machine.run(leaders[0].node.stop())
        links = ClientLinks(cluster.world.driver.runtime, [each.name for each in running])
        await create(links, partitions=1, replicas=3, min_isr=1)

    run_cluster(story, 6, seed=seed, limit=40)


def test_the_controller_of_two_nodes_leaves_the_other_one_in_charge() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        leader = await controller(cluster)
        while sum(each.active for each in services_of(leader).quorum.image.brokers.values()) < 2:
            await asyncio.sleep(0.1)
        assert leader.node is not None
        leader.machine.run(leader.node.stop())
        await asyncio.sleep(3)
        (other,) = (each.name for each in cluster.members.values() if each is not leader)
        async with asyncio.timeout(15):
            await create(ClientLinks(cluster.world.driver.runtime, [other]), partitions=1, replicas=1, min_isr=1)

    run_cluster(story, 2, seed=3, limit=120)
