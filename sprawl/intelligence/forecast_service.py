"""Runs the forecaster process on the active controller: feeds it, requests forecasts, and stores its model.

It reads a single broker's load files and the load topic from the beginning, and provides a new `TrafficForecast` every
five minutes. The forecaster retrains every six hours, once it has 12 hours of history. If the process exits, it is
restarted with backoff, and the last forecast stays valid for 15 minutes.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Callable
from typing import Final

from sprawl.base.client.topic_client import EARLIEST
from sprawl.base.runtime import Runtime, Worker
from sprawl.base.runtime.checksums import checksummed, read_if_readable, verified
from sprawl.base.runtime.pauses import Backoff
from sprawl.base.wire.client import ClientError
from sprawl.broker.internal_topics.common_topic import CommonTopic
from sprawl.intelligence.forecast import messages
from sprawl.intelligence.forecast.grid import Grid
from sprawl.intelligence.forecast.messages import Begin, Learn, Predict, Take, TrafficForecast
from sprawl.intelligence.load.diary import LocalReports
from sprawl_protocol.batches import headers
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

FUNCTION: Final = "sprawl.intelligence.forecast.forecaster:Forecaster"
TREES_FILE: Final = "forecast.trees"
_FORECAST_TTL_MS: Final = 900_000
"""Time for which a forecast is valid."""
_STEP_MS: Final = Grid().step_seconds * 1000
_REPORTS_LATE_MS: Final = 20_000
"""Time to wait for the last reports after the end of a step."""
_TRAINING_INTERVAL_MS: Final = 6 * 3_600_000
_TRAINING_RETRY_MS: Final = 3_600_000
_PARTITION_BYTES: Final = 260_000
"""Peak memory of the forecaster per partition; 70 KB of it are for batches."""
_BASE_BYTES: Final = 400_000_000
"""Memory of the forecaster itself while it learns."""
_REQUEST_TIMEOUT: Final = 5.0
_WORKER_TIMEOUT: Final = 3600.0
"""Response timeout. Processing a week of thousands of partitions takes minutes, and longer on a busy machine."""
_POLL_SECONDS: Final = 1.0
_HAND_OVER_MS: Final = 5000
"""After a formerly single broker publishes its old reports, forecasting resumes once none has arrived for this long."""
_MAX_LOCAL_BATCHES: Final = 60


class ForecastService:
    def __init__(self, runtime: Runtime, topic: CommonTopic, directory: str, memory_bytes: int) -> None:
        self._runtime = runtime
        self._topic = topic
        self._local_reports = LocalReports(runtime, directory)
        self.local_batches: deque[bytes] = deque(maxlen=_MAX_LOCAL_BATCHES)
        """New reports of a single node, which has no load topic."""
        self._trees_file = f"{directory}/{TREES_FILE}"
        self._memory_bytes = memory_bytes
        self.backoff = Backoff(first=5.0, longest=1800.0, healthy=3600.0)
        self._latest: TrafficForecast | None = None
        self.starts = 0
        self._problem = ""
        """The last logged reason why a model could not be loaded or trained."""
        self._failure = ""
        """Reason why the process has ended, until the next one responds."""
        self._logged_source = ""
        self._offset: int | None = None
        self._predict_at = self._learn_at = 0
        """Wall-clock times of the next forecast and the next training, in milliseconds."""

    @property
    def problem(self) -> str | None:
        """Returns what delays forecasts; None if nothing does."""
        return self._failure or self._problem or None

    def latest(self) -> TrafficForecast | None:
        """Returns the latest forecast; None if there is none or it is too old."""
        forecast = self._latest
        fresh = forecast is not None and self._runtime.clock.wall_ms() - forecast.at_ms < _FORECAST_TTL_MS
        return forecast if fresh else None

    async def run(self, should_run: Callable[[], bool]) -> None:
        """Keeps the forecaster running as long as `should_run` returns True."""
        while should_run():
            started_at = self._runtime.clock.monotonic()
            try:
                await self._run_worker(should_run)
            except (OSError, TimeoutError) as problem:
                delay = self.backoff.after(self._runtime.clock.monotonic() - started_at)
                log.warning("forecaster: %s; restarting it in %g s", str(problem) or "no answer", delay)
                self._failure = f"the forecaster has failed, and is restarting: {str(problem) or 'no answer'}"
                await sleep(delay)

    async def _run_worker(self, should_run: Callable[[], bool]) -> None:
        """Runs and feeds the forecaster process while `should_run` returns True. Raises `OSError`, `TimeoutError`."""
        worker = await self._runtime.start_worker(FUNCTION, self._memory_bytes)
        self.starts += 1
        try:
            max_partitions = max(64, (self._memory_bytes - _BASE_BYTES) // _PARTITION_BYTES)
            begin = Begin(max_partitions, await self._read_trees())
            self._log_problem(messages.parse_training_status(await self._ask(worker, begin)))
            self._offset, self._predict_at, self._learn_at = None, 0, 0
            async for data in self._local_reports.read(0):
                await self._send_reports(worker, data)
            while should_run():
                worker.check()
                try:
                    if not await self._feed(worker):
                        await self._forecast_once(worker)
                except (ApiError, ClientError) as problem:
                    log.debug("load topic not readable, retrying: %s", problem)
                    if isinstance(problem, ApiError) and problem.code is ErrorCode.OFFSET_OUT_OF_RANGE:
                        self._offset = None  # the offset has expired
                    await sleep(_POLL_SECONDS)
        finally:
            await worker.stop()

    async def _feed(self, worker: Worker) -> bool:
        """Passes new reports to the forecaster. Returns False if there were none.

        Raises `ApiError`, `ClientError`, `OSError`, `TimeoutError`.
        """
        is_work_due = self._runtime.clock.wall_ms() >= min(self._predict_at, self._learn_at)
        if self.local_batches:
            await self._send_reports(worker, self.local_batches.popleft())
            return True
        if not self._topic.exists:
            await sleep(0.0 if is_work_due else _POLL_SECONDS)
            return bool(self.local_batches)
        if self._offset is None:
            self._offset = await self._topic.offset(EARLIEST)
        data = await self._topic.read(self._offset, 0.0 if is_work_due else _REQUEST_TIMEOUT)
        if data:
            await self._send_reports(worker, data)
            self._offset = [header.next_offset for _, header in headers(data)][-1]
        return bool(data)

    async def _send_reports(self, worker: Worker, batches: bytes) -> None:
        clock = self._runtime.clock
        if await self._ask(worker, Take(clock.wall_ms(), batches)) == messages.OUTDATED:
            self._predict_at = self._learn_at = clock.wall_ms() + _HAND_OVER_MS

    async def _forecast_once(self, worker: Worker) -> None:
        """Requests a forecast or a training stage, if one is due. Raises `OSError`, `TimeoutError`.

        Call it only after the forecaster has received all available reports.
        """
        now = self._runtime.clock.wall_ms()
        if now >= self._predict_at:
            forecast = messages.parse_forecast(await self._ask(worker, Predict(now - _REPORTS_LATE_MS)))
            self._predict_at = (now - _REPORTS_LATE_MS) // _STEP_MS * _STEP_MS + _STEP_MS + _REPORTS_LATE_MS
            self._failure = ""
            if forecast is not None:
                self._latest = forecast
                self._log_source(forecast)
        elif now >= self._learn_at:
            status = messages.parse_training_status(await self._ask(worker, Learn()))
            self._log_problem(status)
            if status.trees:
                text = checksummed(b"\n" + status.trees.encode())  # earlier releases skip the first line
                await self._runtime.in_thread(lambda: self._runtime.files.write_atomic(self._trees_file, text))
                self._predict_at = now
            if not status.more:
                self._learn_at = now + (_TRAINING_INTERVAL_MS if status.trees else _TRAINING_RETRY_MS)

    async def _ask(self, worker: Worker, request: messages.ForecasterRequest) -> bytes:
        async with asyncio.timeout(_WORKER_TIMEOUT):
            return await worker.ask(messages.pack(request))

    async def _read_trees(self) -> str:
        """Returns the stored trees; empty if there are none, or if they are damaged."""
        files = self._runtime.files
        if not files.exists(self._trees_file):
            return ""

        data = await self._runtime.in_thread(lambda: read_if_readable(files, self._trees_file))
        trees = data if data.startswith(b"=== ") else verified(data)  # releases up to 0.8.0 wrote no checksum
        if trees is None:
            log.warning("%s is damaged, so the forecast model is trained again", self._trees_file)
            return ""
        return trees.lstrip().decode(errors="replace")

    def _log_problem(self, status: messages.TrainingStatus) -> None:
        if status.problem and status.problem != self._problem:
            log.warning("%s", status.problem)
        self._problem = status.problem or self._problem

    def _log_source(self, forecast: TrafficForecast) -> None:
        if forecast.by != self._logged_source:
            errors = ", ".join(f"{source} {error:.1%}" for source, error in forecast.errors.items())
            log.info(
                "forecasts now use the '%s' source (recent error of 15-minute forecasts: %s)",
                forecast.by,
                errors or "none",
            )
            self._logged_source = forecast.by
