"""One log: append, read, find, trim."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterable

import pytest

from sprawl.storage.files.index import Checkpoint, LogIndex
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.log.log import LogCallbacks
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import headers
from tests.api_errors import raises_code
from tests.storage.conftest import (
    SETTINGS,
    TOPIC_ID,
    Disk,
    Faulty,
    append,
    broken_disk,
    config,
    disk_full,
    offsets,
    written,
)


@pytest.mark.parametrize("durability", ["fsync", "disk", "memory"])
async def test_records_become_durable_and_are_read_back_in_order(disk: Disk, durability: str) -> None:
    async with disk.log(sprawl_durability=durability) as log:
        for _ in range(10):
            append(log, 3)
        assert log.log_end_offset == 30
        await written(log)
        assert log.durable_offset == 30
        assert await offsets(log) == list(range(30))


async def test_nothing_is_durable_before_the_sync_in_fsync_mode(disk: Disk) -> None:
    async with disk.log(sprawl_durability="fsync") as log:
        append(log)
        log.write_pending()
        assert (log.written_offset, log.durable_offset) == (1, 0)
        await written(log)
        assert log.durable_offset == 1


async def test_appends_in_one_loop_iteration_share_one_write(disk: Disk) -> None:
    async with disk.log() as log:
        file = Faulty(log)
        for _ in range(5):
            append(log)
        await written(log)
        assert file.writes == [5]


async def test_evicted_records_are_read_from_disk(disk: Disk) -> None:
    small = SETTINGS.__class__(10_000, 0, 300_000, 86_400_000)
    async with disk.log(small) as log:
        for _ in range(200):
            append(log, 2, size=200)
            await written(log)
        assert await offsets(log) == list(range(400))
        assert await offsets(log, 301) == list(range(301, 400))


async def test_a_batch_larger_than_the_limit_is_returned_only_if_it_is_the_first(disk: Disk) -> None:
    async with disk.log() as log:
        append(log, size=5_000)
        append(log, size=5_000)
        await written(log)
        read = await log.reader.read(0, 100, 2)
        assert (read.next_offset, read.size > 5_000) == (1, True)
        assert (await log.reader.read(0, 100, 2, minimum_one=False)).size == 0


async def test_oversized_first_batch_is_also_returned_from_disk(disk: Disk) -> None:
    async with disk.log() as log:
        append(log, size=300_000)
        append(log, size=10)
    async with disk.log() as log:
        assert (await log.reader.read(0, 100, 2)).next_offset == 1
        assert (await log.reader.read(0, 100, 2, minimum_one=False)).size == 0
        assert await offsets(log) == [0, 1]


async def test_read_stops_at_the_upper_offset_bound(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(4):
            append(log)
        await written(log)
        assert (await log.reader.read(0, 1 << 20, 2)).next_offset == 2
        assert (await log.reader.read(3, 1 << 20, 3)).size == 0
    async with disk.log() as log:
        assert (await log.reader.read(0, 1 << 20, 2)).next_offset == 2


@pytest.mark.parametrize("offset", [-1, 3, 100])
async def test_read_outside_the_log_returns_offset_out_of_range(disk: Disk, offset: int) -> None:
    async with disk.log() as log:
        append(log, 2)
        await written(log)
        with pytest.raises(ApiError) as refused:
            await log.reader.read(offset, 100, 2)
        assert refused.value.code is ErrorCode.OFFSET_OUT_OF_RANGE


async def test_segments_roll_by_size_and_all_of_them_are_read(disk: Disk) -> None:
    async with disk.log(segment_bytes="1048576", internal_segment_bytes="10000") as log:
        for _ in range(50):
            append(log, 2, size=400)
            await written(log)
        assert len(log.segments) > 3
        assert await offsets(log) == list(range(100))
    async with disk.log() as log:
        assert await offsets(log) == list(range(100))


async def test_segments_roll_by_the_time_of_records(disk: Disk) -> None:
    async with disk.log(segment_ms="1000") as log:
        append(log, timestamp=10_000)
        append(log, timestamp=10_900)
        append(log, timestamp=11_100)
        await written(log)
        assert [segment.base_offset for segment in log.segments] == [0, 2]


async def test_records_are_found_by_time(disk: Disk) -> None:
    async with disk.log(index_interval_bytes="0") as log:
        for n in range(20):
            append(log, 3, timestamp=1_000 * n)
        await written(log)
        assert await log.reader.offset_for_timestamp(0) == (0, 0, 0)
        assert await log.reader.offset_for_timestamp(5_001) == (16, 5_001, 0)
        assert await log.reader.offset_for_timestamp(5_500) == (18, 6_000, 0)
        assert await log.reader.offset_for_timestamp(99_999) is None
        assert await log.reader.max_timestamp_offset() == (59, 19_002, 0)
    async with disk.log() as log:
        assert await log.reader.offset_for_timestamp(5_001) == (16, 5_001, 0)


async def test_records_not_yet_written_are_found_by_time(disk: Disk) -> None:
    async with disk.log(sprawl_durability="memory") as log:
        append(log, timestamp=7_000)
        assert await log.reader.offset_for_timestamp(1) == (0, 7_000, 0)


async def test_buffered_records_are_written_when_the_topic_needs_more_durability(disk):
    async with disk.log(sprawl_durability="memory") as log:
        append(log)
        assert log.tail.unwritten_bytes
        log.apply_config(config(sprawl_durability="disk"))
        assert not log.tail.unwritten_bytes


@pytest.mark.parametrize(("stored_epoch", "restored"), [(1, 1), (2, 0)])
async def test_high_watermark_is_restored_if_the_record_below_it_has_the_stored_epoch(disk, stored_epoch, restored):
    async with disk.log() as log:
        append(log, epoch=1)
        append(log, epoch=2)
        await written(log)
        log.checkpoints.restore_high_watermark(1, stored_epoch)
        assert log.high_watermark == restored


async def test_log_append_time_overrides_the_producer_timestamp(disk: Disk) -> None:
    async with disk.log(message_timestamp_type="LogAppendTime") as log:
        append(log, 2, timestamp=1)
        await written(log)
        assert await log.reader.max_timestamp_offset() == (0, 5_000, 0)
        (buffer,) = (await log.reader.read(0, 1 << 20, 2)).buffers
        ((_, header),) = headers(buffer)
        assert header.log_append_time


async def test_advanced_log_start_offset_survives_a_restart(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(5):
            append(log)
        await written(log)
        log.start.advance(3)
        with pytest.raises(ApiError):
            await log.reader.read(2, 100, 5)
    async with disk.log() as log:
        assert log.log_start_offset == 3
        assert await offsets(log) == [3, 4]
        assert await log.reader.offset_for_timestamp(0) == (3, 1_000, 0)


async def test_full_disk_rolls_back_the_append_and_writes_resume_later(disk: Disk) -> None:
    async with disk.log() as log:
        append(log, producer_id=9, producer_epoch=0, base_sequence=0)
        await written(log)
        file = Faulty(log)
        file.appending = disk_full
        rejected: list[tuple[int, ErrorCode]] = []
        log.owner = LogCallbacks(rejected=lambda first, reason: rejected.append((first, reason.code)))
        append(log, producer_id=9, producer_epoch=0, base_sequence=1)
        log.write_pending()
        assert rejected == [(1, ErrorCode.KAFKA_STORAGE_ERROR)]
        assert (log.log_end_offset, log.durable_offset) == (1, 1)
        assert log.producers[9].batches[-1].base_sequence == 0, "the producer may send that batch again"
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "disk is full"):
            append(log)
        assert await offsets(log) == [0], "reads go on"
        file.appending = lambda: None
        log.flusher.resume_writes()
        append(log, producer_id=9, producer_epoch=0, base_sequence=1)
        await written(log)
        assert await offsets(log) == [0, 1]


async def test_records_acknowledged_from_memory_are_written_once_disk_has_space(disk: Disk) -> None:
    async with disk.log(sprawl_durability="memory") as log:
        append(log)
        await written(log)
        file = Faulty(log)
        file.appending = disk_full
        log.write_pending()
        assert log.full
        assert (log.log_end_offset, log.durable_offset) == (1, 1)
        file.appending = lambda: None
        log.flusher.resume_writes()
        assert log.written_offset == 1


async def test_failed_fsync_fails_the_log(disk: Disk) -> None:
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config(sprawl_durability="fsync"))
        Faulty(log).syncing = broken_disk
        append(log)
        await written(log)
        assert log.failed is not None
        assert log.durable_offset == 0
        assert "orders-0" in await manager.failed
        with pytest.raises(ApiError) as refused:
            append(log)
        assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR


async def test_append_with_an_older_leader_epoch_is_rejected(disk: Disk) -> None:
    async with disk.log() as log:
        append(log, epoch=7)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "epoch 7", "epoch 6"):
            append(log, epoch=6)
        assert log.log_end_offset == 1
        append(log, epoch=7)


async def test_persistent_read_error_marks_the_log_damaged(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    async with disk.log() as log:
        append(log)
        await written(log)
    async with disk.log() as log:  # whose records are in no memory
        monkeypatch.setattr(type(log.segments.active.file), "read_now", lambda *_: broken_disk())
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "read", "Errno 5"):
            await log.reader.read(0, 1000, 1)
        assert log.damaged is not None


@pytest.fixture
def checkpoints(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The offsets of the checkpoints that logs write."""
    written: list[int] = []
    write = LogIndex.checkpoint

    def note(
        index: LogIndex, checkpoint: Checkpoint, producers: bytes, aborted: Iterable[TransactionIndexEntry]
    ) -> None:
        written.append(checkpoint.offset)
        write(index, checkpoint, producers, aborted)

    monkeypatch.setattr(LogIndex, "checkpoint", note)
    return written


async def test_producer_state_survives_a_restart_despite_a_wrong_file_mtime(disk: Disk) -> None:
    now_ms = time.time_ns() // 1_000_000
    async with disk.log() as log:
        append(log, producer_id=7, producer_epoch=0, base_sequence=0, timestamp=now_ms)
        await log.make_stable()
    disk.forget_index()
    for segment in disk.segments:
        os.utime(segment, (1_000, 1_000))
    async with disk.log() as log:
        log.producers.expire(now_ms + 1_000, 86_400_000)
        assert 7 in log.producers, "its next record could be a duplicate"


async def test_checkpoint_of_many_producers_is_deferred_until_enough_bytes_are_appended(
    disk: Disk, checkpoints: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sprawl.storage.log.checkpoints._DEFERRAL_MIN_PRODUCERS", 1)
    async with disk.log() as log:
        for producer_id, size in ((1, 100), (2, 100), (3, 5000)):
            append(log, size=size, producer_id=producer_id, producer_epoch=0, base_sequence=0)
            await log.make_stable()
            log.checkpoints.store(may_wait=True)
        assert checkpoints == [1, 3]


async def test_a_checkpoint_is_written_again_only_after_the_log_has_changed(disk: Disk, checkpoints: list[int]) -> None:
    """A node with thousands of logs makes checkpoints of all of them now and then, and when it stops."""
    async with disk.log() as log:
        for count in (1, 0, 2, 0):
            if count:
                append(log, count)
            assert log.checkpoints.is_current == (not count)
            await log.make_stable()
            log.checkpoints.store()
        assert checkpoints == [1, 3]
        await log.truncation.truncate_to(2)
        log.checkpoints.store()
        assert len(checkpoints) == 3
        log.roll()
        assert not log.checkpoints.is_current
        await log.make_stable()
        log.checkpoints.store()
        assert log.checkpoints.is_current
        await log.start.drop_segments(1)
        assert not log.checkpoints.is_current, "it names the former start"


async def test_records_appended_during_a_checkpoint_survive_a_shutdown(disk: Disk) -> None:
    """Records of durability `memory` are only in memory until enough has gathered, or the node stops."""
    async with disk.manager() as logs:
        log = await logs.open(TOPIC_ID, "orders", 0, config(sprawl_durability="memory"))
        append(log)
        making = asyncio.create_task(logs.checkpoint())
        while log.written_offset == 0:
            await asyncio.sleep(0)
        append(log)
        await making
    async with disk.log() as log:
        assert log.log_end_offset == 2


async def test_callback_exception_does_not_stop_fsync(disk: Disk) -> None:
    def fail() -> None:
        raise LookupError("a fault of the owner")

    reported = list[object]()
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context["exception"]))
    async with disk.log(sprawl_durability="fsync") as log:
        log.owner = LogCallbacks(advanced=fail)
        for _ in range(2):
            append(log)
            async with asyncio.timeout(10):
                await log.make_stable()
        assert log.durable_offset == 2
        assert [type(each) for each in reported] == [LookupError, LookupError]


async def test_closing_log_fails_pending_checkpoint_with_error(disk: Disk) -> None:
    """A node that stops makes a checkpoint of each log, while others are being deleted."""
    async with disk.log() as log:
        append(log)
        waiting = asyncio.create_task(log.make_stable())
        await asyncio.sleep(0)
        log.close()
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "closed"):
            await waiting
