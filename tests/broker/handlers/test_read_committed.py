"""Tests Fetch and ListOffsets for read_committed consumers, and DescribeProducers."""

from __future__ import annotations

import asyncio
import random
from pathlib import Path
from typing import Any, cast

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.broker.handlers.log_offsets import LogOffsetHandlers
from sprawl.broker.handlers.producers import ProducerHandlers
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl.broker.partitions.partition import Partition
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.reading import LogRead
from sprawl_protocol.messages import (
    DescribeProducersRequest,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
    PartitionData,
    TopicPartitionIndexes,
)
from sprawl_protocol.records import headers
from tests.broker.handlers.fetching import Router
from tests.broker.handlers.wired import call_handler
from tests.broker.partitions.building import partition, send
from tests.broker.partitions.transactional import begin, end
from tests.unguarded import fetch_handlers

UNCOMMITTED, COMMITTED = 0, 1
LONG_MS = 60_000


async def fetch(led: Partition, isolation: int, offset: int = 0, *, wait_ms: int = 0) -> PartitionData:
    handlers = fetch_handlers(
        cast(Any, Router([led])), FetchSessions(10, 60.0, random.Random(1)), AllowAll(), RealRuntime().clock, 1 << 20
    )
    wanted = FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
    request = FetchRequest(
        max_wait_ms=wait_ms,
        min_bytes=1,
        max_bytes=1 << 20,
        isolation_level=isolation,
        session_epoch=-1,
        topics=[FetchTopic(topic="orders", partitions=[wanted])],
    )
    answer = await response_of(handlers.fetch(RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 0), request))
    assert isinstance(answer, FetchResponse)
    return answer.responses[0].partitions[0]


def offsets(data: PartitionData) -> list[int]:
    return [header.base_offset for _, header in headers(data.records or b"")]


def aborted(data: PartitionData) -> list[tuple[int, int]]:
    return [(each.producer_id, each.first_offset) for each in data.aborted_transactions or ()]


async def test_fetch_lists_aborted_transactions_only_for_read_committed(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        await begin(led)  # 0
        end(led, commit=False)  # 1
        send(led)  # 2
        await begin(led, sequence=1)  # 3
        await send(led).wait()  # 4
        found = await fetch(led, COMMITTED)
        assert (offsets(found), aborted(found)) == ([0, 1, 2], [(7, 0)])
        assert (found.last_stable_offset, found.high_watermark) == (3, 5)
        found = await fetch(led, UNCOMMITTED)
        assert (offsets(found), aborted(found)) == ([0, 1, 2, 3, 4], [])
        found = await fetch(led, COMMITTED, 2)
        assert (offsets(found), aborted(found)) == ([2], [])
        assert offsets(await fetch(led, COMMITTED, 4)) == [], "it is there, and not decided yet"


async def test_a_waiting_fetch_wakes_when_a_transaction_ends(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        await (await begin(led)).wait()
        waiting = asyncio.ensure_future(fetch(led, COMMITTED, wait_ms=LONG_MS))
        while not led.watchers:
            await asyncio.sleep(0)
        end(led, commit=False)
        found = await asyncio.wait_for(waiting, 10)
        assert (offsets(found), aborted(found)) == ([0, 1], [(7, 0)])


async def test_list_offsets_returns_the_last_stable_offset_for_read_committed(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        send(led)
        await begin(led)
        await send(led).wait()
        handlers = LogOffsetHandlers(cast(Any, Router([led])), AllowAll())

        async def latest(isolation: int) -> int:
            topic = ListOffsetsTopic(name="orders", partitions=[ListOffsetsPartition(partition_index=0, timestamp=-1)])
            answer = await call_handler(
                handlers.list_offsets, ListOffsetsRequest(isolation_level=isolation, topics=[topic]), 9
            )
            return int(answer.topics[0].partitions[0].offset)

        assert (await latest(COMMITTED), await latest(UNCOMMITTED)) == (1, 3)


async def test_tiered_fetch_includes_aborted_transactions_from_the_tier(tmp_path: Path) -> None:
    """The log on this node knows no transaction that ended before it begins."""

    class Tier:
        end_offset = 2

        def read_now(self, offset: int, *_: Any) -> LogRead:
            return LogRead([cold], len(cold), 2, [TransactionIndexEntry(7, 0, 1, 2)])

    async with partition(tmp_path, remote_storage_enable="true") as led:
        await begin(led)
        await end(led, commit=False).wait()
        cold = bytes((await led.read(0, 1 << 20, 2, minimum_one=True)).buffers[0])
        led.log.roll()
        await led.log.start.drop_segments(1, tiered=True)
        led.unified_log.remote_log = cast(Any, Tier())
        found = await fetch(led, COMMITTED)
        assert (found.records, aborted(found)) == (cold, [(7, 0)])
        assert led.log.aborted_transactions(0, 2) == []


async def test_open_transactions_are_described(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        handlers = ProducerHandlers(cast(Any, None), cast(Any, None), cast(Any, Router([led])), AllowAll(), lambda: 0)
        request = DescribeProducersRequest(topics=[TopicPartitionIndexes(name="orders", partition_indexes=[0])])

        async def told() -> tuple[int, int]:
            answer = await call_handler(handlers.describe_producers, request, 0)
            (producer,) = answer.topics[0].partitions[0].active_producers
            return producer.coordinator_epoch, producer.current_txn_start_offset

        send(led)
        await begin(led)
        assert await told() == (-1, 1)
        end(led, coordinator=3)
        assert await told() == (3, -1)
