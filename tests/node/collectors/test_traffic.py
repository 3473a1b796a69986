"""Counters of requests."""

from __future__ import annotations

import asyncio
import gc
import random
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.reporting.metrics import OTHER, Registry
from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.dispatch import Later, RequestContext, close_unstarted_coroutine, response_of
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl.cluster.metadata.image import MetadataImage, TopicImage
from sprawl.node.collectors.traffic import SAMPLED, Traffic
from sprawl_protocol.api import ApiKey
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    MetadataRequest,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from sprawl_protocol.records import Record, build_batch
from tests.broker.handlers.fetching import Router
from tests.broker.partitions.building import TestClock, partition, send
from tests.unguarded import fetch_handlers

TOPIC_ID = UUID(int=7)


@dataclass
class Led:
    """Counts as a partition does."""

    topic: str = "orders"
    topic_id: UUID = TOPIC_ID
    index: int = 0
    appends: int = 0
    records_in: int = 0
    bytes_in: int = 0

    def append(self) -> None:
        self.appends += 1
        self.records_in += 3
        self.bytes_in += len(THREE)


ORDERS = TopicImage("orders", TOPIC_ID, (), internal=False)
IMAGE = MetadataImage("cluster", topics={"orders": ORDERS}, topics_by_id={ORDERS.id: ORDERS})

THREE = build_batch([Record(at, 0, None, b"x", []) for at in range(3)])


class World:
    def __init__(self, key: ApiKey, answer: Any) -> None:
        self.registry = Registry()
        self.now = 0.0
        self.partitions: list[Any] = []
        self.traffic = Traffic(self.registry, lambda: IMAGE, lambda: self.partitions, lambda: self.now)
        self.answer = answer
        self.routes: dict[ApiKey, Any] = {key: lambda context, request: self._answered()}
        self.traffic.count(self.routes)
        self.handle = self.routes[key]

    def _answered(self) -> Any:
        if isinstance(self.answer, Exception):
            raise self.answer
        return self.answer() if callable(self.answer) else self.answer

    def value(self, metric: str, labels: str) -> float:
        return {(name, pairs): number for _, name, pairs, number in self.registry.samples()}[(metric, labels)]


def context(peer: PeerIdentity | None = None) -> RequestContext:
    return RequestContext(12, "client", "127.0.0.1", ANONYMOUS, "PLAINTEXT", 1, peer=peer)


def test_topic_counters_keep_records_of_partitions_that_moved_away() -> None:
    world = World(ApiKey.PRODUCE, Later)
    first, second = Led(index=0), Led(index=1)
    world.partitions = [first, second]
    for each in (first, first, second):
        each.append()
    assert world.value("kafka_server_brokertopicmetrics_messagesin_total", 'topic="orders"') == 9
    world.partitions = [Led(index=0)]  # opened anew; the other one has moved away
    assert world.value("kafka_server_brokertopicmetrics_messagesin_total", 'topic="orders"') == 9
    world.partitions[0].append()
    assert world.value("kafka_server_brokertopicmetrics_bytesin_total", 'topic="orders"') == 4 * len(THREE)
    assert world.value("kafka_server_brokertopicmetrics_totalproducerequests_total", 'topic="orders"') == 4


def test_appends_that_are_refused_are_counted_by_topic() -> None:
    partitions = [PartitionProduceResponse(index=0), PartitionProduceResponse(index=1, error_code=6)]
    answer = ProduceResponse(responses=[TopicProduceResponse(topic_id=ORDERS.id, partition_responses=partitions)])
    world = World(ApiKey.PRODUCE, answer)
    for _ in range(2):
        assert world.handle(context(), ProduceRequest()) is answer
    assert world.value("kafka_server_brokertopicmetrics_failedproducerequests_total", 'topic="orders"') == 2


def test_refusals_are_counted_also_if_the_answer_waits_for_other_partitions() -> None:
    partitions = [PartitionProduceResponse(index=0), PartitionProduceResponse(index=1, error_code=6)]
    later = Later()
    world = World(ApiKey.PRODUCE, later)
    world.handle(context(), ProduceRequest())
    later.settle(ProduceResponse(responses=[TopicProduceResponse(topic_id=ORDERS.id, partition_responses=partitions)]))
    assert world.value("kafka_server_brokertopicmetrics_failedproducerequests_total", 'topic="orders"') == 1


def test_topics_that_do_not_exist_are_counted_together() -> None:
    partitions = [PartitionProduceResponse(index=0, error_code=3)]
    answers = [TopicProduceResponse(name=f"guess-{at}", partition_responses=partitions) for at in range(5)]
    world = World(ApiKey.PRODUCE, ProduceResponse(responses=answers))
    world.handle(context(), ProduceRequest())
    assert set(world.traffic.topics) == {OTHER}


def test_deleted_topics_are_forgotten() -> None:
    world = World(ApiKey.PRODUCE, Later)
    world.partitions = [Led(appends=1)]
    assert world.traffic.update()
    world.traffic.forget_deleted(MetadataImage("cluster"))
    assert not world.traffic.topics


async def test_follower_fetches_are_counted_as_replication_bytes(tmp_path: Path) -> None:
    world = World(ApiKey.FETCH, None)
    async with partition(tmp_path, (1, 2)) as led:
        await send(led).wait()
        size, sessions = led.log.size_bytes, FetchSessions(10, 60.0, random.Random(1))
        router: Any = Router([led, led])
        handlers = fetch_handlers(router, sessions, AllowAll(), TestClock(), 1 << 20, traffic=world.traffic.by_topic)
        places = [FetchPartition(partition=at, fetch_offset=9 * at, partition_max_bytes=1000) for at in (0, 1)]
        request = FetchRequest(topics=[FetchTopic(topic="orders", partitions=places)])
        await response_of(handlers.fetch(context(), request))
        assert world.value("kafka_server_brokertopicmetrics_bytesout_total", 'topic="orders"') == size
        assert world.value("kafka_server_brokertopicmetrics_totalfetchrequests_total", 'topic="orders"') == 2
        assert world.value("kafka_server_brokertopicmetrics_failedfetchrequests_total", 'topic="orders"') == 1
        request.replica_id = 2
        await response_of(handlers.fetch(context(PeerIdentity(2, "d", "c")), request))
        assert world.value("kafka_server_brokertopicmetrics_bytesout_total", 'topic="orders"') == size
        assert world.value("kafka_server_brokertopicmetrics_replicationbytesout_total", "") == size


async def test_one_request_of_many_is_timed_however_it_is_answered() -> None:
    given = Later()
    for answer in (given, lambda: asyncio.sleep(0)):
        world = World(ApiKey.METADATA, answer)
        result = world.handle(context(), MetadataRequest())
        world.now = 2.0
        if answer is given:
            heard: list[object] = []
            result.when_settled(heard.append)
            given.settle(None)
            assert heard == [None], "the answer is handed on"
        else:
            await result
        assert world.value("sprawl_request_seconds_sum", 'request="Metadata"') == 2.0
        world.answer = None
        for _ in range(SAMPLED):
            world.handle(context(), MetadataRequest())
        assert world.value("sprawl_request_seconds_count", 'request="Metadata"') == 2
        assert world.value("kafka_network_requestmetrics_requests_total", 'request="Metadata"') == SAMPLED + 1


def test_refusals_are_counted_and_raised_as_before() -> None:
    world = World(ApiKey.METADATA, ApiError(ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "no"))
    for _ in range(2):
        with pytest.raises(ApiError):
            world.handle(context(), MetadataRequest())
    assert world.value("sprawl_requests_refused_total", 'request="Metadata"') == 2


@pytest.mark.long
async def test_a_request_whose_connection_ends_at_once_leaves_nothing_behind(recwarn: pytest.WarningsRecorder) -> None:
    async def answer() -> FetchResponse:
        return FetchResponse()

    world = World(ApiKey.FETCH, answer)
    answering = world.handle(context(), FetchRequest())
    work = asyncio.ensure_future(answering)
    work.cancel()
    await asyncio.wait({work})
    close_unstarted_coroutine(answering)
    del work, answering
    gc.collect()
    assert not [str(each.message) for each in recwarn if "never awaited" in str(each.message)]
