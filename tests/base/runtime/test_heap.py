"""Full garbage collections run only after memory has grown, and then free old cycles."""

from __future__ import annotations

import asyncio
import gc
import weakref

import pytest

from sprawl.base.runtime.cooperative import without_thread
from sprawl.base.runtime.real import heap
from sprawl.base.runtime.real.heap import GrowthLimit, tend_heap
from sprawl.base.runtime.tasks import cancel_all


@pytest.mark.parametrize(
    "sizes",
    [[10, 109, 110], [1000, 1499, 1500], [1000, 10, 110], [None, 500, None, 500, 750]],
    ids=["small heap", "large heap", "from the lowest size", "unknown size"],
)
def test_only_the_last_size_exceeds_the_limit(sizes: list[int | None]) -> None:
    limit = GrowthLimit(iter(sizes).__next__, min_growth=100)
    assert [limit.is_exceeded() for _ in sizes] == [False] * (len(sizes) - 1) + [True]


class OldCycle:
    def __init__(self) -> None:
        self.itself = self
        gc.collect(1)


async def test_old_cycles_are_freed_once_after_each_growth(monkeypatch: pytest.MonkeyPatch) -> None:
    async def is_cycle_freed() -> bool:
        cycle = weakref.ref(OldCycle())
        for _ in range(4):
            await asyncio.sleep(0)
        return cycle() is None

    resident = 10**8
    monkeypatch.setattr(heap, "_resident_bytes", lambda: resident)
    monkeypatch.setattr(heap, "_CHECK_SECONDS", 0)
    thresholds = gc.get_threshold()
    task = asyncio.create_task(tend_heap(without_thread))
    try:
        assert not await is_cycle_freed()
        resident = 10**9
        assert await is_cycle_freed()
        assert not await is_cycle_freed()
    finally:
        await cancel_all([task])
        gc.set_threshold(*thresholds)
