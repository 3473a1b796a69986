"""A fetch is answered at once if waiting could add no records that fit, as in Kafka."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, cast

import pytest

from sprawl.base.wire.memory import ResponseMemory
from sprawl.broker.partitions.partition import Partition
from sprawl.storage.log.reading import LogRead
from tests.broker.handlers.fetching import Consumer
from tests.broker.partitions.building import partition, send


async def filled(partition: Partition, batches: int) -> int:
    """The size of one of them."""
    for _ in range(batches):
        await send(partition).wait()
    return partition.log.size_bytes // batches


async def test_fetch_reads_an_unresponsive_tier_only_once(tmp_path: Path) -> None:
    class SlowTier:
        reads = 0

        def expect(self, *_: Any) -> None: ...

        def read_now(self, *_: Any) -> None: ...

        async def read(self, offset: int, *_: Any) -> LogRead:
            self.reads += 1
            return LogRead([], 0, offset)

    async with partition(tmp_path, remote_storage_enable="true") as one:
        await filled(one, 2)
        one.log.roll()
        await one.log.start.drop_segments(one.log.log_end_offset, tiered=True)
        tier = SlowTier()
        one.unified_log.remote_log = cast(Any, tier)
        assert await asyncio.wait_for(Consumer(one).fetch(min_bytes=1), 10) == [0]
        assert tier.reads == 1


@pytest.mark.parametrize(
    "limits",
    [{"max_bytes": 250}, {"of_each": 250}, {"min_bytes": 250, "max_bytes": 250}],
    ids=["whole answer", "each partition", "min as much as max"],
)
async def test_fetch_at_max_bytes_does_not_wait_for_min_bytes(limits: dict[str, int], tmp_path: Path) -> None:
    async with partition(tmp_path) as one:
        size = await filled(one, 10)
        (got,) = await asyncio.wait_for(Consumer(one).fetch(**{"min_bytes": 1 << 30, **limits}), 10)
        assert got == 250 // size * size


async def test_fetch_at_the_broker_size_limit_does_not_wait_for_min_bytes(tmp_path: Path) -> None:
    async with partition(tmp_path) as one:
        size = await filled(one, 10)
        assert await Consumer(one, max_bytes=size).fetch(min_bytes=1 << 20) == [size]
        assert await Consumer(one, memory=ResponseMemory(2 * size)).fetch(min_bytes=1 << 20) == [size]


async def test_fetch_without_partitions_returns_immediately() -> None:
    assert await Consumer().fetch(min_bytes=1) == []


async def test_fetch_waits_for_min_bytes_and_reads_each_record_once(tmp_path: Path) -> None:
    async with partition(tmp_path / "a") as a, partition(tmp_path / "b") as b:
        size = await filled(a, 2)
        memory = ResponseMemory(1 << 20)
        fetching = asyncio.ensure_future(Consumer(a, b, memory=memory).fetch(min_bytes=5 * size))
        reads = []
        for one in (b, a, b):
            while not one.watchers or memory.taken == (reads[-1] if reads else 0):
                await asyncio.sleep(0)
            reads.append(memory.taken)
            await send(one).wait()
        assert await fetching == [3 * size, 2 * size]
        assert reads == [2 * size, 3 * size, 4 * size]
        assert memory.taken == 0
        assert (a.reads, a.bytes_out) == (1, 3 * size)
