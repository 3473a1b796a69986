"""A node whose disk is far slower than the others steps aside, and returns when the disk is well."""

from __future__ import annotations

import asyncio

import pytest

from sprawl.cluster.controller.elections import Election, ElectionType, Reassignment
from sprawl.cluster.gossip.probation import FIRST_PROBATION
from sprawl.cluster.metadata.image import ConfigKind
from sprawl_protocol.errors import ErrorCode
from tests.scenarios.busy_cluster import BusyCluster, play
from tests.scenarios.busy_cluster import patient_connections as patient_connections
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC, create
from tools.simulate.cluster import services_of
from tools.simulate.limping import hang, slow_down

pytestmark = pytest.mark.long


@pytest.mark.parametrize("role", ["leader", "controller"])
@pytest.mark.parametrize("ailment", ["400 ms", "hang"])
def test_producers_are_back_within_20_seconds_and_the_node_returns(ailment: str, role: str) -> None:
    async def trouble(busy: BusyCluster) -> None:
        usual = await busy.latency()
        victim = busy.controller if role == "controller" else busy.leader_beside_controller()
        assert victim.node_id in {partition.leader for partition in busy.partitions}
        if ailment == "hang":
            hang(victim, 40)
        else:
            slow_down(victim, 0.4)
        await asyncio.sleep(15)
        assert await busy.latency() <= 2 * usual
        assert busy.controller is not victim
        assert not [partition for partition in busy.partitions if victim.node_id in partition.isr]
        assert await busy.latency(20) <= 2 * usual
        assert services_of(busy.controller).image().brokers[victim.node_id].active
        slow_down(victim, 0)
        await asyncio.sleep(FIRST_PROBATION - 5)
        assert busy.aside == {victim.node_id}
        await eventually(busy.is_whole, 25)
        [event] = await busy.events("stepped-aside")
        assert event["reason"].startswith(f"fsyncs on the disk of broker {victim.node_id} take ")
        assert sorted(event["sync_ms"].values())[1] < 10 < 400 <= event["sync_ms"][str(victim.node_id)]
        assert len(await busy.events("stepped-back")) == 1
        assert f"leader broker {victim.node_id}: slow disk" in [
            event["reason"] for event in await busy.events("leader")
        ]

    play(trouble)


@pytest.mark.parametrize("producing", [True, False], ids=["busy", "idle"])
def test_nothing_moves_if_all_disks_take_400_ms(producing: bool) -> None:
    async def trouble(busy: BusyCluster) -> None:
        controller, partitions = busy.controller, busy.partitions
        for member in busy.members:
            slow_down(member, 0.4)
            await asyncio.sleep(0.5)
        await asyncio.sleep(40)
        assert all(400 < services_of(member).disks.sync_ms < 410 for member in busy.members)
        for member in busy.members:
            slow_down(member, 0)
            await asyncio.sleep(1)
        await asyncio.sleep(15)
        assert (busy.controller, busy.partitions, busy.aside) == (controller, partitions, set())

    play(trouble, producing=producing)


def test_idle_node_steps_aside_and_stays_there_while_its_disk_is_slow() -> None:
    async def trouble(busy: BusyCluster) -> None:
        victim = busy.leader_beside_controller()
        slow_down(victim, 0.4)
        await eventually(lambda: all(victim.node_id not in partition.isr for partition in busy.partitions), 15)
        partitions = busy.partitions
        await asyncio.sleep(2 * FIRST_PROBATION)
        assert busy.partitions == partitions
        slow_down(victim, 0)
        await eventually(busy.is_whole, FIRST_PROBATION + 20)

    play(trouble, producing=False)


def test_slow_node_gives_up_leaders_but_stays_where_min_insync_replicas_needs_it() -> None:
    async def trouble(busy: BusyCluster) -> None:
        victim = busy.leader_beside_controller()
        slow_down(victim, 0.4)
        for _ in range(200):
            assert all(len(partition.isr) == 3 for partition in busy.partitions)
            await asyncio.sleep(0.1)
        assert victim.node_id not in {partition.leader for partition in busy.partitions}

    play(trouble, min_isr=3)


def test_slow_node_votes_and_joins_again_while_another_node_is_dead() -> None:
    async def trouble(busy: BusyCluster) -> None:
        usual = await busy.latency()
        victim, dead = busy.leader_beside_controller(), busy.controller
        slow_down(victim, 0.2)
        await asyncio.sleep(15)
        assert busy.aside == {victim.node_id}
        dead.kill()
        await asyncio.sleep(20)
        assert 0.2 <= await busy.latency() < 1
        assert all(victim.node_id in partition.isr for partition in busy.partitions)
        assert victim.node_id not in {partition.leader for partition in busy.partitions}
        dead.start()
        await asyncio.sleep(15)
        assert await busy.latency() <= 2 * usual

    play(trouble)


def test_hung_leader_sends_its_producers_away_while_a_new_log_does_not_open() -> None:
    async def trouble(busy: BusyCluster) -> None:
        usual = await busy.latency()
        hang(busy.leader_beside_controller(), 30)
        await create(busy.links, partitions=1, replicas=3, min_isr=2, topic="new")
        await asyncio.sleep(12)
        assert await busy.latency() <= 2 * usual
        await eventually(busy.is_whole, FIRST_PROBATION + 40)

    play(trouble)


def test_all_nodes_of_a_machine_with_a_slow_disk_step_aside() -> None:
    """They are the majority of the nodes, but not of the machines."""

    async def trouble(busy: BusyCluster) -> None:
        for member in busy.members[2:]:
            slow_down(member, 0.4)
        await asyncio.sleep(20)
        assert busy.aside == {3, 4, 5}
        assert all(set(partition.isr) == {1, 2} for partition in busy.partitions)

    play(trouble, nodes=5, producing=False, machine_of=lambda node: f"machine-{min(node, 3)}")


def test_operator_cannot_elect_a_slow_node_but_can_move_replicas_and_turn_the_rule_off() -> None:
    async def trouble(busy: BusyCluster) -> None:
        victim, machine = busy.leader_beside_controller(), busy.controller.machine
        controller = services_of(busy.controller).metadata.controller
        led = next(partition for partition in busy.partitions if partition.leader == victim.node_id)
        slow_down(victim, 0.4)
        await asyncio.sleep(15)
        [refusal] = await machine.run(controller.elect_leaders([Election(TOPIC, led.index, ElectionType.PREFERRED)]))
        assert refusal.code is ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
        assert "slow disk" in refusal.message

        target = (*led.replicas[:2], *{1, 2, 3, 4}.difference(led.replicas))
        assert await machine.run(controller.reassign([Reassignment(TOPIC, led.index, target)])) == [None]
        await eventually(lambda: busy.partitions[led.index].replicas == target, 10)
        assert set(busy.partitions[led.index].isr) == set(target[1:])

        await create(busy.links, partitions=4, replicas=3, min_isr=2, topic="narrow")
        narrow = services_of(busy.controller).image().topics["narrow"].partitions
        assert not [partition for partition in narrow if victim.node_id in partition.replicas]
        await create(busy.links, partitions=4, replicas=4, min_isr=2, topic="new")
        new = services_of(busy.controller).image().topics["new"].partitions
        assert [partition for partition in new if victim.node_id in partition.replicas]
        assert not [partition for partition in new if victim.node_id in partition.isr or partition.partition_epoch]

        await machine.run(controller.set_config(ConfigKind.BROKER, "", "sprawl.slow.disk.ms", "0"))
        await eventually(lambda: not busy.aside, 3)
        image = services_of(busy.controller).image  # in busy partitions, a slow disk catches up only by chance
        await eventually(lambda: all(victim.node_id in part.isr for part in image().topics["new"].partitions), 30)

    play(trouble, nodes=4)
