"""A share group on three simulated nodes: fetches, acknowledgements, lock timeouts and new leaders at once."""

from __future__ import annotations

import asyncio

import pytest

from sprawl_protocol.messages import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
)
from tests.scenarios.test_transactional_offsets_simulated import GROUP
from tests.scenarios.test_transactions_simulated import Scene, disturb, tell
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

    tell(story, seed, routing)


@pytest.mark.long
@pytest.mark.parametrize("routing", ["direct", "any"])
def test_records_are_finished_once_while_nodes_die(routing: str) -> None:
    share_while_nodes_die(5, routing)
