"""A stall of the event loop is reported with its location, and logged with a rate limit."""

from __future__ import annotations

import asyncio
import time

import pytest

from sprawl.base.runtime.real import run
from sprawl.base.runtime.real.loop_time import LoopTimes
from sprawl.base.runtime.real.stalls import LoopStall, StallLog, StallWatch


def test_stall_is_reported_with_the_blocking_function() -> None:
    def block() -> None:
        time.sleep(0.2)

    async def scenario() -> LoopStall:
        stalls: asyncio.Queue[LoopStall] = asyncio.Queue()
        watch = StallWatch(0.01, stalls.put_nowait)
        try:
            block()
            return await asyncio.wait_for(stalls.get(), 30)
        finally:
            watch.stop()

    assert f"{__name__}.block:" in str(run(scenario()).stacks)


@pytest.mark.parametrize(
    ("waiting_for_core", "polling", "occupied"),
    [(0, 0, 10), (9, 0, 1), (0, 9, 1), (9, 9, 1), (4, None, 6)],
    ids=["blocked", "waits for a core", "idle", "waits for a core after its poll", "without uvloop"],
)
def test_only_running_and_blocking_count(waiting_for_core: float, polling: float | None, occupied: float) -> None:
    later = LoopTimes(wall=10, cpu=1, waiting_for_core=waiting_for_core, polling=polling)
    assert later.occupied_since(LoopTimes(0, 0, 0, 0)) == occupied


def test_one_stall_per_minute_is_logged_and_the_others_are_counted(caplog: pytest.LogCaptureFixture) -> None:
    now = 0.0
    stall_log = StallLog(lambda: now)
    for _ in range(4):
        stall_log.record(LoopStall(2.0, 0.1, 2.0, [(("files.append:7", "log.write:9"), 3)]))
        now += 20

    first, second = caplog.messages
    assert "files.append:7" in first
    assert "2 more" in second
