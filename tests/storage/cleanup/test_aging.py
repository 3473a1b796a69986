"""Compaction and retention of old logs, with wide gaps, large batches and odd timestamps."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from sprawl.storage.cleanup.compaction import BYTES_PER_KEY
from sprawl.storage.files.segments import MAX_OFFSET_DELTA
from sprawl.storage.log.log import Log
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.records import headers
from tests.storage.cleanup.compacting import NO_MEMORY, QUICK, batches, compact, contents, put, small
from tests.storage.conftest import Disk
from tools.simulate.planting import Mutant, planted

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
    few = replace(QUICK, memory_bytes=100 * BYTES_PER_KEY)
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
