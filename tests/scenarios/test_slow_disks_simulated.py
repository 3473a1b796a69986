"""A node whose disk is far slower than the others steps aside, and returns when the disk is well."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from statistics import median

import pytest

from sprawl.cluster.controller.elections import Election, ElectionType, Reassignment
from sprawl.cluster.controller.slow_disks import demoted_brokers
from sprawl.cluster.gossip.sync_times import FIRST_PROBATION
from sprawl.cluster.metadata.image import ConfigKind, PartitionImage
from sprawl.node.services import Services
from sprawl_protocol.errors import ErrorCode
from tools.harness.waiting import eventually
from tools.simulate import clients
from tools.simulate.clients import TOPIC, ClientLinks, Seen, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import SimulatedCluster, SimulatedMember
from tools.simulate.limping import hang, slow_down
from tools.simulated_runtime import Simulation

pytestmark = pytest.mark.long

SETTINGS = {"leader.imbalance.check.interval.seconds": "5", "sprawl.forecast.enable": "false"}


class PatientProducer(SimulatedProducer):
    """Waits for an answer as long as Java's producer, so that only the old leader can send it elsewhere in time."""

    patiences_ms = (30_000,)


@pytest.fixture(autouse=True)
def patient_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clients, "CLIENT_TIMEOUT", 60.0)


def services_of(member: SimulatedMember) -> Services:
    assert member.node is not None
    assert member.node.services is not None
    return member.node.services


class BusyCluster:
    """A cluster with a producer on each of three partitions."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.members = list(cluster.members.values())
        self.runtime = cluster.world.driver.runtime
        self.links = ClientLinks(self.runtime, [member.name for member in self.members])
        self.seen = [Seen() for _ in range(3)]

    @property
    def controller(self) -> SimulatedMember:
        leading = [member for member in self.cluster.up if services_of(member).quorum.leading]
        return max(leading, key=lambda member: services_of(member).quorum.epoch)

    @property
    def partitions(self) -> tuple[PartitionImage, ...]:
        return services_of(self.controller).image().topics[TOPIC].partitions

    @property
    def aside(self) -> frozenset[int]:
        return demoted_brokers(services_of(self.controller).image())

    def leader_beside_controller(self) -> SimulatedMember:
        leaders = {partition.leader for partition in self.partitions}
        return self.cluster.members[max(leaders - {self.controller.node_id})]

    def is_whole(self) -> bool:
        return all(len(part.isr) == len(part.replicas) and part.leader == part.replicas[0] for part in self.partitions)

    async def elect_preferred_leaders(self) -> None:
        await eventually(lambda: all(len(part.isr) == len(part.replicas) for part in self.partitions), 20)
        elections = [Election(TOPIC, index, ElectionType.PREFERRED) for index in range(len(self.partitions))]
        await self.controller.machine.run(services_of(self.controller).metadata.controller.elect_leaders(elections))

    async def latency(self, seconds: float = 5.0) -> float:
        """Returns the median latency of the slowest partition, for the records of the next seconds."""
        starts = [len(seen.journal) for seen in self.seen]
        await asyncio.sleep(seconds)
        medians = []
        for seen, start in zip(self.seen, starts, strict=True):
            sent = {entry[3]: entry[1] for entry in seen.journal[start:] if entry[0] == "send"}
            waits = [
                entry[1] - sent[entry[3]] for entry in seen.journal[start:] if entry[0] == "ack" and entry[3] in sent
            ]
            medians.append(median(waits) if waits else float("inf"))
        return max(medians)

    async def events(self, kind: str) -> list[dict]:
        past = await self.controller.machine.run(services_of(self.controller).metadata.events.past(100))
        return [event for event in past if event["kind"] == kind]


def play(
    trouble: Callable[[BusyCluster], Awaitable[None]],
    *,
    seed: int = 1,
    nodes: int = 3,
    min_isr: int = 2,
    producing: bool = True,
    settings: Mapping[str, str] = {},
    machine_of: Callable[[int], str] | None = None,
) -> None:
    """Runs `trouble` in a cluster that is well. Afterwards, all acknowledged records must be there."""

    async def story() -> None:
        cluster.start()
        busy = BusyCluster(cluster)
        await create(busy.links, partitions=3, replicas=3, min_isr=min_isr)
        names = [member.name for member in busy.members]
        producers = [PatientProducer(busy.runtime, names, index, busy.seen[index], pause=0.2) for index in range(3)]
        running = [asyncio.create_task(producer.run()) for producer in producers if producing]
        await asyncio.sleep(5)
        if settings.get("auto.leader.rebalance.enable") == "false":
            await busy.elect_preferred_leaders()  # some brokers may have been fenced when the topic was created
        await eventually(busy.is_whole, 20)
        await trouble(busy)
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
        for index, seen in enumerate(busy.seen if producing else ()):
            check(index, seen, await read_whole(busy.links, index, max(seen.acknowledged.values()) + 1))
        assert not [member.endings for member in busy.members if member.endings]
        cluster.stop()

    with Simulation(seed, strict=False) as world:
        cluster = SimulatedCluster(world, nodes, {**SETTINGS, **settings})
        for member in cluster.members.values() if machine_of else ():
            member.config["sprawl.host"] = machine_of(member.node_id)
        world.run(story(), limit=600)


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
        assert "disk is slow" in refusal.message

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
