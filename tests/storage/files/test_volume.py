"""The budget for background I/O, and the measurement of saturation, on virtual time."""

import asyncio

import pytest

from sprawl.storage.files.volume import SLICE_BYTES, SlicePolicy, Volume
from tests.storage.log.write_ahead_machine import machine

__all__ = ["machine"]


def timeline(machine, jobs, *, with_producers):
    """Returns the time in ms at which each job starts. A job has its size, its seconds, and whether it is urgent."""

    async def story():
        loop = asyncio.get_running_loop()
        volume, began = Volume(loop.time), loop.time()
        if with_producers:
            volume.record_sync(loop.create_future(), 100)

        async def job(size, seconds, is_urgent=False):
            async with volume.background(size, 0, is_urgent=is_urgent):
                started = loop.time()
                await asyncio.sleep(seconds)
            return round((started - began) * 1000)

        return await asyncio.gather(*(job(*arguments) for arguments in jobs))

    return machine.run(story())


@pytest.mark.parametrize(
    ("jobs", "with_producers", "starts"),
    [
        pytest.param([(SLICE_BYTES // 2, 0.004)] * 5, False, [0, 0, 4, 4, 8], id="one slice at a time"),
        pytest.param([(SLICE_BYTES, 0.004)] * 3, True, [0, 8, 16], id="half of the time beside producers"),
        pytest.param([(SLICE_BYTES, 0.008)] * 2, True, [0, 24], id="less on a volume with a queue"),
        pytest.param([(SLICE_BYTES, 0.008, True)] * 2, True, [0, 8], id="urgent work has no pauses"),
        pytest.param(
            [(SLICE_BYTES, 0.004)] * 3 + [(SLICE_BYTES, 0.004, True)] * 2,
            False,
            [0, 8, 16, 4, 12],
            id="urgent work gets every second slice",
        ),
        pytest.param([(9 * SLICE_BYTES, 0.004)] * 2, False, [0, 4], id="a large job runs alone"),
        pytest.param([(SLICE_BYTES, 60), (SLICE_BYTES, 0)], False, [0, 1000], id="a hung job blocks for a second"),
    ],
)
def test_background_work_runs_in_slices(machine, jobs, with_producers, starts):
    assert timeline(machine, jobs, with_producers=with_producers) == pytest.approx(starts, abs=1)


def test_bulk_produce_does_not_starve_background_io():
    policy = SlicePolicy()
    policy.record_produced(40 * SLICE_BYTES, now=0.3)
    assert policy.end_slice(0.3, now=0.3) == (0.05, 10 * SLICE_BYTES)


@pytest.mark.parametrize("cancelled", [0, 1], ids=["running", "waiting"])
def test_cancelled_work_frees_its_slice(machine, cancelled):
    async def story():
        loop = asyncio.get_running_loop()
        volume, began = Volume(loop.time), loop.time()

        async def job():
            async with volume.background(SLICE_BYTES):
                await asyncio.sleep(0.1)

        jobs = [asyncio.create_task(job()) for _ in range(3)]
        await asyncio.sleep(0.001)
        jobs[cancelled].cancel()
        await jobs[2]
        return loop.time() - began

    assert machine.run(story()) == pytest.approx(0.2, abs=0.01)


@pytest.mark.parametrize(
    ("first_sync", "sync", "busy_loop", "pressure"),
    [
        pytest.param(0.001, 0.002, 0, 0, id="healthy"),
        pytest.param(0.001, 0.1, 0, 1, id="saturated"),
        pytest.param(0.015, 0.02, 0, 0, id="slow without a queue"),
        pytest.param(0.001, 0.001, 0.1, 0, id="the event loop is busy"),
    ],
)
def test_pressure_counts_only_queues_of_the_volume(machine, first_sync, sync, busy_loop, pressure):
    async def story():
        loop = asyncio.get_running_loop()
        volume, end = Volume(loop.time), loop.time() + 20
        seconds = first_sync
        while loop.time() < end:
            done = loop.create_future()
            loop.call_later(seconds, done.set_result, None)
            volume.record_sync(done, 1000)
            loop.charge(busy_loop)
            await done
            seconds = sync
        measured = volume.pressure(loop_busy=0)
        await asyncio.sleep(60)
        assert volume.pressure(loop_busy=0) < 0.01
        return measured

    assert machine.run(story()) == pytest.approx(pressure, abs=0.05)


def test_cpu_bound_wal_rotation_does_not_count_as_volume_pressure():
    volume = Volume(lambda: 60.0)
    volume.record_rotation_wait(started_at=0)
    assert volume.pressure(loop_busy=0.2) == pytest.approx(0.8)
    assert volume.pressure(loop_busy=0.9) == pytest.approx(0.1)
