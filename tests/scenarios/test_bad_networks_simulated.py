"""A cluster serves while a network fault lasts, and its alerts name the fault. The story `network` has the checks."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.base.contract.network import NetworkLinkState
from sprawl.cluster.controller.demotion import mark_unstable_network
from sprawl.cluster.controller.elections import Election, ElectionType, Reassignment
from sprawl_protocol.errors import ErrorCode
from tests.node.alerts.staged import holding
from tests.scenarios.busy_cluster import patient_connections, play  # noqa: F401 - a fixture
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import services_of
from tools.simulate.run import simulate
from tools.simulate.world import WorldPlan

pytestmark = pytest.mark.long


def world(fault, **options):
    defaults = {"scope": "host", "victim": "other", "rhythm": (6, 6), "layout": (1,) * 5, "earlier_outage": False}
    outcome = simulate(WorldPlan("network", 1, workloads=["records"], options=defaults | {"fault": fault} | options))
    assert not outcome.problems
    return outcome.done


@pytest.mark.parametrize(
    ("fault", "options"),
    [
        ("slow-dns", {"victim": "controller"}),
        ("wrong-dns", {}),
        ("no-new-connections", {}),
        ("choked", {}),
        ("controller-cut", {}),
        ("udp-only", {}),
        ("outages", {"layout": (2, 2, 1), "victim": "controller"}),
        ("outages", {"earlier_outage": True}),
        ("outages", {"scope": "link"}),
        ("outages-beside-a-stopped-host", {"layout": (1, 1, 1), "rhythm": (3, 7)}),
        ("outages-everywhere", {}),
        ("overloads", {"latency": 0.03}),
        ("restarts", {}),
    ],
)
def test_cluster_keeps_its_promises_while_a_fault_lasts(fault, options):
    world(fault, **options)


@pytest.mark.parametrize("fault", ["stop-during-demotion", "crash-during-demotion"])
def test_demoted_host_replaces_one_that_fails(fault):
    assert world(fault)["end of a host during a demotion"] == 1


def test_demotion_ends_the_stalls_that_continue_without_it():
    enabled, disabled = (world("outages", is_enabled=is_enabled) for is_enabled in (True, False))
    assert (enabled["demotion"], disabled["demotion"]) == (1, 0)
    assert 2 * enabled["stalled second"] < disabled["stalled second"]


def test_alert_events_and_elections_name_the_unstable_host():
    async def trouble(busy):
        victim, links = busy.leader_beside_controller(), busy.cluster.world.links
        index = next(partition.index for partition in busy.partitions if partition.leader == victim.node_id)
        for _ in range(3):
            for other in busy.members:
                if other is not victim:
                    links.block(victim.name, other.name)
            await asyncio.sleep(5)
            links.heal()
            await asyncio.sleep(5)

        services = services_of(busy.controller)
        [alert] = holding("SprawlNetworkImpaired", {"services": services})
        assert [subject.name for subject in alert.subjects] == [str(victim.node_id)]
        assert not holding("SprawlDiskSlow", {"services": services})
        health = services.link_health.health()
        assert health.demoted == [victim.node_id]
        for member in busy.members:
            assert bool(services_of(member).records.partitions.moves.handed_over.seconds) == (member is not victim)
        assert {link.state for link in health.links} == {NetworkLinkState.UNSTABLE}
        assert len(health.links) == 4
        electing = services.metadata.controller.elect_leaders([Election(TOPIC, index, ElectionType.PREFERRED)])
        [error] = await busy.controller.machine.run(electing)
        assert error.code is ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
        assert "sprawl.network.demotion.enable=false" in error.message

        await eventually(busy.is_whole, 200)
        for kind in ("network-demoted", "network-restored"):
            assert [event["broker"] for event in await busy.events(kind)] == [victim.node_id]
        assert not holding("SprawlNetworkImpaired", {"services": services})

    play(trouble, machine_of=str)


@pytest.mark.parametrize("min_isr", [1, 2])
def test_move_to_two_replicas_readmits_the_demoted_one_before_it_completes(min_isr):
    async def scenario(cluster):
        await eventually(lambda: all(member.ready for member in cluster.members.values()), 60)
        member = cluster.members[services_of(cluster.members[1]).image().controller_id]
        services = services_of(member)
        links = ClientLinks(cluster.world.driver.runtime, [member.name])
        await create(links, partitions=1, replicas=3, min_isr=min_isr)
        await eventually(lambda: TOPIC in services.image().topics, 10)

        def partition():
            return services.image().topics[TOPIC].partitions[0]

        async def demote(broker):
            await services.quorum.propose(mark_unstable_network(services.image(), {broker}))

        leader = partition().leader
        demoted = next(broker for broker in partition().replicas if broker not in (leader, member.node_id))
        await member.machine.run(demote(demoted))
        await eventually(lambda: demoted not in partition().isr, 10)

        move = Reassignment(TOPIC, 0, [leader, demoted])
        assert not any(await member.machine.run(services.metadata.controller.reassign([move])))
        await eventually(lambda: partition().replicas == (leader, demoted), 5)
        assert set(partition().isr) == {leader, demoted}

    run_cluster(scenario)
