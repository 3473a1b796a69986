"""Simulated hosts with limited disk throughput and with CPU time."""

from __future__ import annotations

import asyncio

import pytest

from tools.simulated_runtime import Simulation


def test_concurrent_fsyncs_share_the_throughput_and_transfer_each_byte_once() -> None:
    async def write_two_files() -> None:
        first, second = (world.driver.runtime.files.open(path, create=True) for path in ("/first", "/second"))
        first.append([bytes(1000)])
        second.append([bytes(2000)])
        await asyncio.gather(first.sync(), first.sync(), second.sync())

    with Simulation(seed=1) as world:
        world.driver.disk.bytes_per_second = 1000
        world.run(write_two_files())
        assert world.now == pytest.approx(3.0, abs=0.01)


def test_cpu_time_advances_the_clock_and_delays_the_end_of_the_iteration() -> None:
    iteration_ends: list[float] = []

    async def compute_twice() -> float:
        host = world.driver
        began = host.clock.monotonic()
        host.loop.at_iteration_end(lambda: iteration_ends.append(world.now))
        host.compute(1.0)
        host.compute(2.0)
        return host.clock.monotonic() - began

    with Simulation(seed=1) as world:
        assert world.run(compute_twice()) == pytest.approx(3.0)
        assert iteration_ends == [pytest.approx(3.0, abs=0.01)]
