"""Share groups read a log with wide gaps, which empty or sparse batches span."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.broker.partitions.fetcher import fill_gap
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.batches import HEADER_SIZE, empty_batches, headers, read_header, with_records, without_producer
from sprawl_protocol.keyed_records import keyed_records
from sprawl_protocol.records import Record, build_batch
from tests.broker.handlers.key_order import ordered, produce
from tests.broker.handlers.sharing import ACCEPT, LONG_MS, Member, shared
from tests.broker.share.states import TOPIC
from tools.harness.waiting import eventually

FAR = 5_000_000_000
WIDE = 2**31 - 1


@pytest.mark.parametrize("acquire_mode", [0, 1], ids=["whole batches", "record limit"])
async def test_member_acquires_no_offset_of_an_empty_batch(tmp_path: Path, acquire_mode: int) -> None:
    async with shared(tmp_path) as node:
        await produce(node.led, "first")
        fill_gap(node.led, FAR)
        await produce(node.led, "last")
        member = Member(node)
        assert await member.fetch(share_acquire_mode=acquire_mode) == [(0, 0, 1)]
        assert await member.fetch((0, 0, ACCEPT), share_acquire_mode=acquire_mode, max_wait_ms=LONG_MS) == [
            (FAR, FAR, 1)
        ]


async def test_queue_stores_acknowledgements_on_both_sides_of_a_wide_gap(tmp_path: Path) -> None:
    async with ordered(tmp_path) as node:
        await produce(node.led, "first")
        fill_gap(node.led, FAR)
        await produce(node.led, "last")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1), (FAR, FAR, 1)]
        assert await member.fetch((FAR, FAR, ACCEPT)) == []
        node.partitions.stop()
        assert await member.fetch((0, 0, ACCEPT)) == []


async def import_sparse_batch(led: Partition) -> None:
    """Appends a batch that spans `WIDE` offsets, and has records only at 1, 2 and 7."""
    whole = build_batch([Record(0, 1_000, b"%d" % number, b"value") for number in range(8)])
    content = bytes(whole[HEADER_SIZE:])
    [located] = keyed_records(content, 8)
    kept = [content[located.begins[index] : located.begins[index + 1]] for index in (1, 2, 7)]
    compacted = memoryview(with_records(whole, read_header(whole), kept, len(kept)))
    widened = memoryview(without_producer(read_header(compacted), WIDE - 1, compacted[HEADER_SIZE:]))
    await led.append_imported(widened, headers(widened)).wait()


@pytest.mark.parametrize("group", [shared, ordered], ids=["plain", "queue"])
@pytest.mark.parametrize("acquire_mode", [0, 1], ids=["whole batches", "record limit"])
async def test_member_acquires_only_the_records_of_a_sparse_batch(tmp_path: Path, group, acquire_mode: int) -> None:
    async with group(tmp_path) as node:
        await import_sparse_batch(node.led)
        member = Member(node)
        assert await member.fetch(share_acquire_mode=acquire_mode) == [(1, 2, 1), (7, 7, 1)]
        await produce(node.led, "last")
        accepted = (1, 2, ACCEPT), (7, 7, ACCEPT)
        assert await member.fetch(*accepted, share_acquire_mode=acquire_mode, max_wait_ms=LONG_MS) == [(WIDE, WIDE, 1)]


@pytest.mark.parametrize("group", [shared, ordered], ids=["plain", "queue"])
async def test_gap_at_the_end_of_the_log_leaves_no_lag(tmp_path: Path, group) -> None:
    async with group(tmp_path) as node:
        for gap in empty_batches(0, FAR, 0):
            await node.led.append_imported(memoryview(gap), headers(gap)).wait()
        assert await Member(node).fetch(max_wait_ms=50) == []
        await until_start_is_stored(node, FAR)


async def test_idle_queue_stores_the_start_offset_after_its_last_job(tmp_path: Path) -> None:
    """Retention and the backup read only this offset."""
    async with ordered(tmp_path) as node:
        await produce(node.led, "only")
        member = Member(node)
        assert await member.fetch() == [(0, 0, 1)]
        assert await member.fetch((0, 0, ACCEPT)) == []
        await until_start_is_stored(node, 1)


async def until_start_is_stored(node, offset: int) -> None:
    async def is_stored() -> bool:
        return (await node.states.client.summaries("g", [(TOPIC, 0)]))[TOPIC, 0].start_offset == offset

    await eventually(is_stored, 30)
