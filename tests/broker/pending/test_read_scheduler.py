"""Cold reads yield to produce requests and run one at a time, with a bounded delay."""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from sprawl.broker.pending.read_scheduler import PASS_BYTES, WAIT_LIMIT_SECONDS, ReadScheduler
from tools.simulated_runtime import Simulation


async def read(read_scheduler: ReadScheduler, name: str, done: list[str]) -> None:
    await read_scheduler.acquire()
    done.append(name)


async def turns(number: int) -> None:
    for _ in range(number):
        await asyncio.sleep(0)


@pytest.fixture
def endless_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """For tests that count turns of a real loop, which take any time on a busy machine."""
    monkeypatch.setattr("sprawl.broker.pending.read_scheduler.WAIT_LIMIT_SECONDS", 3600)


@pytest.mark.usefixtures("endless_patience")
async def test_cold_read_waits_for_a_pending_produce() -> None:
    read_scheduler, done = ReadScheduler(), list[str]()
    read_scheduler.begin_producer_wait()
    reader = asyncio.create_task(read(read_scheduler, "reader", done))
    await turns(20)
    assert not done
    read_scheduler.end_producer_wait()
    await turns(3)
    assert done == ["reader"]
    await reader


@pytest.mark.usefixtures("endless_patience")
async def test_cold_reads_are_released_one_per_loop_iteration() -> None:
    read_scheduler, done = ReadScheduler(), list[str]()
    readers = [asyncio.create_task(read(read_scheduler, name, done)) for name in ("first", "second", "third")]
    while not done:
        await turns(1)
        assert len(done) < 2
    read_scheduler.begin_producer_wait()
    await turns(20)
    assert done == ["first"]
    read_scheduler.end_producer_wait()
    await asyncio.gather(*readers)
    assert done == ["first", "second", "third"]


def test_continuous_produce_load_releases_one_read_per_wait_limit() -> None:
    async def story() -> list[float]:
        read_scheduler, loop = ReadScheduler(), asyncio.get_running_loop()
        went: list[float] = []

        async def read() -> None:
            await read_scheduler.acquire()
            went.append(loop.time() - began)

        read_scheduler.begin_producer_wait()
        began = loop.time()
        await asyncio.gather(*(read() for _ in range(3)))
        return went

    with Simulation(1) as world:
        first, second, third = world.run(story(), limit=10)
    assert [first, second - first, third - second] == pytest.approx([WAIT_LIMIT_SECONDS] * 3, rel=0.3)


def test_cold_reads_are_spaced_only_while_producers_are_active() -> None:
    async def story() -> list[float]:
        read_scheduler, loop = ReadScheduler(), asyncio.get_running_loop()
        read_scheduler.begin_producer_wait()
        read_scheduler.end_producer_wait()
        went: list[float] = []
        for _ in range(3):
            await read_scheduler.acquire()
            went.append(loop.time())
        await asyncio.sleep(10)  # nobody produces any more
        for _ in range(3):
            await read_scheduler.acquire()
            went.append(loop.time())
        return went

    with Simulation(1) as world:
        went = world.run(story(), limit=20)
    pauses = [later - before for before, later in pairwise(went)]
    assert min(pauses[:2]) > 0.0009
    assert max(pauses[3:]) < 0.0001


@pytest.mark.usefixtures("endless_patience")
async def test_cancelled_read_does_not_block_next_read() -> None:
    read_scheduler, done = ReadScheduler(), list[str]()
    read_scheduler.begin_producer_wait()
    gone, stays = (asyncio.create_task(read(read_scheduler, name, done)) for name in ("gone", "stays"))
    await turns(1)
    gone.cancel()
    read_scheduler.end_producer_wait()
    await stays
    assert done == ["stays"]


@pytest.mark.usefixtures("endless_patience")
async def test_produced_bytes_earn_credit_for_cold_reads() -> None:
    read_scheduler, done = ReadScheduler(), list[str]()
    read_scheduler.begin_producer_wait()
    readers = [asyncio.create_task(read(read_scheduler, name, done)) for name in ("first", "second", "third")]
    await turns(1)
    read_scheduler.produced(PASS_BYTES)
    await turns(1)
    assert done == ["first", "second", "third"]
    await asyncio.gather(*readers)
