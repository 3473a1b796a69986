"""Reports this broker's load and, on the active controller, collects the load of all brokers.

Every broker writes one report per minute to `__sprawl_load`, which retains them for a week. Only the active controller
provides an `Outlook`. A single broker does not create the topic; it stores its reports in files (`load/diary.py`) until
other brokers join. The forecaster starts once there is sustained traffic.

Reports and outlooks are computed in threads, because with 10,000 partitions they take up to 200 ms.

A failure here loses measurements, but never stops the broker.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from sprawl.base.client.topic_client import EARLIEST
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.cooperative import finish_cooperatively
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.wire.client import ClientError
from sprawl.broker.internal_topics.common_topic import CommonTopic, TopicDependencies
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import LOAD_TOPIC
from sprawl.intelligence.lasting_traffic import SustainedTraffic
from sprawl.intelligence.load.diary import LocalReports, hourly_groups
from sprawl.intelligence.load.meter import SPAN_SECONDS, Lags
from sprawl.intelligence.load.report import MINUTE_MS, LoadReport, LoadReporter
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.projection import Outlook
    from sprawl.intelligence.forecast.messages import TrafficForecast
    from sprawl.intelligence.forecast_service import ForecastService
    from sprawl.intelligence.load.picture import ClusterLoad, UsageHistory

log = logging.getLogger(__name__)

_DAY_MS: Final = 86_400_000
_CONFIGS: Final = {
    "cleanup.policy": "delete",
    "retention.ms": str(7 * _DAY_MS),
    "segment.ms": str(_DAY_MS),
    "segment.bytes": str(64 << 20),
}
_LAGS_TIMEOUT: Final = 5.0
_MAX_PENDING_REPORTS: Final = 10
_REQUEST_TIMEOUT: Final = 10.0
_PAUSE: Final = 1.0


class LoadMonitor:
    def __init__(
        self,
        runtime: Runtime,
        dependencies: TopicDependencies,
        partitions: Callable[[], Iterable[Partition]],
        directory: str,
        memory_bytes: int,
        cpu_seconds: Callable[[], float | None],
        lags: Callable[[], Awaitable[Lags]],
    ) -> None:
        """Creates the monitor. `directory` stores the forecaster's model, and `memory_bytes` limits its memory.

        `cpu_seconds` is `UsedCapacity.seconds`. `lags` returns the lags of the groups that this node coordinates.
        """
        self._runtime = runtime
        self._clock = runtime.clock
        self._directory = directory
        self._memory_bytes = memory_bytes
        self._quorum = dependencies.quorum
        self._partitions = partitions
        self._topic = CommonTopic(LOAD_TOPIC, dependencies, _CONFIGS, Codec.ZSTD)
        self._cpu_seconds = cpu_seconds
        self._group_lags = lags
        self._reporter = LoadReporter(dependencies.quorum.node_id)
        self._pending_reports: deque[bytes] = deque(maxlen=_MAX_PENDING_REPORTS)
        """Reports that are not written yet."""
        self._local_reports = LocalReports(runtime, directory)
        self._cluster_load: ClusterLoad | None = None
        """Set on the active controller only."""
        self._offset: int | None = None
        """Offset of the next read."""
        self._since_ms = 0
        """Time from which reports are read."""
        self._outlook: Outlook | None = None
        self._outlook_forecast: TrafficForecast | None = None
        self._has_new_reports = False
        """True if reports have arrived since `_outlook` was computed."""
        self._computing = asyncio.Lock()
        """Held while a thread uses `_cluster_load`, and while it is dropped."""
        self.traffic = SustainedTraffic()
        self.forecasting: ForecastService | None = None

    def outlook(self) -> Outlook | None:
        """Returns the current and predicted load of all partitions. It reflects new data within about a second.

        Returns None if this broker is not the controller, or has only just been elected.
        """
        return self._outlook

    async def refresh_outlook(self) -> None:
        """Recomputes the result of `outlook` if it is a minute old, or if there is a new report or forecast."""
        async with self._computing:
            forecast = self.latest()
            has_expired = self._outlook is not None and self._clock.wall_ms() - self._outlook.at_ms >= MINUTE_MS
            if has_expired or self._has_new_reports or forecast is not self._outlook_forecast:
                self._outlook = await self._compute_outlook((), forecast)
                self._outlook_forecast = forecast
                self._has_new_reports = False

    async def outlook_with(self, recent: Sequence[LoadReport]) -> Outlook | None:
        """Computes the current and predicted load of all partitions, without caching it.

        The `recent` reports cover the last few seconds, and replace their brokers' latest per-minute reports.
        """
        async with self._computing:
            return await self._compute_outlook(recent, self.latest())

    async def _compute_outlook(self, recent: Sequence[LoadReport], forecast: TrafficForecast | None) -> Outlook | None:
        cluster_load, now_ms, image = self._cluster_load, self._clock.wall_ms(), self._quorum.image
        if cluster_load is None:
            return None

        def compute() -> Outlook | None:
            outlook = cluster_load.outlook(now_ms, image, recent)
            if outlook is None or forecast is None:
                return outlook
            from sprawl.intelligence.load.present import with_forecast

            return with_forecast(outlook, forecast)

        return await self._runtime.in_thread(compute)

    async def recent_report(self) -> bytes | None:
        return await self._runtime.in_thread(self._reporter.recent)

    def past(self) -> UsageHistory:
        """Returns the usage of all nodes since this time yesterday; empty on nodes other than the controller."""
        return {} if self._cluster_load is None else self._cluster_load.usage.past(self._clock.wall_ms())

    def errors(self) -> Mapping[str, float]:
        """Returns the recent errors of forecasts (`TrafficForecast.errors`); empty if unknown."""
        return {} if (latest := self.latest()) is None else latest.errors

    def latest(self) -> TrafficForecast | None:
        return None if self.forecasting is None else self.forecasting.latest()

    async def run(self) -> None:
        """Runs until the node stops."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(_forever(self._report_load), name="telling loads")
                tasks.create_task(_forever(self._collect_reports), name="gathering loads")
                tasks.create_task(_forever(self._keep_outlook_current), name="refreshing the outlook")
                tasks.create_task(_forever(self._forecast), name="foreseeing loads")
        finally:
            self._local_reports.close()

    # -- every node -----------------------------------------------------------------------------------------

    async def _report_load(self) -> None:
        """Takes one traffic sample, and writes a load report if a minute has ended.

        Samples are aligned to multiples of ten seconds, so that all brokers report the same minutes.
        """
        await sleep(max(0.0, self._seconds_until_sample() - _LAGS_TIMEOUT))
        lags = await self._lags()
        await sleep(self._seconds_until_sample())
        watched = (partition for partition in self._partitions() if partition.topic != LOAD_TOPIC)
        now, now_ms, cpu_seconds = self._clock.monotonic(), self._clock.wall_ms(), self._cpu_seconds()
        minute = await finish_cooperatively(self._reporter.sampling(now, now_ms, watched, cpu_seconds, lags))
        if minute is not None and (report := await self._runtime.in_thread(partial(self._reporter.close, minute))):
            self._pending_reports.append(report)
        if not self._pending_reports:
            return
        if not self._topic.exists:
            if len(self._quorum.image.brokers) == 1:
                await self._store_locally()
                return
            if self._reporter.idle:
                return  # an idle cluster needs no topic
            await self._topic.make()
            await self._quorum.until(lambda image: LOAD_TOPIC in image.topics)
        if self._local_reports.exists:
            await self._publish_local_reports()
        reports = list(self._pending_reports)
        await self._topic.write([(str(self._quorum.node_id), report) for report in reports])
        for _ in reports:
            self._pending_reports.popleft()

    async def _lags(self) -> Lags:
        """Returns the groups' lags, or none if they do not arrive in time, so that traffic is still reported."""
        try:
            async with asyncio.timeout(_LAGS_TIMEOUT):
                return await self._group_lags()
        except (ApiError, ClientError, TimeoutError) as problem:
            log.debug("consumer lags unknown for now: %s", problem)
            return {}

    def _seconds_until_sample(self) -> float:
        return SPAN_SECONDS - self._clock.wall_ms() / 1000 % SPAN_SECONDS

    async def _store_locally(self) -> None:
        now_ms = self._clock.wall_ms()
        while self._pending_reports:
            try:
                batch = self._local_reports.add(self._pending_reports[0], now_ms)
            except OSError as problem:
                log.warning("load report not stored, retrying: %s", problem)
                return
            self._pending_reports.popleft()
            if self._cluster_load is not None:
                await self._add_reports(batch)
            if self.forecasting is not None:
                self.forecasting.local_batches.append(batch)

    async def _publish_local_reports(self) -> None:
        """Writes the stored reports of a formerly single node to the topic.

        After an interruption it starts from the beginning, which is safe because readers use each minute only once.
        Raises `ApiError`, `ClientError`.
        """
        key = str(self._quorum.node_id)
        async for data in self._local_reports.read(0):
            for at_ms, reports in hourly_groups(data):
                await self._topic.write([(key, report) for report in reports], at_ms)
        self._local_reports.remove()

    # -- the active controller --------------------------------------------------------------------------------

    async def _collect_reports(self) -> None:
        """Reads the next reports. Raises `ApiError`, `ClientError`."""
        if not self._quorum.leading:
            async with self._computing:
                self._cluster_load = self._outlook = self._offset = None
            await self._quorum.until_leading()
            return
        if self._cluster_load is None:
            from sprawl.intelligence.load.picture import HISTORY_MS, ClusterLoad

            self._cluster_load = ClusterLoad()
            self._since_ms = self._clock.wall_ms() - HISTORY_MS
            async for data in self._local_reports.read(self._since_ms):
                await self._add_reports(data)
        if self._cluster_load is None or not self._topic.exists:
            await sleep(_PAUSE)
            return
        try:
            if self._offset is None:
                offset = await self._topic.offset(self._since_ms)
                self._offset = offset if offset >= 0 else await self._topic.offset(EARLIEST)
            data = await self._topic.read(self._offset, _REQUEST_TIMEOUT)
        except ApiError as problem:
            if problem.code is ErrorCode.OFFSET_OUT_OF_RANGE:
                self._offset = None  # the offset has expired
            raise
        if data and self._quorum.leading:
            self._offset = await self._add_reports(data)

    async def _keep_outlook_current(self) -> None:
        await self._quorum.until_leading()
        await sleep(_PAUSE)
        await self.refresh_outlook()

    async def _forecast(self) -> None:
        await self._quorum.until_leading()
        await sleep(_PAUSE)
        if self._can_forecast():
            await import_in_thread(self._runtime.in_thread, "sprawl.intelligence.forecast_service")
            from sprawl.intelligence.forecast_service import ForecastService  # with NumPy, which takes 250 ms

            self.forecasting = ForecastService(self._runtime, self._topic, self._directory, self._memory_bytes)
            try:
                await self.forecasting.run(self._can_forecast)
            finally:
                self.forecasting = None

    def _can_forecast(self) -> bool:
        return self._quorum.leading and self.traffic.is_sustained

    async def _add_reports(self, data: bytes | bytearray) -> int:
        """Adds the load reports in these record batches, and returns the next offset to read."""
        cluster_load = self._cluster_load
        assert cluster_load is not None, "only the controller collects reports"
        now_ms, image = self._clock.wall_ms(), self._quorum.image

        def take() -> int:
            self.traffic.take(data, now_ms, image)
            return cluster_load.take(data, now_ms)

        async with self._computing:
            self._has_new_reports = True
            return await self._runtime.in_thread(take)


async def _forever(work: Callable[[], Awaitable[None]]) -> None:
    while True:
        try:
            await work()
        except (ApiError, ClientError) as problem:
            log.debug("loads: %s", problem)
            await sleep(_PAUSE)
        except Exception:
            log.exception("load reports failed, retrying in %.0f s; this is a bug", _REQUEST_TIMEOUT)
            await sleep(_REQUEST_TIMEOUT)
