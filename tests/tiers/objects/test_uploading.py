"""Cuts uploads into parts without making the source wait."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator

import pytest

from sprawl.tiers.objects.uploading import take

KIB = 1024


@pytest.mark.parametrize("sizes", [[1], [1000, 1, 3000 * KIB, 7], [1024 * KIB] * 3, [300 * KIB] * 11])
async def test_parts_are_equal_and_others_have_their_turn_meanwhile(sizes: list[int]) -> None:
    given = [bytearray(random.Random(size).randbytes(size)) for size in sizes]
    turns = 0

    async def count() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    async def source() -> AsyncIterator[bytearray]:
        for buffer in given:
            yield buffer

    counting = asyncio.create_task(count())
    parts = [part async for part in take(source(), 1024 * KIB)]
    counting.cancel()
    assert b"".join(parts) == b"".join(given)
    assert all(len(part) == 1024 * KIB for part in parts[:-1])
    assert turns >= sum(sizes) // (256 * KIB)


async def test_a_part_that_is_cut_already_is_not_copied() -> None:
    whole = random.Random(1).randbytes(64)

    async def source() -> AsyncIterator[bytes]:
        yield whole

    assert [part is whole async for part in take(source(), 64)] == [True]
