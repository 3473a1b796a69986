"""Only a recorded decision deletes records. Every other difference between a log and its bounds is damage."""

import asyncio
import errno
import shutil
from pathlib import Path

import pytest

from sprawl.base.runtime.real.files import RealFile
from sprawl.base.runtime.real.keyvalue import RocksStore
from sprawl.storage.files.directories import read_metadata
from sprawl.storage.files.log_bounds import BOUNDS_DIRECTORY, BoundsFile
from sprawl.storage.files.transactions import TransactionIndexEntry
from sprawl.storage.manager import LogManager
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import headers
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker
from tests.api_errors import raises_code
from tests.storage.conftest import SETTINGS, TOPIC_ID, Disk, append, broken_disk, config, disk_full, offsets, written
from tools.harness.waiting import eventually
from tools.simulate.planting import Mutant, planted


@pytest.fixture
def filled(disk):
    """A directory whose log has the offsets 0 to 15 in four segments."""

    async def fill():
        async with Disk(disk.path).log() as log:
            for offset in range(16):
                if offset % 4 == 0:
                    log.roll()
                append(log)

    asyncio.run(fill())
    return disk


def halve(path):
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])


@pytest.mark.parametrize("has_index", [True, False])
@pytest.mark.parametrize("segment", range(4))
async def test_missing_segment_marks_the_log_damaged_on_every_startup(filled, segment, has_index):
    filled.segments[segment].unlink()
    others = {path: path.read_bytes() for path in filled.segments}
    if not has_index:
        filled.forget_index()

    for _ in range(2):
        manager = LogManager(filled.runtime, str(filled.path), SETTINGS, power_failed=True)
        await manager.start()
        log = await manager.open(TOPIC_ID, "orders", 0, config())
        await manager.close()
        assert (log.log_start_offset, log.damaged_from) == (0, 4 * segment)
    assert {path: path.read_bytes() for path in others} == others


async def test_records_around_missing_segments_stay_readable(filled):
    for segment in filled.segments[1:3]:
        segment.unlink()
    async with filled.log() as log:
        assert log.damage.describe_offsets() == "offsets 4 to 11"
        assert await offsets(log, 0, 4) + await offsets(log, 12, 16) == [0, 1, 2, 3, 12, 13, 14, 15]
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "damaged"):
            await offsets(log, 4)


async def test_log_is_intact_again_once_its_files_are_restored(filled):
    oldest = filled.segments[0]
    content = oldest.read_bytes()
    oldest.unlink()
    async with filled.log() as log:
        assert log.damaged is not None

    oldest.write_bytes(content)
    async with filled.log() as log:
        assert (log.damaged, await offsets(log)) == (None, list(range(16)))


async def test_missing_directory_marks_the_log_damaged_on_every_startup(filled):
    shutil.rmtree(filled.path / "orders-0")
    filled.forget_index()
    for _ in range(2):
        async with filled.log() as log:
            assert log.damaged is not None
            assert log.damage.describe_offsets() == "offsets 0 to 15"


async def test_missing_folder_of_an_empty_log_is_harmless(disk):
    async with disk.log():
        pass
    shutil.rmtree(disk.path / "orders-0")
    async with disk.log() as log:
        assert log.damaged is None


async def test_replica_that_moves_away_and_back_starts_empty(filled):
    async with filled.manager() as manager:
        await manager.delete(await manager.open(TOPIC_ID, "orders", 0, config()), may_return=True)
        crashed = filled.crashed()
    async with crashed.log() as log:
        assert (log.damaged, log.log_end_offset) == (None, 0)


async def test_segment_lost_from_a_deleted_topic_is_detected_on_undelete(filled):
    async with filled.manager() as manager:
        await manager.keep(await manager.open(TOPIC_ID, "orders", 0, config()))
    min(filled.path.glob("orders-0*/*.log")).unlink()
    async with filled.log() as log:
        assert (log.log_start_offset, log.damaged_from) == (0, 0)


@pytest.mark.parametrize("content", [None, b"", b"7\n", b"1\n"])
@pytest.mark.parametrize("name", ["log-start-offset", "log-start-in-tier"])
async def test_recorded_bounds_override_the_start_offset_files(filled, name, content):
    async with filled.log() as log:
        await log.start.drop_segments(2, tiered=True)
        log.start.advance(3)
    path = filled.path / "orders-0" / name
    path.unlink() if content is None else path.write_bytes(content)

    for _ in range(2):
        async with filled.log() as log:
            assert (log.damaged, log.log_start_offset, log.local_start_offset) == (None, 3, 8)
        shutil.rmtree(filled.path / BOUNDS_DIRECTORY)  # the corrected files suffice, as for an earlier release


async def test_damaged_topic_id_is_restored(filled):
    path = filled.path / "orders-0/partition.metadata"
    path.write_text(path.read_text().replace("AAAA", "AACA", 1))
    async with filled.log() as log:
        assert (log.damaged, log.log_end_offset) == (None, 16)


@pytest.mark.parametrize("copy", [0, 1])
async def test_one_copy_of_the_bounds_suffices_and_restores_the_other(filled, copy):
    copies = sorted((filled.path / BOUNDS_DIRECTORY).iterdir())
    filled.flip(copies[copy], 20)
    filled.segments[0].unlink()
    async with filled.log() as log:
        assert log.damaged is not None
    assert copies[0].read_bytes() == copies[1].read_bytes()


@pytest.mark.parametrize("copy", [0, 1])
async def test_torn_write_spares_the_only_intact_copy_of_the_bounds(filled, copy, monkeypatch):
    filled.flip(sorted((filled.path / BOUNDS_DIRECTORY).iterdir())[copy], 20)
    bounds = BoundsFile(filled.runtime, str(filled.path))
    bounds.load()
    write_at = RealFile.write_at

    def tear(file, offset, data):
        write_at(file, offset, bytes(len(data)))
        raise OSError(errno.EIO, "torn write")

    monkeypatch.setattr(RealFile, "write_at", tear)
    with pytest.raises(OSError, match="torn write"):
        await bounds.store()

    after_restart = BoundsFile(filled.runtime, str(filled.path))
    after_restart.load()
    assert [log.end for log in after_restart] == [16]


async def test_segment_deleted_by_an_earlier_release_is_not_reported_as_damage(filled):
    for removed_at_its_start in filled.path.glob("*-delete"):
        shutil.rmtree(removed_at_its_start)
    filled.segments[0].unlink()
    async with filled.log() as log:
        assert (log.damaged, log.log_start_offset) == (None, 4)


async def test_retention_works_if_the_disk_has_no_space_for_the_bounds(filled, monkeypatch):
    async with filled.log() as log:
        with monkeypatch.context() as patch:
            patch.setattr(RealFile, "write_at", lambda *_: disk_full())
            assert await log.start.drop_segments(1)
        crashed = filled.crashed()
    async with crashed.log() as log:
        assert (log.damaged, log.log_start_offset) == (None, 4)


async def test_nothing_is_deleted_if_the_bounds_cannot_be_stored(filled, monkeypatch):
    async with filled.log() as log:
        with monkeypatch.context() as patch:
            patch.setattr(RealFile, "write_at", lambda *_: broken_disk())
            with pytest.raises(OSError, match="input/output"):
                await log.start.drop_segments(1)
        assert len(filled.segments) == 4


@pytest.mark.parametrize("is_detected", [False, True])
async def test_retention_continues_past_a_missing_segment(filled, is_detected):
    async with filled.log() as log:
        filled.segments[0].unlink()
        if is_detected:
            await log.damage.check_files()
            assert log.damaged is not None

        await log.start.drop_segments(2)
        assert (log.damaged, log.log_start_offset, len(filled.segments)) == (None, 8, 2)


async def append_to_a_new_segment(log):
    append(log, timestamp=log.config.segment_ms + 2_000)
    await written(log)


async def truncate_last_record(log):
    await log.truncation.truncate_to(15)


async def find_other_damage(log):
    await log.damage.mark_incomplete(16, "a follower has more records")
    await log.make_stable()


@pytest.mark.parametrize(
    ("change", "end"), [(append_to_a_new_segment, 17), (truncate_last_record, 15), (find_other_damage, 16)]
)
async def test_folder_that_is_deleted_while_open_damages_the_log_without_failing_it(filled, change, end):
    async with filled.log() as log:
        shutil.rmtree(filled.path / "orders-0")
        await change(log)
        assert (log.failed, log.log_end_offset) == (None, end)
        await eventually(lambda: log.damaged_from == 0)

        await log.damage.check_files()
        assert read_metadata(filled.runtime.files, log.directory) == TOPIC_ID


async def test_deleted_folder_that_is_not_restored_is_noticed(filled):
    where = "sprawl.storage.log.damage:LogDamage.restore_directory"
    bug = Mutant("a deleted folder stays deleted", where, "state.files.exists(state.directory)", "True")
    with planted(bug), raises_code(ErrorCode.KAFKA_STORAGE_ERROR):
        await test_folder_that_is_deleted_while_open_damages_the_log_without_failing_it(filled, find_other_damage, 16)


async def test_segment_that_is_shortened_while_open_is_damage_until_it_is_repaired(filled):
    async with filled.log() as log:
        halve(filled.segments[1])
        assert await offsets(log, 4, 6) == [4, 5]
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "damaged"):
            await offsets(log, 6)
    async with filled.log() as log:
        assert log.damaged_segments == {4}


async def test_restart_does_not_forget_a_flipped_bit(filled):
    filled.flip(filled.segments[1], 100)
    async with filled.log() as log:
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "damaged"):
            await offsets(log)
    async with filled.log() as log:
        assert log.damaged_segments == {4}


async def test_single_read_error_is_not_damage(filled, monkeypatch):
    failures = iter(range(2))
    read_now = RealFile.read_now
    async with filled.log() as log:
        monkeypatch.setattr(
            RealFile, "read_now", lambda *args: read_now(*args) if next(failures, None) is None else broken_disk()
        )
        assert (await offsets(log), log.damaged) == (list(range(16)), None)


def append_aborted(log):
    append(log, producer_id=7, producer_epoch=0, base_sequence=0, transactional=True)
    marker = memoryview(build_marker(TransactionMarker(False, 0), 7, 0, 1000))
    log.append(marker, headers(marker), 0, 5000)


async def test_truncation_before_a_marker_splits_its_transaction(filled):
    async with filled.log() as log:
        append_aborted(log)
        assert [await log.truncation.splits_transaction(offset) for offset in (16, 17, 18)] == [False, True, False]


@pytest.mark.parametrize("moment", ["start", "read"])
async def test_index_that_fails_on_reading_is_rebuilt(filled, monkeypatch, moment):
    async with filled.log() as log:
        append_aborted(log)

    def fail_once(*_):
        monkeypatch.undo()
        raise OSError(errno.EBADMSG, "Corruption: block checksum mismatch")

    async with filled.manager() as manager:
        if moment == "start":
            monkeypatch.setattr(RocksStore, "scan", fail_once)
        log = await manager.open(TOPIC_ID, "orders", 0, config(index_interval_bytes="1"))
        if moment == "read":
            monkeypatch.setattr(RocksStore, "scan_back", fail_once)
        assert await offsets(log, 2, 16) == list(range(2, 16))

        manager.may_tick.set()
        await eventually(lambda: log.index.position_of(0, 2)[1] == 2)
    async with filled.log() as log:
        assert log.aborted_transactions(0, 18) == [TransactionIndexEntry(7, 16, 17, 18)]


@pytest.mark.parametrize("damage", [Path.unlink, halve])
async def test_log_keeps_its_aborted_transactions_when_a_damaged_segment_is_restored(filled, damage):
    async with filled.log() as log:
        append_aborted(log)
    last = filled.segments[-1]
    content = last.read_bytes()

    damage(last)
    async with filled.log() as log:
        assert log.damaged is not None

    last.write_bytes(content)
    async with filled.log() as log:
        assert (log.damaged, log.aborted_transactions(0, 18)) == (None, [TransactionIndexEntry(7, 16, 17, 18)])
