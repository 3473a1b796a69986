"""One node grows to three machines, or becomes the first of several on its machine."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest

from sprawl.base.config.topics import MIN_IN_SYNC
from sprawl.cluster.controller.config_descriptions import TopicDescriptions
from sprawl.cluster.controller.wanted_replicas import all_wanted, fewest_replicas
from sprawl.server.data_directory import moving_node
from sprawl.server.first_member import move_below
from tests.scenarios.cluster_state import is_ready, quorum_of
from tests.simulated_cluster import run_cluster
from tools.harness.waiting import eventually
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, check, create, read_whole
from tools.simulate.cluster import DIRECTORY, SimulatedCluster, services_of
from tools.simulate.planting import Mutant, planted
from tools.simulated_runtime.tripwire import Tripwire


class YoungCluster:
    """One node, with a producer on a topic that names no number of replicas."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.first = self.cluster.members[1]
        self.runtime = cluster.world.driver.runtime
        self.names = [self.first.name]
        self.seen = ProducerHistory()

    @property
    def links(self) -> ClientLinks:
        return ClientLinks(self.runtime, self.names)

    async def begin(self, min_isr: int | None) -> None:
        self.cluster.start()
        await eventually(lambda: is_ready(self.first))
        await create(self.links, partitions=2, replicas=-1, min_isr=min_isr)
        self.producer = asyncio.create_task(SimulatedProducer(self.runtime, self.names, 0, self.seen, pause=0.1).run())
        await self.until_more_is_acknowledged()

    async def until_more_is_acknowledged(self) -> None:
        wanted = len(self.seen.acknowledged) + 10
        await eventually(lambda: len(self.seen.acknowledged) >= wanted)

    async def check_writes_are_rejected(self) -> None:
        partitions = quorum_of(self.first).image.topics[TOPIC].partitions
        assert {partition.isr for partition in partitions} == {(self.first.node_id,)}
        acknowledged = len(self.seen.acknowledged)
        await asyncio.sleep(30)
        assert len(self.seen.acknowledged) == acknowledged

    async def until_isr_has(self, size: int) -> None:
        quorum = quorum_of(self.first)
        await eventually(lambda: {len(partition.isr) for partition in quorum.image.topics[TOPIC].partitions} == {size})

    async def check_records(self) -> None:
        self.producer.cancel()
        with suppress(asyncio.CancelledError):
            await self.producer
        check(0, self.seen, await read_whole(self.links, 0, max(self.seen.acknowledged.values()) + 1))


def run_story(story: Callable[[YoungCluster], Awaitable[None]], min_isr: int | None = 2) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        young = YoungCluster(cluster)
        await young.begin(min_isr)
        await story(young)

    run_cluster(scenario, 1, {"sprawl.quorum.voters.max": "5"}, limit=600, start=False)


def test_topics_without_a_number_grow_with_the_machines_and_outlive_the_first() -> None:
    async def story(young: YoungCluster) -> None:
        quorum = quorum_of(young.first)
        await create(young.links, partitions=1, replicas=1, min_isr=1, topic="named")
        for machines in (2, 3):
            member = young.cluster.join()
            member.start()
            young.names.append(member.name)
            while fewest_replicas(quorum.image.topics[TOPIC]) < machines:
                await young.until_more_is_acknowledged()
            await create(young.links, partitions=1, replicas=-1, min_isr=2, topic=f"on-{machines}")
            assert fewest_replicas(quorum.image.topics[f"on-{machines}"]) == machines
        await eventually(lambda: not any(all_wanted(quorum.image)) and len(quorum.voters) == 3)
        await young.until_more_is_acknowledged()
        assert [name for name, topic in quorum.image.topics.items() if fewest_replicas(topic) != 3] == ["named"]
        young.first.crash()
        young.names.remove(young.first.name)
        await young.until_more_is_acknowledged()
        await young.check_records()

    run_story(story)


def test_default_requires_a_second_copy_once_there_is_a_third_replica() -> None:
    async def story(young: YoungCluster) -> None:
        quorum, second = quorum_of(young.first), young.cluster.join()
        descriptions = TopicDescriptions(services_of(young.first).settings)

        def described() -> str | None:
            return next(
                entry.value for entry in descriptions.of_topic(quorum.image, TOPIC) if entry.name == MIN_IN_SYNC
            )

        second.start()
        await eventually(lambda: fewest_replicas(quorum.image.topics[TOPIC]) == 2)
        second.kill()
        await young.until_isr_has(1)
        await young.until_more_is_acknowledged()
        assert described() == "1"

        second.start()
        third = young.cluster.join()
        third.start()
        await eventually(lambda: fewest_replicas(quorum.image.topics[TOPIC]) == 3)
        for voter in (young.cluster.join(), young.cluster.join()):  # the quorum must outlive two replicas
            voter.config["sprawl.weight"] = "0"
            voter.start()
        await eventually(lambda: len(quorum.voters) == 5)
        await young.until_isr_has(3)
        assert described() == "2"
        second.kill()
        await young.until_isr_has(2)
        await young.until_more_is_acknowledged()
        third.kill()
        await young.until_isr_has(1)
        await young.check_writes_are_rejected()

        third.start()
        await young.until_more_is_acknowledged()
        await young.check_records()

    run_story(story, min_isr=None)


def test_explicit_minimum_applies_as_soon_as_the_topic_has_that_many_replicas() -> None:
    async def story(young: YoungCluster) -> None:
        quorum, second = quorum_of(young.first), young.cluster.join()
        second.start()
        await eventually(lambda: fewest_replicas(quorum.image.topics[TOPIC]) == 2)
        second.kill()
        await young.until_isr_has(1)
        await young.check_writes_are_rejected()

        second.start()
        await young.until_more_is_acknowledged()
        await young.check_records()

    run_story(story)


async def move_with_a_power_failure_at_each_step(young: YoungCluster) -> None:
    await young.check_records()
    node, machine, target = young.first, young.first.machine, f"{DIRECTORY}/node-1"
    node.crash()  # leaves the newest records in the write-ahead log
    names = {*machine.boot().files.list(DIRECTORY), ".lock"}
    machine.kill()
    before = machine.disk.copy()
    node.config["log.dirs"] = target
    for step in itertools.count():
        machine.disk = before.copy()
        wire = Tripwire(step, machine.crash)
        wire.armed = True
        with suppress(BrokenPipeError):  # the process is dead
            move_below(wire.runtime(machine.boot()), DIRECTORY, 1, ())
            machine.crash()
        runtime = machine.boot()
        if moving_node(DIRECTORY, runtime) is None:
            home = target if runtime.files.exists(target) else DIRECTORY
            assert {*runtime.files.list(home), ".lock"} == names, "a node could start with a part of its files"
        if not runtime.files.exists(target):
            assert wire.tripped, "a completed move was undone"
            move_below(runtime, DIRECTORY, 1, ())
        node.start()
        await eventually(lambda: is_ready(node))
        await young.check_records()
        node.kill()
        if not wire.tripped:
            assert step > len(names)
            return


def test_power_failure_at_any_step_of_the_move_below_loses_no_record() -> None:
    run_story(move_with_a_power_failure_at_each_step)


def test_move_straight_into_the_nodes_directory_is_caught() -> None:
    bug = Mutant("moves-unmarked", "sprawl.server.first_member:move_below", "target + MOVING", "target")
    with planted(bug), pytest.raises(AssertionError, match="a part of its files"):
        run_story(move_with_a_power_failure_at_each_step)
