"""Log start offset, local start offset and retention of a tiered log."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sprawl.storage.cleanup.log_retention import RetentionLimits
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.log.log import Log
from sprawl_protocol.errors import ApiError, ErrorCode
from tests import unguarded
from tests.storage.conftest import SETTINGS, TOPIC_ID, Disk, append, config, offsets, written
from tools.harness.waiting import eventually


async def fill(log: Log, count: int = 10) -> None:
    """A segment for every two batches, an epoch for every four."""
    for n in range(count):
        append(log, epoch=n // 4)
        log.write_pending()
        if n % 2:
            log.roll()
    await written(log)


async def test_dropping_tiered_segments_keeps_the_log_start_offset(disk: Disk) -> None:
    async with disk.log() as log:
        await fill(log)
        await log.start.drop_segments(2, tiered=True)
        assert (log.log_start_offset, log.local_start_offset) == (0, 4)
        assert log.epochs.entries == ((0, 0), (1, 4), (2, 8))
        with pytest.raises(ApiError) as moved:
            log.reader.read_now(3, 1000, 10)
        assert moved.value.code is ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE
        assert await offsets(log, 4) == [4, 5, 6, 7, 8, 9]


async def test_log_start_offset_of_tiered_log_survives_restart(disk: Disk) -> None:
    async with disk.log() as log:
        await fill(log)
        await log.start.drop_segments(2, tiered=True)
    async with disk.log() as log:
        assert (log.log_start_offset, log.local_start_offset) == (0, 4)
        assert log.epochs.entries == ((0, 0), (1, 4), (2, 8))
        log.start.advance(3)
    async with disk.log() as log:
        assert (log.log_start_offset, log.local_start_offset) == (3, 4)
        await log.start.drop_segments(1)
        assert (log.log_start_offset, log.local_start_offset) == (6, 6)
    async with disk.log() as log:
        assert (log.log_start_offset, log.local_start_offset) == (6, 6), "what was in the tier does not come back"


async def test_records_deleted_before_they_were_dropped_stay_deleted(disk: Disk) -> None:
    async with disk.log() as log:
        await fill(log)
        await log.start.drop_segments(1)
        await log.start.drop_segments(1, tiered=True)
        assert (log.log_start_offset, log.local_start_offset) == (2, 4)
    async with disk.log() as log:
        assert (log.log_start_offset, log.local_start_offset) == (2, 4)


async def test_a_replica_can_begin_where_the_tier_ends(disk: Disk) -> None:
    producers = ProducerStates()
    async with disk.log() as log:
        await fill(log, 3)
        append(log, epoch=1, producer_id=7, producer_epoch=0, base_sequence=0)
        await written(log)
        producers.restore(log.producers)
        await log.truncation.reset_to_tier_end(500, 20, [(1, 20), (4, 300), (9, 500)], producers)
        assert (log.log_start_offset, log.local_start_offset, log.log_end_offset) == (20, 500, 500)
        assert log.last_epoch == 4
        assert 7 in log.producers
    async with disk.log() as log:
        assert (log.log_start_offset, log.local_start_offset, log.log_end_offset) == (20, 500, 500)
        assert log.epochs.entries == ((1, 20), (4, 300))
        assert 7 in log.producers
        append(log, epoch=9)
        await written(log)
        assert await offsets(log, 500) == [500]


async def test_truncation_below_local_start_keeps_tiered_segments(disk: Disk) -> None:
    async with disk.log() as log:
        await fill(log)
        await log.start.drop_segments(2, tiered=True)
        await log.truncation.truncate_to(3)
        assert (log.log_start_offset, log.local_start_offset, log.log_end_offset) == (0, 3, 3)
    async with disk.log() as log:
        assert (log.log_start_offset, log.local_start_offset, log.log_end_offset) == (0, 3, 3)
        await log.truncation.reset_to(70)
    async with disk.log() as log:
        assert (log.log_start_offset, log.local_start_offset, log.log_end_offset) == (70, 70, 70)


def tiered(until: int) -> RetentionLimits:
    return unguarded.retention_limits(lambda: SETTINGS.producer_expiration_ms, tiered_until=lambda log: until)


async def test_local_retention_deletes_only_tiered_segments(disk: Disk) -> None:
    async with disk.manager(SETTINGS) as manager:
        configs = {"local_retention_bytes": "0", "retention_bytes": "0", "retention_ms": "0"}
        log = await manager.open(TOPIC_ID, "orders", 0, replace(config(**configs), remote_storage_enable=True))
        await fill(log)
        await manager.retention.apply(log, 1 << 50)
        assert log.local_start_offset == 0, "nothing is in the tier yet"
        manager.retention.limit(tiered(5))
        await manager.retention.apply(log, 1 << 50)
        assert (log.log_start_offset, log.local_start_offset) == (0, 4)
        log.start.advance(7)
        await manager.retention.apply(log, 1 << 50)
        assert (log.log_start_offset, log.local_start_offset, log.segments[0].base_offset) == (7, 7, 6)


async def test_the_newest_segment_is_closed_once_its_records_are_past_local_retention(disk: Disk) -> None:
    """Otherwise the last records of an idle topic would stay for `segment.ms`, however short `retention.ms` is."""
    async with disk.manager(SETTINGS) as manager:
        configs = {"retention_ms": "5000", "segment_ms": str(1 << 40)}
        log = await manager.open(TOPIC_ID, "orders", 0, replace(config(**configs), remote_storage_enable=True))
        append(log)
        await written(log)
        newest = log.segments.active.newest_ms
        await manager.retention.apply(log, newest + 5000)
        assert len(log.segments) == 1
        await manager.retention.apply(log, newest + 5001)
        assert log.reader.next_closed(0, 1) is log.segments[0], "it can be uploaded"


async def test_files_of_segments_dropped_by_local_retention_are_deleted(disk: Disk) -> None:
    async with disk.manager(SETTINGS) as manager:
        configs = {"local_retention_bytes": "0", "file_delete_delay_ms": "10"}
        log = await manager.open(TOPIC_ID, "orders", 0, replace(config(**configs), remote_storage_enable=True))
        await fill(log)
        manager.retention.limit(tiered(6))
        await manager.retention.apply(log, 0)
        assert log.local_start_offset == 6
        await eventually(lambda: len(list((disk.path / "orders-0").glob("*.log*"))) == len(log.segments), pause=0.001)


async def test_idle_tiered_segments_leave_disk_before_local_retention(
    disk: Disk,
) -> None:
    async with disk.manager(replace(SETTINGS, tier_idle_ms=1000)) as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, replace(config(), remote_storage_enable=True))
        await fill(log)
        for now_ms in (1000, 2000):
            await manager.retention.apply(log, now_ms)
            assert log.local_start_offset == 0, "nothing is in the tier yet"
        manager.retention.limit(tiered(7))
        log.tail.clear()
        assert (await log.reader.read(2, 10, 10)).size
        await manager.retention.apply(log, 2500)
        assert (log.log_start_offset, log.local_start_offset) == (0, 2), "what was read stays"
        await manager.retention.apply(log, 3500)
        assert (log.log_start_offset, log.local_start_offset) == (0, 6), "all that is whole in the tier goes"


def test_leader_epochs_from_tier_precede_local_epochs() -> None:
    epochs = LeaderEpochs([(5, 100), (6, 120)])
    epochs.precede([(1, 0), (5, 60), (6, 120), (8, 300)])
    assert epochs.entries == ((1, 0), (5, 60), (6, 120))
    epochs.precede([(1, 0), (5, 60)])
    assert epochs.entries == ((1, 0), (5, 60), (6, 120))
    empty = LeaderEpochs()
    empty.precede([(1, 0), (2, 10)])
    assert empty.entries == ((1, 0), (2, 10))


async def test_retention_waits_for_the_table_writer(disk: Disk) -> None:
    async with disk.manager(SETTINGS) as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config(retention_ms="1000"))
        await fill(log)
        expired = log.segments[0].newest_ms + 1001
        manager.retention.limit(
            unguarded.retention_limits(lambda: SETTINGS.producer_expiration_ms, unwritten=lambda log: 5)
        )
        await manager.retention.apply(log, expired)
        assert log.log_start_offset == 4, "the table lacks the second record of this segment"
        await manager.retention.apply(log, expired + 30 * 86_400_000)
        assert log.log_start_offset == 4
