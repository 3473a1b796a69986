"""The event loop is busy whenever it does not wait for events, also without using a core."""

from __future__ import annotations

import asyncio
import threading

import pytest

from sprawl.base.runtime.real import run
from sprawl.base.runtime.real.loop_time import LoopClock, LoopTimes

START = LoopTimes(wall=100.0, cpu=5.0, waiting_for_core=1.0, polling=90.0)


@pytest.mark.parametrize(
    ("later", "busy"),
    [
        (LoopTimes(110.0, 6.0, 1.0, 99.0), 0.1),
        (LoopTimes(110.0, 6.0, 10.0, 93.0), 1.0),
        (LoopTimes(110.0, 6.0, 1.0, 90.0), 1.0),
        (LoopTimes(110.0, 6.0, 5.0, None), 0.5),
    ],
    ids=["idle", "waits for a core after each wake-up", "is stopped or blocked in its turns", "without libuv"],
)
def test_a_loop_with_a_tenth_of_a_core(later, busy):
    assert later.busy_since(START) == pytest.approx(busy)
    assert later.cores_since(START) == pytest.approx(0.1)


def test_a_blocked_loop_is_busy_and_a_waiting_one_is_not():

    async def measure():
        clock = LoopClock()
        began = clock.read()
        threading.Event().wait(0.05)
        assert clock.read().busy_since(began) == 1.0
        async with asyncio.timeout(60):
            while True:
                began = clock.read()
                await asyncio.sleep(0.05)
                if clock.read().busy_since(began) < 0.5:
                    return

    run(measure())
