"""Metrics of the process: processor, memory, lag of the event loop."""

from __future__ import annotations

import asyncio

import pytest

from sprawl import __version__
from sprawl.base.reporting.metrics import Registry
from sprawl.node.collectors import process
from sprawl.node.collectors.process import ProcessMetrics, seconds_since_start


def values(registry: Registry) -> dict[str, float]:
    lines = [line.rsplit(" ", 1) for line in registry.render().splitlines() if not line.startswith("#")]
    return {name: float(value) for name, value in lines}


async def test_cpu_memory_and_files_are_told() -> None:
    registry = Registry()
    ProcessMetrics(registry)
    found = values(registry)
    assert found["process_cpu_seconds_total"] > 0
    assert found["process_resident_memory_bytes"] > 1_000_000
    assert found["process_open_fds"] >= 3
    assert found[f'sprawl_build_info{{version="{__version__}"}}'] == 1


async def test_a_loop_that_is_held_up_is_noted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "LAG_SECONDS", 0.01)
    registry = Registry()
    watching = ProcessMetrics(registry)
    watching.start()
    try:
        async with asyncio.timeout(5):
            while not values(registry)["sprawl_loop_lag_seconds_count"]:
                await asyncio.get_running_loop().run_in_executor(None, lambda: None)
    finally:
        watching.stop()
    assert values(registry)["sprawl_loop_lag_seconds_sum"] >= 0


def test_the_age_of_the_process_counts_its_imports() -> None:
    age = seconds_since_start()
    assert age is not None
    assert 0 < age < 3600


async def test_process_metrics_read_counters_of_operating_system() -> None:
    counts = ProcessMetrics(Registry()).counts()
    assert counts.cpu_seconds is not None
    assert counts.cpu_seconds > 0
    assert counts.net_in is None or counts.net_in >= 0
    assert counts.disk_written is None or counts.disk_written >= 0
    assert counts.loop_lag is None, "nobody has measured it yet"


async def test_process_metrics_without_proc_are_unknown(monkeypatch: pytest.MonkeyPatch) -> None:
    def nothing(name: str) -> str:
        raise FileNotFoundError(name)

    monkeypatch.setattr(process, "_proc", nothing)
    counts = ProcessMetrics(Registry()).counts()
    assert counts.net_in is counts.net_out is counts.disk_written is None


async def test_the_usual_lag_is_unknown_during_the_start(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "LAG_SECONDS", 0.001)
    watching = ProcessMetrics(Registry())

    async def measured() -> None:
        async with asyncio.timeout(5):
            while watching.counts().loop_lag is None:
                await asyncio.sleep(0)

    watching.start()
    try:
        await measured()
        assert watching.loop_use().usual_lag is None
        watching.forget_start()
        assert watching.loop_use().usual_lag is None
        await measured()
        assert watching.loop_use().usual_lag is not None
    finally:
        watching.stop()


async def test_a_timer_of_the_start_does_not_make_the_load_known(monkeypatch: pytest.MonkeyPatch) -> None:
    watching = ProcessMetrics(Registry())
    monkeypatch.setattr(process, "LAG_SECONDS", 0.0)
    watching.start()
    monkeypatch.setattr(process, "LAG_SECONDS", 3600.0)
    watching.forget_start()
    for _ in range(3):
        await asyncio.sleep(0)
    watching.stop()
    assert watching.loop_use().usual_lag is None


async def test_the_worst_lag_is_told_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "LAG_SECONDS", 0.001)
    watching = ProcessMetrics(Registry())
    watching.start()
    try:
        async with asyncio.timeout(5):
            while (lag := watching.counts().loop_lag) is None:
                await asyncio.get_running_loop().run_in_executor(None, lambda: None)
    finally:
        watching.stop()
    assert lag >= 0
    assert watching.counts().loop_lag is None
