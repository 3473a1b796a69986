"""DescribeProducers: who has written to a partition, as its replicas remember it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, cast

from sprawl.base.security.access import Operation
from sprawl.broker.handlers.producers import ProducerHandlers
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    PartitionProduceData,
    PartitionResponse,
    ProduceRequest,
    ProduceResponse,
    TopicPartitionIndexes,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tests.broker.handlers.wired import Denying, call_handler
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks, create
from tools.simulate.cluster import SimulatedCluster


def asking(*topics: tuple[str, list[int]]) -> DescribeProducersRequest:
    return DescribeProducersRequest(
        topics=[TopicPartitionIndexes(name=name, partition_indexes=found) for name, found in topics]
    )


async def write(links: ClientLinks, node: str, partition: int, producer_id: int, count: int) -> None:
    """Again until it is taken: the leader may not have opened the partition yet."""
    batch = [Record(0, 5_000 + n, None, b"x") for n in range(count)]
    records = bytes(build_batch(batch, producer_id=producer_id, producer_epoch=2, base_sequence=0))
    data = PartitionProduceData(index=partition, records=records)
    request = ProduceRequest(
        acks=-1, timeout_ms=5_000, topic_data=[TopicProduceData(name=TOPIC, partition_data=[data])]
    )
    while True:
        answer = await (await links.to(node)).request(request, version=12, expect=ProduceResponse)
        code = answer.responses[0].partition_responses[0].error_code
        if not code:
            return
        assert ErrorCode(code).retriable
        await asyncio.sleep(0.05)


async def told(links: ClientLinks, node: str, *topics: tuple[str, list[int]]) -> list[PartitionResponse]:
    answer = await (await links.to(node)).request(asking(*topics), expect=DescribeProducersResponse)
    assert [topic.name for topic in answer.topics] == [name for name, _ in topics]
    return [each for topic in answer.topics for each in topic.partitions]


def writers(answer: PartitionResponse) -> list[tuple[int, int, int, int]]:
    assert answer.error_code == 0
    assert all(each.current_txn_start_offset == -1 for each in answer.active_producers)
    return [
        (each.producer_id, each.producer_epoch, each.last_sequence, each.last_timestamp)
        for each in answer.active_producers
    ]


def run_story(
    routing: str, replicas: int, story: Callable[[ClientLinks, list[str]], Coroutine[Any, Any, None]]
) -> None:
    """Runs `story` on three nodes with a topic of three partitions."""

    async def scenario(cluster: SimulatedCluster) -> None:
        names = [member.name for member in cluster.members.values()]
        links = ClientLinks(cluster.world.driver.runtime, names)
        await create(links, partitions=3, replicas=replicas, min_isr=1)
        await story(links, names)

    run_cluster(scenario, 3, {"sprawl.routing": routing}, seed=61, limit=100)


def test_describe_producers_is_answered_by_replicas_and_redirected_by_other_brokers() -> None:
    async def story(links: ClientLinks, names: list[str]) -> None:
        leader = (await links.leaders(TOPIC))[0]
        await write(links, leader, 0, producer_id=7, count=3)
        await write(links, leader, 0, producer_id=9, count=1)
        answers = {name: (await told(links, name, (TOPIC, [0])))[0] for name in names}
        assert sorted(writers(answers.pop(leader))) == [(7, 2, 2, 5_002), (9, 2, 0, 5_000)]
        follower, stranger = sorted(answers.values(), key=lambda each: each.error_code)
        assert sorted(writers(follower)) == [(7, 2, 2, 5_002), (9, 2, 0, 5_000)]
        assert (stranger.error_code, stranger.active_producers) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, [])
        assert "is led by broker" in (stranger.error_message or "")

    run_story("direct", 2, story)


def test_every_node_serves_describe_producers_if_routing_is_any() -> None:
    async def story(links: ClientLinks, names: list[str]) -> None:
        for partition in range(3):
            await write(links, names[0], partition, producer_id=partition, count=partition + 1)
        for name in names:
            *found, beyond, strange = await told(links, name, (TOPIC, [2, 0, 1, 3]), ("nothing", [0]))
            assert [(each.partition_index, writers(each)) for each in found] == [
                (2, [(2, 2, 2, 5_002)]),
                (0, [(0, 2, 0, 5_000)]),
                (1, [(1, 2, 1, 5_001)]),
            ]
            assert beyond.error_code == strange.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION

    run_story("any", 1, story)


def test_describe_producers_requires_a_read_acl() -> None:
    nothing = cast(Any, None)  # the refusal comes before anything is looked up
    handlers = ProducerHandlers(nothing, nothing, nothing, Denying({(Operation.READ, "secret")}), lambda: 0)
    answer = asyncio.run(call_handler(handlers.describe_producers, asking(("secret", [4])), 0))
    ((found,),) = [topic.partitions for topic in answer.topics]
    assert (found.partition_index, found.error_code) == (4, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
