"""Forwards the metrics that clients push (KIP-714) to the broker's OpenTelemetry endpoint.

Each client is a resource, with its own attributes and the broker's. Names, attributes and temporality are unchanged.
Metrics are buffered for about a second and sent from a separate thread, and the SDK retries until its timeout.
`sprawl_client_metrics_left_out_total` counts dropped points.
"""

from __future__ import annotations

import asyncio
import importlib
import logging
from asyncio.tasks import sleep
from collections.abc import Iterable, Mapping
from typing import Any, Final

from sprawl.base.reporting.metrics import Counter, Family
from sprawl.base.runtime.real.threads import in_detached_thread
from sprawl.broker.client_metrics.otlp import MetricKind, PushedMetric
from sprawl.broker.client_metrics.service import ClientPush
from sprawl.node.collectors.otel import new_exporter

log: Final = logging.getLogger(__name__)

MAX_WAITING: Final = 50_000
"""Points in memory, of about 500 bytes each."""
_GATHERING_SECONDS: Final = 1.0
_SERVICE: Final = "kafka-client"


class ClientMetricsExport:
    def __init__(self, left_out: Family[Counter], environment: Mapping[str, str]) -> None:
        """Creates the OTLP exporter.

        Raises `ImportError` if the SDK or the protocol's exporter is not installed, and `ValueError`.
        """
        self._left_out = left_out
        self._data = importlib.import_module("opentelemetry.sdk.metrics.export")
        self._resources = importlib.import_module("opentelemetry.sdk.resources")
        self._scopes = importlib.import_module("opentelemetry.sdk.util.instrumentation")
        self._exporter = new_exporter(environment)
        self._waiting: list[ClientPush] = []
        self._points = 0
        self._arrived = asyncio.Event()

    def receive(self, push: ClientPush) -> None:
        points = sum(len(metric.points) for metric in push.metrics.metrics)
        if self._points + points > MAX_WAITING:
            self._left_out.of("export queue full").add(points)
            return
        self._waiting.append(push)
        self._points += points
        self._arrived.set()

    async def run(self) -> None:
        """Forwards metrics until the node stops."""
        while True:
            await self._arrived.wait()
            await sleep(_GATHERING_SECONDS)
            await self.export()

    async def export(self) -> None:
        """Forwards all waiting metrics."""
        self._arrived.clear()
        pushes, points = self._waiting, self._points
        self._waiting, self._points = [], 0
        try:
            result = await in_detached_thread(lambda: self._exporter.export(self.data(pushes)))
        except Exception as problem:  # noqa: BLE001 - a failing exporter must not stop the node
            result = problem
        if result is not self._data.MetricExportResult.SUCCESS:
            self._left_out.of("export failed").add(points)
            log.warning("OpenTelemetry: dropped %d client metric data points: %s", points, result)

    def data(self, pushes: Iterable[ClientPush]) -> Any:
        """Converts pushes for the exporter."""
        return self._data.MetricsData([each for push in pushes for each in self._resource_metrics(push)])

    def _resource_metrics(self, push: ClientPush) -> list[Any]:
        """Groups metrics by resource, merging the identical descriptions that clients may send for each metric."""
        by_resource: dict[frozenset[tuple[str, object]], list[PushedMetric]] = {}
        for metric in push.metrics.metrics:
            by_resource.setdefault(frozenset(metric.resource.items()), []).append(metric)
        client = push.client
        scope = self._scopes.InstrumentationScope(client["client_software_name"], client["client_software_version"])
        known = {**client, "service.name": _SERVICE, "service.instance.id": client["client_instance_id"]}
        found = []
        for resource, metrics in by_resource.items():
            scoped = self._data.ScopeMetrics(
                scope=scope, metrics=[self._metric(metric) for metric in metrics], schema_url=""
            )
            about = self._resources.Resource({**dict(resource), **known})
            found.append(self._data.ResourceMetrics(resource=about, scope_metrics=[scoped], schema_url=""))
        return found

    def _metric(self, metric: PushedMetric) -> Any:
        kit = self._data
        points = [
            kit.NumberDataPoint(
                attributes=dict(point.attributes),
                start_time_unix_nano=point.began_ns,
                time_unix_nano=point.time_ns,
                value=point.value,
            )
            for point in metric.points
        ]
        if metric.kind is MetricKind.GAUGE:
            data = kit.Gauge(data_points=points)
        else:
            delta = metric.kind is MetricKind.DELTA
            temporality = kit.AggregationTemporality.DELTA if delta else kit.AggregationTemporality.CUMULATIVE
            data = kit.Sum(data_points=points, aggregation_temporality=temporality, is_monotonic=metric.monotonic)
        return kit.Metric(name=metric.name, description=metric.description, unit=metric.unit, data=data)
