"""Files that are put back or left over cost no record, and whatever a log gives up can be imported."""

import shutil
from dataclasses import replace
from functools import partial
from uuid import UUID

import msgspec
import pytest

from sprawl.admin.kafka_logs import batches, examine, scan_directories
from sprawl.base.contract.replica_copies import CopyListing
from sprawl.storage.files.damage_markers import mark_damage_found, mark_no_other_replica, was_damage_found
from sprawl.storage.files.log_bounds import BoundsFile
from sprawl.storage.files.log_copies import CopySources, broker_copy, store_sources
from sprawl.storage.files.segment import file_name
from sprawl.storage.files.stray_copies import StrayCopies
from sprawl.storage.files.volume import SLICE_BYTES
from sprawl.storage.manager import LogManager
from sprawl.storage.salvage import salvage_logs
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import Record, build_batch, headers, records_of
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker
from tests.api_errors import raises_code
from tests.storage.conftest import SETTINGS, TOPIC_ID, Disk, append, config, disk_full, offsets, written
from tools.harness.waiting import eventually
from tools.simulate.planting import Mutant, planted

WITH_WAL = replace(SETTINGS, wal_segment_bytes=1 << 20)


async def fill(log, *segment_lengths):
    for length in segment_lengths:
        log.roll()
        for _ in range(length):
            append(log, epoch=0)
        await written(log)


def importable(disk):
    """Returns the offsets that `topic import` gets from each directory that was set aside."""
    imported = []
    for path in sorted(disk.path.glob("cut.*-stray/orders-0")):
        (partition,) = scan_directories([path]).partitions
        examined = examine(partition)
        assert examined.damage is None
        imported.append([record.offset for batch in batches(partition, examined) for record in records_of(batch)])
    return sorted(imported)


async def check_intact(disk, expected, settings=SETTINGS):
    async with disk.log(settings) as log:
        assert log.damaged is None
        assert await offsets(log) == list(expected)


async def accept_loss(disk, sources=None):
    async with disk.log() as log:
        log.damage.permit_salvage(0)
    store_sources(disk.runtime.files, str(disk.path / "orders-0"), sources or CopySources())
    (loss,) = await salvage_logs(disk.runtime, str(disk.path), dry_run=False)
    return loss


# -- segments ---------------------------------------------------------------------------------------------------


async def test_placeholder_yields_to_the_segment_that_contains_the_log_start(disk):
    async with disk.log() as log:
        await fill(log, 8, 4)
        log.start.advance(3)
        await log.start.until_stored()
    backup = shutil.move(disk.path / "orders-0", disk.path.parent / "backup")
    async with disk.log() as log:
        assert log.damaged is not None

    shutil.copytree(backup, disk.path / "orders-0", dirs_exist_ok=True)

    await check_intact(disk, range(3, 12))
    assert [int(path.stem) for path in disk.segments] == [0, 8]


async def test_expired_segment_that_is_put_back_is_deleted_again(disk):
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config())
        await fill(log, 4, 4, 4)
        expired = disk.segments[0].read_bytes()
        log.start.advance(8)
        await manager.retention.drop_below_start(log)

    (disk.path / "orders-0" / file_name(0)).write_bytes(expired)

    await check_intact(disk, range(8, 12))
    assert (len(disk.segments), importable(disk)) == (1, [])


async def test_interrupted_deletion_of_a_segment_with_batches_in_its_values_sets_nothing_aside(disk):
    inner = build_batch([Record(100, 1, None, b"foreign")], base_offset=100, leader_epoch=0)
    batch = memoryview(build_batch([Record(0, 1000, None, bytes(inner) * (SLICE_BYTES // len(inner) // 3))]))
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config())
        for _ in range(4):
            log.append(memoryview(bytearray(batch)), headers(batch), 0, 1000)
        await written(log)
        await fill(log, 4)
        expired = disk.segments[0].read_bytes()
        log.start.advance(4)
        await manager.retention.drop_below_start(log)

    (disk.path / "orders-0" / file_name(0)).write_bytes(expired)

    await check_intact(disk, range(4, 8))
    assert (len(disk.segments), importable(disk)) == (1, [])


async def test_segment_that_is_put_back_after_its_loss_was_accepted_is_set_aside(disk):
    async with disk.log() as log:
        await fill(log, 4, 4)
    first = disk.segments[0]
    data = first.read_bytes()
    first.unlink()
    assert (await accept_loss(disk)).new_start == 4

    first.write_bytes(data)

    await check_intact(disk, range(4, 8))
    assert importable(disk) == [[0, 1, 2, 3]]


async def test_leftover_segments_of_a_former_topic_are_set_aside(disk):
    former = Disk(disk.path.with_name("former"))
    async with former.log() as log:
        await fill(log, 3, 3, 2, 2)
    async with disk.log() as log:
        await fill(log, 8)

    for path in former.segments[1:]:
        shutil.copy(path, disk.path / "orders-0")

    await check_intact(disk, range(8))
    assert sorted(offset for imported in importable(disk) for offset in imported) == list(range(3, 10))


async def test_overlapping_segment_stays_while_the_log_needs_its_records(disk):
    other = Disk(disk.path.with_name("other"))
    async with other.log() as log:
        await fill(log, 2, 6, 4)
    async with disk.log() as log:
        await fill(log, 4, 4, 4)

    disk.segments[1].unlink()
    shutil.copy(other.segments[1], disk.path / "orders-0")

    assert (await accept_loss(disk)).lost == []
    await check_intact(disk, range(12))


async def test_batches_after_a_write_that_a_power_failure_has_torn_are_set_aside(disk):
    async with disk.log() as log:
        await fill(log, 4, 2)
        size = log.size_bytes // 6
        crashed = disk.crashed()
    crashed.flip(crashed.segments[0], size + 100)

    manager = LogManager(crashed.runtime, str(crashed.path), SETTINGS, power_failed=True)
    await manager.start()
    log = await manager.open(TOPIC_ID, "orders", 0, config())
    assert (log.damaged, log.log_end_offset) == (None, 1)
    await manager.close()

    assert importable(crashed) == [[2, 3, 4, 5]]


async def test_log_stays_closed_while_a_full_disk_has_no_room_to_set_records_aside(disk, monkeypatch):
    async with disk.log() as log:
        await fill(log, 4, 2)
        size = log.size_bytes // 6
        crashed = disk.crashed()
    crashed.flip(crashed.segments[0], size + 100)

    manager = LogManager(crashed.runtime, str(crashed.path), SETTINGS, power_failed=True)
    await manager.start()
    with monkeypatch.context() as patches:
        patches.setattr(StrayCopies, "_create", lambda *_: disk_full())
        with pytest.raises(OSError, match="space"):
            await manager.open(TOPIC_ID, "orders", 0, config())
    await manager.open(TOPIC_ID, "orders", 0, config())
    await manager.close()

    assert importable(crashed) == [[2, 3, 4, 5]]


async def test_removal_of_an_outdated_damage_marker_is_durable_before_the_next_write(disk, monkeypatch):
    async with disk.log() as log:
        await fill(log, 2)
    files, directory = disk.runtime.files, str(disk.path / "orders-0")
    mark_damage_found(files, directory)

    sync_dir, is_marked = type(files).sync_dir, [True]

    def observe_sync(self, path):
        sync_dir(self, path)
        if path == directory:
            is_marked.append(was_damage_found(files, directory))

    monkeypatch.setattr(type(files), "sync_dir", observe_sync)
    async with disk.log() as log:
        assert (log.damaged, is_marked[-1]) == (None, False)


# -- the write-ahead log ----------------------------------------------------------------------------------------


async def write_through_wal(log, count):
    append(log, epoch=0)
    log.generation.begin_soon()
    await eventually(lambda: log.generation.key is not None)
    for _ in range(count - 1):
        append(log, epoch=0)
        await written(log)
    assert log.generation.has_entries


async def replace_records(log):
    await log.truncation.truncate_to(1)
    append(log, 7, size=30, epoch=0)
    await written(log)


async def copy_in_two_passes(disk, change, *, is_stopped):
    """Returns a copy that was begun while the WAL had entries, and was completed after `change` without deletions."""
    async with disk.manager(WITH_WAL) as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config(sprawl_durability="fsync"))
        await write_through_wal(log, 6)
        copy = disk.crashed()
        await change(log)
        await manager.checkpoint()
        if not is_stopped:
            shutil.copytree(disk.path, copy.path, dirs_exist_ok=True)
    if is_stopped:
        shutil.copytree(disk.path, copy.path, dirs_exist_ok=True)
    return copy


async def test_wal_is_not_replayed_into_a_log_that_was_closed_cleanly(disk):
    copy = await copy_in_two_passes(disk, lambda log: log.truncation.truncate_to(3), is_stopped=True)
    await check_intact(copy, range(3), WITH_WAL)


async def test_wal_is_not_replayed_into_a_log_that_an_earlier_release_closed_cleanly(disk):
    copy = await copy_in_two_passes(disk, replace_records, is_stopped=True)
    bounds_file = BoundsFile(copy.runtime, str(copy.path))
    bounds_file.load()
    for bounds in bounds_file:
        bounds_file.put(msgspec.structs.replace(bounds, is_sealed=False, in_segments=0))
    await bounds_file.store()

    await check_intact(copy, range(8), WITH_WAL)


async def test_wal_is_not_replayed_below_the_checkpoint(disk):
    copy = await copy_in_two_passes(disk, replace_records, is_stopped=False)

    await check_intact(copy, range(8), WITH_WAL)
    assert copy.segments[0].read_bytes() == disk.segments[0].read_bytes()


async def test_leftover_clean_shutdown_file_does_not_prevent_a_replay(disk):
    async with disk.log(WITH_WAL) as log:
        await fill(log, 2)
    leftover = (disk.path / "clean-shutdown").read_bytes()
    async with disk.log(WITH_WAL, sprawl_durability="fsync") as log:
        await write_through_wal(log, 4)
        crashed = disk.crashed()

    (crashed.path / "clean-shutdown").write_bytes(leftover)

    await check_intact(crashed, range(6), WITH_WAL)


async def crash_and_lose_the_segment(disk, earlier_loss=None):
    """Returns a directory whose replay has lacked the only segment, and that segment's bytes. It had six records."""
    async with disk.log(WITH_WAL, sprawl_durability="fsync") as log:
        await write_through_wal(log, 6)
        log.flusher.write_logged()
        if earlier_loss is not None:
            await log.damage.mark_incomplete(6, earlier_loss)
        crashed = disk.crashed()

    crashed.segments[0].unlink()
    async with crashed.log(WITH_WAL) as log:
        assert "has 0 of" in log.damaged
    return crashed, disk.segments[0].read_bytes()


async def test_segment_that_is_put_back_after_a_failed_replay_repairs_the_log(disk):
    crashed, segment = await crash_and_lose_the_segment(disk)
    crashed.segments[0].write_bytes(segment)
    await check_intact(crashed, range(6), WITH_WAL)

    async with crashed.log(WITH_WAL) as log:
        await log.truncation.truncate_to(3)
    await check_intact(crashed, range(3), WITH_WAL)


@pytest.mark.parametrize(("known_end", "lost"), [(6, []), (3, [range(3, 6)])], ids=["proven", "unproven"])
async def test_older_copy_of_a_segment_ends_no_loss_and_hides_no_wal_entry(disk, known_end, lost):
    crashed, segment = await crash_and_lose_the_segment(disk)
    crashed.segments[0].write_bytes(segment[: headers(segment)[3][0]])

    loss = await accept_loss(crashed, CopySources(own=CopyListing(epochs=((0, 0),), end=known_end)))
    assert (loss.lost, loss.end_offset, loss.may_lack_end) == (lost, 6, True)
    assert importable(crashed) == ([[1, 2, 3, 4, 5]] if lost else [])


async def test_segment_with_other_records_ends_no_loss(disk):
    crashed, segment = await crash_and_lose_the_segment(disk)
    async with disk.log(WITH_WAL) as log:
        await log.truncation.truncate_to(5)
        append(log, epoch=1)
        await written(log)
    assert disk.segments[0].stat().st_size == len(segment)

    shutil.copy(disk.segments[0], crashed.segments[0])
    async with crashed.log(WITH_WAL) as log:
        assert log.damaged is not None


async def test_segment_that_is_put_back_ends_no_loss_with_another_cause(disk):
    crashed, segment = await crash_and_lose_the_segment(disk, "a follower has committed records from offset 6 onward")
    crashed.segments[0].write_bytes(segment)
    async with crashed.log(WITH_WAL) as log:
        assert log.damaged is not None


async def test_wal_entries_below_the_checkpoint_still_repair_a_damaged_segment(disk):
    async with disk.manager(WITH_WAL) as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config(sprawl_durability="fsync"))
        await write_through_wal(log, 6)
        await manager.checkpoint()
        crashed = disk.crashed()
    crashed.flip(crashed.segments[0], -1)

    indexed = CopyListing(epochs=((0, 0),), end=6)
    assert (await accept_loss(crashed, CopySources(own=indexed))).lost == []
    await check_intact(crashed, range(6))


# -- accepted losses --------------------------------------------------------------------------------------------


def transactional(base, *steps):
    """Returns a segment with one offset per step: a record, a marker (`c`, `a`), or a compacted offset (`-`)."""
    parts = []
    for offset, step in enumerate(steps, base):
        if step == "-":
            batch = empty_batch(offset, offset + 1, 0)
        elif step == "r":
            batch = build_batch(
                [Record(0, 1000, b"key", b"value")], producer_id=1, producer_epoch=0, transactional=True
            )
        else:
            batch = build_marker(TransactionMarker(step == "c", 0), 1, 0, 1000)
        parts.append(offset.to_bytes(8, "big") + bytes(batch[8:12]) + bytes(4) + bytes(batch[16:]))
    return b"".join(parts)


async def test_compacted_replica_that_is_replaced_by_a_more_complete_one_is_set_aside(disk):
    async with disk.log(cleanup_policy="compact") as log:
        for segment in (transactional(0, *"ra"), transactional(2, *"rcrc"), transactional(6, *"rcrarc")):
            log.roll()
            log.append_replicated(memoryview(segment), headers(segment))
            await written(log)
    disk.segments[0].unlink()
    disk.flip(disk.segments[1], -1)
    disk.flip(disk.segments[1], len(transactional(6, *"rcra")) - 1)
    disk.forget_index()

    listing = CopyListing(epochs=((0, 0),), high_watermark=12, end=12, was_compacted=True)
    other = disk.path / "orders-0" / broker_copy(2, listing)
    other.mkdir(parents=True)
    (other / file_name(0)).write_bytes(transactional(0, *"--------" + "-arc"))
    loss = await accept_loss(disk, CopySources(replicas={2: [listing]}))

    assert loss.lost == []
    assert b"".join(path.read_bytes() for path in disk.segments) == transactional(0, *"---------arc")
    assert importable(disk) == [[], [2, 4, 6]], "the aborted record 8 must not get the outcome of a later marker"
    async with disk.log() as log:
        assert log.bounds.current.expired_until == 9, "a follower that lacks an expired marker must start again"


async def test_records_of_another_replica_count_as_lost_unless_they_were_committed(disk):
    async with disk.log() as log:
        await fill(log, 4)
    content = disk.segments[0].read_bytes()
    disk.segments[0].unlink()
    disk.forget_index()

    listing = CopyListing(epochs=((0, 0),), high_watermark=0, end=4)
    other = disk.path / "orders-0" / broker_copy(2, listing)
    other.mkdir(parents=True)
    (other / file_name(0)).write_bytes(content)
    assert (await accept_loss(disk, CopySources(replicas={2: [listing]}))).lost == [range(4)]
    await check_intact(disk, [])


async def test_repair_of_a_deleted_topic_writes_nothing_to_the_directory_of_its_successor(disk):
    async with disk.manager() as manager:
        deleted = await manager.open(TOPIC_ID, "orders", 0, config())
        await manager.delete(deleted)
        await manager.open(UUID(int=43), "orders", 0, config())

        deleted.damage.permit_salvage(0)
        with raises_code(ErrorCode.KAFKA_STORAGE_ERROR, "closed"):
            await deleted.damage.copies.create(broker_copy(2, CopyListing()))

        assert {path.suffix for path in (disk.path / "orders-0").iterdir()} == {".log", ".metadata"}


async def test_loss_that_an_unasked_replica_may_prevent_is_not_accepted_along_with_others(disk):
    async with disk.manager() as manager:
        for partition in (0, 1):
            await fill(await manager.open(TOPIC_ID, "orders", partition, config()), 4, 4)
    for partition, sources in enumerate([CopySources(), CopySources(replicas={2: None})]):
        directory = disk.path / f"orders-{partition}"
        (directory / file_name(0)).unlink()
        mark_no_other_replica(disk.runtime.files, str(directory), 0)
        store_sources(disk.runtime.files, str(directory), sources)

    async def run():
        losses = await salvage_logs(disk.runtime, str(disk.path), dry_run=False)
        return [(loss.directory.partition, loss.is_skipped) for loss in losses]

    assert [await run(), await run(), await run()] == [[(0, False), (1, True)], [(1, False)], []]


LOG = "sprawl.storage.log"
REPLAY = "sprawl.storage.wal.write_ahead_replay:Replay"
PLANTED_BUGS = [
    (
        Mutant(
            "the name of the next segment proves a deletion",
            f"{LOG}.missing_segments:finish_deletions",
            "if end <= bounds.local_start:",
            "if True:",
        ),
        test_placeholder_yields_to_the_segment_that_contains_the_log_start,
    ),
    (
        Mutant(
            "an accepted loss counts as expiry",
            f"{LOG}.missing_segments:finish_deletions",
            "strays if was_lost else None",
            "None",
        ),
        test_segment_that_is_put_back_after_its_loss_was_accepted_is_set_aside,
    ),
    (
        Mutant(
            "files after a clean end join the log",
            f"{LOG}.missing_segments:discard_after_end",
            "if is_extra",
            "if False",
        ),
        test_leftover_segments_of_a_former_topic_are_set_aside,
    ),
    (
        Mutant(
            "a damaged log loses its overlapping files", f"{LOG}.recovery:recover", "recovered.damaged is None", "1"
        ),
        test_overlapping_segment_stays_while_the_log_needs_its_records,
    ),
    (
        Mutant(
            "a log with lost records loses its overlapping files",
            f"{LOG}.recovery:recover",
            "recovered.damaged is None",
            "recovered.damaged in (None, lost)",
        ),
        partial(test_older_copy_of_a_segment_ends_no_loss_and_hides_no_wal_entry, known_end=6, lost=[]),
    ),
    (
        Mutant(
            "a segment's size proves that it is back",
            "sprawl.storage.wal.write_ahead_replay:_read_verified",
            " and crc32c(data) == write.checksum",
            "",
        ),
        test_segment_with_other_records_ends_no_loss,
    ),
    (
        Mutant(
            "a segment that is back ends any loss",
            "sprawl.storage.files.damage_markers:mark_lost_records",
            " or is_final",
            "",
        ),
        test_segment_that_is_put_back_ends_no_loss_with_another_cause,
    ),
    (
        Mutant("a start deletes what it removes", f"{LOG}.missing_segments:discard_segment", "strays is None", "True"),
        test_batches_after_a_write_that_a_power_failure_has_torn_are_set_aside,
    ),
    (
        Mutant("unproven records are installed", "sprawl.storage.survey:_proven", " if piece.is_proven", ""),
        test_records_of_another_replica_count_as_lost_unless_they_were_committed,
    ),
    (
        Mutant("a closed log is replayed", f"{REPLAY}.finish", "if start is None:", "if (start := start or 0) < 0:"),
        test_wal_is_not_replayed_into_a_log_that_was_closed_cleanly,
    ),
    (
        Mutant("synced records are replayed", f"{REPLAY}.finish", "(entries, start)", "(entries, 0)"),
        test_wal_is_not_replayed_below_the_checkpoint,
    ),
    (
        Mutant(
            "a leftover file proves a clean stop",
            "sprawl.storage.files.log_bounds:BoundsFile.replay_starts",
            "bounds.is_sealed and ",
            "",
        ),
        test_leftover_clean_shutdown_file_does_not_prevent_a_replay,
    ),
    (
        Mutant(
            "an accepted loss deletes the replaced files",
            "sprawl.storage.rebuilder:LogRebuilder.write",
            "if self._loses(segment)",
            "if False",
        ),
        test_compacted_replica_that_is_replaced_by_a_more_complete_one_is_set_aside,
    ),
    (
        Mutant(
            "an import gives aborted records a later commit",
            "sprawl.storage.files.stray_copies:StrayCopies._directory_for",
            "and self._has_transactions",
            "and False",
        ),
        test_compacted_replica_that_is_replaced_by_a_more_complete_one_is_set_aside,
    ),
]


@pytest.mark.parametrize(("bug", "test"), PLANTED_BUGS, ids=[bug.name for bug, _ in PLANTED_BUGS])
async def test_planted_bug_is_detected(disk, bug, test):
    with planted(bug), pytest.raises(AssertionError):
        await test(disk)
