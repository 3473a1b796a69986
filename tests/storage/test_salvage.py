"""`sprawl accept-loss` keeps every intact record of a damaged log, at its offset."""

import pytest

from sprawl.storage.salvage import salvage_logs
from sprawl_protocol.errors import ErrorCode
from tests.api_errors import raises_code
from tests.storage.conftest import append, offsets, written

BATCHES, PER_SEGMENT = 12, 4


async def write(disk):
    """Writes three segments of four batches with two records each, and returns the size of a batch."""
    async with disk.log() as log:
        for number in range(BATCHES):
            if number % PER_SEGMENT == 0:
                log.roll()
            append(log, 2, epoch=3)
            await written(log)
        return log.size_bytes // BATCHES


async def find_damage(disk, *, alone=True):
    async with disk.log() as log:
        log.damage.check_epochs(3)
        if log.damaged is None:
            with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
                await offsets(log)
        log.damage.update_markers(sole_replica_epoch=3 if alone else None)


async def salvage(disk, *, dry_run=False):
    return await salvage_logs(disk.runtime, str(disk.path), dry_run=dry_run)


async def check_sound_without(disk, lost):
    async with disk.log() as log:
        log.damage.check_epochs(3)
        assert log.damaged is None
        assert append(log) == 2 * BATCHES
        assert await offsets(log) == [offset for offset in range(2 * BATCHES + 1) if offset not in lost]
    assert await salvage(disk) == []


@pytest.mark.long
@pytest.mark.parametrize("position", [0, 7, 10, 12, 16, 100], ids="offset offset length epoch magic record".split())
@pytest.mark.parametrize("batch", [0, 3, 5, 11])
async def test_only_the_damaged_batch_is_lost(disk, batch, position):
    size = await write(disk)
    disk.flip(disk.segments[batch // PER_SEGMENT], batch % PER_SEGMENT * size + position)
    await find_damage(disk)
    lost = range(2 * batch, 2 * batch + 2)
    assert [loss.lost for loss in await salvage(disk)] == [[lost]]
    await check_sound_without(disk, lost)


@pytest.mark.parametrize(("segment", "lost"), [(1, range(8, 16)), (2, range(16, 24))])
async def test_offsets_of_a_missing_segment_are_not_used_again(disk, segment, lost):
    await write(disk)
    disk.segments[segment].unlink()
    await find_damage(disk)
    before = [path.read_bytes() for path in disk.segments]
    preview = await salvage(disk, dry_run=True)
    assert [path.read_bytes() for path in disk.segments] == before
    assert await salvage(disk) == preview
    assert (preview[0].lost, preview[0].may_lack_end) == ([lost], lost.stop == 2 * BATCHES)
    await check_sound_without(disk, lost)


async def test_records_before_the_damage_are_served_whatever_the_size_of_the_read(disk):
    size = await write(disk)
    disk.flip(disk.segments[0], 2 * size + 100)
    async with disk.log() as log:
        assert (await log.reader.read(0, 1 << 20, log.log_end_offset)).next_offset == 4
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
            await log.reader.read(4, 1 << 20, log.log_end_offset)


async def test_start_tells_once_that_the_oldest_segment_is_gone(disk, caplog):
    await write(disk)
    disk.segments[0].unlink()
    for _ in range(2):
        async with disk.log() as log:
            assert (log.log_start_offset, log.damaged) == (8, None)
    assert caplog.text.count("offsets 0 to 7 are missing;") == 1


async def test_log_with_other_replicas_is_left_to_its_repair(disk):
    await write(disk)
    disk.flip(disk.segments[0], 100)
    await find_damage(disk, alone=False)
    assert await salvage(disk) == []
