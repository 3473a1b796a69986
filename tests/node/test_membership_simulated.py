"""Gossip beside the quorum in whole simulated clusters: a dead node is fenced soon, but never because of gossip
alone."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from sprawl.base.wire.client import KafkaClient
from sprawl_protocol.messages import (
    DescribeQuorumRequest,
    DescribeQuorumRequestTopicData,
    DescribeQuorumResponse,
    MetadataRequest,
    MetadataResponse,
    PartitionIndex,
)
from tests.simulated_cluster import run_cluster
from tools.simulate.cluster import PORT, SimulatedCluster, SimulatedMember, connected
from tools.simulated_runtime import Simulation

SLOW = {"broker.session.timeout.ms": "9000"}
"""As in Kafka: without gossip a node is fenced after this session."""


async def known_brokers(client: KafkaClient) -> set[int]:
    answer = await client.request(MetadataRequest(topics=[]), version=12, expect=MetadataResponse)
    return {broker.node_id for broker in answer.brokers}


async def brokers_seen(world: Simulation, name: str) -> set[int]:
    client = await connected(world.driver.runtime, [name])
    found = await known_brokers(client)
    await client.close()
    return found


async def fenced_after(world: Simulation, observer: str, victim: int, limit: float) -> float:
    """Seconds from now until `observer` tells clients nothing of `victim` any more."""
    clock = world.driver.runtime.clock
    began, took = clock.monotonic(), float("inf")
    client = await connected(world.driver.runtime, [observer])  # one for all questions: connecting costs ten times more
    while took == float("inf") and clock.monotonic() < began + limit:
        if victim not in await known_brokers(client):
            took = clock.monotonic() - began
        await asyncio.sleep(0.1)
    await client.close()
    return took


async def controller(world: Simulation) -> int:
    client = await connected(world.driver.runtime, ["n1", "n2", "n3"])
    asked = DescribeQuorumRequestTopicData(
        topic_name="__cluster_metadata", partitions=[PartitionIndex(partition_index=0)]
    )
    answer = await client.request(DescribeQuorumRequest(topics=[asked]), expect=DescribeQuorumResponse)
    await client.close()
    return answer.topics[0].partitions[0].leader_id


async def followers(world: Simulation) -> tuple[int, list[int]]:
    """The controller, and the others."""
    leader = await controller(world)
    return leader, [node for node in (1, 2, 3) if node != leader]


def play(trouble: Callable[[SimulatedCluster], Coroutine[Any, Any, None]], seed: int) -> None:
    """Runs `trouble` in a cluster that has been healthy for a while."""

    async def story(cluster: SimulatedCluster) -> None:
        await asyncio.sleep(8)
        assert await brokers_seen(cluster.world, "n1") == {1, 2, 3}
        await trouble(cluster)

    run_cluster(story, 3, SLOW, seed=seed, limit=200)


@pytest.mark.parametrize("seed", range(6))
def test_a_killed_node_is_fenced_within_two_seconds(seed: int) -> None:
    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (victim, _) = await followers(world)
        cluster.members[victim].kill()
        took = await fenced_after(world, f"n{leader}", victim, 20)
        assert took < 2, f"fenced after {took:.2f} s"

    play(trouble, seed=seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_a_node_whose_machine_lost_its_network_is_fenced_after_a_session(seed: int) -> None:
    """The node may as well be paused, because nothing proves that its process is gone."""

    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (victim, _) = await followers(world)
        world.links.isolate(f"n{victim}")
        took = await fenced_after(world, f"n{leader}", victim, 20)
        assert 8 < took < 10, f"fenced after {took:.2f} s"
        world.links.heal()
        await asyncio.sleep(6)
        assert victim in await brokers_seen(world, f"n{leader}")

    play(trouble, seed=seed)


@pytest.mark.long
@pytest.mark.parametrize("of_controller", [False, True])
def test_a_node_that_is_paused_for_less_than_a_session_is_not_fenced(of_controller: bool) -> None:
    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (victim, other) = await followers(world)
        paused = leader if of_controller else victim
        process = cluster.members[paused].machine.process
        process.loop.pause()
        assert await fenced_after(world, f"n{other}", paused, 7) == float("inf")
        process.loop.resume()
        assert await fenced_after(world, f"n{other}", paused, 15) == float("inf")

    play(trouble, seed=4)


@pytest.mark.long
def test_a_busy_node_whose_connections_were_reset_is_not_fenced() -> None:
    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (victim, _) = await followers(world)
        process = cluster.members[victim].machine.process
        process.loop.pause()
        world.network.reset_connections(f"n{leader}", f"n{victim}")
        assert await fenced_after(world, f"n{leader}", victim, 7) == float("inf")
        process.loop.resume()
        assert await fenced_after(world, f"n{leader}", victim, 15) == float("inf")

    play(trouble, seed=4)


def test_a_node_on_its_own_never_fences_itself() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        (only,) = cluster.members.values()
        only.start()
        await asyncio.sleep(5)
        only.machine.process.loop.pause()
        await asyncio.sleep(60)
        only.machine.process.loop.resume()
        assert await fenced_after(cluster.world, "n1", 1, 15) == float("inf")

    run_cluster(story, 1, SLOW, seed=6, limit=100, start=False)


def test_a_killed_controller_is_fenced_soon_after_the_next_one_is_elected() -> None:
    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (other, _) = await followers(world)
        cluster.members[leader].kill()
        took = await fenced_after(world, f"n{other}", leader, 20)
        assert took < 6, f"fenced after {took:.2f} s; a session is 9 s"

    play(trouble, seed=3)


@pytest.mark.long
def test_a_node_that_only_loses_udp_is_not_fenced() -> None:
    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (victim, _) = await followers(world)
        world.links.isolate(f"n{victim}", tcp=False)
        assert await fenced_after(world, f"n{leader}", victim, 30) == float("inf")

    play(trouble, seed=1)


@pytest.mark.long
def test_a_node_that_gossip_accuses_is_not_fenced_while_its_heartbeats_arrive(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """The third node cannot reach it at all, says so, and is right as far as it knows."""
    caplog.set_level(logging.INFO)

    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (victim, accuser) = await followers(world)
        world.links.isolate(f"n{victim}", tcp=False)
        world.links.block(f"n{victim}", f"n{accuser}")
        caplog.clear()
        assert await fenced_after(world, f"n{leader}", victim, 30) == float("inf")
        assert any(f"broker {victim} (n{victim}:9092) suspected" in each.getMessage() for each in caplog.records)

    play(trouble, seed=2)


@pytest.mark.long
def test_a_node_that_refuses_connections_is_not_fenced_while_its_heartbeats_arrive(
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)

    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (victim, _) = await followers(world)
        world.links.isolate(f"n{victim}", tcp=False)
        del world.network.listening[f"n{victim}", PORT]  # no new connections; it goes on with those it has
        caplog.clear()
        assert await fenced_after(world, f"n{leader}", victim, 30) == float("inf")
        assert any(f"broker {victim}: its process has exited" in each.getMessage() for each in caplog.records)

    play(trouble, seed=2)


def test_without_its_udp_port_a_node_goes_on_and_says_what_that_costs(caplog: pytest.LogCaptureFixture) -> None:
    async def occupy(member: SimulatedMember) -> None:
        await member.machine.runtime.network.datagram(member.name, PORT)

    async def story(cluster: SimulatedCluster) -> None:
        for member in cluster.members.values():
            await member.machine.run(occupy(member))
        cluster.start()
        await asyncio.sleep(8)
        leader, (victim, _) = await followers(cluster.world)
        cluster.members[victim].kill()
        took = await fenced_after(cluster.world, f"n{leader}", victim, 20)
        assert 8 < took < 10, f"fenced after {took:.2f} s; a session is 9 s"

    run_cluster(story, 3, SLOW, limit=200, start=False)
    said = [each.getMessage() for each in caplog.records if each.getMessage().startswith("UDP port 9092")]
    assert len(said) == 3
    assert "only detected by missed heartbeats" in said[0]


def test_a_node_on_its_own_has_no_socket_for_gossip_until_there_is_another() -> None:
    async def story(cluster: SimulatedCluster) -> None:
        world = cluster.world
        first, second = cluster.members.values()
        first.config["sprawl.seeds"] = ""
        first.start()
        await asyncio.sleep(5)
        assert ("n1", PORT) not in world.network.datagrams
        second.start()
        await asyncio.sleep(5)
        assert {("n1", PORT), ("n2", PORT)} <= set(world.network.datagrams)
        second.kill()
        took = await fenced_after(world, "n1", 2, 20)
        assert took < 2, f"fenced after {took:.2f} s"

    run_cluster(story, 2, SLOW, seed=5, limit=100, start=False)


@pytest.mark.parametrize("controller_survives", [False, True])
def test_refused_connections_give_no_lease(controller_survives: bool) -> None:
    """A firewall that rejects packets looks the same as two dead voters."""

    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        leader, (first, second) = await followers(world)
        survivor, *victims = (leader, first, second) if controller_survives else (first, leader, second)
        for each in victims:
            cluster.members[each].kill()
        node = cluster.members[survivor].node
        assert node is not None
        await asyncio.sleep(2)
        for _ in range(100):
            await asyncio.sleep(0.1)
            assert not node.holds_lease

    play(trouble, seed=8)


def test_a_node_that_is_cut_off_from_living_voters_does_not_count_on_its_leadership() -> None:
    async def trouble(cluster: SimulatedCluster) -> None:
        world = cluster.world
        _, (cut_off, _) = await followers(world)
        world.links.isolate(f"n{cut_off}")
        await asyncio.sleep(3)
        node = cluster.members[cut_off].node
        assert node is not None
        assert not node.holds_lease
        world.links.heal()

    play(trouble, seed=9)
