"""Compaction and retention of old logs, with wide gaps, large batches and odd timestamps."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from sprawl.storage.cleanup.cleaner import due
from sprawl.storage.files.segments import MAX_OFFSET_DELTA
from sprawl.storage.log.log import Log
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.records import Record, build_batch, headers
from tests import unguarded
from tests.storage.cleanup.compacting import NO_MEMORY, QUICK, RUNTIME, batches, compact, contents, put, small
from tests.storage.conftest import TOPIC_ID, Disk, config
from tools.simulate.planting import Mutant, planted

DAY_MS = 86_400_000
FAR = 5_000_000_000
ONE_EMPTY_BATCH = Mutant(
    "one empty batch for any gap",
    "sprawl_protocol.batches:empty_batches",
    "min(next_offset, base_offset + _MAX_EMPTY_SPAN)",
    "next_offset",
)
WIDE_SEGMENTS = Mutant(
    "only a write's first batch rolls",
    "sprawl.storage.log.writing:LogWriter._batches_that_fit",
    "batch.next_offset - 1 - active.base_offset > MAX_OFFSET_DELTA",
    "False",
)


async def write_wide_gap(log: Log) -> None:
    put(log, [(b"first", b"1"), (b"key", b"old")])
    while (end := log.log_end_offset) < FAR:
        gap = memoryview(empty_batch(end, min(end + MAX_OFFSET_DELTA, FAR), 0))
        log.append_replicated(gap, headers(gap))
    put(log, [(b"key", b"new")])
    log.roll()
    await log.make_stable()


async def test_segment_spans_no_more_offsets_than_kafka_can_index(disk: Disk) -> None:
    async with small(disk) as log:
        await write_wide_gap(log)
        assert all(segment.next_offset - 1 - segment.base_offset <= MAX_OFFSET_DELTA for segment in log.segments)


@pytest.mark.parametrize("has_index", [True, False])
async def test_segment_that_is_too_wide_opens_and_compacts(disk: Disk, has_index: bool) -> None:
    """Release 0.10.0 wrote such segments."""
    with planted(WIDE_SEGMENTS):
        async with small(disk) as log:
            await write_wide_gap(log)
            assert log.segments[0].next_offset >= FAR
    if not has_index:
        disk.forget_index()
    async with small(disk, NO_MEMORY) as log:
        assert await compact(log), "not compacted"
    async with small(disk, NO_MEMORY) as log:
        assert await contents(log) == {0: (b"first", b"1"), FAR: (b"key", b"new")}
        found = [header for header, _ in await batches(log)]
        assert [header.base_offset for header in found[1:]] == [header.next_offset for header in found[:-1]]


async def test_segment_that_is_written_too_wide_is_noticed(disk: Disk) -> None:
    with planted(WIDE_SEGMENTS), pytest.raises(AssertionError):
        await test_segment_spans_no_more_offsets_than_kafka_can_index(disk)


async def test_empty_batch_that_overflows_is_noticed(disk: Disk) -> None:
    with planted(ONE_EMPTY_BATCH), pytest.raises(AssertionError, match="not compacted"):
        await test_segment_that_is_too_wide_opens_and_compacts(disk, has_index=True)


async def test_batch_with_more_keys_than_the_key_map_revives_no_deleted_key(disk: Disk) -> None:
    keys = [b"%d" % number for number in range(9000)]
    few = replace(QUICK, memory_bytes=20_000)
    async with small(disk, delete_retention_ms="0") as log:
        put(log, [(key, b"earlier batch") for key in keys[::9]])
        put(log, [(b"twice", b"same batch"), (b"twice", None), *((key, None) for key in keys), (b"kept", b"1")])
        for _ in range(3):
            put(log, [(b"filler", b"1")])
            log.roll()
            for _ in range(10):
                await compact(log, few)
            assert log.index.compacted_until() == log.log_end_offset
            await asyncio.sleep(0.002)  # the horizon is a time of the real clock, in whole milliseconds
        assert set(dict((await contents(log)).values())) == {b"kept", b"filler"}, "revived"


@pytest.mark.parametrize(
    "bug",
    [
        Mutant(
            "the rest counts as mapped",
            "sprawl.storage.cleanup.cleaner:Cleaner._build_key_map",
            "return keys, keys.full_at",
            "return keys, header.next_offset",
        ),
        Mutant(
            "a partly mapped batch is kept whole",
            "sprawl.storage.cleanup.compaction:Compactor.must_read",
            "header.base_offset",
            "header.last_offset",
        ),
    ],
    ids=lambda bug: bug.name,
)
async def test_revived_key_is_noticed(disk: Disk, bug: Mutant) -> None:
    with planted(bug), pytest.raises(AssertionError, match="revived"):
        await test_batch_with_more_keys_than_the_key_map_revives_no_deleted_key(disk)


async def write_segment(log: Log, key: bytes, timestamp: int) -> None:
    batch = memoryview(build_batch([Record(0, timestamp, key, b"value")]))
    log.append(batch, headers(batch), 0, now_ms=timestamp)
    log.roll()
    await log.make_stable()


async def keys_of(log: Log) -> set[bytes]:
    return {bytes(record.key or b"") for _, records in await batches(log, log.log_start_offset) for record in records}


async def test_old_record_of_a_busy_compacted_topic_expires(disk: Disk) -> None:
    settings = config(cleanup_policy="compact,delete", retention_ms=str(7 * DAY_MS), min_cleanable_dirty_ratio="0")
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, settings)
        await write_segment(log, b"old", DAY_MS)
        for now_ms in range(DAY_MS, 9 * DAY_MS, DAY_MS // 3):
            assert now_ms > 8 * DAY_MS or b"old" in await keys_of(log)
            await write_segment(log, b"busy", now_ms)
            assert await compact(log)
            await manager.retention.apply(log, now_ms)
        await manager.retention.apply(log, 9 * DAY_MS)
        assert await keys_of(log) == {b"busy"}, "never expires"


@pytest.mark.parametrize(("ahead_ms", "kept_ms"), [(365 * DAY_MS, 1000), (3_000_000, 3_001_000)])
async def test_retention_waits_only_for_ordinary_timestamps(disk: Disk, ahead_ms: int, kept_ms: int) -> None:
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config(retention_ms="1000"))
        now_ms = log._clock.wall_ms()
        await write_segment(log, b"key", now_ms + ahead_ms)
        log.segments[0].modified_ms = now_ms
        for waited_ms in (kept_ms // 2, kept_ms):
            await manager.retention.apply(log, now_ms + waited_ms)
        assert log.log_start_offset == 0, "too early"
        await manager.retention.apply(log, now_ms + kept_ms + 1)
        assert log.log_start_offset == 1, "never expires"


async def test_old_modification_time_deletes_nothing(disk: Disk) -> None:
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, config(retention_ms=str(DAY_MS)))
        now_ms = log._clock.wall_ms()
        await write_segment(log, b"key", now_ms)
        log.segments[0].modified_ms = 1
        await manager.retention.apply(log, now_ms)
        assert log.log_start_offset == 0


async def test_future_timestamp_does_not_stop_compaction(disk: Disk) -> None:
    async with small(disk, min_compaction_lag_ms="1000") as log:
        await write_segment(log, b"key", log._clock.wall_ms() + 365 * DAY_MS)
        written_ms = log.segments[0].modified_ms
        assert due(log, 1, written_ms + 999) is None
        assert due(log, 1, written_ms + 1000) is not None, "never compacted"


async def test_backfilled_records_wait_for_the_table_as_long_as_others(disk: Disk) -> None:
    async with small(disk, max_compaction_lag_ms=str(DAY_MS)) as log:
        await write_segment(log, b"key", log._clock.wall_ms() - 30 * DAY_MS)
        written_ms = log.segments[0].modified_ms
        assert due(log, 1, written_ms + DAY_MS - 1, table_end_offset=0) is None, "too early"
        assert due(log, 1, written_ms + DAY_MS, table_end_offset=0) is not None


async def test_merge_that_renews_old_records_is_noticed(disk: Disk) -> None:
    bug = Mutant("any ages merge", "sprawl.storage.cleanup.log_retention:expire_together", "not config.deletes", "True")
    with planted(bug), pytest.raises(AssertionError, match="never expires"):
        await test_old_record_of_a_busy_compacted_topic_expires(disk)


@pytest.mark.parametrize(
    ("limit", "ahead_ms", "kept_ms", "symptom"),
    [("INT64_MAX", 365 * DAY_MS, 1000, "never expires"), ("0", 3_000_000, 3_001_000, "too early")],
)
async def test_wrong_limit_for_future_timestamps_is_noticed(disk: Disk, limit, ahead_ms, kept_ms, symptom) -> None:
    bug = Mutant("another limit", "sprawl.storage.cleanup.log_retention:aging_since", "_MAX_AHEAD_MS", limit)
    with planted(bug), pytest.raises(AssertionError, match=symptom):
        await test_retention_waits_only_for_ordinary_timestamps(disk, ahead_ms, kept_ms)


async def test_table_wait_that_counts_from_timestamps_is_noticed(disk: Disk) -> None:
    bug = Mutant("timestamps count", "sprawl.storage.cleanup.cleaner:is_uncleanable", "stored_ms <", "age_ms <")
    with planted(bug), pytest.raises(AssertionError, match="too early"):
        await test_backfilled_records_wait_for_the_table_as_long_as_others(disk)


async def test_tombstone_stays_for_a_replica_that_is_assigned_during_the_run(disk: Disk) -> None:
    async with small(disk, delete_retention_ms="0") as log:
        put(log, [(b"key", None)])
        log.roll()
        assert await compact(log)
        await asyncio.sleep(0.002)  # the horizon is a time of the real clock, in whole milliseconds

        limits = iter([log.log_end_offset, 0])
        cleaner = unguarded.cleaner(
            lambda: QUICK, RUNTIME, lambda: [log], lambda _: 1, expirable_until=lambda _: next(limits)
        )
        await cleaner.clean(due(log, 1, log._clock.wall_ms(), for_tombstones=True))
        assert await contents(log) == {0: (b"key", None)}, "too early"


async def test_tombstone_that_expires_despite_a_new_replica_is_noticed(disk: Disk) -> None:
    where = "sprawl.storage.cleanup.cleaner:Cleaner._record_expiry"
    bug = Mutant("no second check", where, "until <= self._expirable_until(log)", "True")
    with planted(bug), pytest.raises(AssertionError, match="too early"):
        await test_tombstone_stays_for_a_replica_that_is_assigned_during_the_run(disk)


@pytest.mark.parametrize("cut", ["reset", "truncation"])
async def test_records_that_replace_those_of_a_pending_run_do_not_count_as_compacted(disk: Disk, cut: str) -> None:
    async with small(disk, delete_retention_ms="0") as log:
        put(log, [(b"kept", b"1")])
        put(log, [(b"former", b"1"), (b"former", b"2")])
        log.roll()
        await log.make_stable()
        work = due(log, log.log_end_offset, log._clock.wall_ms())
        await (log.truncation.reset_to(0) if cut == "reset" else log.truncation.truncate_to(1))
        await unguarded.cleaner(lambda: QUICK, RUNTIME, lambda: [log], lambda _: 0).clean(work)

        put(log, [(b"deleted", b"1"), (b"deleted", None)])
        for _ in range(3):
            put(log, [(b"kept", b"1")] * 2)
            log.roll()
            assert await compact(log)
            await asyncio.sleep(0.002)  # the horizon is a time of the real clock, in whole milliseconds
        assert set(dict((await contents(log)).values())) == {b"kept"}, "revived"


async def test_merges_do_not_renew_a_segment_with_a_future_timestamp(disk: Disk) -> None:
    settings = config(cleanup_policy="compact,delete", retention_ms=str(7 * DAY_MS), min_cleanable_dirty_ratio="0")
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, settings)
        now_ms = log._clock.wall_ms()
        await write_segment(log, b"future", now_ms + 365 * DAY_MS)
        log.segments[0].modified_ms = now_ms - 8 * DAY_MS
        for days in (2, 1, 0):
            await write_segment(log, b"busy", now_ms - days * DAY_MS)
            assert await compact(log)
        await manager.retention.apply(log, now_ms)
        assert await keys_of(log) == {b"busy"}, "never expires"


@pytest.mark.parametrize("others_have_timestamps", [False, True])
async def test_merges_do_not_renew_a_segment_without_timestamps(disk: Disk, others_have_timestamps: bool) -> None:
    settings = config(cleanup_policy="compact,delete", retention_ms=str(7 * DAY_MS), min_cleanable_dirty_ratio="0")
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, settings)
        now_ms = log._clock.wall_ms()
        for key, days in ((b"old", 8), (b"busy", 2), (b"busy", 1), (b"busy", 0)):
            written_ms = now_ms - days * DAY_MS
            await write_segment(log, key, written_ms if key == b"busy" and others_have_timestamps else -1)
            log.segments[-2].modified_ms = written_ms
            assert await compact(log)
        await manager.retention.apply(log, now_ms)
        assert await keys_of(log) == {b"busy"}, "never expires"


async def test_segment_without_timestamps_does_not_expire_with_an_older_one(disk: Disk) -> None:
    settings = config(cleanup_policy="compact,delete", retention_ms=str(7 * DAY_MS), min_cleanable_dirty_ratio="0")
    async with disk.manager() as manager:
        log = await manager.open(TOPIC_ID, "orders", 0, settings)
        now_ms = log._clock.wall_ms()
        await write_segment(log, b"old", now_ms - 6 * DAY_MS)
        await write_segment(log, b"new", -1)
        assert await compact(log)
        await manager.retention.apply(log, now_ms + 2 * DAY_MS)
        assert await keys_of(log) == {b"new"}, "too early"
