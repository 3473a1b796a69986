"""One client of a topic, over any way to a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.client.topic_client import EARLIEST, Leader, TopicClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
    PartitionData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from tests.api_errors import raises_code

ID = UUID(int=7)


class Brokers:
    """Leaders that read each request in a version that they know."""

    def __init__(self, *leaders: int, topic_id: UUID | None = ID, newest: int = 99) -> None:
        self.known = dict(enumerate(Leader(each, 3) for each in leaders))
        self.topic_id = topic_id
        self.newest = newest
        self.asked: list[tuple[int | None, Request]] = []
        self.refusal: ErrorCode = ErrorCode.NONE

    async def leaders(self, topic: str) -> tuple[UUID | None, dict[int, Leader]]:
        return self.topic_id, self.known

    async def ask(self, message: Request, answer: Any, broker: int | None = None, *, version: int | None = None) -> Any:
        version = min(99 if version is None else version, self.newest, type(message).MAX_VERSION)
        parsed = type(message).parse(message.encode(version), version)
        self.asked.append((broker, parsed))
        match parsed:
            case ListOffsetsRequest():
                found = [
                    ListOffsetsPartitionResponse(partition_index=each.partition_index, offset=10 * each.partition_index)
                    for each in parsed.topics[0].partitions
                ]
                return ListOffsetsResponse(topics=[ListOffsetsTopicResponse(name="t", partitions=found)])
            case FetchRequest():
                data = [PartitionData(partition_index=each.partition) for each in parsed.topics[0].partitions]
                return FetchResponse(responses=[FetchableTopicResponse(topic="t", partitions=data)])
            case ProduceRequest():
                one = PartitionProduceResponse(error_code=self.refusal, base_offset=5)
                return ProduceResponse(responses=[TopicProduceResponse(name="t", partition_responses=[one])])
        raise TypeError(message)


def client_of(brokers: Brokers, work: Callable[[TopicClient], Awaitable[Any]]) -> Any:
    async def run() -> Any:
        client = TopicClient(brokers, "t")
        await client.find()
        return await work(client)

    return asyncio.run(run())


def test_each_leader_is_asked_once_for_the_offsets_of_its_partitions() -> None:
    brokers = Brokers(1, 2, 1)
    assert client_of(brokers, lambda client: client.offsets(EARLIEST)) == {0: 0, 1: 10, 2: 20}
    assert [broker for broker, _ in brokers.asked] == [1, 2]


@pytest.mark.parametrize(("topic_id", "newest"), [(ID, 99), (None, 12), (None, 4)])
def test_topics_have_ids_for_new_brokers_and_names_for_old_ones(topic_id: UUID | None, newest: int) -> None:
    brokers = Brokers(1, topic_id=topic_id, newest=newest)
    client_of(brokers, lambda client: client.fetch({0: 5}))
    client_of(brokers, lambda client: client.write(0, b""))
    fetch, produce = (request for _, request in brokers.asked)
    assert isinstance(fetch, FetchRequest) and isinstance(produce, ProduceRequest)
    if topic_id:
        assert fetch.topics[0].topic_id == produce.topic_data[0].topic_id == topic_id
    else:
        assert fetch.topics[0].topic == produce.topic_data[0].name == "t"


def test_a_partition_without_a_leader_is_named() -> None:
    with raises_code(ErrorCode.LEADER_NOT_AVAILABLE, "t-1"):
        client_of(Brokers(1, -1), lambda client: client.write(1, b""))


def test_a_refused_write_raises_the_error_of_the_partition() -> None:
    brokers = Brokers(1)
    brokers.refusal = ErrorCode.MESSAGE_TOO_LARGE
    with raises_code(ErrorCode.MESSAGE_TOO_LARGE):
        client_of(brokers, lambda client: client.write(0, b""))
