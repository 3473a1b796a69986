"""Nodes stop as soon as their probes allow it, as under Kubernetes. No acknowledged record may be lost."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.contract.nodes import LEAVE_FILE, StopVerdict
from sprawl.cluster.controller.brokers import weight_of
from sprawl.cluster.controller.departures import departing
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.wiring.stops_feature import StopsFeature
from sprawl_protocol.messages import (
    CreatableTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
    UnregisterBrokerRequest,
    UnregisterBrokerResponse,
)
from tests.scenarios.cluster_state import query_stops, until
from tests.scenarios.operating import Deed, Operator, under_load
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, SimulatedMember
from tools.simulate.planting import Mutant, planted

SETTINGS = {"min.insync.replicas": "2", "sprawl.rebuild.bytes.per.second": "100000"}
SMALL_FETCHES = SETTINGS | {"replica.fetch.max.bytes": "400"}


@pytest.fixture(autouse=True)
def few_records(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tests.scenarios.operating._PAUSE", 0.1)


def image_of(member: SimulatedMember) -> MetadataImage:
    assert member.node is not None
    assert member.node.image is not None
    return member.node.image


def ask_to_leave(member: SimulatedMember) -> None:
    member.machine.runtime.files.write_atomic(f"{DIRECTORY}/{LEAVE_FILE}", b"")


def play(deed: Deed, nodes: int, replicas: list[int], voters: int = 3, settings: dict[str, str] = SETTINGS) -> None:
    async def with_all_voters(operator: Operator, cluster: SimulatedCluster) -> None:
        while len(await operator.voters()) < voters:
            await asyncio.sleep(0.1)
        await deed(operator, cluster)

    run_cluster(
        lambda cluster: under_load(cluster, replicas, with_all_voters),
        nodes,
        {**settings, "sprawl.quorum.voters.max": str(voters)},
        seed=3,
        limit=80,
    )


async def replace_all_disks(operator: Operator, cluster: SimulatedCluster) -> None:
    """A throttle and small fetches make each copy take seconds, whatever the timing of the start."""
    await operator.set(2, TOPIC, "follower.replication.throttled.replicas", "*")
    await operator.set(4, "", "follower.replication.throttled.rate", "2000")
    await asyncio.sleep(3)
    for member in cluster.members.values():
        await member.stop()
        member.machine.boot().files.remove_tree(DIRECTORY)
        cluster.prepare(member)
        member.start()
        await until(member, StopsFeature.is_available)
        await asyncio.sleep(0.05)  # for the metadata to reach all nodes
        assert len((await operator.partition()).isr_nodes) == 3, "available too early"
        assert await operator.voters() == [1, 2, 3], "available too early"


@pytest.mark.long
def test_a_node_with_an_empty_disk_is_available_once_the_next_may_stop() -> None:
    play(replace_all_disks, 3, [1, 2, 3], settings=SMALL_FETCHES)


def test_a_probe_that_ignores_the_backlog_is_caught() -> None:
    where = "sprawl.cluster.controller.stops:StopSafety.availability_obstacle"
    with (
        planted(Mutant("always available", where, "self._backlog(hosts[broker])", "None")),
        pytest.raises(AssertionError, match="available too early"),
    ):
        play(replace_all_disks, 3, [1, 2, 3], settings=SMALL_FETCHES)


def test_one_of_all_nodes_gets_the_grant_and_keeps_it_under_the_next_controller() -> None:
    async def deed(_: Operator, cluster: SimulatedCluster) -> None:
        controller, *others = cluster.members.values()
        for member in cluster.members.values():
            await until(member, StopsFeature.may_stop)
        answers = await asyncio.gather(*(query_stops(member, StopsFeature.request_stop) for member in others))
        assert sorted(answer.verdict for answer in answers) == [StopVerdict.YES, StopVerdict.WAIT]
        holder, waiting = others if answers[0].verdict is StopVerdict.YES else others[::-1]
        await controller.stop()
        controller.start()
        await until(controller, StopsFeature.is_available)
        await asyncio.sleep(2)
        for question in (StopsFeature.may_stop, StopsFeature.request_stop):
            assert f"broker {holder.node_id} must stop first" in (await query_stops(waiting, question)).reason
        await holder.stop()
        holder.start()
        await until(waiting, StopsFeature.request_stop)

    play(deed, 3, [1, 2, 3])


@pytest.mark.long
def test_survivors_that_start_together_are_available_but_may_not_stop() -> None:
    async def deed(_: Operator, cluster: SimulatedCluster) -> None:
        first, second, lost = cluster.members.values()
        cluster.stop()
        first.start()
        second.start()
        await asyncio.sleep(15)
        for survivor in (first, second):
            await until(survivor, StopsFeature.is_available)
            assert "other replicas are offline" in (await query_stops(survivor, StopsFeature.may_stop)).reason
        second.kill()
        await until(first, StopsFeature.may_stop, StopVerdict.UNKNOWN)
        second.start()
        lost.start()
        await until(first, StopsFeature.may_stop)

    play(deed, 3, [1, 2, 3])


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "voters", "staying"), [(6, 3, [4, 5, 6]), (7, 5, [5, 6, 7])])
def test_voters_that_leave_together_are_unregistered_and_can_return(
    nodes: int, voters: int, staying: list[int]
) -> None:
    async def leave(member: SimulatedMember) -> None:
        ask_to_leave(member)
        await until(member, StopsFeature.may_leave)
        await member.stop()

    async def deed(operator: Operator, cluster: SimulatedCluster) -> None:
        leaving = [member for member in cluster.members.values() if member.node_id not in staying]
        witness = cluster.members[staying[0]]
        await asyncio.gather(*map(leave, leaving))
        assert sorted((await operator.partition()).isr_nodes) == staying
        while departing(image_of(witness)) or await operator.voters() != staying:
            await asyncio.sleep(0.1)
        assert sorted(image_of(witness).brokers) == staying
        for member in leaving:
            member.start()
            await until(member, StopsFeature.is_available)
            assert weight_of(image_of(witness), member.node_id) > 0

    play(deed, nodes, [3, 4, 5], voters)


def test_a_departure_needs_its_file_and_enough_nodes_and_ends_with_a_start() -> None:
    async def deed(_: Operator, cluster: SimulatedCluster) -> None:
        witness, _second, third, fourth = cluster.members.values()
        for member in (fourth, third):
            assert (await query_stops(member, StopsFeature.may_leave)).verdict is StopVerdict.UNKNOWN
            ask_to_leave(member)
        assert (await query_stops(fourth, StopsFeature.may_leave)).reason == "the drain has begun"
        assert "2 would remain" in (await query_stops(third, StopsFeature.may_leave)).reason
        assert list(departing(image_of(witness))) == [4]
        fourth.restart()
        while departing(image_of(witness)):
            await asyncio.sleep(0.1)
        assert (await query_stops(fourth, StopsFeature.may_leave)).verdict is StopVerdict.UNKNOWN
        assert weight_of(image_of(witness), 4) > 0

    play(deed, 4, [2, 3, 4])


def test_a_drain_ends_with_unregister() -> None:
    async def deed(operator: Operator, cluster: SimulatedCluster) -> None:
        member = cluster.members[4]
        await operator.set(4, "4", "sprawl.weight", "0")
        await member.stop()
        await operator.ask(UnregisterBrokerRequest(broker_id=4), UnregisterBrokerResponse)
        member.start()
        await until(member, StopsFeature.is_available)
        assert weight_of(image_of(member), 4) > 0

    play(deed, 4, [1, 2, 3])


def grow_from_one_host(steps):
    async def scenario(cluster):
        await until(cluster.members[1], StopsFeature.is_available)
        await steps(Operator(cluster.world, cluster), cluster)

    run_cluster(scenario, 1, limit=120)


def test_joining_host_gets_no_grant_while_a_single_host_may_stop():
    async def steps(_, cluster):
        await until(cluster.members[1], StopsFeature.request_stop)
        second = cluster.join()
        second.start()
        await until(second, StopsFeature.may_stop)

        assert "broker 1 must stop first" in (await query_stops(second, StopsFeature.request_stop)).reason

    grow_from_one_host(steps)


def test_disconnected_second_host_is_unavailable_because_the_first_may_have_the_only_copy():
    async def steps(operator, cluster):
        topic = CreatableTopic(name=TOPIC, num_partitions=1, replication_factor=-1)
        await operator.ask(CreateTopicsRequest(topics=[topic]), CreateTopicsResponse)
        second = cluster.join()
        second.start()
        await operator.until(lambda partition: len(partition.isr_nodes) == 2)
        await until(second, StopsFeature.is_available)

        cluster.world.links.split(["n1"], ["n2"])
        await eventually(lambda: not second.node.services.records.lifecycle.has_session_lease)

        assert (await query_stops(second, StopsFeature.is_available)).verdict is StopVerdict.WAIT

    grow_from_one_host(steps)
