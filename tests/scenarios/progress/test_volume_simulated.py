"""Urgent and ordinary background I/O both progress, whatever the other kind and the producers do."""

import asyncio
from types import SimpleNamespace

import pytest

from sprawl.storage.files.volume import SLICE_BYTES, Volume
from tests.scenarios.progress.traffic import check_progress

CLIENTS = 10
IO_SECONDS = 0.004


def disk_operation(seconds):
    return asyncio.create_task(asyncio.sleep(seconds))


@pytest.mark.parametrize("has_producers", [False, True])
def test_background_io_of_any_size_and_urgency_gets_a_slice(has_producers):
    async def story(traffic):
        rng = traffic.rng
        has_urgent_work = traffic.world.seed % 3 > 0  # which ends every pause early
        volume = Volume(asyncio.get_running_loop().time)

        async def request(client):
            if has_producers:
                volume.record_sync(disk_operation(IO_SECONDS), rng.randrange(SLICE_BYTES))
            if has_urgent_work and rng.random() < 0.1:
                volume.sync_in_background(SLICE_BYTES, lambda: disk_operation(IO_SECONDS))

            size = 20 * SLICE_BYTES if client < 3 else rng.randrange(SLICE_BYTES)
            arrival = traffic.now
            async with volume.background(size, is_urgent=has_urgent_work and client % 4 < 2):
                traffic.record_wait(arrival)
                await traffic.work(IO_SECONDS)

        # Each request ahead costs its own slice, a slice of the other queue, and their pauses.
        bound = 4 * CLIENTS * IO_SECONDS
        await traffic.run(request, clients=CLIENTS, seconds=0.6, gap=IO_SECONDS, bound=bound)
        await asyncio.sleep(bound)
        assert volume.is_idle

    check_progress(story, seeds=4, reaches=["wait", "error", "cancellation"])


def test_work_that_is_no_longer_needed_delays_no_other_work():
    async def story(traffic):
        volume = Volume(asyncio.get_running_loop().time)

        async def request(client):
            is_urgent = client > 0
            if not is_urgent:
                file = SimpleNamespace(append_may_block=lambda: True, load_end=lambda: disk_operation(IO_SECONDS))
                for _ in range(traffic.rng.randrange(500)):
                    volume.prepare_append(file)
                file.append_may_block = lambda: False  # written or closed before its turn

            arrival = traffic.now
            async with volume.background(SLICE_BYTES, is_urgent=is_urgent):
                traffic.record_wait(arrival)
                await traffic.work(IO_SECONDS)

        await traffic.run(request, clients=CLIENTS, seconds=0.2, gap=IO_SECONDS, bound=2 * CLIENTS * IO_SECONDS)
        await asyncio.sleep(2 * IO_SECONDS)
        assert volume.is_idle

    check_progress(story, seeds=4, reaches=["wait", "error", "cancellation"])
