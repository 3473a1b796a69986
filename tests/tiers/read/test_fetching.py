"""Chunks of uploaded segments are fetched once, verified, and fetched ahead for sequential readers."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine
from pathlib import Path

import pytest

from sprawl.tiers.catalog.segments import LOG
from sprawl.tiers.objects.errors import Corrupt
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import headers
from tests.tiers.catalog.manifests import CHUNK
from tests.tiers.read.stored_segments import KEY, Tier

Story = Callable[[Tier], Coroutine[None, None, None]]


async def told(path: Path, story: Story) -> None:
    tier = Tier(path)
    await tier.start()
    try:
        await story(tier)
    finally:
        await tier.fetching.stop()


async def test_a_chunk_that_is_damaged_where_it_lies_is_not_given_out_and_the_others_are(tmp_path: Path) -> None:
    async def story(tier: Tier) -> None:
        tier.bucket.flip(tier.name + LOG, 3 * CHUNK + 1)
        assert await tier.fetching.chunk(KEY, tier.manifest, 2) == tier.data[2 * CHUNK : 3 * CHUNK]
        with pytest.raises(Corrupt):
            await tier.fetching.chunk(KEY, tier.manifest, 3)
        assert await tier.fetching.chunk(KEY, tier.manifest, 4) == tier.data[4 * CHUNK : 5 * CHUNK]
        assert tier.counters.damaged_chunks == 3

    await told(tmp_path, story)


async def test_tier_chunk_damaged_in_transfer_is_fetched_again(tmp_path: Path) -> None:
    async def story(tier: Tier) -> None:
        tier.runtime.rng.seed(1)
        tier.faults.flipped = 0.3
        for number in range(len(tier.manifest.chunks)):
            try:
                found = await tier.fetching.chunk(KEY, tier.manifest, number)
            except Corrupt:
                continue  # three times in a row
            assert found == tier.data[number * CHUNK : (number + 1) * CHUNK]
        assert tier.counters.damaged_chunks > 0

    await told(tmp_path, story)


async def test_a_chunk_that_is_damaged_in_the_cache_is_fetched_anew(tmp_path: Path) -> None:
    async def story(tier: Tier) -> None:
        await tier.fetching.chunk(KEY, tier.manifest, 1)
        cached = tmp_path / "cache" / f"{tier.manifest.segment.id}.1"
        async with asyncio.timeout(10):
            while not cached.exists() or cached.stat().st_size < CHUNK:
                await asyncio.sleep(0.01)
        cached.write_bytes(b"x" * CHUNK)
        async with asyncio.timeout(10):
            while tier.counters.fetch_requests < 2:  # until the first fetch has closed its file, it is who answers
                assert await tier.fetching.chunk(KEY, tier.manifest, 1) == tier.data[CHUNK : 2 * CHUNK]
                await asyncio.sleep(0.01)

    await told(tmp_path, story)


async def test_concurrent_reads_of_one_tier_chunk_share_one_request(tmp_path: Path) -> None:
    async def story(tier: Tier) -> None:
        found = await asyncio.gather(*(tier.fetching.chunk(KEY, tier.manifest, 5) for _ in range(10)))
        assert set(found) == {tier.data[5 * CHUNK : 6 * CHUNK]}
        assert tier.counters.fetch_requests == 1

    await told(tmp_path, story)


@pytest.mark.parametrize("max_bytes", [1, 700, 2_500, 100_000])
async def test_reading_on_gives_every_batch_once(tmp_path: Path, max_bytes: int) -> None:
    async def story(tier: Tier) -> None:
        cold, offset, found = tier.records(), 100, b""
        while offset < 120:
            read = await cold.read(offset, max_bytes, 120, minimum_one=True)
            assert read.next_offset > offset
            assert read.size <= max(max_bytes, 700)
            found += b"".join(read.buffers)
            offset = read.next_offset
        assert found == tier.data
        assert tier.counters.fetch_requests < len(tier.manifest.chunks), "several chunks come by one request"

    await told(tmp_path, story)


async def test_any_offset_can_be_read_first_and_nothing_beyond_the_limit(tmp_path: Path) -> None:
    async def story(tier: Tier) -> None:
        cold, rng = tier.records(), random.Random(3)
        for _ in range(50):
            offset, until = sorted(rng.sample(range(100, 121), 2))
            read = await cold.read(offset, 1_500, until, minimum_one=True)
            starts = [header.base_offset for buffer in read.buffers for _, header in headers(buffer)]
            assert starts == list(range(offset, read.next_offset))
            assert read.next_offset <= until
        small = await cold.read(100, 10, 120, minimum_one=False)
        assert (small.size, small.next_offset) == (0, 100)
        with pytest.raises(ApiError):
            await cold.read(120, 100, 130, minimum_one=True)

    await told(tmp_path, story)


async def test_a_read_waits_only_so_long_and_finds_it_the_next_time(tmp_path: Path) -> None:
    async def story(tier: Tier) -> None:
        cold = tier.records(timeout=0.05)
        tier.faults.latency = (0.3, 0.3)
        first = await cold.read(100, 1_000, 120, minimum_one=True)
        assert (first.size, first.next_offset) == (0, 100)
        async with asyncio.timeout(30):
            while not (read := await cold.read(100, 1_000, 120, minimum_one=True)).size:
                await asyncio.sleep(0.05)
        assert b"".join(read.buffers) == tier.parts[0]

    await told(tmp_path, story)


async def test_fetch_of_missing_tier_object_fails_with_retriable_storage_error(tmp_path: Path) -> None:
    async def story(tier: Tier) -> None:
        del tier.bucket.objects[tier.name + LOG]
        with pytest.raises(ApiError) as missing:
            await tier.records().read(100, 1_000, 120, minimum_one=True)
        assert missing.value.code is ErrorCode.KAFKA_STORAGE_ERROR
        assert tier.counters.fetch_errors == 1

    await told(tmp_path, story)
