"""Uploads side by side: published in order, and nothing behind one that failed."""

from __future__ import annotations

import asyncio
import random

import pytest

from sprawl.tiers.upload.ordered_uploads import OrderedUploads, WaitForEarlier


class Port:
    """Records the parts that were sent, and those that arrived."""

    def __init__(self) -> None:
        self.arrived: list[int] = []
        self.ended: list[int] = []
        self.loaded = [asyncio.Event() for _ in range(5)]

    def send(self, convoy: OrderedUploads, number: int, *, sinks: bool = False) -> None:
        async def work(turn: WaitForEarlier) -> None:
            await self.loaded[number].wait()
            if sinks:
                raise OSError(f"{number} sank")
            await turn()
            self.arrived.append(number)

        convoy.send(work, then=lambda: self.ended.append(number))


@pytest.mark.parametrize("seed", range(5))
async def test_uploads_are_published_in_order(seed: int) -> None:
    port, order = Port(), list(range(5))
    random.Random(seed).shuffle(order)
    async with OrderedUploads() as convoy:
        for number in range(5):
            port.send(convoy, number)
        for number in order:
            port.loaded[number].set()
            await asyncio.sleep(0)
    assert port.arrived == list(range(5))
    assert sorted(port.ended) == port.arrived


async def test_failed_upload_cancels_only_later_uploads() -> None:
    port = Port()
    with pytest.raises(OSError, match="2 sank"):
        async with OrderedUploads() as convoy:
            for number in range(5):
                port.send(convoy, number, sinks=number == 2)
            port.loaded[3].set()
            port.loaded[2].set()
            while 4 not in port.ended:
                await asyncio.sleep(0)
            assert convoy.has_failed
            assert port.arrived == []
            port.loaded[0].set()
            port.loaded[1].set()
    assert port.arrived == [0, 1]
    assert sorted(port.ended) == [0, 1, 2, 3, 4]


async def test_cancelled_caller_cancels_all_its_uploads() -> None:
    port = Port()

    async def sail() -> None:
        async with OrderedUploads() as convoy:
            for number in range(3):
                port.send(convoy, number)
            await asyncio.Event().wait()

    sailing = asyncio.create_task(sail())
    await asyncio.sleep(0)
    sailing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await sailing
    assert port.arrived == []
    assert sorted(port.ended) == [0, 1, 2]


async def test_upload_that_starts_after_a_failure_is_not_published() -> None:
    port = Port()
    port.loaded[0].set()
    port.loaded[1].set()
    with pytest.raises(OSError, match="0 sank"):
        async with OrderedUploads() as uploads:
            port.send(uploads, 0, sinks=True)
            while not port.ended:
                await asyncio.sleep(0)
            port.send(uploads, 1)
    assert port.arrived == []
