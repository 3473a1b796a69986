"""Exports metrics over OTLP, configured by the `OTEL_*` environment variables.

Samples are read on the event loop and sent from a separate thread. Shutdown does not wait for that thread, because a
collector may hang. The SDK, from the `otel` extra, is loaded only if a variable enables it. Metrics have the same names
as in Prometheus, even after a collector has forwarded them there.
"""

from __future__ import annotations

import importlib
import logging
import re
from asyncio.tasks import sleep
from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import Any, Final

from sprawl import __version__
from sprawl.base.reporting.metrics import Counter, Histogram, Registry
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.real.threads import in_detached_thread

log = logging.getLogger(__name__)

_ENDPOINTS: Final = ("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT")
_PROTOCOLS: Final = {"http/protobuf": "http", "grpc": "grpc"}
_TEMPORALITY: Final = "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE"
_GROWING: Final = (Counter.KIND, Histogram.KIND)
_INTERVAL_MS: Final = 60_000
_MIN_MS: Final = 1000
_LABEL: Final = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')
_BOUND: Final = re.compile(r',?\ble="([^"]*)"$')
_ESCAPED: Final = {"\\n": "\n", '\\"': '"', "\\\\": "\\"}

Sample = tuple[str, str, str, float]
"""Kind, name, labels in Prometheus' format, and number."""


def wanted(environment: Mapping[str, str]) -> bool:
    if environment.get("OTEL_SDK_DISABLED", "").lower() == "true" or environment.get("OTEL_METRICS_EXPORTER") == "none":
        return False
    return any(environment.get(name) for name in _ENDPOINTS)


def interval(environment: Mapping[str, str]) -> float:
    """Returns the export interval in seconds."""
    given = environment.get("OTEL_METRIC_EXPORT_INTERVAL", "")
    return max(int(given) if given.isdigit() else _INTERVAL_MS, _MIN_MS) / 1000


def protocol(environment: Mapping[str, str]) -> str:
    """Returns `http` or `grpc`. Raises `ValueError` for a protocol that the exporters do not have."""
    name = "OTEL_EXPORTER_OTLP_PROTOCOL"
    given = environment.get("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL") or environment.get(name) or "http/protobuf"
    if given not in _PROTOCOLS:
        raise ValueError(f"{name}={given} is not supported: use one of {', '.join(_PROTOCOLS)}")
    return _PROTOCOLS[given]


def new_exporter(environment: Mapping[str, str]) -> Any:
    """Returns an exporter of the SDK for the chosen protocol. Raises `ImportError`, `ValueError`."""
    chosen = importlib.import_module(f"opentelemetry.exporter.otlp.proto.{protocol(environment)}.metric_exporter")
    return chosen.OTLPMetricExporter()


class OtelExport:
    def __init__(self, registry: Registry, runtime: Runtime, node_id: int, environment: Mapping[str, str]) -> None:
        """Loads the SDK and the protocol's exporter. Raises `ImportError` if one is not installed, and `ValueError`."""
        self._registry = registry
        self._runtime = runtime
        self._seconds = interval(environment)
        self._delta = environment.get(_TEMPORALITY, "").lower() in ("delta", "lowmemory")
        self._exported: dict[tuple[str, str], float] = {}
        """Values of counters at the last successful export; empty unless a variable asks for differences."""
        self._data = importlib.import_module("opentelemetry.sdk.metrics.export")
        resources = importlib.import_module("opentelemetry.sdk.resources")
        scope = importlib.import_module("opentelemetry.sdk.util.instrumentation")
        given = {"service.name": "sprawl", "service.version": __version__, "service.instance.id": str(node_id)}
        described = environment.get("OTEL_RESOURCE_ATTRIBUTES", "")
        if environment.get("OTEL_SERVICE_NAME") or "service.name=" in described:
            del given["service.name"]
        self._resource = resources.Resource.create(given)
        self._scope = scope.InstrumentationScope("sprawl", __version__)
        self._exporter = new_exporter(environment)
        self._began = runtime.clock.wall_ms() * 1_000_000

    async def run(self) -> None:
        """Exports metrics until the node stops."""
        while True:
            await sleep(self._seconds)
            try:
                await self.export()
            except Exception as problem:  # noqa: BLE001 - a failing exporter must not stop the node
                log.warning("OpenTelemetry: metrics not exported, retrying in %.0f s: %s", self._seconds, problem)

    async def export(self) -> None:
        """Sends the metrics. Raises `ConnectionError` if the collector rejects them; the next export includes them."""
        samples, now = list(self._registry.samples()), self._runtime.clock.wall_ms() * 1_000_000
        result = await in_detached_thread(lambda: self._exporter.export(self.data(samples, now)))
        if result is not self._data.MetricExportResult.SUCCESS:
            raise ConnectionError("the collector rejected the metrics; see the opentelemetry entries in this log")
        if self._delta:
            self._exported = {(name, labels): number for kind, name, labels, number in samples if kind in _GROWING}
            self._began = now

    def data(self, samples: Iterable[Sample], now: int) -> Any:
        """Converts samples for the exporter. `now` is in nanoseconds since the epoch."""
        kit = self._data
        points: dict[tuple[str, bool], list[Any]] = {}
        histograms: dict[str, dict[str, _HistogramParts]] = {}
        for kind, name, labels, number in samples:
            grows = kind in _GROWING
            if grows and (before := self._exported.get((name, labels), 0)) <= number:
                number -= before
            if kind == Histogram.KIND:
                name, _, part = name.rpartition("_")
                own = _BOUND.sub("", labels)
                histograms.setdefault(name, {}).setdefault(own, _HistogramParts()).add(part, labels, number)
                continue
            point = kit.NumberDataPoint(
                attributes=attributes(labels),
                start_time_unix_nano=self._began if grows else 0,
                time_unix_nano=now,
                value=int(number) if isinstance(number, bool) else number,
            )
            points.setdefault((name, grows), []).append(point)
        temporality = kit.AggregationTemporality.DELTA if self._delta else kit.AggregationTemporality.CUMULATIVE
        found = [
            (name, kit.Sum(some, temporality, is_monotonic=True) if grows else kit.Gauge(some))
            for (name, grows), some in points.items()
        ]
        for name, by_labels in histograms.items():
            some = [self._histogram_point(labels, parts, now) for labels, parts in by_labels.items()]
            found.append((name, kit.Histogram(some, temporality)))
        metrics = [kit.Metric(name=name, description="", unit="", data=data) for name, data in found]
        scoped = kit.ScopeMetrics(scope=self._scope, metrics=metrics, schema_url="")
        return kit.MetricsData([kit.ResourceMetrics(resource=self._resource, scope_metrics=[scoped], schema_url="")])

    def _histogram_point(self, labels: str, parts: _HistogramParts, now: int) -> Any:
        return self._data.HistogramDataPoint(
            attributes=attributes(labels),
            start_time_unix_nano=self._began,
            time_unix_nano=now,
            count=parts.count,
            sum=parts.total,
            bucket_counts=parts.counts(),
            explicit_bounds=parts.bounds,
            min=None,
            max=None,
        )


class _HistogramParts:
    """Collects the samples of a histogram, whose Prometheus buckets are cumulative."""

    def __init__(self) -> None:
        self.bounds: list[float] = []
        self.count = 0
        self.total: float = 0
        self._below: list[int] = []

    def add(self, part: str, labels: str, number: float) -> None:
        """Adds a sample of a histogram's `bucket`, `sum` or `count` series."""
        if part == "sum":
            self.total = number
        elif part == "count":
            self.count = int(number)
        elif (found := _BOUND.search(labels)) is not None and found[1] != "+Inf":
            self.bounds.append(float(found[1]))
            self._below.append(int(number))

    def counts(self) -> list[int]:
        """Returns the number of observations in each bucket."""
        return [above - below for below, above in pairwise([0, *self._below, self.count])]


def attributes(labels: str) -> dict[str, str]:
    return {
        name: re.sub(r'\\[n"\\]', lambda found: _ESCAPED[found[0]], value) for name, value in _LABEL.findall(labels)
    }
