"""A group that moves while the source is unreachable waits if it would start at the end of a partition."""

from __future__ import annotations

import asyncio

import pytest

from sprawl_protocol.messages import CreatePartitionsRequest, CreatePartitionsTopic
from tests.features.links.pair import run_linked_pair
from tests.features.links.verifying import followed, send
from tools.simulate.clients import TOPIC
from tools.simulate.link_incidents import THREE_POLLS_SECONDS, MovingGroup
from tools.simulate.planting import Mutant, planted


async def join_during_outage(pair, copied_partitions):
    """Returns the task of a first member, which has tried to join for 200 s. The topic has two partitions."""
    second = CreatePartitionsTopic(name=TOPIC, count=2, assignments=None)
    await send(pair.at_source, CreatePartitionsRequest(topics=[second], timeout_ms=999))
    await followed(pair)
    for partition in copied_partitions:
        await MovingGroup(pair.at_source).commit(0, partition)
    await asyncio.sleep(THREE_POLLS_SECONDS)

    pair.copy.world.links.split(["n1"], ["m1"])
    joining = asyncio.create_task(MovingGroup(pair.at_copy).beat(0))
    await asyncio.sleep(200)
    return joining


@pytest.mark.parametrize("is_lost", [False, True])
def test_group_waits_for_the_offset_of_each_partition(is_lost):
    async def story(pair):
        joining = await join_during_outage(pair, [1])
        assert not joining.done(), "the group has started without an offset"

        await MovingGroup(pair.at_source).commit(40)
        if is_lost:
            await pair.ask("failover", topics=[TOPIC], plan=False)
        else:
            pair.copy.world.links.heal()
        await joining
        assert await MovingGroup(pair.at_copy).offset() == (None if is_lost else 40)

    run_linked_pair(story)


def test_group_that_never_commits_to_a_partition_starts_once_the_source_responds():
    async def story(pair):
        joining = await join_during_outage(pair, [1])
        pair.copy.world.links.heal()
        await asyncio.wait_for(joining, THREE_POLLS_SECONDS)

    run_linked_pair(story)


def test_group_with_all_offsets_starts_without_the_source():
    async def story(pair):
        assert (await join_during_outage(pair, [0, 1])).done()

    run_linked_pair(story)


def test_start_with_some_offsets_is_detected():
    bug = Mutant(
        "",
        "sprawl.features.links.group_offsets:covers_its_topics",
        "count >= len(image.topics[topic].partitions)",
        "count",
    )
    with planted(bug), pytest.raises(AssertionError, match="without an offset"):
        test_group_waits_for_the_offset_of_each_partition(is_lost=False)
