"""A disk without room, where a node would have to write to go on: it waits for room, and does not end."""

from __future__ import annotations

import asyncio

import pytest

from tests.scenarios.cluster_state import all_go_on, controller, leads, preferred_leaders_lead
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import SimulatedCluster, SimulatedMember, services_of


def test_a_deposed_controller_on_a_full_disk_waits_to_cut_what_was_never_committed() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        world = cluster.world
        links = ClientLinks(world.driver.runtime, [member.name for member in cluster.members.values()])
        await create(links, partitions=1, replicas=3, min_isr=2)
        old = await controller(cluster)
        while len(services_of(old).quorum.voters) < 3:
            await asyncio.sleep(0.1)
        end = quorum_end(old)
        world.links.isolate(old.name)
        while quorum_end(old) <= end:  # it fences those that it does not hear of, which nobody agrees to
            await asyncio.sleep(0.1)
        disk = old.machine.disk
        room, disk.capacity = disk.capacity, disk.used
        others = [member for member in cluster.members.values() if member is not old]
        while not any(leads(member) for member in others):
            await asyncio.sleep(0.1)
        world.links.heal()
        await asyncio.sleep(10)
        assert (old.up, old.endings) == (True, [])
        disk.capacity = room
        await create(links, partitions=1, replicas=3, min_isr=2, topic="later")
        while "later" not in services_of(old).image().topics:
            await asyncio.sleep(0.1)

    run_cluster(story, 3, {"broker.session.timeout.ms": "1000"}, seed=3, limit=120)


def quorum_end(member: SimulatedMember) -> int:
    (log,) = (each for each in services_of(member).logs.logs if each.topic == "__cluster_metadata")
    return log.log_end_offset


@pytest.mark.long
def test_producers_go_on_while_one_of_three_disks_is_full() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        runtime, names = cluster.world.driver.runtime, [member.name for member in cluster.members.values()]
        links = ClientLinks(runtime, names)
        await create(links, partitions=3, replicas=3, min_isr=2)
        seen = [ProducerHistory() for _ in range(3)]
        producers = [SimulatedProducer(runtime, names, index, seen[index], pause=0.1) for index in range(3)]
        running = [asyncio.create_task(producer.run()) for producer in producers]
        await all_go_on(producers)
        while not preferred_leaders_lead(cluster):  # one that was late at the start comes back after a while
            await asyncio.sleep(0.1)
        leaders = await links.leaders(TOPIC)
        full = next(member for member in cluster.members.values() if member.name == leaders[0])
        disk = full.machine.disk
        room, disk.capacity = disk.capacity, disk.used
        began = runtime.clock.monotonic()
        while full.name in (await links.leaders(TOPIC)).values():
            await asyncio.sleep(0.1)
        await all_go_on(producers)
        assert runtime.clock.monotonic() - began < 10, "producers wait for a full disk"
        await asyncio.sleep(7)  # time for preferred leaders to return
        assert full.name not in (await links.leaders(TOPIC)).values()
        await all_go_on(producers)
        disk.capacity = room
        while (await links.leaders(TOPIC)) != leaders:
            await asyncio.sleep(0.1)
        await all_go_on(producers)
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        for index in range(3):
            check(index, seen[index], await read_whole(links, index, max(seen[index].acknowledged.values()) + 1))

    run_cluster(story, 3, {"leader.imbalance.check.interval.seconds": "5"}, seed=3, limit=300)


@pytest.mark.long
def test_leadership_stays_where_it_is_if_all_disks_are_full() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        runtime, names = cluster.world.driver.runtime, [member.name for member in cluster.members.values()]
        links = ClientLinks(runtime, names)
        await create(links, partitions=1, replicas=3, min_isr=2)
        seen = ProducerHistory()
        producer = SimulatedProducer(runtime, names, 0, seen, pause=0.1)
        running = asyncio.create_task(producer.run())
        await all_go_on([producer])
        disks = [member.machine.disk for member in cluster.members.values()]
        rooms = [disk.capacity for disk in disks]
        for disk in disks:
            disk.capacity = disk.used
        await asyncio.sleep(10)
        before = await links.leadership(TOPIC)
        await asyncio.sleep(7)
        assert await links.leadership(TOPIC) == before
        for disk, room in zip(disks, rooms, strict=True):
            disk.capacity = room
        await all_go_on([producer])
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        check(0, seen, await read_whole(links, 0, max(seen.acknowledged.values()) + 1))

    run_cluster(story, 3, {"leader.imbalance.check.interval.seconds": "5"}, seed=3, limit=300)
