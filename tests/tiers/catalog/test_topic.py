"""Reading `__sprawl_tier` to its end."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock
from uuid import UUID

from sprawl.base.security.access import AllowAll
from sprawl.broker.handlers.log_offsets import LogOffsetHandlers
from sprawl.broker.internal_topics.common_topic import TopicDependencies
from sprawl.cluster.metadata.image import TIER_TOPIC, TopicImage
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.topic import TierTopic
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    ListOffsetsPartitionResponse,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
    PartitionData,
)
from sprawl_protocol.records import Record, build_batch, read_header
from tests.broker.handlers.wired import call_handler
from tests.broker.partitions.building import image, partition
from tests.tiers.catalog.segments import record


def dependencies(quorum: Any, serve: Any, clock: Any) -> TopicDependencies:
    return TopicDependencies(quorum, cast(Any, None), cast(Any, None), serve, clock)


async def test_topic_is_not_read_to_its_end_before_new_leader_knows_high_watermark(tmp_path: Path) -> None:
    """Otherwise the leader takes all segments that it has not read of for orphans, and deletes them."""
    claim = record("claim")
    batch = build_batch([Record(0, 0, claim.key(), claim.pack())])
    fetches: asyncio.Queue[asyncio.Future[None]] = asyncio.Queue()
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        led.append(memoryview(batch), read_header(batch), all_replicas=True)
        await led.replica.until_durable()
        led.lead(image(5, (1, 2), (1, 2)))
        offsets = LogOffsetHandlers(
            cast(Any, SimpleNamespace(find_once_open=AsyncMock(return_value=led))),
            AllowAll(),
        )

        async def serve(request: Any) -> Any:
            if not isinstance(request, FetchRequest):
                return await call_handler(offsets.list_offsets, request, 9)
            answered = asyncio.get_running_loop().create_future()
            await fetches.put(answered)
            await answered
            behind = request.topics[0].partitions[0].fetch_offset < led.high_watermark
            data = PartitionData(
                high_watermark=led.high_watermark, log_start_offset=0, records=batch if behind else b""
            )
            return FetchResponse(responses=[FetchableTopicResponse(topic=TIER_TOPIC, partitions=[data])])

        tier = TopicImage(TIER_TOPIC, UUID(int=9), (image(5, (1, 2), (1, 2)),), internal=True)
        quorum: Any = SimpleNamespace(node_id=1, image=SimpleNamespace(topics={TIER_TOPIC: tier}))
        catalogs, clock = Catalogs(), SimpleNamespace(monotonic=lambda: 1.0)
        topic = TierTopic(
            TopicDependencies(quorum, cast(Any, None), cast(Any, None), serve, cast(Any, clock)), catalogs, lambda: True
        )
        reading = asyncio.create_task(topic.run())
        try:
            (await fetches.get()).set_result(None)
            following = await fetches.get()
            assert led.high_watermark == 0
            assert not topic.read_since(0, 0.0)

            led.replica.fetched_by(2, 5, 1)
            following.set_result(None)
            (await fetches.get()).set_result(None)
            await fetches.get()
            assert topic.read_since(0, 0.0)
            assert len(list(catalogs.keys())) == 1
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)


async def test_partition_that_cannot_be_read_does_not_hold_up_the_others() -> None:
    claim = record("claim")
    batch = build_batch([Record(0, 0, claim.key(), claim.pack())])
    damaged = PartitionData(partition_index=0, high_watermark=1, records=bytes([*batch[:-1], batch[-1] ^ 1]))
    refused = PartitionData(partition_index=1, error_code=ErrorCode.KAFKA_STORAGE_ERROR)
    whole = PartitionData(partition_index=2, high_watermark=1, records=batch)
    offsets = [ListOffsetsPartitionResponse(partition_index=each) for each in range(3)]

    async def serve(request: Any) -> Any:
        if isinstance(request, FetchRequest):
            return FetchResponse(
                responses=[FetchableTopicResponse(topic=TIER_TOPIC, partitions=[damaged, refused, whole])]
            )
        return ListOffsetsResponse(topics=[ListOffsetsTopicResponse(name=TIER_TOPIC, partitions=offsets)])

    partitions = tuple(replace(image(5), index=each) for each in range(3))
    tier = TopicImage(TIER_TOPIC, UUID(int=9), partitions, internal=True)
    quorum: Any = SimpleNamespace(node_id=1, image=SimpleNamespace(topics={TIER_TOPIC: tier}))
    catalogs, clock = Catalogs(), SimpleNamespace(monotonic=lambda: 1.0)
    topic = TierTopic(dependencies(quorum, serve, clock), catalogs, lambda: True)
    read = asyncio.Event()
    catalogs.subscribe(lambda _: read.set())
    reading = asyncio.create_task(topic.run())
    try:
        async with asyncio.timeout(10):
            await read.wait()
        assert [topic.position(each) for each in range(3)] == [0, 0, 1]
    finally:
        reading.cancel()
        await asyncio.gather(reading, return_exceptions=True)
