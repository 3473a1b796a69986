"""Log compaction: the records retained on disk, concurrent reads, and crash recovery."""

from __future__ import annotations

import asyncio
import random
import shutil
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest

from sprawl.storage.cleanup import cleaner
from sprawl.storage.cleanup.cleaner import due
from sprawl.storage.files.large_batches import inspect_content
from sprawl.storage.log.log import Log
from sprawl_protocol.compression import Codec, TooLargeError
from sprawl_protocol.records import BatchHeader, headers
from tests.storage.cleanup.compacting import NO_MEMORY, QUICK, Pair, batches, compact, contents, put, small
from tests.storage.conftest import Disk, written
from tests.storage.transaction_model import marker

HOUR_MS = 3_600_000


def newest(pairs: Sequence[Pair], until: int) -> dict[int, Pair]:
    """Returns the newest records of the offsets below `until`, which compaction must keep."""
    last = {key: offset for offset, (key, _) in enumerate(pairs[:until])}
    return {n: pair for n, pair in enumerate(pairs) if n >= until or (pair[0] is not None and last[pair[0]] == n)}


async def filled(log: Log, count: int, keys: int, seed: int = 1, **options: Codec) -> list[Pair]:
    rng = random.Random(seed)
    pairs: list[Pair] = []
    while len(pairs) < count:
        batch: list[Pair] = [(b"key%d" % rng.randrange(keys), rng.randbytes(40)) for _ in range(rng.randrange(1, 6))]
        put(log, batch, **options)
        pairs += batch
        log.write_pending()
    await log.make_stable()
    return pairs


@pytest.mark.parametrize("codec", list(Codec))
async def test_compaction_keeps_the_latest_record_of_each_key_at_its_offset(disk: Disk, codec: Codec) -> None:
    async with small(disk) as log:
        pairs = await filled(log, 600, 20, codec=codec)
        before = log.size_bytes
        assert await compact(log)
        until = log.segments.active.base_offset
        assert 100 < until < len(pairs)
        assert await contents(log) == newest(pairs, until)
        assert log.size_bytes < before
    async with small(disk, NO_MEMORY) as log:
        assert await contents(log) == newest(pairs, until)
        assert log.log_end_offset == len(pairs)


@pytest.mark.parametrize("codec", [Codec.NONE, Codec.ZSTD])
async def test_batches_of_many_records_are_compacted_too(disk: Disk, codec: Codec) -> None:
    async with small(disk) as log:
        pairs: list[Pair] = [(b"key%d" % (n * n % 1000), None if n % 50 == 7 else b"%d" % n) for n in range(9000)]
        for begin in range(0, len(pairs), 3000):
            put(log, pairs[begin : begin + 3000], codec=codec)
            log.roll()
        assert await compact(log)
        assert await contents(log) == newest(pairs, len(pairs))
        times = [record.timestamp - record.offset for _, records in await batches(log) for record in records]
        assert min(times) > 0 and max(times) < 1000 + len(pairs)


async def test_batch_too_large_to_decompress_is_kept_whole(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    async def poll(batch: memoryview, header: BatchHeader, *rest: Any) -> Any:
        if header.base_offset == 2:
            raise TooLargeError
        return await inspect_content(batch, header, *rest)

    monkeypatch.setattr(cleaner, "inspect_content", poll)
    async with small(disk, delete_retention_ms="0") as log:
        put(log, [(b"a", b"1"), (b"b", b"1")])
        put(log, [(b"a", b"2"), (b"c", b"2"), (b"a", b"3")])
        put(log, [(b"b", b"4"), (b"c", None)])
        log.roll()
        assert await compact(log)
        assert list(await contents(log)) == [0, 2, 3, 4, 5, 6], (
            "the tombstone is of a key that the large batch may have"
        )


async def test_compacted_batches_cover_contiguous_offsets(disk: Disk) -> None:
    async with small(disk) as log:
        await filled(log, 600, 5)
        assert await compact(log)
        due_next = 0
        for header, _ in await batches(log):
            assert header.base_offset == due_next
            due_next = header.next_offset
        assert due_next == log.log_end_offset
        for offset in range(0, log.log_end_offset, 7):
            first, _ = (await batches(log, offset))[0]
            assert first.base_offset <= offset <= first.last_offset


async def test_repeated_compaction_merges_small_segments(disk: Disk) -> None:
    async with small(disk) as log:
        pairs: list[Pair] = []
        for seed in range(4):
            start = len(pairs)
            pairs += await filled(log, 300, 5, seed)
            assert log.log_end_offset == len(pairs) > start
            assert await compact(log)
        fresh = [each for each in log.segments if each.base_offset >= start]
        assert len(log.segments) - len(fresh) <= 3
        assert await contents(log) == newest(pairs, log.segments.active.base_offset)


async def test_timestamps_and_searches_by_time_stay_right(disk: Disk) -> None:
    async with small(disk, NO_MEMORY) as log:
        pairs = await filled(log, 600, 20)
        assert await compact(log)
        left = newest(pairs, log.segments.active.base_offset)
        for _, records in await batches(log):
            for one in records:
                assert one.timestamp <= 1_000 + one.offset
        times = {one.offset: one.timestamp for _, records in await batches(log) for one in records}
        for offset in list(left)[:: max(len(left) // 20, 1)]:
            found = await log.reader.offset_for_timestamp(times[offset])
            assert found is not None
            assert found[:2] == min((at, time) for at, time in times.items() if time >= times[offset])


@pytest.mark.parametrize("retention", [60_000, 2**63 - 1])
async def test_tombstone_is_kept_until_its_delete_horizon(disk: Disk, retention: int) -> None:
    async with small(disk, delete_retention_ms=str(retention)) as log:
        put(log, [(b"gone", b"value"), (b"kept", b"value")])
        put(log, [(b"gone", None)])
        pairs = await filled(log, 300, 3)
        assert await compact(log)
        first = {at: pair for at, pair in (await contents(log)).items() if at < 3}
        assert first == {1: (b"kept", b"value"), 2: (b"gone", None)}
        horizon = next(header for header, records in await batches(log) if [r.offset for r in records] == [2])
        assert horizon.has_delete_horizon and horizon.base_timestamp > log._clock.wall_ms()
        log.config = replace(log.config, delete_retention_ms=0)
        assert [r.timestamp for _, rs in await batches(log) for r in rs if r.offset == 2] == [1_002]
        await filled(log, 300, 3, 2)
        assert await compact(log)
        assert 2 in await contents(log), "the horizon that was noted counts"
    assert pairs


async def test_tombstone_is_removed_after_its_delete_horizon(disk: Disk) -> None:
    async with small(disk, delete_retention_ms="0") as log:
        put(log, [(b"gone", b"value")])
        put(log, [(b"gone", None)])
        await filled(log, 300, 3)
        assert await compact(log)
        assert 1 in await contents(log)
        await asyncio.sleep(0.002)  # the horizon is a time of the real clock, in whole milliseconds
        await filled(log, 300, 3, 2)
        assert await compact(log)
        assert not {0, 1} & set(await contents(log))


async def test_tombstones_of_tiered_logs_stay(disk: Disk) -> None:
    async with small(disk, delete_retention_ms="0", remote_storage_enable="true") as log:
        put(log, [(b"gone", None)])
        for seed in range(3):
            await filled(log, 300, 3, seed)
            assert await compact(log)
        assert (await contents(log))[0] == (b"gone", None)


async def test_compaction_removes_records_without_a_key(disk: Disk) -> None:
    async with small(disk) as log:
        put(log, [(None, b"goes"), (b"k", b"stays")])
        await filled(log, 300, 3)
        assert await compact(log)
        found = await contents(log)
        assert 0 not in found
        assert found[1] == (b"k", b"stays")


async def test_compaction_stops_at_an_open_transaction(disk: Disk) -> None:
    async with small(disk) as log:
        pairs = await filled(log, 300, 3)
        until = log.segments.active.base_offset
        put(log, [(b"k", b"open")], transactional=True, producer_id=7, producer_epoch=0, base_sequence=0)
        pairs += [(b"k", b"open"), *await filled(log, 300, 3)]
        assert await compact(log)
        assert log.index.compacted_until() == until
        assert await contents(log) == newest(pairs, until)


async def test_producer_sequence_survives_compaction_and_index_loss(disk: Disk) -> None:
    async with small(disk) as log:
        for n in range(3):
            put(log, [(b"key0", b"x")], producer_id=9, producer_epoch=2, base_sequence=n)
        await filled(log, 300, 3)
        assert await compact(log)
        assert 2 not in await contents(log)
        known = log.producers[9]
    for index in disk.path.glob("index.rocksdb/*"):
        index.unlink()
    async with small(disk) as log:
        assert log.producers[9].epoch == 2
        assert log.producers[9].batches[-1].last_sequence == known.batches[-1].last_sequence == 2


async def test_last_marker_epoch_survives_compaction_and_index_loss(disk: Disk) -> None:
    async with small(disk, delete_retention_ms="0") as log:
        put(log, [(b"key0", b"x")], transactional=True, producer_id=9, producer_epoch=2, base_sequence=0)
        view = memoryview(marker(9, 3, commit=True))
        log.append(view, headers(view), 0, now_ms=5_000)
        for seed in range(3):
            await filled(log, 120, 3, seed)
            assert await compact(log)
            await asyncio.sleep(0.002)  # the horizon is a time of the real clock, in whole milliseconds
        assert 0 not in await contents(log)
    for index in disk.path.glob("index.rocksdb/*"):
        index.unlink()
    async with small(disk) as log:
        assert (log.producers[9].epoch, log.producers[9].batches) == (3, ()), "a late batch of epoch 2 is refused"


async def test_restart_drops_stale_aborted_transactions_whose_marker_was_compacted(disk: Disk) -> None:
    """A consumer that was told of it would skip the producer's later records."""
    async with small(disk, delete_retention_ms="0") as log:
        put(log, [(b"key0", b"x")], transactional=True, producer_id=9, producer_epoch=0, base_sequence=0)
        view = memoryview(marker(9, 0, commit=False))
        log.append(view, headers(view), 0, now_ms=5_000)
        put(log, [(b"key0", b"x")], producer_id=9, producer_epoch=0, base_sequence=1)
        [aborted] = log.aborted_transactions(0, 2)
        for seed in range(4):
            await filled(log, 120, 3, seed)
            assert await compact(log)
            await asyncio.sleep(0.002)  # the horizon is a time of the real clock, in whole milliseconds
            if seed == 1:
                assert log.aborted_transactions(0, 2) == []
                log.index.write([log.index.aborted(aborted)])
        assert not any(header.is_control for header, _ in await batches(log))
    async with small(disk) as log:
        assert log.aborted_transactions(0, log.log_end_offset) == []


async def test_compaction_preserves_leader_epochs(disk: Disk) -> None:
    async with small(disk, NO_MEMORY) as log:
        for epoch in range(6):
            for _ in range(15):
                put(log, [(b"same", bytes(40))], epoch=epoch)
            log.write_pending()
        put(log, [(b"same", bytes(3000))] * 2, epoch=6)
        await log.make_stable()
        before = log.epochs.entries
        assert await compact(log)
        assert log.epochs.entries == before
        assert [header.partition_leader_epoch for header, _ in await batches(log)] == sorted(
            header.partition_leader_epoch for header, _ in await batches(log)
        )
    for index in disk.path.glob("index.rocksdb/*"):
        index.unlink()
    async with small(disk) as log:
        assert log.epochs.entries == before


async def test_keys_that_do_not_fit_in_memory_wait_for_the_next_run(disk: Disk) -> None:
    async with small(disk) as log:
        pairs = await filled(log, 900, 200)
        few = replace(QUICK, memory_bytes=2000)
        runs = 0
        while await compact(log, few):
            runs += 1
        assert runs > 3
        assert len(await contents(log)) < len(pairs)
        left = await contents(log)
        for key in {key for key, _ in pairs}:
            last = max(n for n, pair in enumerate(pairs) if pair[0] == key)
            assert left[last] == pairs[last], "the newest of a key is never lost"


async def test_records_within_min_compaction_lag_are_not_compacted(disk: Disk) -> None:
    async with small(disk, min_compaction_lag_ms="1000000") as log:
        pairs = await filled(log, 300, 3)
        for segment in log.segments:
            segment.max_timestamp = log._clock.wall_ms()
        assert not await compact(log)
        assert len(await contents(log)) == len(pairs)


@pytest.mark.parametrize(
    ("age_ms", "settings", "waits"),
    [(HOUR_MS, {}, True), (250 * HOUR_MS, {}, True), (HOUR_MS, {"max_compaction_lag_ms": str(HOUR_MS // 2)}, False)],
)
async def test_compaction_waits_for_the_table_writer(
    disk: Disk, age_ms: int, settings: dict[str, str], waits: bool
) -> None:
    async with small(disk, **settings) as log:
        await filled(log, 300, 3)
        await log.make_stable()
        begins = [segment.base_offset for segment in log.segments]
        assert len(begins) > 3
        now = max(segment.modified_ms for segment in log.segments) + age_ms
        work = due(log, log.durable_offset, now, table_end_offset=begins[2])
        assert work is not None and work.until == (begins[2] if waits else begins[-1])


async def test_compaction_waits_for_dirty_ratio_or_maximum_lag(disk: Disk) -> None:
    async with small(disk, min_cleanable_dirty_ratio="0.9") as log:
        await filled(log, 300, 200)
        assert await compact(log)
        await filled(log, 120, 200, 2)
        assert not await compact(log)
        log.config = replace(log.config, max_compaction_lag_ms=1)
        assert await compact(log)


async def test_compaction_stops_at_high_watermark(disk: Disk) -> None:
    async with small(disk) as log:
        await filled(log, 300, 3)
        committed = log.segments[1].next_offset
        found = due(log, committed, log._clock.wall_ms())
        assert found is not None and found.until == committed


async def test_reads_during_compaction_see_the_latest_records(disk: Disk) -> None:
    async with small(disk, NO_MEMORY) as log:
        pairs = await filled(log, 900, 20)

        async def read() -> None:
            for _ in range(20):
                seen = await contents(log)
                assert set(newest(pairs, len(pairs))) <= set(seen)

        await asyncio.gather(read(), compact(log))


async def test_corrupt_segment_stops_compaction_and_marks_the_log_damaged(disk: Disk) -> None:
    async with small(disk) as log:
        await filled(log, 300, 3)
        await written(log)
    disk.flip(disk.segments[1], 200)
    async with small(disk, NO_MEMORY) as log:
        before = log.size_bytes
        assert not await compact(log)
        assert log.damaged is not None and log.damaged_from >= log.segments[1].base_offset
        assert log.segments[1].size + log.segments[0].size <= before


async def test_failed_segment_replacement_does_not_advance_compaction(disk: Disk) -> None:
    """If it counted, a tombstone behind that segment might be removed before its records."""
    async with small(disk) as log:
        pairs = await filled(log, 300, 3)
        log.index._store.broken = "no room"
        assert not await compact(log)
        assert log.index.compacted_until() == 0
        assert len(await contents(log)) == len(pairs)
        assert not list((disk.path / "orders-0").glob("*.cleaned"))
        log.index._store.broken = None
        assert await compact(log)
        assert log.index.compacted_until() == log.segments.active.base_offset


@pytest.mark.parametrize("indexed", [True, False])
async def test_recovery_completes_interrupted_segment_replacement(disk: Disk, indexed: bool) -> None:
    """The new segment is in place, the files of the others are still there; the index has its note, or is lost."""
    async with small(disk) as log:
        pairs = await filled(log, 300, 3)
        assert await compact(log)
        before = {path.name: path.read_bytes() for path in disk.segments}
        pairs += await filled(log, 300, 3, 2)
        assert await compact(log)
        until, left = log.segments.active.base_offset, [path.name for path in disk.segments]
        active = log.segments.active.file.path.rsplit("/", 1)[1]
        for segment in log.segments.all[:-1]:
            facts = log.index.summary(segment.base_offset)
            assert facts is not None
            log.index.forget_positions(segment.base_offset)
            log.index.swapping(segment.base_offset, facts)
    if not indexed:
        shutil.rmtree(disk.path / "index.rocksdb")
    again = [name for name in before if name not in left and name != active]
    assert again
    for name in again:
        (disk.path / "orders-0" / name).write_bytes(before[name])
    (disk.path / "orders-0" / f"{again[0]}.cleaned").write_bytes(b"half of it")
    async with small(disk) as log:
        assert log.damaged is None
        assert await contents(log) == newest(pairs, until)
        assert [path.name for path in disk.segments] == left
        assert bool(log.index.swaps()) == indexed
        await log.replacement.reindex_swapped(100)
        assert not log.index.swaps()
        assert await contents(log) == newest(pairs, until)
    assert not list((disk.path / "orders-0").glob("*.cleaned"))


async def test_records_appended_after_truncation_are_compacted(disk: Disk) -> None:
    async with small(disk) as log:
        for _ in range(2):
            await log.truncation.truncate_to(0)
            put(log, [(b"key", b"erased"), (b"key", None)])
            log.roll()
            assert await compact(log)
            assert await contents(log) == {1: (b"key", None)}
