"""Requests about partitions where every node answers for all (`sprawl.routing=any`)."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import ANONYMOUS
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.broker.handlers.served_by import EveryNode, PartitionLeaders, idempotent
from sprawl.broker.routing.isolation import Isolation
from sprawl_protocol.messages import (
    ListGroupsRequest,
    ListGroupsResponse,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

CONTEXT = RequestContext(9, "client", "10.0.0.9", ANONYMOUS, "PLAINTEXT", 1)


async def test_produce_keeps_order_after_request_forwarded_to_several_nodes() -> None:
    """This node leads partition 0, another one partition 1."""
    appended: list[bytes] = []

    def append(_: RequestContext, request: ProduceRequest) -> ProduceResponse:
        (topic,) = request.topic_data
        appended.extend(bytes(each.records or b"") for each in topic.partition_data)
        answers = [PartitionProduceResponse(index=each.index) for each in topic.partition_data]
        return ProduceResponse(responses=[TopicProduceResponse(name=topic.name, partition_responses=answers)])

    async def ask(node: int, handler: Any, context: RequestContext, request: Any, timeout: float) -> Any:
        return append(context, request)

    def produce(**records: bytes) -> Any:
        parts = [PartitionProduceData(index=int(name[1:]), records=each) for name, each in records.items()]
        request = ProduceRequest(acks=1, timeout_ms=1000, topic_data=[TopicProduceData(name="t", partition_data=parts)])
        return handle(CONTEXT, request)

    forwarder: Any = SimpleNamespace(
        node_id=0,
        any_node=True,
        ask=ask,
        clock=RealRuntime().clock,
        leader_of=lambda name, topic_id, index: index,
        isolation=Isolation(),
    )
    handle = PartitionLeaders(idempotent).route(append, forwarder)
    sent = [produce(p0=b"first", p1=b"elsewhere"), produce(p0=b"second")]
    await asyncio.gather(*map(response_of, sent))
    assert appended.index(b"first") < appended.index(b"second")
    assert isinstance(produce(p0=b"third"), ProduceResponse), "answered at once"


async def test_a_request_to_all_nodes_is_answered_while_they_are_fenced() -> None:
    async def ask(node: int, handler: Any, context: RequestContext, request: Any, timeout: float) -> Any:
        return handler(context, request)

    forwarder: Any = SimpleNamespace(node_id=0, any_node=True, ask=ask, alive=list)
    handle = EveryNode("groups").route(lambda context, request: ListGroupsResponse(), forwarder)
    assert isinstance(await response_of(handle(CONTEXT, ListGroupsRequest())), ListGroupsResponse)
