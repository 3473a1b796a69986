"""The controller feeds, queries and restarts the forecaster, on simulated time."""

from __future__ import annotations

import asyncio
import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import cast

import pytest

from sprawl.base.runtime import Runtime, Worker
from sprawl.base.runtime.pauses import Backoff
from sprawl.base.runtime.real import RealRuntime, run
from sprawl.base.runtime.real.worker import WorkerProcess
from sprawl.broker.internal_topics.common_topic import CommonTopic
from sprawl.intelligence import forecast_service
from sprawl.intelligence.forecast import messages
from sprawl.intelligence.forecast.forecaster import Forecaster
from sprawl.intelligence.forecast.messages import Begin, Learn, Predict, TrafficForecast
from sprawl.intelligence.forecast_service import TREES_FILE, ForecastService
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import Record, build_batch
from tests.intelligence.forecasting import report
from tools.simulated_runtime import Simulation

MEMORY = 1 << 30
asked: list[messages.ForecasterRequest] = []


class Topic:
    """An hour of one node's reports, then one more each minute."""

    def __init__(self, runtime: Runtime) -> None:
        self._clock = runtime.clock
        self._first = runtime.clock.wall_ms() // 60_000 - 70
        self.begins = 0
        self.exists = True

    async def offset(self, which: int) -> int:
        return self.begins

    async def read(self, offset: int, max_wait: float = 0.0) -> bytes:
        if offset < self.begins:
            raise ApiError(ErrorCode.OFFSET_OUT_OF_RANGE, "that is deleted")
        if self._first + offset >= self._clock.wall_ms() // 60_000:
            await asyncio.sleep(min(max_wait, 0.5))
            return b""
        value = report(1, self._first + offset, {0: 5000.0, 1: 100.0})
        return bytes(build_batch([Record(0, 0, None, value, [])], base_offset=offset))


def recorded() -> Callable[[bytes], bytes]:
    """The forecaster, which dies when it is asked for the second time what will come."""
    forecaster = Forecaster()

    def answer(message: bytes) -> bytes:
        question = messages.parse_request(message)
        asked.append(question)
        if isinstance(question, Predict) and sum(isinstance(each, Predict) for each in asked) == 2:
            raise OSError("the process ended")
        if isinstance(question, Learn):
            return messages.pack(messages.TrainingStatus(more=False, trees="learnt"))
        if isinstance(question, Begin):
            return messages.pack(messages.TrainingStatus(more=False, problem="no library"))
        return forecaster(message)

    return answer


def test_forecaster_process_is_fed_queried_and_restarted(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(forecast_service, "FUNCTION", f"{__name__}:recorded")
    asked.clear()

    async def story() -> None:
        runtime = world.driver.runtime
        runtime.files.make_dirs("/data")
        sampling = ForecastService(runtime, cast(CommonTopic, Topic(runtime)), "/data", MEMORY)
        assert sampling.latest() is None
        running = asyncio.create_task(sampling.run(lambda: runtime.clock.monotonic() < stop))
        stop = runtime.clock.monotonic() + 1200
        while (first := sampling.latest()) is None:
            await asyncio.sleep(1)
        assert (len(first.partitions), first.by) == (2, "baseline")
        assert first.median[:, 0] == pytest.approx(5000, rel=0.01)
        assert 0 <= runtime.clock.wall_ms() - first.at_ms < 330_000
        while sampling.starts < 2:
            assert sampling.latest() is not None, "what was expected holds for a while"
            await asyncio.sleep(1)
        while (later := sampling.latest()) is None or later.at_ms == first.at_ms:
            await asyncio.sleep(1)
        await running
        assert sampling.starts == 2

    with Simulation(3, strict=False) as world:
        world.run(story(), limit=3000)
        assert world.driver.runtime.files.read_bytes(f"/data/{TREES_FILE}").endswith(b"\nlearnt")
    begins = [each for each in asked if isinstance(each, Begin)]
    assert [each.trees for each in begins] == ["", "learnt"]
    assert begins[0].maximum == 2591
    told = [record.getMessage() for record in caplog.records if "no library" in record.getMessage()]
    assert len(told) == 1, "said once"


@pytest.mark.parametrize(
    ("stored", "expected"),
    [(b"=== horizon 0", "=== horizon 0"), (b"12345678\n=== horizon 0", ""), (None, "")],
    ids=["earlier release", "wrong checksum", "unreadable"],
)
def test_corrupt_model_file_is_not_loaded(stored: bytes | None, expected: str) -> None:
    async def story() -> str:
        runtime = world.driver.runtime
        runtime.files.make_dirs("/data")
        runtime.files.write_atomic(f"/data/{TREES_FILE}", stored or b"trees")
        if stored is None:
            world.driver.disk.make_unreadable(f"/data/{TREES_FILE}", 0)
        return await ForecastService(runtime, cast(CommonTopic, Topic(runtime)), "/data", MEMORY)._read_trees()

    with Simulation(3, strict=False) as world:
        assert world.run(story()) == expected


class Noting(RealRuntime):
    """Tells of the processes that it starts; they need not wait for others."""

    def __init__(self) -> None:
        super().__init__()
        self.started: asyncio.Queue[int] = asyncio.Queue()

    async def start_worker(self, function: str, memory_bytes: int) -> Worker:
        worker = await WorkerProcess.start(function, memory_bytes, nice=0)
        self.started.put_nowait(worker.pid)
        return worker


async def foreseen(sampling: ForecastService, after: TrafficForecast | None) -> TrafficForecast:
    while (found := sampling.latest()) is None or found is after:
        await asyncio.sleep(0.05)
    return found


@pytest.mark.long
def test_killed_forecaster_process_restarts_and_predicts_again(tmp_path: Path) -> None:
    async def story() -> None:
        runtime = Noting()
        sampling = ForecastService(runtime, cast(CommonTopic, Topic(runtime)), str(tmp_path), MEMORY)
        sampling.backoff = Backoff(first=0.01)
        running = asyncio.create_task(sampling.run(lambda: True))
        first_pid = await runtime.started.get()
        first = await foreseen(sampling, None)
        assert first.median[:, 0] == pytest.approx(5000, rel=0.01)
        os.kill(first_pid, signal.SIGKILL)
        second_pid = await runtime.started.get()
        second = await foreseen(sampling, first)
        assert second.partitions == first.partitions
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        with pytest.raises(ProcessLookupError):
            os.kill(second_pid, 0)
        runtime.close()

    run(story())
