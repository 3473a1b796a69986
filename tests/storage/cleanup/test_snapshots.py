"""The load offset of a coordinator's log, and compaction below it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import pytest

from sprawl.storage.cleanup.cleaner import Cleaner
from sprawl.storage.cleanup.snapshots import ReplayRange, SnapshotSearch, find_replay_range, snapshot_header
from sprawl.storage.log.log import Log
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.records import Record, build_batch, headers, read_header
from tests import unguarded
from tests.storage.cleanup.compacting import QUICK, RUNTIME, Pair, contents
from tests.storage.conftest import TOPIC_ID, Disk, config

LIVE: Pair = (b"live", b"value")
TOMBSTONE: Pair = (b"deleted", None)


@asynccontextmanager
async def coordinator_log(disk: Disk, **configs: str) -> AsyncIterator[Log]:
    settings = config(cleanup_policy="compact", min_cleanable_dirty_ratio="0", **configs)
    async with disk.manager() as manager:
        yield await manager.open(TOPIC_ID, "__consumer_offsets", 0, settings)


def put(log: Log, pairs: Sequence[Pair], *, load_offset: int | None = None, producer_id: int = -1) -> None:
    records = [Record(0, 1000, key, value) for key, value in pairs]
    if load_offset is not None:
        records[-1].headers.append(snapshot_header(load_offset))
    transaction = {"producer_id": producer_id, "producer_epoch": 0, "transactional": True} if producer_id >= 0 else {}
    batch = memoryview(build_batch(records, **transaction))
    log.append(batch, headers(batch), 0, now_ms=5000)


def roll(log: Log) -> None:
    log.write_pending()
    log.roll()


async def replay_range(log: Log) -> ReplayRange:
    await log.make_stable()
    return await find_replay_range(log, log.log_end_offset)


def cleaner_of(log: Log) -> Cleaner:
    return unguarded.cleaner(lambda: QUICK, RUNTIME, lambda: [log], lambda _: log.durable_offset)


async def compact(log: Log) -> bool:
    await log.make_stable()
    cleaner = cleaner_of(log)
    work = await cleaner._dirtiest()
    return work is not None and await cleaner.clean(work)


async def test_load_offset_is_the_start_of_the_latest_snapshot_below_the_end(disk: Disk) -> None:
    async with coordinator_log(disk) as log:
        put(log, [LIVE] * 3)
        assert await replay_range(log) == ReplayRange(0, has_gaps=False)

        put(log, [LIVE] * 2, load_offset=3)
        for _ in range(700):
            put(log, [LIVE])
        roll(log)
        put(log, [LIVE], load_offset=5)
        second_end = log.log_end_offset
        for _ in range(700):
            put(log, [LIVE])
        await log.make_stable()

    async with coordinator_log(disk) as log:
        assert await replay_range(log) == ReplayRange(5, has_gaps=False)
        assert await find_replay_range(log, second_end - 1) == ReplayRange(3, has_gaps=False)


async def test_snapshot_that_starts_below_the_log_start_does_not_count(disk: Disk) -> None:
    async with coordinator_log(disk) as log:
        put(log, [LIVE] * 5)
        put(log, [LIVE], load_offset=2)
        await log.make_stable()
        log.start.advance(4)
        assert (await replay_range(log)).load_offset == 4


async def test_value_that_ends_like_the_header_is_ignored(disk: Disk) -> None:
    name, value = snapshot_header(256)
    async with coordinator_log(disk) as log:
        put(log, [LIVE] * 300)
        put(log, [(b"key", name.encode() + b"\x10" + value[:-1])])  # the record's header count is the last byte
        assert (await replay_range(log)).load_offset == 0


@pytest.mark.parametrize("has_placeholder", [False, True])
@pytest.mark.parametrize(("lost", "load_offset"), [(1, 6), (3, 6), (5, 6), (6, 2), (7, 2), (8, 2), (9, 6)])
def test_snapshot_with_a_gap_yields_to_the_previous_one(lost: int, load_offset: int, has_placeholder: bool) -> None:
    recorded = {4: 2, 8: 6}
    search = SnapshotSearch(11)
    results = []
    for offset in reversed(range(11)):
        if offset != lost:
            batch = build_batch([Record(0, 0, b"key", b"value")], base_offset=offset)
            results.append(search.take(read_header(batch), recorded.get(offset)))
        elif has_placeholder:
            results.append(search.take(read_header(empty_batch(offset, offset + 1, 0)), None))
    assert next(filter(None, results)) == ReplayRange(load_offset, has_gaps=lost >= load_offset)


async def test_only_tombstones_remain_before_the_snapshot(disk: Disk) -> None:
    async with coordinator_log(disk) as log:
        put(log, [(b"delta", b"obsolete"), (b"deleted", b"value"), TOMBSTONE, LIVE, TOMBSTONE])
        roll(log)
        assert not await compact(log)

        put(log, [LIVE], load_offset=5)
        put(log, [(b"delta", b"first"), (b"delta", b"second")])
        roll(log)
        assert await compact(log)
        assert await contents(log) == {4: TOMBSTONE, 5: LIVE, 6: (b"delta", b"first"), 7: (b"delta", b"second")}
        assert await replay_range(log) == ReplayRange(5, has_gaps=False)
        assert await find_replay_range(log, 5) == ReplayRange(0, has_gaps=True)


@pytest.mark.parametrize(("retention_ms", "remaining"), [("0", [LIVE]), ("3600000", [TOMBSTONE, LIVE])])
async def test_tombstones_stay_for_their_retention(disk: Disk, monkeypatch, retention_ms: str, remaining) -> None:
    async with coordinator_log(disk, delete_retention_ms=retention_ms) as log:
        put(log, [TOMBSTONE])
        for now_ms in (10_000, 20_000):
            monkeypatch.setattr(type(RUNTIME.clock), "wall_ms", lambda _, now_ms=now_ms: now_ms)
            roll(log)
            put(log, [LIVE], load_offset=log.log_end_offset)
            assert await compact(log)
        assert list((await contents(log)).values()) == remaining


async def test_snapshot_past_the_last_stable_offset_replaces_nothing(disk: Disk) -> None:
    async with coordinator_log(disk) as log:
        put(log, [LIVE])
        roll(log)
        put(log, [(b"pending", b"value")], producer_id=1)
        put(log, [LIVE], load_offset=1)
        assert not await compact(log)


async def test_compaction_stops_if_the_snapshot_disappears_after_the_scan(disk: Disk) -> None:
    async with coordinator_log(disk) as log:
        put(log, [LIVE])
        roll(log)
        put(log, [LIVE])
        put(log, [LIVE], load_offset=1)
        await log.make_stable()
        cleaner = cleaner_of(log)
        work = await cleaner._dirtiest()

        await log.truncation.truncate_to(2)
        assert not await cleaner.clean(work)
        assert await contents(log) == {0: LIVE, 1: LIVE}


async def test_snapshot_in_memory_is_written_before_it_replaces_records(disk: Disk) -> None:
    async with coordinator_log(disk, sprawl_durability="memory") as log:
        put(log, [LIVE])
        roll(log)
        await log.make_stable()
        put(log, [LIVE], load_offset=1)
        cleaner = unguarded.cleaner(lambda: QUICK, RUNTIME, lambda: [log], lambda _: log.log_end_offset)
        assert await cleaner.clean(await cleaner._dirtiest())
        crashed = disk.crashed()

    async with coordinator_log(crashed) as log:
        assert await contents(log) == {1: LIVE}
