"""Requests wait for partitions that this node is about to lead, as after the creation of a topic."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest

from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.wire.dispatch import ConnectionState, RequestContext, response_of
from sprawl.broker.handlers.log_offsets import LogOffsetHandlers
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.routing.router import Router
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tests import unguarded
from tests.storage.conftest import TOPIC_ID, Disk, config

NOW = 1_700_000_000_000
PARTITIONS = 20
"""More than are opened side by side."""
EMPTY = MetadataImage("cluster", offset=7)
ORDERS = TopicImage(
    "orders", TOPIC_ID, tuple(PartitionImage(i, 1, 0, 0, (1,), (1,)) for i in range(PARTITIONS)), internal=False
)
CREATED = MetadataImage("cluster", offset=8, topics={"orders": ORDERS}, topics_by_id={TOPIC_ID: ORDERS})


class Node:
    """A node whose disk opens a log for each `free.release()`."""

    def __init__(self, partitions: PartitionManager) -> None:
        self.partitions = partitions
        self.free = asyncio.Semaphore(0)
        self.opened: list[int] = []
        self.image = EMPTY
        router = Router(1, partitions, lambda: self.image, may_lag=lambda: True)
        self._producing = unguarded.produce_handlers(router, AllowAll(), lambda: NOW)
        self._offsets = LogOffsetHandlers(router, AllowAll())

    def learn_of_topic(self) -> None:
        self.image = CREATED
        self.partitions.image_changed(EMPTY, CREATED)

    def produce(
        self, connection: ConnectionState, *indices: int, timeout_ms: int = 30_000, **producer: int
    ) -> asyncio.Task[Any]:
        records = build_batch([Record(0, NOW, None, b"v")], **producer)
        data = [PartitionProduceData(index=index, records=records) for index in indices]
        request = ProduceRequest(
            acks=1, timeout_ms=timeout_ms, topic_data=[TopicProduceData(name="orders", partition_data=data)]
        )
        context = RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 1, connection=connection)
        answer = self._producing.produce(context, request)

        async def outcome() -> tuple[int, int]:
            response: Any = await response_of(answer)
            first, *_ = response.responses[0].partition_responses
            return first.error_code, first.base_offset

        return asyncio.create_task(outcome())

    async def end_offset(self, index: int) -> tuple[int, int]:
        asked = ListOffsetsTopic(name="orders", partitions=[ListOffsetsPartition(partition_index=index, timestamp=-1)])
        context = RequestContext(7, "test", "", ANONYMOUS, "PLAINTEXT", 2)
        response = await self._offsets.list_offsets(context, ListOffsetsRequest(topics=[asked]))
        (only,) = response.topics[0].partitions
        return only.error_code, only.offset


@asynccontextmanager
async def new_topic(path: Path, monkeypatch: pytest.MonkeyPatch, *, is_known: bool = True) -> AsyncIterator[Node]:
    disk = Disk(path / "data")
    async with disk.manager() as logs, asyncio.timeout(60):
        partitions = unguarded.partition_manager(
            1, logs, disk.runtime.clock, lambda image, topic: config(), frozenset()
        )
        node, open_log = Node(partitions), logs.open

        async def open_when_free(topic_id: UUID, name: str, index: int, settings: Any) -> Any:
            await node.free.acquire()
            node.opened.append(index)
            return await open_log(topic_id, name, index, settings)

        monkeypatch.setattr(logs, "open", open_when_free)
        await partitions.start(EMPTY)
        if is_known:
            node.learn_of_topic()
        yield node
        await partitions.stop()


def connection() -> ConnectionState:
    return ConnectionState("", ANONYMOUS, "PLAINTEXT", 1)


async def test_first_requests_wait_until_the_partition_is_open_and_keep_their_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with new_topic(tmp_path, monkeypatch) as node:
        client = connection()
        sent = [node.produce(client, index) for index in (0, 0, 1, 0)]
        asked = asyncio.create_task(node.end_offset(2))
        for _ in range(PARTITIONS):
            node.free.release()
        assert await asyncio.gather(*sent) == [(0, 0), (0, 1), (0, 0), (0, 2)]
        assert await asked == (0, 0)


async def test_requested_partitions_open_first_without_blocking_other_connections(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with new_topic(tmp_path, monkeypatch) as node:
        last = node.produce(connection(), PARTITIONS - 1)
        while node.partitions.find("orders", 0) is None:
            node.free.release()
            await asyncio.sleep(0)
        assert await node.produce(connection(), 0) == (0, 0)
        while not last.done():
            node.free.release()
            await asyncio.sleep(0)
        assert node.opened.index(PARTITIONS - 1) < PARTITIONS - 1
        for _ in range(PARTITIONS):
            node.free.release()


async def test_produce_waits_for_the_metadata_of_a_new_topic(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client has the metadata from another node."""
    monkeypatch.setattr("sprawl.broker.routing.router._METADATA_SECONDS", 20)
    async with new_topic(tmp_path, monkeypatch, is_known=False) as node:
        sent = node.produce(connection(), 0)
        await asyncio.sleep(0)
        assert not sent.done()
        node.learn_of_topic()
        for _ in range(PARTITIONS):
            node.free.release()
        assert await sent == (0, 0)


async def test_produce_returns_unknown_topic_if_no_metadata_arrives(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with new_topic(tmp_path, monkeypatch, is_known=False) as node:
        assert await node.produce(connection(), 0, timeout_ms=1) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)


async def test_pipelined_requests_share_one_wait_for_missing_metadata(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their client has requests for other topics behind them."""
    monkeypatch.setattr("sprawl.broker.routing.router._METADATA_SECONDS", 10)
    async with new_topic(tmp_path, monkeypatch, is_known=False) as node:
        waited, until_in_image = [], node.partitions.until_in_image
        loop = asyncio.get_running_loop()
        real_time = loop.time

        async def recorded(find: Any, seconds: float) -> Any:
            waited.append(seconds > 0)
            loop.call_soon(monkeypatch.setattr, loop, "time", lambda: real_time() + 11)  # the wait ends now
            return await until_in_image(find, seconds)

        monkeypatch.setattr(node.partitions, "until_in_image", recorded)
        client = connection()
        refused = await asyncio.gather(*(node.produce(client, 0, 1, timeout_ms=10_000) for _ in range(3)))
        assert refused == [(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)] * 3
        assert waited == [True, False, False, False, False, False]


async def test_no_request_waits_for_a_deleted_topic(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.broker.routing.router._METADATA_SECONDS", 60)
    async with new_topic(tmp_path, monkeypatch) as node:
        for _ in range(PARTITIONS):
            node.free.release()
        await node.partitions.settled(CREATED.offset)
        node.image = replace(EMPTY, offset=9)
        node.partitions.image_changed(CREATED, node.image)
        await node.partitions.settled(9)
        refused = await node.produce(connection(), 0, timeout_ms=600_000)
        assert refused == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)


async def test_a_request_waits_no_longer_than_its_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with new_topic(tmp_path, monkeypatch) as node:
        assert await node.produce(connection(), 0, timeout_ms=1) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)


async def test_failed_partition_open_returns_a_storage_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with new_topic(tmp_path, monkeypatch) as node:
        (tmp_path / "data" / "orders-0").write_text("in the way")
        sent = node.produce(connection(), 0)
        for _ in range(PARTITIONS):
            node.free.release()
        assert await sent == (ErrorCode.KAFKA_STORAGE_ERROR, -1)


async def test_second_batch_cannot_overtake_a_first_one_that_timed_out(tmp_path, monkeypatch):
    async with new_topic(tmp_path, monkeypatch) as node:
        client = connection()

        def send(sequence, timeout_ms=30_000):
            return node.produce(
                client, 0, timeout_ms=timeout_ms, producer_id=1, producer_epoch=0, base_sequence=sequence
            )

        assert await send(0, timeout_ms=10) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)
        for _ in range(PARTITIONS):
            node.free.release()
        assert await send(1) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, -1)
        assert [await send(0), await send(1)] == [(0, 0), (0, 1)]
