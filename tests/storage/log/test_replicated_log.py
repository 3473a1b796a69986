"""A follower's log: the leader's batches as they are, with the leader's offsets, epochs and gaps."""

from __future__ import annotations

import pytest

from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import headers
from tests.api_errors import raises_code
from tests.storage.conftest import SETTINGS, Disk, Faulty, append, disk_full, offsets, written
from tests.storage.log.replicating import from_leader, replicate


async def test_the_leaders_batches_are_kept_byte_by_byte(disk: Disk) -> None:
    data = from_leader((0, 3, 2), (3, 1, 2), (4, 2, 5))
    async with disk.log() as log:
        log.append_replicated(data, headers(data))
        await written(log)
        assert (log.log_end_offset, log.durable_offset) == (6, 6)
        assert log.epochs.entries == ((2, 0), (5, 4))
        assert log.last_epoch == 5
    assert disk.segments[0].read_bytes() == data


@pytest.mark.parametrize("durability", ["fsync", "disk", "memory"])
async def test_replicated_batches_become_durable_by_configured_mode(disk: Disk, durability: str) -> None:
    async with disk.log(sprawl_durability=durability) as log:
        file = Faulty(log)
        replicate(log, (0, 2, 0))
        replicate(log, (2, 2, 0))
        assert (log.written_offset, log.durable_offset) == (0, 0)
        assert log.servable_offset == (4 if durability == "memory" else 0)
        await written(log)
        assert log.durable_offset == 4
        assert file.writes == ([] if durability == "memory" else [2])


async def test_non_contiguous_batch_is_rejected_without_changing_the_log(disk: Disk) -> None:
    async with disk.log() as log:
        replicate(log, (0, 5, 0))
        for wrong in ([(4, 2, 0)], [(6, 2, 0)], [(5, 3, 1), (7, 1, 1)], [(5, 3, 1), (5, 3, 1)]):
            with pytest.raises(ValueError, match="the next offset is"):
                replicate(log, *wrong)
        with pytest.raises(ValueError, match="the next offset is"):
            replicate(log, (4, 2, 0), after_gap=True)
        assert (log.log_end_offset, log.epochs.entries) == (5, ((0, 0),))
        replicate(log, (5, 1, 1))
        await written(log)
        assert await offsets(log) == list(range(6))


async def test_gaps_of_a_compacted_log_stay(disk: Disk) -> None:
    kept = [0, 1, 10, 11, 40, 41, 42, 90]
    async with disk.log() as log:
        replicate(log, (0, 2, 0), (10, 2, 0), (40, 3, 1))
        replicate(log, (90, 1, 1), after_gap=True)
        await written(log)
        assert await offsets(log) == kept
        for offset in range(91):
            assert await offsets(log, offset) == [each for each in kept if each >= offset], f"from {offset} on"
            ((_, first), *_) = headers((await log.reader.read(offset, 1, 91)).buffers[0])
            assert first.last_offset >= offset, "a batch before the gap is of no use"
    async with disk.log() as log:
        assert log.damaged is None
        assert log.log_end_offset == 91
        for offset in range(91):
            assert await offsets(log, offset) == [each for each in kept if each >= offset], f"from {offset} on"


@pytest.mark.parametrize("crashed", [False, True])
async def test_segments_stay_contiguous_despite_offset_gaps(disk: Disk, crashed: bool) -> None:
    async with disk.log(internal_segment_bytes="1000") as log:
        for base in range(0, 400, 10):
            replicate(log, (base, 2, 0), after_gap=True)
            await written(log)
        assert len(log.segments) > 5
        assert [s.base_offset for s in log.segments][1:] == [s.next_offset for s in log.segments][:-1]
        replicate(log, (392, 8, 0))
        await written(log)
        after = disk.crashed()
    async with (after if crashed else disk).log() as log:
        assert log.damaged is None
        assert await offsets(log) == [each for each in range(400) if each % 10 < 2 or each > 391]


@pytest.mark.parametrize("durability", ["disk", "fsync"])
async def test_a_durable_batch_after_a_gap_survives_a_crash(disk: Disk, durability: str) -> None:
    """It may be the only copy: an import, or a compacted partition that has moved here, can end like that."""
    async with disk.log(sprawl_durability=durability) as log:
        replicate(log, (0, 5, 0))
        replicate(log, (9, 1, 0), after_gap=True)
        await written(log)
        after = disk.crashed()
    async with after.log() as log:
        assert log.damaged is None
        assert await offsets(log) == [0, 1, 2, 3, 4, 9]


async def test_recovery_treats_a_gap_before_a_non_durable_last_batch_as_damage(disk: Disk) -> None:
    """Its base offset may be damaged, and the leader still has the batch."""
    async with disk.log() as log:
        replicate(log, (0, 5, 0))
        await written(log)
        replicate(log, (9, 1, 0), after_gap=True)
        log.write_pending()
        assert (log.written_offset, log.durable_offset) == (10, 5)
        after = disk.crashed()
    async with after.log() as log:
        assert log.damaged is not None
        assert "offsets 9 to 9 instead of 5" in log.damaged
        assert log.damaged_from == log.log_end_offset == 5
        await log.truncation.truncate_to(5)
        replicate(log, (9, 1, 0), after_gap=True)
        assert log.damaged is None


async def test_follower_builds_producer_state_from_replicated_batches(disk: Disk) -> None:
    async with disk.log() as log:
        replicate(log, (0, 2, 0), (2, 2, 0), producer=7)
        assert [batch.base_offset for batch in log.producers[7].batches] == [0, 2]
        ((_, again),) = headers(from_leader((2, 2, 0), producer=7))
        duplicate = log.producers.check(again)
        assert duplicate is not None
        assert duplicate.base_offset == 2


async def test_follower_does_not_validate_producer_sequences(disk: Disk) -> None:
    """A leader whose producer state had expired takes any sequence; its followers still have the state."""
    async with disk.log() as log:
        replicate(log, (0, 2, 0), producer=7)
        replicate(log, (2, 1, 0))
        replicate(log, (3, 1, 0), producer=7)
        assert log.producers[7].batches[-1].base_sequence == 3


async def test_replicated_batch_is_rolled_back_if_disk_is_full(disk: Disk) -> None:
    async with disk.log() as log:
        replicate(log, (0, 2, 0), producer=7)
        await written(log)
        Faulty(log).appending = disk_full
        replicate(log, (2, 2, 4), producer=7)
        log.write_pending()
        assert (log.log_end_offset, log.epochs.entries) == (2, ((0, 0),))
        assert len(log.producers[7].batches) == 1
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "disk is full"):
            replicate(log, (2, 2, 4))


async def test_new_leader_appends_after_its_replicated_batches(disk: Disk) -> None:
    async with disk.log() as log:
        replicate(log, (0, 2, 0), (2, 2, 1))
        assert append(log, 2, epoch=2) == 4
        await written(log)
        assert await offsets(log) == list(range(6))
        assert log.epochs.entries == ((0, 0), (1, 2), (2, 4))


async def test_offset_gaps_are_readable_with_a_small_memory_budget(disk: Disk) -> None:
    small = SETTINGS.__class__(2_000, 0, 300_000, 86_400_000)
    async with disk.log(small, internal_segment_bytes="3000", index_interval_bytes="0") as log:
        for base in range(0, 600, 6):
            replicate(log, (base, 3, 0), after_gap=True)
            await written(log)
        kept = [each for each in range(597) if each % 6 < 3]
        for offset in range(0, 597, 7):
            assert await offsets(log, offset) == [each for each in kept if each >= offset]


async def test_deposed_leader_without_writes_replicates_batches_of_an_older_epoch(disk: Disk) -> None:
    async with disk.log() as log:
        replicate(log, (0, 5, 2))
        log.epochs.assign(3, 5)
        replicate(log, (5, 1, 2), (6, 1, 4))
        await written(log)
        assert log.epochs.entries == ((2, 0), (4, 6))
        log.tail.clear()
        assert await offsets(log) == list(range(7))
        with pytest.raises(ValueError, match="a batch of leader epoch 3 cannot follow one of epoch 4"):
            replicate(log, (7, 1, 3))
