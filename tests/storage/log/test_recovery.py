"""Recovers logs from all kinds of files that a crash or a damaged disk leaves."""

from __future__ import annotations

import errno
import shutil
from uuid import UUID

import pytest

from sprawl.base.runtime.interface import as_os_error
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.runtime.real.directories import RealFileSystem
from sprawl.base.runtime.real.files import RealFile
from sprawl.storage.files.index import Change, LogIndex
from sprawl.storage.files.segment import DamagedError
from sprawl.storage.log.recovery import recover
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.manager import INDEX_DIRECTORY, LogManager
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch, headers
from tests.api_errors import raises_code
from tests.storage.conftest import SETTINGS, TOPIC_ID, Disk, append, config, offsets, written
from tools.harness.waiting import eventually
from tools.simulate.planting import Mutant, planted


async def test_a_clean_restart_keeps_everything(disk: Disk) -> None:
    async with disk.log() as log:
        for n in range(10):
            append(log, 2, epoch=n // 5, producer_id=3, producer_epoch=0, base_sequence=2 * n)
    async with disk.log() as log:
        assert await offsets(log) == list(range(20))
        assert log.epochs.entries == ((0, 0), (1, 10))
        assert log.producers[3].batches[-1].base_sequence == 18


async def test_a_killed_process_loses_nothing_that_was_written(disk: Disk) -> None:
    async with disk.log() as log:
        for n in range(100):
            append(log, 2, size=300, producer_id=3, producer_epoch=0, base_sequence=2 * n)
            await written(log)
        after = disk.crashed()
    async with after.log() as log:
        assert await offsets(log) == list(range(200))
        assert log.producers[3].batches[-1].base_sequence == 198
        assert log.damaged is None


@pytest.mark.parametrize("junk", [b"\0" * 50, bytes(range(256))])
async def test_recovery_truncates_a_torn_tail(disk: Disk, junk: bytes) -> None:
    async with disk.log() as log:
        for _ in range(5):
            append(log)
        await written(log)
        after = disk.crashed()
    with after.segments[-1].open("ab") as file:
        file.write(junk)
    async with after.log() as log:
        assert await offsets(log) == list(range(5))
        assert log.damaged is None
        assert append(log) == 5


async def test_recovery_truncates_invalid_tail_if_power_failure_is_unknown(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(5):
            append(log)
        await written(log)
        after = disk.crashed()
    sound = after.segments[-1].read_bytes()
    for junk, cut in ((b"\xff" * 200, True), (sound[: len(sound) // 5], False)):
        after.segments[-1].write_bytes(sound + junk)
        manager = LogManager(after.runtime, str(after.path), SETTINGS, power_failed=None)
        await manager.start()
        log = await manager.open(TOPIC_ID, "orders", 0, config())
        assert log.log_end_offset == 5
        assert (log.damaged is None) == cut
        await manager.close()


async def test_recovery_truncates_a_partial_last_batch(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(5):
            append(log)
        await written(log)
        after = disk.crashed()
    last = after.segments[-1]
    last.write_bytes(last.read_bytes()[:-30])
    async with after.log() as log:
        assert await offsets(log) == list(range(4))
        assert append(log) == 4


async def crash_after_values_with_batches(disk: Disk) -> tuple[Disk, int]:
    """Writes three batches of two records, with batches in their values. Also returns the size of one."""
    value = b"".join(build_batch([Record(offset, 1, None, b"foreign")], base_offset=offset) for offset in range(4, 8))
    async with disk.log() as log:
        for _ in range(3):
            batch = memoryview(build_batch([Record(0, 1000, None, value)] * 2))
            log.append(batch, headers(batch), 0, 1000)
        await written(log)
        return disk.crashed(), log.size_bytes // 3


@pytest.mark.parametrize("power_failed", [False, True, None])
@pytest.mark.parametrize("missing", [1, 310, 311, 400], ids=["last", "in-length", "between", "first"])
async def test_recovery_truncates_a_partial_batch_whose_values_contain_batches(
    disk: Disk, missing: int, power_failed: bool | None
) -> None:
    after, _ = await crash_after_values_with_batches(disk)
    after.segments[-1].write_bytes(after.segments[-1].read_bytes()[:-missing])

    manager = LogManager(after.runtime, str(after.path), SETTINGS, power_failed=power_failed)
    await manager.start()
    log = await manager.open(TOPIC_ID, "orders", 0, config())
    outcome = log.damaged, log.log_end_offset
    await manager.close()
    assert outcome == (None, 4)
    assert not list(after.path.glob("cut.*"))


@pytest.mark.parametrize("also", [None, 17, 57, 60, 200], ids=["alone", "checksum", "negative", "count", "value"])
async def test_wrong_length_of_a_batch_whose_values_contain_batches_is_damage(disk: Disk, also: int | None) -> None:
    after, size = await crash_after_values_with_batches(disk)
    for position in filter(None, [9, also]):
        after.flip(after.segments[-1], size + position)
    async with after.log() as log:
        assert log.damaged is not None
    assert after.segments[-1].stat().st_size == 3 * size


async def test_mid_segment_corruption_marks_the_log_damaged_without_truncation(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(10):
            append(log, size=1_000)
        await written(log)
        after = disk.crashed()
    size = after.segments[-1].stat().st_size
    after.flip(after.segments[-1], size // 2)
    async with after.log() as log:
        assert log.damaged is not None
        assert await offsets(log) == list(range(log.log_end_offset))
        assert 0 < log.log_end_offset < 10
        for offset in (log.log_end_offset, 9):  # a consumer that was there must not hear that it is out of range
            with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
                await log.reader.read(offset, 100, 10)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
            append(log)
    assert after.segments[-1].stat().st_size == size


@pytest.mark.parametrize("delta", [1, 2, 5, 1 << 40, -1, -3])
@pytest.mark.parametrize("number", [3, 9])
async def test_a_wrong_base_offset_is_found_though_no_checksum_covers_it(disk: Disk, number: int, delta: int) -> None:
    async with disk.log() as log:
        for _ in range(10):
            append(log, 2)
        await written(log)
        log.roll()
        append(log, 2)
        await written(log)
        after = disk.crashed()
    segment = after.segments[0]
    data = bytearray(segment.read_bytes())
    size = len(data) // 10
    data[number * size : number * size + 8] = (number * 2 + delta).to_bytes(8, "big", signed=True)
    segment.write_bytes(data)
    async with after.log() as log:
        assert log.damaged is not None
        assert log.log_end_offset == number * 2, "nothing from the wrong batch on is believed"
        assert await offsets(log) == list(range(number * 2))


async def test_read_fails_on_a_corrupt_base_offset(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(10):
            append(log)
    data = bytearray(disk.segments[0].read_bytes())
    data[0] ^= 8
    disk.segments[0].write_bytes(data)
    async with disk.log() as log:
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
            await offsets(log)
        assert log.damaged is not None


async def test_damage_after_a_clean_stop_is_found_by_the_reader(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(10):
            append(log, size=1_000)
    disk.flip(disk.segments[-1], 5_500)
    async with disk.log() as log:
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
            await offsets(log)
        assert log.damaged is not None
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "orders-0", "damaged"):
            append(log)


async def test_shortened_segment_after_a_clean_shutdown_marks_the_log_damaged(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(10):
            append(log, size=1_000)
    last = disk.segments[-1]
    last.write_bytes(last.read_bytes()[:3_500])
    async with disk.log() as log:
        assert log.damaged is not None, "what was stable is gone: nobody may write over its offsets"
        assert await offsets(log) == [0, 1, 2]


@pytest.mark.parametrize("lost", [slice(-1, None), slice(1, None)], ids=["last", "all later"])
async def test_missing_segment_marks_the_log_damaged(disk: Disk, lost: slice) -> None:
    async with disk.log(internal_segment_bytes="5000") as log:
        for _ in range(20):
            append(log, size=1_000)
            await written(log)
    for segment in disk.segments[lost]:
        segment.unlink()
    async with disk.log() as log:
        assert log.damaged is not None
        assert await offsets(log) == list(range(log.log_end_offset))


@pytest.mark.parametrize("how", ["deleted", "damaged", "stale"])
async def test_missing_stale_or_corrupt_index_is_rebuilt(disk: Disk, how: str) -> None:
    index = disk.path / "index.rocksdb"
    async with disk.log(internal_segment_bytes="20000") as log:
        for n in range(30):
            append(log, size=1_000, timestamp=1_000 * n, producer_id=3, producer_epoch=0, base_sequence=n)
            await written(log)
    if how == "stale":
        shutil.copytree(index, disk.path.with_name("old-index"))
        async with disk.log(internal_segment_bytes="20000") as log:
            for n in range(30, 60):
                append(log, size=1_000, timestamp=1_000 * n, producer_id=3, producer_epoch=0, base_sequence=n)
                await written(log)
    shutil.rmtree(index)
    if how == "stale":
        shutil.copytree(disk.path.with_name("old-index"), index)
    if how == "damaged":
        index.mkdir()
        (index / "CURRENT").write_text("no such manifest")
    count = 60 if how == "stale" else 30
    async with disk.log() as log:
        assert log.damaged is None
        assert await offsets(log) == list(range(count))
        assert log.producers[3].batches[-1].base_sequence == count - 1
        assert await log.reader.offset_for_timestamp(17_000) == (17, 17_000, 0)


async def test_a_recreated_topic_does_not_see_its_predecessors_records(disk: Disk) -> None:
    async with disk.log() as log:
        append(log)
    async with disk.manager() as manager:
        log = await manager.open(UUID(int=43), "orders", 0, config())
        assert (log.log_start_offset, log.log_end_offset) == (0, 0)
    assert [path.name for path in disk.path.glob("orders-0.*-stray")], "the old records are set aside, not deleted"


async def test_a_deleted_log_leaves_no_trace_after_the_delay(disk: Disk) -> None:
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config(file_delete_delay_ms="10"))
        append(log)
        await written(log)
        await manager.delete(log)
        assert not (disk.path / "orders-0").exists()
        await eventually(lambda: not list(disk.path.glob("orders-0*")), pause=0.001)
        again = await manager.open(TOPIC_ID, "orders", 0, config())
        assert again.log_end_offset == 0


async def test_retention_deletes_whole_segments_only(disk: Disk) -> None:
    quick = SETTINGS.__class__(1 << 20, 0, 1, 86_400_000)
    async with disk.manager(quick) as manager:
        log = await manager.open(
            TOPIC_ID, "orders", 0, config(internal_segment_bytes="5000", retention_bytes="12000", retention_ms="-1")
        )
        for _ in range(30):
            append(log, size=1_000)
            await written(log)
        manager.may_tick.set()
        await eventually(lambda: log.segments[0].base_offset > 0, pause=0.001)
        assert log.log_start_offset == log.segments[0].base_offset
        assert 12_000 <= log.size_bytes <= 18_000
        assert await offsets(log) == list(range(log.log_start_offset, 30))


async def test_deleted_records_leave_the_disk_under_any_cleanup_policy(disk: Disk) -> None:
    quick = SETTINGS.__class__(1 << 20, 0, 1, 86_400_000)
    async with disk.manager(quick) as manager:
        logs = []
        for index, policy in enumerate(("", "compact", "delete")):
            settings = {"cleanup_policy": policy, "retention_ms": "-1", "internal_segment_bytes": "5000"}
            log = await manager.open(TOPIC_ID, "orders", index, config(**settings))
            for _ in range(30):
                append(log, size=1_000)
                await written(log)
            log.start.advance(25)
            logs.append(log)
        manager.may_tick.set()
        await eventually(lambda: all(log.segments[0].base_offset > 15 for log in logs), pause=0.001)
        assert [await offsets(log) for log in logs] == [list(range(25, 30))] * 3


@pytest.mark.parametrize("which", [0, 2, 4], ids=["first", "amidst", "last"])
@pytest.mark.parametrize(("at", "bit"), [(7, 1), (7, 2), (7, 8), (15, 1), (15, 32), (11, 1), (11, 64), (40, 1)])
async def test_bit_flip_while_offline_marks_the_log_damaged_without_truncation(
    disk: Disk, which: int, at: int, bit: int
) -> None:
    """Also in the fields that the checksum does not cover: base offset, length, leader epoch."""
    async with disk.log() as log:
        for _ in range(5):
            append(log, epoch=4)
        await written(log)
        after = disk.crashed()
    (path,) = after.segments
    data = bytearray(path.read_bytes())
    data[which * (len(data) // 5) + at] ^= bit
    path.write_bytes(data)
    async with after.log() as log:
        if (which, at, bit) in {(4, 15, 1), (4, 15, 32)}:
            # Of a newer epoch, so says the last one: whoever leads now knows better, see tests/broker/partitions.
            assert log.epochs.latest == 4 ^ bit
            return
        assert log.damaged is not None
        assert log.log_end_offset <= which
        assert path.stat().st_size == len(data)


async def test_recovery_in_small_steps_restores_the_same_state(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.storage.log.recovery._BATCHES_PER_ITERATION", 3)
    async with disk.log(internal_segment_bytes="2000") as log:
        for n in range(40):
            append(log, epoch=n // 4, producer_id=3, producer_epoch=0, base_sequence=n)
        await written(log)
        after = disk.crashed()
        epochs = log.epochs.entries
    async with after.log() as log:
        assert await offsets(log) == list(range(40))
        assert (log.epochs.entries, log.producers[3].batches[-1].base_sequence) == (epochs, 39)


async def test_open_after_a_clean_shutdown_skips_fsync_and_index_writes(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with disk.log() as log:
        append(log, 3)
    done: list[str] = []
    sync, write = RealFile.sync, LogIndex.write

    async def note_sync(file: RealFile) -> None:
        done.append("sync")
        await sync(file)

    def note_write(index: LogIndex, changes: list[Change]) -> None:
        done.append("write")
        write(index, changes)

    async with disk.manager() as manager:
        monkeypatch.setattr(RealFile, "sync", note_sync)
        monkeypatch.setattr(LogIndex, "write", note_write)
        log = await manager.open(TOPIC_ID, "orders", 0, config())
        assert (log.log_end_offset, done) == (3, [])
        log.checkpoints.store()
        killed = disk.crashed()
        append(log, 1)
        assert await offsets(log) == list(range(4))
    done.clear()
    async with killed.log() as log:
        assert log.log_end_offset == 3
        assert "sync" in done, "it was not closed: what its file has may be in the page cache only"


@pytest.mark.parametrize(
    "text", [b"", b"{", b"[1]", b'{"orders-0": "3"}', b'{"orders-0": 2}', b'{"orders-0": 400}', b"\xff"]
)
async def test_invalid_clean_shutdown_file_is_ignored_and_removed(disk: Disk, text: bytes) -> None:
    async with disk.log() as log:
        append(log, 3)
    (disk.path / "clean-shutdown").write_bytes(text)
    async with disk.log() as log:
        assert await offsets(log) == [0, 1, 2]
        assert not (disk.path / "clean-shutdown").exists(), "it counts once"


async def test_future_leader_epoch_in_the_last_batch_marks_the_log_damaged(disk: Disk) -> None:
    """No batch behind it vouches for that epoch, and no checksum covers it. The partition's epoch tells."""
    async with disk.log() as log:
        for _ in range(3):
            append(log, epoch=4)
    segment = disk.segments[-1]
    last = [position for position, _ in headers(segment.read_bytes())][-1]
    disk.flip(segment, last + 13)
    disk.forget_index()
    async with disk.log() as log:
        assert log.epochs.latest > 4
        log.damage.check_epochs(4)
        assert log.damaged is not None
        assert log.damaged_from == 2
        await log.truncation.truncate_to(log.damaged_from)
        log.damage.check_epochs(4)
        assert log.damaged is None
        assert await offsets(log) == [0, 1]


@pytest.mark.parametrize("position", [13, 15], ids=["huge", "plausible"])
async def test_corrupt_epoch_at_the_end_of_a_closed_segment_is_part_of_the_damage(disk: Disk, position: int) -> None:
    """Only the next segment contradicts it. A follower that kept the batch would never match its leader's log."""
    async with disk.log() as log:
        for offset in range(5):
            if offset == 3:
                log.roll()
            append(log, epoch=0)
    disk.flip(disk.segments[0], headers(disk.segments[0].read_bytes())[-1][0] + position)
    disk.forget_index()

    async with disk.log() as log:
        assert log.damaged_from == 2
    async with disk.log() as log:
        assert log.damaged_from == 2
        await log.truncation.truncate_to(log.damaged_from)
        assert (log.damaged, log.epochs.latest, await offsets(log)) == (None, 0, [0, 1])


async def test_corrupt_epoch_that_precedes_the_damage_is_noticed(disk: Disk) -> None:
    where = "sprawl.storage.log.recovery:_Recovery._verify_discontinuity"
    bug = Mutant("a segment's last epoch is trusted", where, "self._unconfirmed.start", "None")
    with planted(bug), pytest.raises(AssertionError, match="3 == 2"):
        await test_corrupt_epoch_at_the_end_of_a_closed_segment_is_part_of_the_damage(disk, 15)


@pytest.fixture
def noted_often(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sprawl.storage.log.checkpoints._INTERVAL_BYTES", 2_000)
    monkeypatch.setattr("sprawl.storage.log.checkpoints._INTERVAL_BYTES_PER_PRODUCER", 0)


@pytest.fixture
def counted(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Sizes of what recovery reads."""
    sizes: list[int] = []
    read = RealFile.read

    async def count(file: RealFile, offset: int, size: int) -> bytes | bytearray:
        data = await read(file, offset, size)
        sizes.append(len(data))
        return data

    monkeypatch.setattr(RealFile, "read", count)
    return sizes


@pytest.mark.usefixtures("noted_often")
@pytest.mark.parametrize("durability", ["disk", "memory", "fsync"])
async def test_a_start_after_a_kill_reads_only_the_end_of_the_log(
    disk: Disk, counted: list[int], monkeypatch: pytest.MonkeyPatch, durability: str
) -> None:
    monkeypatch.setattr("sprawl.storage.log.flusher._MEMORY_FLUSH_BYTES", 1)
    monkeypatch.setattr(RealFileSystem, "identity", lambda *_: "the same directory")
    async with disk.log(internal_segment_bytes="20000", sprawl_durability=durability) as log:
        for n in range(50):
            append(log, size=1_000, producer_id=3, producer_epoch=0, base_sequence=n)
            await written(log)
            await eventually(lambda: log.written_offset == log.log_end_offset, pause=0.001)
        killed = disk.crashed()
    counted.clear()
    async with killed.log(internal_segment_bytes="20000", sprawl_durability=durability) as log:
        assert sum(counted) < 5_000
        assert await offsets(log) == list(range(50))
        assert log.producers[3].batches[-1].base_sequence == 49
        assert append(log) == 50
        await log.make_stable()
        assert all(segment.synced == segment.size for segment in log.segments)


@pytest.mark.usefixtures("noted_often")
@pytest.mark.parametrize("why", ["a copy", "a power failure", "a failed sync"])
async def test_recovery_verifies_all_unsynced_data_after_a_power_failure_fsync_error_or_copy(
    why: str, disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    if why != "a copy":
        monkeypatch.setattr(RealFileSystem, "identity", lambda *_: "the same directory")
    async with disk.log() as log:
        for _ in range(50):
            append(log, size=1_000)
            await written(log)
        if why == "a failed sync":
            log.fail("sync failed")
        after = disk.crashed()
    after.flip(after.segments[-1], 5_500)
    if why == "a power failure":
        monkeypatch.setattr(RealRuntime, "boot_id", "another")
    async with after.log() as log:
        assert log.damaged is not None
        assert log.log_end_offset == 5


@pytest.mark.usefixtures("noted_often")
async def test_a_damaged_log_gets_no_checkpoint(disk: Disk) -> None:
    async with disk.log() as log:
        for _ in range(5):
            append(log, size=1_000)
        log.damage.observe(DamagedError(log.segments.active, 0, "found by a reader"))
        await log.make_stable()
        assert log.index.last_checkpoint() is None


@pytest.mark.usefixtures("noted_often")
async def test_segments_of_a_killed_process_are_synced_later_unless_they_are_deleted(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(RealFileSystem, "identity", lambda *_: "the same directory")
    monkeypatch.setattr(LogSync, "rolled", lambda *_: None)
    async with disk.log(internal_segment_bytes="5000") as log:
        for _ in range(20):
            append(log, size=1_000)
            await written(log)
        killed = disk.crashed()
    async with killed.log(internal_segment_bytes="5000") as log:
        assert all(segment.synced < segment.size for segment in log.segments)
        for segment in await log.start.drop_segments(2):
            segment.file.close()
        await log.make_stable()
        assert log.failed is None
        assert all(segment.synced == segment.size for segment in log.segments)


async def test_too_many_open_files_does_not_discard_the_index(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    async with disk.manager():
        pass
    before = (disk.path / INDEX_DIRECTORY / "IDENTITY").read_bytes()

    def reject(_: object, path: str) -> None:
        raise as_os_error("cannot open", Exception(f"IO error: While opendir: {path}: Too many open files"))

    with monkeypatch.context() as patched:
        patched.setattr(RealRuntime, "open_kv", reject)
        with pytest.raises(OSError, match="Too many open files") as refused:
            await LogManager(disk.runtime, str(disk.path), SETTINGS).start()
    assert refused.value.errno == errno.EMFILE
    async with disk.manager():
        assert (disk.path / INDEX_DIRECTORY / "IDENTITY").read_bytes() == before


async def test_replica_starts_empty_after_its_log_was_set_aside(disk: Disk) -> None:
    async with disk.log() as log:
        append(log, 5)
        await written(log)
    async with disk.manager() as manager:
        [former] = await manager.on_disk()
        await manager.set_aside(former)
        log = await manager.open(TOPIC_ID, "orders", 0, config())
        assert (log.damaged, log.log_end_offset) == (None, 0)


async def test_starts_between_repeated_kills_read_only_the_new_batches(disk: Disk, monkeypatch) -> None:
    read_bytes = []

    async def tracking(*arguments, **named):
        recovered = await recover(*arguments, **named)
        read_bytes.append(recovered.read_bytes)
        return recovered

    monkeypatch.setattr("sprawl.storage.log.opening.recover", tracking)
    for _ in range(4):
        async with disk.log(sprawl_durability="fsync") as log:
            append(log, size=100_000)
            await written(log)
            size = log.size_bytes // log.log_end_offset
            disk = disk.crashed()
    assert read_bytes == [0, size, size, size]
