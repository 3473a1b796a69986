"""A failed file operation loses no record, and a transient error is never mistaken for damage."""

import asyncio
import errno
from contextlib import contextmanager
from functools import partial
from unittest.mock import Mock, patch

import pytest

from sprawl.storage.cleanup.cleaner import due
from sprawl.storage.cleanup.scrubber import Scrubber, ScrubSettings
from sprawl.storage.files.directory_stamps import STAMPS_FILE, DirectoryStamps
from sprawl.storage.files.index import LogIndex
from sprawl.storage.files.log_bounds import BOUNDS_DIRECTORY
from sprawl.storage.files.log_start_file import DamagedStartError, begin_reset, finish_reset, saved_start
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.segment import file_name
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl_protocol.errors import ErrorCode, ProtocolError
from tests import unguarded
from tests.api_errors import raises_code
from tests.storage.cleanup.compacting import QUICK
from tests.storage.conftest import TOPIC_ID, append, offsets, written
from tests.storage.log.write_ahead_machine import LAPS, RECEIPTS, Machine
from tools.harness.waiting import eventually
from tools.simulated_runtime import Simulation
from tools.simulated_runtime.files import SimulatedFile, SimulatedFileSystem

DIRECTORY = "/data/orders-0"
START_FILE = f"{DIRECTORY}/log-start-offset"
ALL_OFFSETS = list(range(12))
COMPACTED = {"cleanup_policy": "compact", "min_cleanable_dirty_ratio": "0"}
storage_error = partial(raises_code, ErrorCode.KAFKA_STORAGE_ERROR)


@pytest.fixture
def machine():
    """A stopped broker whose log has the offsets 0 to 11 in three segments, all with the same key and producer."""

    async def fill():
        (log,) = await machine.start()
        for offset in ALL_OFFSETS:
            if offset % 4 == 0:
                log.roll()
            append(log, producer_id=7, producer_epoch=0, base_sequence=offset)
        await written(log)
        await machine.manager.close()

    with Simulation(1) as world:
        machine = Machine(world)
        machine.node.disk.cold_reads = 0
        machine.run(fill())
        yield machine


@contextmanager
def failing(operation, path_part, code=errno.EIO):
    """Makes a file operation fail for matching paths, and checks that it was attempted. Yields the failed paths."""
    owner = SimulatedFile if hasattr(SimulatedFile, operation) else SimulatedFileSystem
    original = getattr(owner, operation)
    failed = []

    def fail_or_call(target, *args, **kwargs):
        path = target.path if owner is SimulatedFile else args[0]
        if path_part in path:
            failed.append(path)
            raise OSError(code, "injected")
        return original(target, *args, **kwargs)

    with patch.object(owner, operation, fail_or_call):
        yield failed
    assert failed, f"no {operation} of {path_part}"


def offsets_after_restart(machine):
    machine.restart(power_failed=False)
    (log,) = machine.run(machine.start())
    assert log.damaged is None
    return machine.run(offsets(log))


async def compact(machine, log):
    runtime = machine.node.runtime
    cleaner = unguarded.cleaner(lambda: QUICK, runtime, lambda: [log], lambda _: log.durable_offset)
    return await cleaner.clean(due(log, log.durable_offset, runtime.clock.wall_ms()))


def test_transient_read_error_fails_the_fetch_without_marking_damage(machine):
    (log,) = machine.run(machine.start())
    with failing("read_now", ".log", errno.ENOMEM), storage_error("injected"):
        machine.run(offsets(log))

    assert (log.damaged, machine.run(offsets(log))) == (None, ALL_OFFSETS)


def test_read_of_a_closed_file_returns_a_storage_error(machine):
    (log,) = machine.run(machine.start())
    log.segments[0].file.close()

    with storage_error("closed"):
        log.reader.read_now(0, 1000, 12)
    with storage_error("closed"):
        log.reader.file_region_now(0, 1000, 12, 0, minimum_one=True, verify=True)


def test_transient_index_error_fails_a_zero_copy_read_with_a_storage_error(machine):
    (log,) = machine.run(machine.start())
    with (
        patch.object(LogIndex, "position_of", side_effect=OSError(errno.EMFILE, "injected")),
        storage_error("injected"),
    ):
        log.reader.file_region_now(1, 1000, 12, 0, minimum_one=True, verify=True)


def test_corruption_is_reported_even_if_the_damage_marker_cannot_be_written(machine):
    (log,) = machine.run(machine.start())
    machine.node.disk.corrupt(log.segments[1].file.path, 100)
    with failing("open", DIRECTORY, errno.ENOSPC), storage_error("damaged"):
        machine.run(offsets(log))

    assert log.damaged_segments == {4}


def test_verified_zero_copy_read_detects_corruption(machine):
    async def story():
        (log,) = await machine.start()
        machine.node.disk.corrupt(log.segments[0].file.path, 100)
        with storage_error("damaged"):
            log.reader.file_region_now(0, 1000, 12, 0, minimum_one=True, verify=True)

        assert log.damaged_segments == {0}
        assert log.reader.file_region_now(4, 1000, 12, 0, minimum_one=True, verify=True) is None

    machine.run(story())


def test_unreadable_sector_during_an_upload_marks_the_segment_damaged(machine):
    (log,) = machine.run(machine.start())
    part = machine.run(log.reader.closed_part(4, 12))
    with failing("read_now", file_name(4)), storage_error("damaged"):
        machine.run(part.read(0, part.size))

    assert log.damaged_segments == {4}


def test_read_is_retried_if_its_segment_is_replaced_and_closed_meanwhile(machine):
    (log,) = machine.run(machine.start(**COMPACTED))
    machine.node.disk.cold_reads = 1
    read = SimulatedFile.read

    async def compact_and_read(file, *args):
        with patch.object(SimulatedFile, "read", read):
            if not log.index.compacted_until():
                assert await compact(machine, log)
        return await read(file, *args)

    with patch.object(SimulatedFile, "read", compact_and_read):
        assert machine.run(offsets(log)) == ALL_OFFSETS[7:]
    assert log.damaged is None


def test_scrub_with_a_transient_read_error_is_neither_damage_nor_a_success(machine):
    (log,) = machine.run(machine.start())
    scrubber = Scrubber(ScrubSettings(1000, 1e12), machine.node.runtime.clock, lambda: [log])
    with failing("read_now", ".log", errno.ENOMEM):
        machine.run(scrubber.scrub(log))

    assert (log.damaged, log.index.scrubbed_ms()) == (None, 0)


def test_truncation_during_a_scrub_is_not_damage(machine):
    (log,) = machine.run(machine.start())
    scrubber = Scrubber(ScrubSettings(1000, 1e12), machine.node.runtime.clock, lambda: [log])
    with patch.object(type(log.volume), "prefetch", lambda *_: log.truncation.truncate_to(2)):
        machine.run(scrubber.scrub(log))

    assert (log.damaged, log.index.scrubbed_ms(), log.log_end_offset) == (None, 0, 2)


def test_reindexing_reports_a_corrupt_segment(machine):
    (log,) = machine.run(machine.start())
    machine.node.disk.corrupt(log.segments[1].file.path, 100)
    machine.run(log.replacement.reindex())

    assert log.damaged_segments == {4}


def test_missing_records_are_reported_even_if_the_damage_marker_cannot_be_written(machine):
    (log,) = machine.run(machine.start())
    log.owner = Mock()
    with failing("write_atomic", DIRECTORY):
        machine.run(log.damage.mark_incomplete(8, "a follower has more"))

    assert log.damaged_from == 8
    log.owner.log_damaged.assert_called()


def test_failed_time_based_roll_is_retried(machine):
    async def story():
        (log,) = await machine.start(segment_ms="1000", retention_ms="-1")
        with failing("open", file_name(12), errno.EMFILE) as failed:
            await eventually(lambda: failed)

        await eventually(lambda: log.segments.active.base_offset == 12)
        assert append(log) == 12

    machine.run(story())


def test_fsync_that_cannot_start_fails_the_log_and_acknowledges_nothing(machine):
    async def story():
        (log,) = await machine.start_warm()
        end = log.durable_offset
        with failing("sync", ".log"):
            append(log, size=500_000)
            await written(log)
        assert log.failed is not None
        assert log.durable_offset == end

    machine.run(story())


@pytest.mark.parametrize(("operation", "directory"), [("write_at", LAPS), ("append", RECEIPTS)])
def test_failed_wal_write_fails_the_log(machine, operation, directory):
    async def story():
        (log,) = await machine.start_warm()
        with failing(operation, directory):
            append(log)
            await written(log)
        with storage_error("write-ahead log"):
            append(log)

    machine.run(story())


def test_wal_is_bypassed_while_the_free_space_is_unknown(machine):
    async def story():
        (log,) = await machine.start_warm()
        await asyncio.sleep(5)
        with failing("free_bytes", "/data"):
            await machine.append_one_by_one(log, 1)
        assert log.written_offset == log.durable_offset == 14

    machine.run(story())


def test_shutdown_keeps_the_wal_if_its_records_do_not_fit_into_the_segment(machine):
    async def story():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 1)
        with failing("append", ".log", errno.ENOSPC):
            await machine.manager.close()

    machine.run(story())
    assert offsets_after_restart(machine) == list(range(14))


@pytest.mark.parametrize(
    ("operation", "path"),
    [("read_bytes", LAPS), ("read_bytes", BOUNDS_DIRECTORY), ("read_bytes", START_FILE), ("read", ".log")],
)
def test_transient_read_error_fails_the_startup_and_discards_nothing(machine, operation, path):
    async def write():
        (log,) = await machine.start_warm()
        await machine.append_one_by_one(log, 1)
        log.write_pending()

    machine.run(write())
    machine.restart(power_failed=False)
    with failing(operation, path, errno.ENOMEM), pytest.raises(OSError, match="injected"):
        machine.run(machine.start())

    assert offsets_after_restart(machine) == list(range(14))


def test_transient_error_while_rereading_a_damaged_wal_discards_nothing(machine):
    (log,) = machine.run(machine.start_warm())
    machine.run(machine.append_one_by_one(log, 1))
    machine.restart(power_failed=False)
    with (
        failing("read_bytes", f"{LAPS}/"),
        failing("read", LAPS, errno.ENOMEM),
        pytest.raises(OSError, match="injected"),
    ):
        machine.run(machine.start())

    assert offsets_after_restart(machine) == list(range(14))


def test_missing_segment_is_detected_although_one_copy_of_the_bounds_is_unreadable(machine):
    disk = machine.node.disk
    disk.make_unreadable(f"/data/{BOUNDS_DIRECTORY}/bounds.json.gz", 0)
    disk.delete(f"/data/{INDEX_DIRECTORY}")
    disk.delete(f"{DIRECTORY}/{file_name(0)}")

    (log,) = machine.run(machine.start())
    assert log.damaged is not None
    assert (log.log_start_offset, log.damaged_from) == (0, 0)


def test_recovery_truncates_nothing_at_an_unreadable_sector(machine):
    machine.node.disk.delete(f"/data/{INDEX_DIRECTORY}")
    with failing("read", file_name(4)):
        (log,) = machine.run(machine.start(power_failed=True))

    assert log.damaged is not None
    assert offsets_after_restart(machine) == ALL_OFFSETS


def test_corrupt_length_is_not_a_torn_write_if_an_intact_batch_follows(machine):
    disk = machine.node.disk
    path = f"{DIRECTORY}/{file_name(8)}"
    size = len(disk.names.get(path).data)
    for directory in (INDEX_DIRECTORY, BOUNDS_DIRECTORY):
        disk.delete(f"/data/{directory}")
    disk.corrupt(path, size // 4 + 8)  # the length of the second batch
    disk.corrupt(path, size // 2 + 23, 0x80)  # the last offset delta of the third

    (log,) = machine.run(machine.start())
    assert log.damaged is not None
    assert len(disk.names.get(path).data) == size


def test_unparsable_transaction_marker_is_damage_in_recovery(machine):
    machine.node.disk.delete(f"/data/{INDEX_DIRECTORY}")
    with patch.object(ProducerStates, "observe", side_effect=ProtocolError("invalid marker")):
        (log,) = machine.run(machine.start())

    assert "invalid marker" in log.damaged
    assert offsets_after_restart(machine) == ALL_OFFSETS


def test_unreadable_result_of_an_interrupted_compaction_does_not_replace_its_sources(machine):
    (log,) = machine.run(machine.start(**COMPACTED))
    with failing("remove", file_name(4)):
        assert not machine.run(compact(machine, log))

    machine.restart(power_failed=False)
    with failing("read", file_name(0)):
        (log,) = machine.run(machine.start())
    assert log.damaged is not None
    assert machine.node.disk.names.exists(f"{DIRECTORY}/{file_name(4)}")


def test_unreadable_sector_at_the_checkpoint_marks_the_log_damaged(machine):
    async def write():
        (log,) = await machine.start(sprawl_durability="memory")
        append(log)
        log.roll()

    machine.run(write())
    machine.restart(power_failed=False)
    with failing("read", file_name(8)):
        (log,) = machine.run(machine.start())
    assert log.damaged is not None
    assert offsets_after_restart(machine) == list(range(13))


def test_log_without_recorded_bounds_does_not_guess_a_damaged_start_offset(machine):
    machine.node.disk.delete(f"/data/{BOUNDS_DIRECTORY}")
    machine.node.runtime.files.write_atomic(START_FILE, b"garbage")

    with pytest.raises(DamagedStartError):
        machine.run(machine.start())


def test_unrecorded_start_offset_past_the_end_deletes_no_segment(machine):
    machine.node.disk.delete(f"/data/{BOUNDS_DIRECTORY}")
    machine.node.runtime.files.write_atomic(START_FILE, b"99\n")

    (log,) = machine.run(machine.start())
    assert log.damaged is not None
    assert (len(log.segments), log.log_end_offset) == (3, 12)


def test_start_file_that_cannot_be_corrected_is_tolerated_only_on_a_full_disk(machine):
    machine.node.runtime.files.write_atomic(START_FILE, b"5\n")
    with failing("write_atomic", START_FILE), pytest.raises(OSError, match="injected"):
        machine.run(machine.start())

    with failing("write_atomic", START_FILE, errno.ENOSPC):
        assert offsets_after_restart(machine) == ALL_OFFSETS


def test_reset_removes_a_damaged_start_file(machine):
    files = machine.node.runtime.files
    files.write_atomic(START_FILE, b"garbage")
    begin_reset(files, DIRECTORY, 20)
    finish_reset(files, DIRECTORY)

    assert saved_start(files, DIRECTORY) == 0


def test_interrupted_reset_fails_the_log_and_completes_at_the_next_startup(machine):
    (log,) = machine.run(machine.start())
    with failing("remove", file_name(4)), storage_error("injected"):
        machine.run(log.truncation.reset_to(20))
    assert log.failed is not None

    machine.restart(power_failed=True)
    (log,) = machine.run(machine.start(power_failed=True))
    assert (log.damaged, log.log_start_offset, log.log_end_offset) == (None, 20, 20)


def test_log_start_cannot_advance_during_a_truncation(machine):
    async def story():
        (log,) = await machine.start()
        truncation = asyncio.create_task(log.truncation.truncate_to(2))
        await eventually(lambda: log.truncating is not None, pause=0.00001)
        with storage_error("truncated"):
            log.start.advance(6)

        await truncation
        assert await offsets(log) == [0, 1]

    machine.run(story())


def test_failed_export_leaves_no_partial_copy(machine):
    (log,) = machine.run(machine.start_warm())
    before = machine.node.disk.names.entries("/data")
    with failing("write_atomic", file_name(4), errno.ENOSPC), pytest.raises(OSError, match="injected"):
        machine.run(log.truncation.export_from(0))

    assert set(machine.node.disk.names.entries("/data")) == set(before)


def test_producer_snapshots_of_an_unknown_version_are_rebuilt_from_the_log(machine):
    last_checkpoint = LogIndex.last_checkpoint

    def of_unknown_version(index):
        stored = last_checkpoint(index)
        return stored and (stored[0], b"\x7f")

    with patch.multiple(LogIndex, last_checkpoint=of_unknown_version, producers_at=lambda *_: b"\x7f"):
        (log,) = machine.run(machine.start())
        assert set(log.producers.last_offsets()) == {11}
        machine.run(log.truncation.truncate_to(5))
        assert set(log.producers.last_offsets()) == {4}


def test_unparsable_checkpoint_is_rebuilt_from_the_log(machine):
    with patch("sprawl.storage.files.index._parse_checkpoint", side_effect=KeyError("offset")) as parse:
        assert offsets_after_restart(machine) == ALL_OFFSETS
    assert parse.called


@pytest.mark.parametrize("operation", ["append", "sync", "rename"])
def test_failed_compaction_keeps_all_records(machine, operation):
    (log,) = machine.run(machine.start(**COMPACTED))
    with failing(operation, ".cleaned") as failed:
        assert not machine.run(compact(machine, log))

    if operation == "rename":
        assert log.failed is not None
    else:
        assert not machine.node.disk.names.exists(failed[0])
    assert offsets_after_restart(machine) == ALL_OFFSETS


def test_compaction_that_would_drop_trailing_offsets_is_rejected(machine):
    async def no_batches(*_):
        for batch in ():
            yield batch

    (log,) = machine.run(machine.start(**COMPACTED))
    with patch("sprawl.storage.cleanup.cleaner.Cleaner._retained_batches", no_batches):
        assert not machine.run(compact(machine, log))

    assert machine.run(offsets(log)) == ALL_OFFSETS


def test_segments_are_not_replaced_while_the_wal_could_replay_into_them(machine):
    (log,) = machine.run(machine.start_warm(**COMPACTED))
    with patch.object(type(log.generation), "void", side_effect=OSError(errno.EIO, "injected")):
        assert not machine.run(compact(machine, log))

    assert machine.run(offsets(log)) == list(range(13))


@pytest.mark.parametrize(("tiered_until", "with_older", "local_start"), [(8, True, 8), (7, True, 0), (8, False, 0)])
def test_damaged_segment_is_dropped_only_if_the_tier_has_all_its_records(
    machine, tiered_until, with_older, local_start
):
    (log,) = machine.run(machine.start(remote_storage_enable="true"))
    retention = machine.manager.retention
    retention.limit(unguarded.retention_limits(lambda: 1, tiered_until=lambda _: tiered_until))
    machine.node.disk.corrupt(log.segments[1].file.path, 100)
    with storage_error("damaged"):
        machine.run(offsets(log))

    machine.run(retention.drop_damaged(log, with_older=with_older))
    assert (log.log_start_offset, log.local_start_offset) == (0, local_start)
    assert (log.damaged is None) == (local_start == 8)


def test_log_is_not_offered_for_undeletion_if_its_marker_cannot_be_written(machine):
    (log,) = machine.run(machine.start())
    with failing("write_atomic", DIRECTORY):
        machine.run(machine.manager.keep(log))

    assert not machine.manager.kept(TOPIC_ID)
    assert not machine.node.disk.names.exists(DIRECTORY)


def test_shutdown_completes_without_its_clean_shutdown_file(machine):
    machine.run(machine.start())
    with failing("write_atomic", "clean", errno.ENOSPC):
        machine.run(machine.manager.close())

    assert offsets_after_restart(machine) == ALL_OFFSETS


def test_stamp_is_not_published_until_it_is_stored(machine):
    stamps = DirectoryStamps(machine.node.runtime, "/data", "directory", {}, Mock(), pytest.fail)
    with failing("write_atomic", STAMPS_FILE, errno.ENOSPC):
        machine.run(stamps.advance())
    assert stamps.newest is None

    machine.run(stamps.advance())
    assert stamps.past.has(stamps.newest)


def test_startup_fails_if_even_a_new_index_is_unreadable(machine):
    store = machine.node.runtime.open_kv("/other")
    with (
        patch.object(type(store), "get", side_effect=OSError(errno.EBADMSG, "injected")),
        pytest.raises(OSError, match="injected"),
    ):
        machine.run(machine.start())

    assert offsets_after_restart(machine) == ALL_OFFSETS


@pytest.mark.parametrize("setting", [{"flush_ms": "1000"}, {"flush_messages": "1"}], ids=str)
def test_flush_settings_bound_the_loss_at_a_power_failure(machine, setting):
    async def story():
        (log,) = await machine.start(sprawl_durability="memory", **setting)
        append(log)
        log.write_pending()
        inode = machine.node.disk.names.get(log.segments.active.file.path)
        assert inode.stable < len(inode.data)
        async with asyncio.timeout(3):
            await eventually(lambda: inode.stable == len(inode.data))

    machine.run(story())
