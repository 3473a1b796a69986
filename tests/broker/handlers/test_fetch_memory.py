"""Clients that do not read their responses cannot exhaust memory or block other clients."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from sprawl.base.runtime.real.file_parts import RealFilePart
from sprawl.base.wire.memory import ResponseMemory
from sprawl.broker.partitions.fetcher import fill_gap
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.records import Record, build_batch, headers, read_header
from tests.broker.handlers.fetching import Consumer
from tests.broker.partitions.building import partition

LARGE = 300_000


async def write(led: Partition, size: int) -> None:
    view = memoryview(build_batch([Record(0, 1_000, b"key", bytes(size))]))
    await led.append(view, read_header(view), all_replicas=True).wait()
    led.log.write_pending()


@pytest.mark.parametrize("in_memory", [True, False], ids=["newest records", "older records"])
async def test_while_memory_is_short_large_batches_are_sent_from_their_file(in_memory: bool, tmp_path: Path) -> None:
    async with partition(tmp_path) as one:
        await write(one, LARGE)
        await write(one, LARGE)
        if not in_memory:
            one.log.tail.clear()
        memory = ResponseMemory(LARGE)
        memory.take(LARGE)
        consumer = Consumer(one, memory=memory)
        consumer.supports_file_regions = True
        (size,) = await asyncio.wait_for(consumer.fetch(min_bytes=1, of_each=1000), 10)
        assert LARGE < size < 2 * LARGE
        (records,) = consumer.records
        if not isinstance(records, RealFilePart):
            pytest.skip("this file system does not tell what is in memory")
        assert memory.taken == LARGE
        assert [header.base_offset for _, header in headers(records.read())] == [0]


@pytest.mark.parametrize("supports_file_regions", [None, False, True])
@pytest.mark.parametrize("state", ["in memory", "in files", "memory is low"])
async def test_only_the_first_batch_of_a_response_exceeds_its_limits(
    supports_file_regions, state: str, tmp_path: Path
) -> None:
    async with partition(tmp_path / "a") as first, partition(tmp_path / "b") as second:
        for led in (first, second):
            for _ in range(8):
                await write(led, LARGE)
            if state != "in memory":
                led.log.tail.clear()
        batch = first.log.size_bytes // 8
        memory = ResponseMemory(100 * LARGE)
        if state == "memory is low":
            memory.take(80 * LARGE)
        consumer = Consumer(first, second, memory=memory, max_bytes=1 << 30)
        consumer.supports_file_regions = supports_file_regions
        assert await consumer.fetch(min_bytes=1, max_bytes=batch + 100_000, of_each=1 << 30) == [batch, 0]
        assert await consumer.fetch(min_bytes=1, max_bytes=1 << 30, of_each=100_000) == [batch, 0]
        assert await consumer.fetch(min_bytes=1, max_bytes=1 << 30, of_each=batch) == [batch, batch]


async def test_without_sendfile_only_large_batches_wait_for_memory(tmp_path: Path) -> None:
    async with partition(tmp_path / "a") as large, partition(tmp_path / "b") as small:
        await write(large, LARGE)
        await write(small, 100)
        memory = ResponseMemory(2 * LARGE)
        memory.take(2 * LARGE)
        assert await asyncio.wait_for(Consumer(small, memory=memory).fetch(min_bytes=1), 10) != [0]
        waiting = asyncio.ensure_future(Consumer(large, memory=memory).fetch(min_bytes=1))
        while not memory._waiting:
            await asyncio.sleep(0)
        assert not waiting.done()
        memory.release(2 * LARGE)
        (size,) = await asyncio.wait_for(waiting, 10)
        assert size > LARGE
        assert memory.taken == 0


async def test_consumer_gets_no_empty_batch_from_a_file_while_memory_is_low(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        await write(led, LARGE)
        fill_gap(led, 5)
        await write(led, LARGE)
    async with partition(tmp_path) as led:
        await write(led, 1)
        memory = ResponseMemory(100 * LARGE)
        memory.take(80 * LARGE)
        consumer = Consumer(led, memory=memory)
        consumer.supports_file_regions = True
        await consumer.fetch(min_bytes=1)
        (records,) = consumer.records
        batches = headers(records.read() if isinstance(records, RealFilePart) else records)
        assert {header.record_count for _, header in batches} == {1}
