"""Produces records to a simulated cluster that writes tables."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from sprawl.base.wire.client import ClientError
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tools.simulate.clients import TOPIC, ClientLinks


async def produce(links: ClientLinks, partition: int, value: bytes, topic: str = TOPIC) -> None:
    data = PartitionProduceData(index=partition, records=bytes(build_batch([Record(0, 0, None, value)])))
    request = ProduceRequest(acks=-1, topic_data=[TopicProduceData(name=topic, partition_data=[data])])
    while True:
        with suppress(ClientError, OSError):
            leader = (await links.leaders(topic)).get(partition)
            if leader is not None:
                answer = await (await links.to(leader)).request(request, version=8, expect=ProduceResponse)
                if not answer.responses[0].partition_responses[0].error_code:
                    return
        await asyncio.sleep(0.1)
