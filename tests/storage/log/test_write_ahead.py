"""The write-ahead log on a simulated machine. `tools/simulate/write_ahead.py` adds crashes at random moments."""

import asyncio
import errno

import pytest

from sprawl.storage.log.writing import LARGE_RUN
from sprawl.storage.salvage import salvage_logs
from sprawl.storage.wal.write_ahead_frames import LoggedBatches, Synced, WalSegmentName, pack_frame, read_wal_segments
from tests.storage.conftest import SETTINGS, TOPIC_ID, append, config, offsets, written
from tests.storage.log.write_ahead_machine import LAPS, RECEIPTS
from tests.storage.log.write_ahead_machine import machine as machine
from tests.storage.log.write_ahead_machine import synced as synced
from tools.harness.waiting import eventually
from tools.simulated_runtime.files import SimulatedFile


def test_one_sync_serves_small_batches_of_all_partitions(machine, synced):
    async def story():
        logs = await machine.start_warm(20)
        synced.clear()
        for log in logs:
            append(log)
        for log in logs:
            await written(log)

    machine.run(story())
    assert [path.startswith(LAPS) for path in synced] == [True]


def test_large_batch_is_written_once(machine, synced):
    async def story():
        (log,) = await machine.start_warm()
        synced.clear()
        append(log, size=LARGE_RUN)
        await written(log)

    machine.run(story())
    assert synced == ["/data/orders-0/00000000000000000000.log"]


def test_durability_disk_waits_for_no_sync_and_survives_a_kill(machine, synced):
    async def write():
        (log,) = await machine.start_warm(sprawl_durability="disk")
        synced.clear()
        await machine.append_one_by_one(log, 3)
        assert (log.written_offset, synced) == (1, [])

    async def read():
        return await offsets((await machine.start())[0])

    machine.run(write())
    machine.restart(power_failed=False)
    assert machine.run(read()) == [0, 1, 2, 3]


def test_wal_batches_reach_the_segment_within_a_second(machine):
    async def story():
        (log,) = await machine.start_warm()
        size = log.size_bytes
        await machine.append_one_by_one(log, 1)
        assert (log.written_offset, log.size_bytes) == (1, 2 * size)
        await asyncio.sleep(1.01)
        assert (log.written_offset, log.size_bytes) == (2, 2 * size)

    machine.run(story())


def test_many_busy_logs_take_turns_to_write_their_segments(machine, monkeypatch):
    monkeypatch.setattr("sprawl.storage.log.write_ahead._LOGS_PER_WRITEBACK", 2)

    async def story():
        logs = await machine.start_warm(6)
        for written_logs in (2, 4, 6):
            for log in logs:
                append(log)
            await asyncio.sleep(1.0)
            assert sum(log.written_offset > 1 for log in logs) == written_logs

    machine.run(story())


def test_logged_batch_of_a_quiet_partition_does_not_pin_the_memory_of_others(machine):
    async def story():
        quiet, busy = await machine.start_warm(2)
        await machine.append_one_by_one(quiet, 1)
        for _ in range(30):
            append(busy, size=200_000)
            await written(busy)
            assert machine.manager.budget.used <= SETTINGS.memory_bytes

    machine.run(story())


def test_partition_that_cannot_be_replayed_keeps_its_records_until_there_is_room(machine):
    async def write():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 3)

    async def start_on_full_disk():
        await machine.start(0, power_failed=True)
        with pytest.raises(OSError, match="No space"):
            await machine.manager.open(TOPIC_ID, "orders", 0, config())
        await machine.manager.close()

    async def read():
        (log,) = await machine.start(power_failed=True)
        return await offsets(log)

    machine.run(write())
    machine.restart(power_failed=True)
    disk = machine.node.disk
    disk.capacity, capacity = disk.used, disk.capacity
    machine.run(start_on_full_disk())
    disk.capacity = capacity
    machine.restart(power_failed=False)
    assert machine.run(read()) == [0, 1, 2, 3]


@pytest.mark.parametrize(("position", "damaged"), [(150, [True, False]), (40, [True, True])], ids=["batch", "row"])
def test_wal_corruption_marks_logs_damaged_until_they_are_repaired(machine, position, damaged):
    async def write():
        first, second = await machine.start_warm(2)
        await machine.append_one_by_one(first, 2)
        await machine.append_one_by_one(second, 1)

    async def poll(*, repair):
        logs = await machine.start(2, power_failed=True)
        states = [log.damaged is not None for log in logs]
        for log in logs:
            if log.damaged is not None and repair:
                assert "the write-ahead log cannot be replayed" in log.damaged
                await log.truncation.truncate_to(log.damaged_from)
        return states

    machine.run(write())
    machine.restart(power_failed=True)
    machine.node.disk.names.remove_tree(RECEIPTS)  # or they would name the logs of the damaged frame
    machine.flip_in_first_frame(position)
    for repair, expected in ((False, damaged), (True, damaged), (False, [False, False])):
        assert machine.run(poll(repair=repair)) == expected
        machine.restart(power_failed=True)


def test_wal_corruption_is_harmless_if_the_segment_has_the_batch(machine):
    async def write():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 2)
        log.flusher.write_logged()

    async def read():
        (log,) = await machine.start()
        return log.damaged, await offsets(log)

    machine.run(write())
    machine.restart(power_failed=False)
    machine.flip_in_first_frame(150)
    assert machine.run(read()) == (None, [0, 1, 2])


def first_lap(machine):
    return f"{LAPS}/{machine.node.disk.names.entries(LAPS)[0]}"


def shorten(machine, size):
    machine.node.disk.names.get(first_lap(machine)).truncate(size)


DAMAGES = {
    "row": lambda machine: machine.flip_in_first_frame(40),
    "salt": lambda machine: machine.flip_in_first_frame(2),
    "last salt": lambda machine: machine.flip_in_first_frame(-1),
    "shortened": lambda machine: shorten(machine, 400),
    "emptied": lambda machine: shorten(machine, 0),
    "no file": lambda machine: machine.node.disk.names.remove(first_lap(machine)),
    "no directory": lambda machine: machine.node.disk.names.remove_tree(LAPS),
}


@pytest.mark.parametrize("power_failed", [False, True], ids=["kill", "power"])
@pytest.mark.parametrize("damage", DAMAGES)
def test_wal_corruption_affects_only_logs_that_may_lack_records(machine, damage, power_failed):
    async def write():
        whole, fresh = await machine.start_warm(2)
        await machine.append_one_by_one(whole, 2)
        await whole.make_stable()
        await machine.append_one_by_one(fresh, 2)
        if power_failed:
            await machine.node.runtime.files.open(first_lap(machine).replace(LAPS, RECEIPTS)).sync()

    async def read():
        logs = await machine.start(2, power_failed=power_failed)
        return [await offsets(log) if log.damaged is None else None for log in logs]

    machine.run(write())
    machine.restart(power_failed=power_failed)
    DAMAGES[damage](machine)
    if damage in ("row", "salt", "last salt"):
        assert machine.run(read()) == [[0, 1, 2], [0, 1, 2]]
    else:
        assert machine.run(read()) == [None if power_failed else [0, 1, 2], None]


def test_missing_file_of_an_earlier_release_is_noticed(machine):
    async def write():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 1)

    machine.run(write())
    machine.restart(power_failed=False)
    machine.node.disk.names.remove_tree(RECEIPTS)
    machine.node.disk.names.remove(first_lap(machine))
    assert "is missing" in machine.run(machine.start())[0].damaged


@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted", "emptied"])
def test_salvage_recovers_wal_entries_of_a_lost_segment(machine, is_deleted):
    async def write():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 2)
        append(log, size=LARGE_RUN)  # only the segment has it
        await written(log)
        await machine.append_one_by_one(log, 2)

    async def lose_and_salvage():
        files, path = machine.node.runtime.files, "/data/orders-0/00000000000000000000.log"
        files.remove(path) if is_deleted else files.write_atomic(path, b"")
        (log,) = await machine.start()
        assert log.damaged is not None
        log.damage.permit_salvage(0)
        await machine.manager.close()
        (loss,) = await salvage_logs(machine.node.runtime, "/data", dry_run=False)
        (log,) = await machine.start()
        return loss.lost, log.damaged, await offsets(log)

    machine.run(write())
    machine.restart(power_failed=False)
    assert machine.run(lose_and_salvage()) == ([range(1), range(3, 4)], None, [1, 2, 4, 5])


def test_segment_that_ends_before_its_wal_entries_marks_the_log_damaged(machine):
    async def write():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 1)
        return log.segments.active.file.path

    segment = machine.run(write())
    machine.restart(power_failed=False)
    machine.node.disk.names.get(segment).truncate(0)
    assert "has 0 of" in machine.run(machine.start())[0].damaged


@pytest.mark.parametrize("power_failed", [False, True], ids=["kill", "power"])
@pytest.mark.parametrize("missing_bytes", [1, 8, 50])
def test_frame_that_a_quota_cut_short_is_never_replayed(machine, monkeypatch, power_failed, missing_bytes):
    write_at = SimulatedFile.write_at

    def reject(*_):
        raise OSError(errno.EDQUOT, "Disk quota exceeded")

    def cut_short(file, offset, data):
        write_at(file, offset, data[:-missing_bytes])
        reject()

    async def write():
        logs = await machine.start_warm(2)
        with monkeypatch.context() as quota:
            quota.setattr(SimulatedFile, "write_at", cut_short)
            quota.setattr(SimulatedFile, "append", reject)
            machine.manager._write_ahead._task.cancel()  # the crash comes before the next WAL segment
            for log in logs:
                append(log, size=200)
            await asyncio.sleep(0.1)
        assert [log.log_end_offset for log in logs] == [1, 1]
        await machine.node.runtime.files.open(first_lap(machine)).sync()
        for log in logs:
            log.flusher.resume_writes()
            await machine.append_one_by_one(log, 2)

    async def read():
        return [(log.damaged, await offsets(log)) for log in await machine.start(2, power_failed=power_failed)]

    machine.run(write())
    machine.restart(power_failed=power_failed)
    assert machine.run(read()) == [(None, [0, 1, 2])] * 2


def test_failed_wal_write_switches_to_the_next_wal_segment(machine, synced):
    async def story():
        (log,) = await machine.start_warm()
        disk = machine.node.disk
        with pytest.MonkeyPatch.context() as full:
            full.setattr(SimulatedFile, "write_at", lambda *_: disk.take_space(disk.capacity, LAPS))
            await machine.append_one_by_one(log, 1)
        await asyncio.sleep(0.1)
        synced.clear()
        await machine.append_one_by_one(log, 1)

    machine.run(story())
    assert [path.startswith(f"{LAPS}/0000000002") for path in synced] == [True]


LAP, NEXT_LAP = WalSegmentName(3, b"saltsalt", 7), WalSegmentName(4, b"pepperrr", 7)
KEY = bytes(28)


def frame(position, synced=0, salt=LAP.salt):
    return pack_frame(salt, Synced(LAP.number, synced), [LoggedBatches(KEY, 0, position, b"records")])


def positions(data, boot=None):
    contents = read_wal_segments([(LAP, data), (NEXT_LAP, b"")], boot)
    return [entry.position for entry in contents.entries.get(KEY, ())], contents.unreadable


def test_stale_frames_in_a_reused_wal_segment_are_ignored():
    assert positions(frame(0) + frame(7, salt=b"earlier!")) == ([0], None)


def test_torn_frame_is_damage_only_if_a_later_frame_marks_it_synced():
    size = len(frame(0))
    assert positions(frame(0) + bytes(size) + frame(14, synced=size)) == ([0, 14], None)
    assert positions(frame(0) + bytes(size) + frame(14, synced=2 * size))[1] == f"{LAP} is damaged at byte {size}"


def test_without_a_power_failure_only_the_last_write_can_be_torn():
    size = len(frame(0))
    assert positions(frame(0) + frame(7)[:-10], boot=7) == ([0], None)
    assert positions(bytes(size) + frame(7), boot=7)[1] == f"{LAP} is damaged at byte 0"


def test_missing_wal_segment_is_detected():
    assert read_wal_segments([(LAP, frame(0))], None).unreadable == f"the WAL segment adjacent to {LAP} is missing"


def test_reused_wal_segments_are_zeroed_and_keep_their_size(machine):
    def files():
        return [inode.synced_data() for inode in machine.node.disk.names.below(LAPS)]

    async def story():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 200)
        busy = max(files(), key=len)
        for _ in range(10):
            await asyncio.sleep(10)
            await machine.append_one_by_one(log, 1)
        lighter = max(files(), key=len)
        assert len(lighter) >= len(busy)
        assert not any(lighter[len(busy) // 20 :])
        await asyncio.sleep(100)
        assert not any(map(any, files()))
        names = machine.node.disk.names.entries(LAPS)
        await asyncio.sleep(100)
        assert machine.node.disk.names.entries(LAPS) == names, "laps end with the last record"

    machine.run(story())


@pytest.mark.parametrize(("folder", "is_in_segment"), [(LAPS, True), (LAPS, False), (RECEIPTS, False)])
def test_unreadable_sector_damages_a_log_only_if_its_records_exist_nowhere_else(machine, folder, is_in_segment):
    async def write():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 3)
        await asyncio.sleep(2 if is_in_segment else 0)

    machine.run(write())
    machine.restart(power_failed=False)
    machine.node.disk.make_unreadable(f"{folder}/{machine.node.disk.names.entries(folder)[0]}", 0)
    (log,) = machine.run(machine.start())
    if folder == LAPS and not is_in_segment:
        assert log.damaged
    else:
        assert (log.damaged, log.log_end_offset) == (None, 4)


@pytest.mark.parametrize("path", [LAPS, RECEIPTS])
def test_files_deleted_while_running_are_created_again(machine, path):
    async def write():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 3)
        machine.node.disk.delete(path)
        deadline = machine.node.runtime.clock.monotonic() + 1.5
        while machine.node.runtime.clock.monotonic() < deadline:
            await machine.append_one_by_one(log, 1)
        assert machine.node.disk.names.exists(path)
        return log.log_end_offset

    acknowledged = machine.run(write())
    machine.restart(power_failed=True)
    (log,) = machine.run(machine.start(power_failed=True))
    assert (log.damaged, log.log_end_offset) == (None, acknowledged)


@pytest.mark.parametrize("directory", [LAPS, RECEIPTS, "/data/orders-0"])
def test_failed_fsync_of_any_file_fails_the_log(machine, monkeypatch, directory):
    sync = SimulatedFile.sync

    async def failing_sync(file):
        if file.path.rpartition("/")[0] == directory:
            monkeypatch.undo()
            raise OSError(errno.EIO, "lost write")
        await sync(file)

    async def story():
        (log,) = await machine.start_warm()
        monkeypatch.setattr(SimulatedFile, "sync", failing_sync)
        append(log)
        await eventually(lambda: log.failed is not None)
        assert "lost write" in str(log.failed)

    machine.run(story())


def test_frames_in_a_recycled_file_need_no_stale_page_from_the_disk(machine, monkeypatch):
    write_at = SimulatedFile.write_at
    needs_read = {}

    def record_pages(file, offset, data):
        end = offset + len(data)
        if file.path.startswith(f"{LAPS}/"):
            for page in range(offset - offset % 4096, min(end, file.size), 4096):
                needs_read.setdefault(page, offset > page or end < page + 4096)
        write_at(file, offset, data)

    async def write_twice():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 100)
        await asyncio.sleep(70)  # two rotations
        monkeypatch.setattr(SimulatedFile, "write_at", record_pages)
        await machine.append_one_by_one(log, 50)

    machine.run(write_twice())
    assert len(needs_read) > 2
    assert not any(needs_read.values())
