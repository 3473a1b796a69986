"""Logs whose batches name a wrong largest timestamp in their headers, as some producers write it."""

from __future__ import annotations

import pytest

from sprawl.storage.log.log import Log
from sprawl_protocol.compression import Codec
from sprawl_protocol.records import Record, build_batch, headers
from tests.protocol.crafting import changed
from tests.storage.conftest import TOPIC_ID, Disk, config, written

HOUR = 3_600_000


async def fill(log: Log, begin: int, codec: Codec = Codec.NONE, told: int = -1) -> None:
    """Ten batches of three records, a second apart, in segments of two batches."""
    for n in range(10):
        records = [Record(0, begin + 1_000 * (3 * n + each), b"key", bytes(300)) for each in range(3)]
        view = memoryview(changed(build_batch(records, compression=codec), max_timestamp=told))
        log.append(view, headers(view), 0, now_ms=begin)
        await written(log)


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.SNAPPY])
@pytest.mark.parametrize("killed", [True, False])
async def test_records_are_found_by_their_own_time(disk: Disk, codec: Codec, *, killed: bool) -> None:
    size = 2_500 if codec is Codec.NONE else 400
    async with disk.log(internal_segment_bytes=str(size), index_interval_bytes="0") as log:
        await fill(log, 5_000, codec)
        assert len(log.segments) > 3
        after = disk.crashed() if killed else disk
    async with after.log(internal_segment_bytes=str(size)) as log:
        assert await log.reader.offset_for_timestamp(5_000) == (0, 5_000, 0)
        assert await log.reader.offset_for_timestamp(12_500) == (8, 13_000, 0)
        assert await log.reader.offset_for_timestamp(34_000) == (29, 34_000, 0)
        assert await log.reader.offset_for_timestamp(34_001) is None
        assert await log.reader.max_timestamp_offset() == (29, 34_000, 0)


async def test_a_follower_knows_the_records_own_time(disk: Disk) -> None:
    async with disk.log() as log:
        view = memoryview(changed(build_batch([Record(0, 7_000, None, b"x")], leader_epoch=0), max_timestamp=-1))
        log.append_replicated(view, headers(view))
        await written(log)
        assert await log.reader.offset_for_timestamp(6_000) == (0, 7_000, 0)
        assert log.segments.active.max_timestamp == 7_000


@pytest.mark.parametrize("told", [-1, 0])
async def test_a_segment_without_times_is_as_old_as_its_file(disk: Disk, told: int) -> None:
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config(retention_ms=str(HOUR), internal_segment_bytes="2500"))
        await fill(log, -40_000, told=told)
        now = manager._runtime.clock.wall_ms()
        before = len(log.segments)
        await manager.retention.apply(log, now + HOUR - 60_000)
        assert len(log.segments) == before
        await manager.retention.apply(log, now + HOUR + 60_000)
        assert log.log_start_offset == 30
