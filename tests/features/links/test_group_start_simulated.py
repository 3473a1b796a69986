"""A group that moves while the source is unreachable waits if it would start at the end of a partition."""

from __future__ import annotations

import asyncio

import pytest

from sprawl_protocol import messages
from sprawl_protocol.errors import ErrorCode
from tests.features.links.pair import run_linked_pair
from tests.features.links.verifying import ShareGroup, followed, send
from tools.simulate.clients import TOPIC, create
from tools.simulate.link_incidents import THREE_POLLS_SECONDS, MovingGroup
from tools.simulate.planting import Mutant, planted

GROUP = "workers"


def join_request(protocol, topics):
    member = {"group_id": GROUP, "member_id": "member", "subscribed_topic_names": topics}
    if protocol == "share":
        return messages.ShareGroupHeartbeatRequest(**member)
    if protocol == "consumer":
        return messages.ConsumerGroupHeartbeatRequest(**member, rebalance_timeout_ms=1000, topic_partitions=[])
    metadata = b"".join([bytes(2), *messages.ConsumerProtocolSubscription(topics=topics).build(0)])
    strategy = messages.JoinGroupRequestProtocol(name="range", metadata=metadata)
    return messages.JoinGroupRequest(
        group_id=GROUP, session_timeout_ms=10_000, protocol_type="consumer", protocols=[strategy]
    )


async def join_during_outage(pair, copied_partitions):
    """Returns the task of a first member, which has tried to join for 200 s. The topic has two partitions."""
    second = messages.CreatePartitionsTopic(name=TOPIC, count=2, assignments=None)
    await send(pair.at_source, messages.CreatePartitionsRequest(topics=[second], timeout_ms=999))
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


@pytest.mark.parametrize("protocol", ["classic", "consumer", "share"])
def test_group_waits_for_the_offsets_of_each_subscribed_topic(protocol):
    async def story(pair):
        await create(pair.at_source, partitions=1, replicas=1, min_isr=1, topic="news")
        await followed(pair)
        await (ShareGroup(pair.at_source).seek if protocol == "share" else MovingGroup(pair.at_source, GROUP).commit)(4)
        await asyncio.sleep(THREE_POLLS_SECONDS)
        pair.copy.world.links.split(["n1"], ["m1"])

        waiting = await send(pair.at_copy, join_request(protocol, [TOPIC, "news"]))
        assert waiting.error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        admitted = await send(pair.at_copy, join_request(protocol, [TOPIC]))
        assert admitted.error_code in (ErrorCode.NONE, ErrorCode.MEMBER_ID_REQUIRED)

    run_linked_pair(story)


def test_start_with_some_offsets_is_detected():
    bug = Mutant("", "sprawl.features.links.group_offsets:covers", ">= count", "> 0")
    with planted(bug), pytest.raises(AssertionError, match="without an offset"):
        test_group_waits_for_the_offset_of_each_partition(is_lost=False)
