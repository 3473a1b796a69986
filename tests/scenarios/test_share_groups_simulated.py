"""A share group on three simulated nodes: fetches, acknowledgements, lock timeouts and new leaders at once."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from sprawl.node.alerts.queues import share_group_state_lost
from sprawl_protocol.messages import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
)
from tests.scenarios.transaction_scene import GROUP, Scene, disturb, run_transaction_scene
from tools.harness.waiting import eventually
from tools.sharing.judge import Place
from tools.simulate.clients import TOPIC
from tools.simulate.transactions import ask_coordinator
from tools.simulate.workloads.sharers import Deliveries, Sharer

GROUP_KEY = 0
PARTITIONS = range(3)
RECORDS = 8
"""Records in each partition."""


async def begin_with_the_oldest(scene: Scene) -> None:
    places = [AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=0) for index in PARTITIONS]
    request = AlterShareGroupOffsetsRequest(
        group_id=GROUP, topics=[AlterShareGroupOffsetsRequestTopic(topic_name=TOPIC, partitions=places)]
    )
    await ask_coordinator(
        scene.links,
        GROUP,
        request,
        AlterShareGroupOffsetsResponse,
        0,
        lambda answer: answer.error_code or answer.responses[0].partitions[0].error_code,
        key_type=GROUP_KEY,
    )


async def lags(scene: Scene) -> set[int]:
    """Returns the number of unfinished records of each partition."""
    group = DescribeShareGroupOffsetsRequestGroup(group_id=GROUP, topics=None)
    answer = await ask_coordinator(
        scene.links,
        GROUP,
        DescribeShareGroupOffsetsRequest(groups=[group]),
        DescribeShareGroupOffsetsResponse,
        1,
        lambda answer: answer.groups[0].error_code,
        key_type=GROUP_KEY,
    )
    return {each.lag for topic in answer.groups[0].topics for each in topic.partitions}


def share_while_nodes_die(seed: int, routing: str) -> None:
    """Raises `HistoryError`, `AssertionError`."""

    async def story(scene: Scene) -> None:
        producer, seen = scene.producer(2), Deliveries()
        await producer.start()
        for index in PARTITIONS:
            await producer.write(index, *(b"%d" % number for number in range(RECORDS)))
        await producer.end(commit=True)
        await begin_with_the_oldest(scene)
        runtime = scene.world.driver.runtime
        members = [asyncio.create_task(Sharer(runtime, scene.names, GROUP, number, seen).run()) for number in range(3)]
        faults = asyncio.create_task(disturb(scene))
        await asyncio.sleep(20)
        faults.cancel()
        await asyncio.gather(faults, return_exceptions=True)
        for member in scene.cluster.members.values():
            member.machine.resume()
            if not member.up:
                member.start()
        while await lags(scene) != {0}:
            for each in members:
                assert not each.done(), each.exception()
            await asyncio.sleep(0.5)
        for each in members:
            each.cancel()
        await asyncio.gather(*members, return_exceptions=True)
        assert not seen.judge.problems(dict.fromkeys(PARTITIONS, RECORDS))

    run_transaction_scene(story, seed, routing)


@pytest.mark.long
@pytest.mark.parametrize("routing", ["direct", "any"])
def test_records_are_finished_once_while_nodes_die(routing: str) -> None:
    share_while_nodes_die(5, routing)


def alerted_groups(scene: Scene) -> list[str]:
    condition = share_group_state_lost.new_condition()
    brokers = [SimpleNamespace(services=member.node.services) for member in scene.cluster.members.values()]
    return [active.subject.name for broker in brokers for active in condition(broker)]


@pytest.mark.long
def test_idle_group_that_loses_its_state_has_lag_and_an_alert_and_gets_its_backlog() -> None:
    async def story(scene: Scene) -> None:
        await begin_with_the_oldest(scene)
        producer = scene.producer(2)
        await producer.start()
        for index in PARTITIONS:
            await producer.write(index, *[b"job"] * RECORDS)
        await producer.end(commit=True)
        assert alerted_groups(scene) == []

        services = scene.cluster.members[1].node.services
        topic_id = services.image().topics[TOPIC].id
        await services.shares.states.delete(GROUP, [(topic_id, index) for index in PARTITIONS])
        assert await lags(scene) == {-1}
        await asyncio.sleep(65)
        assert await lags(scene) == {RECORDS + 1}, "the marker counts too"
        assert alerted_groups(scene) == [GROUP]

        seen = Deliveries()
        member = Sharer(scene.world.driver.runtime, scene.names, GROUP, 0, seen)
        member.hurries = True
        reading = asyncio.create_task(member.run())
        backlog = {Place(index, offset) for index in PARTITIONS for offset in range(RECORDS)}
        await eventually(lambda: backlog <= seen.finished)
        reading.cancel()
        await asyncio.wait({reading})

    run_transaction_scene(story)
