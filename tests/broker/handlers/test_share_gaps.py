"""Share groups read a log in which empty batches fill wide gaps."""

from __future__ import annotations

from pathlib import Path

import pytest

from sprawl.broker.partitions.fetcher import fill_gap
from tests.broker.handlers.key_order import ordered, produce
from tests.broker.handlers.sharing import ACCEPT, LONG_MS, Member, shared

FAR = 5_000_000_000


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
