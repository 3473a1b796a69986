"""A node whose clock is wrong deletes nothing by age, and leads neither partitions nor the quorum."""

from __future__ import annotations

import asyncio

import pytest

from tests.scenarios.cluster_state import all_go_on, controller, preferred_leaders_lead
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import SimulatedCluster

DAY_MS = 86_400_000
SETTINGS = {"log.retention.check.interval.ms": "500", "leader.imbalance.check.interval.seconds": "5"}


@pytest.mark.long
@pytest.mark.parametrize("jump_ms", [400 * DAY_MS, -DAY_MS // 12], ids=["400 days ahead", "2 hours behind"])
@pytest.mark.parametrize("how", ["while it runs", "at its start"])
def test_a_wrong_clock_deletes_nothing_and_hands_over_leaders(jump_ms: int, how: str) -> None:
    async def story(cluster: SimulatedCluster) -> None:
        machines = [member.machine for member in cluster.members.values()]
        runtime, names = cluster.world.driver.runtime, [each.name for each in machines]
        links = ClientLinks(runtime, names)
        await create(links, partitions=3, replicas=3, min_isr=2)
        seen = [ProducerHistory() for _ in range(3)]
        producers = [SimulatedProducer(runtime, names, index, seen[index], pause=0.1) for index in range(3)]
        running = [asyncio.create_task(producer.run()) for producer in producers]
        await all_go_on(producers)
        while not preferred_leaders_lead(cluster) or any(each.clock.in_doubt for each in machines):
            await asyncio.sleep(0.1)
        leaders = await links.leaders(TOPIC)
        wrong = await controller(cluster)  # each node leads one partition
        if how == "at its start":
            wrong.kill()
        wrong.machine.jump_clock(jump_ms)
        if how == "at its start":
            wrong.start()
            while not (wrong.node and wrong.node.ready):
                await asyncio.sleep(0.1)
        began = runtime.clock.monotonic()
        while wrong.name in (await links.leaders(TOPIC)).values():
            await asyncio.sleep(0.1)
        assert runtime.clock.monotonic() - began < 15
        while await controller(cluster) is wrong:
            await asyncio.sleep(0.1)
        await asyncio.sleep(10)  # time for preferred leaders to return, and for retention
        assert wrong.name not in (await links.leaders(TOPIC)).values()
        clock = wrong.machine.clock
        assert (clock.in_doubt, round((clock.ahead_ms or 0) / jump_ms, 1)) == (True, 1.0)
        assert [each.name for each in machines if each.clock.in_doubt] == [wrong.name]
        await all_go_on(producers)
        wrong.machine.jump_clock(-jump_ms)
        while (await links.leaders(TOPIC)) != leaders:
            await asyncio.sleep(0.1)
        await all_go_on(producers)
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        for index in range(3):
            check(index, seen[index], await read_whole(links, index, max(seen[index].acknowledged.values()) + 1))

    run_cluster(story, 3, SETTINGS, seed=3, limit=300)


@pytest.mark.long
def test_a_node_alone_keeps_its_records_when_its_clock_jumps() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        (only,) = cluster.members.values()
        runtime = cluster.world.driver.runtime
        links = ClientLinks(runtime, [only.name])
        await create(links, partitions=1, replicas=1, min_isr=1)
        seen = ProducerHistory()
        producer = SimulatedProducer(runtime, [only.name], 0, seen, pause=0.1)
        running = asyncio.create_task(producer.run())
        await all_go_on([producer])
        only.machine.jump_clock(400 * DAY_MS)
        await all_go_on([producer])
        await asyncio.sleep(60)  # time for retention
        only.kill()
        only.start()
        await all_go_on([producer])
        await asyncio.sleep(60)
        assert only.machine.clock.in_doubt
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        check(0, seen, await read_whole(links, 0, max(seen.acknowledged.values()) + 1))

    run_cluster(story, 1, SETTINGS, seed=3, limit=300)


@pytest.mark.parametrize(
    ("days", "running", "left"), [(400, True, "7 days"), (3, True, "3 days"), (400, False, "60 minutes")]
)
def test_a_node_alone_tells_when_it_will_believe_a_jump(
    days: int, running: bool, left: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def story(cluster: SimulatedCluster) -> None:
        (only,) = cluster.members.values()
        await create(ClientLinks(cluster.world.driver.runtime, [only.name]), partitions=1, replicas=1, min_isr=1)
        if not running:
            only.kill()
        only.machine.jump_clock(days * DAY_MS)
        if not running:
            only.start()
        while f"has advanced by {days} days" not in caplog.text:
            await asyncio.sleep(0.1)
        assert f"correct it within {left}" in caplog.text

    run_cluster(story, 1, SETTINGS, seed=3, limit=60)


@pytest.mark.long
def test_of_two_clocks_that_differ_neither_deletes_anything() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        runtime, names = cluster.world.driver.runtime, [member.name for member in cluster.members.values()]
        links = ClientLinks(runtime, names)
        await create(links, partitions=2, replicas=2, min_isr=1)
        seen = [ProducerHistory(), ProducerHistory()]
        producers = [SimulatedProducer(runtime, names, index, seen[index], pause=0.1) for index in range(2)]
        running = [asyncio.create_task(producer.run()) for producer in producers]
        await all_go_on(producers)
        first, second = cluster.members.values()
        while first.machine.clock.in_doubt:
            await asyncio.sleep(0.1)
        second.machine.jump_clock(400 * DAY_MS)
        while not (first.machine.clock.in_doubt and second.machine.clock.in_doubt):
            await asyncio.sleep(0.1)
        await asyncio.sleep(5)
        await all_go_on(producers)
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        for index in range(2):
            check(index, seen[index], await read_whole(links, index, max(seen[index].acknowledged.values()) + 1))
        assert all(each.node is not None and each.node.ready for each in cluster.members.values())
        voter = await controller(cluster)  # the only one, so it works alone
        (second if voter is first else first).kill()
        await asyncio.sleep(60)
        assert voter.machine.clock.in_doubt, "the other node may be right, and is only restarting"
        voter.kill()
        voter.start()
        while not (voter.node and voter.node.ready):
            await asyncio.sleep(0.1)
        await asyncio.sleep(60)
        assert voter.machine.clock.in_doubt, "also if this node has not heard from the other one since its start"

    run_cluster(story, 2, SETTINGS, seed=3, limit=180)


def test_nodes_trust_their_clocks_if_udp_does_not_reach_others() -> None:

    async def scenario(cluster: SimulatedCluster) -> None:
        cluster.world.links.isolate("n1", tcp=False)
        cluster.start()
        while any(each.machine.clock.in_doubt for each in cluster.members.values()):
            await asyncio.sleep(1)

    run_cluster(scenario, 2, SETTINGS, seed=3, limit=60, start=False)
