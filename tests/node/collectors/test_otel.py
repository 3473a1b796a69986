"""Metrics by OpenTelemetry's protocol, to a receiver that counts what it gets."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality, Metric

from sprawl.base.reporting.http import HttpRequest
from sprawl.base.reporting.metrics import Registry
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.node.collectors.otel import OtelExport, attributes, interval, protocol, wanted
from tests.node.collectors.otel_receiver import Receiver


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        ({}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318"}, True),
        ({"OTEL_EXPORTER_OTLP_METRICS_ENDPOINT": "http://collector:4318/v1/metrics"}, True),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318", "OTEL_SDK_DISABLED": "true"}, False),
        ({"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318", "OTEL_METRICS_EXPORTER": "none"}, False),
    ],
)
def test_the_variables_say_whether_anything_is_exported(environment: dict[str, str], expected: bool) -> None:
    assert wanted(environment) is expected


def test_the_interval_is_in_milliseconds_and_has_a_floor() -> None:
    assert interval({}) == 60
    assert interval({"OTEL_METRIC_EXPORT_INTERVAL": "5000"}) == 5
    assert interval({"OTEL_METRIC_EXPORT_INTERVAL": "1"}) == 1
    assert interval({"OTEL_METRIC_EXPORT_INTERVAL": "often"}) == 60


def test_labels_come_back_as_they_were() -> None:
    registry = Registry()
    registry.counters("x_total", "X.", "topic", "how").of('odd "name"\\\n,a="b"', "in").add()
    [(_, _, labels, _)] = registry.samples()
    assert attributes(labels) == {"topic": 'odd "name"\\\n,a="b"', "how": "in"}


@asynccontextmanager
async def exporting(
    registry: Registry, receiver: Receiver, monkeypatch: pytest.MonkeyPatch, **variables: str
) -> AsyncIterator[OtelExport]:
    runtime = RealRuntime()
    server = StatusServer(runtime, {}, receiver)
    port = await server.start("127.0.0.1", 0)
    environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{port}", "OTEL_EXPORTER_OTLP_COMPRESSION": "none"}
    environment |= variables
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    try:
        async with asyncio.timeout(60):
            yield OtelExport(registry, runtime, 7, environment)
    finally:
        await server.stop()


def metrics_in(request: HttpRequest) -> dict[str, Metric]:
    [about] = ExportMetricsServiceRequest.FromString(request.body).resource_metrics
    return {each.name: each for each in about.scope_metrics[0].metrics}


async def test_all_metrics_are_exported(monkeypatch: pytest.MonkeyPatch) -> None:
    registry, receiver = Registry(), Receiver()
    registry.counters("x_total", "X.", "topic").of("orders").add(3)
    registry.gauge("y", "Y.", lambda: 1.5)
    registry.gauge("yes", "A condition.", lambda: 2 > 1)
    async with exporting(registry, receiver, monkeypatch) as export:
        await export.export()
    assert receiver.got[0].path == "/v1/metrics"
    told = ExportMetricsServiceRequest.FromString(receiver.got[0].body).resource_metrics[0]
    about = {each.key: each.value.string_value for each in told.resource.attributes}
    assert (about["service.name"], about["service.instance.id"]) == ("sprawl", "7")
    metrics = metrics_in(receiver.got[0])
    assert metrics["yes"].gauge.data_points[0].as_int == 1
    assert metrics["x_total"].sum.is_monotonic
    assert metrics["x_total"].sum.data_points[0].as_double == 3 or metrics["x_total"].sum.data_points[0].as_int == 3
    assert metrics["y"].gauge.data_points[0].as_double == 1.5


async def test_histograms_stay_histograms(monkeypatch: pytest.MonkeyPatch) -> None:
    """Prometheus appends `_total` to the name of a sum, and would not find `x_seconds_bucket`."""
    registry, receiver = Registry(), Receiver()
    latencies = registry.histograms("x_seconds", "X.", "api", bounds=(0.5, 1))
    variables = {"OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE": "delta"}
    async with exporting(registry, receiver, monkeypatch, **variables) as export:
        for seconds in (0.1, 0.2, 0.7, 5):
            latencies.of("Fetch").observe(seconds)
        await export.export()
        latencies.of("Fetch").observe(0.75)
        await export.export()
    first, second = (metrics_in(each)["x_seconds"].histogram.data_points[0] for each in receiver.got)
    assert {each.key: each.value.string_value for each in first.attributes} == {"api": "Fetch"}
    assert (list(first.explicit_bounds), list(first.bucket_counts), first.count, first.sum) == (
        [0.5, 1],
        [2, 1, 1],
        4,
        6,
    )
    assert (list(second.bucket_counts), second.count, second.sum) == ([0, 1, 0], 1, 0.75)


async def test_differences_are_exported_if_a_variable_asks_for_them(monkeypatch: pytest.MonkeyPatch) -> None:
    registry, receiver = Registry(), Receiver()
    counter = registry.counter("x_total", "X.")
    variables = {"OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE": "delta"}
    async with exporting(registry, receiver, monkeypatch, **variables) as export:
        counter.add(3)
        await export.export()
        counter.add(4)
        receiver.status = 400
        with pytest.raises(ConnectionError, match="rejected the metrics"):
            await export.export()
        counter.add(5)
        receiver.status = 200
        await export.export()
    sums = [metrics_in(each)["x_total"].sum for each in receiver.got]
    assert [each.aggregation_temporality for each in sums] == [AggregationTemporality.AGGREGATION_TEMPORALITY_DELTA] * 3
    assert [each.data_points[0].as_int for each in sums] == [3, 4, 9], "what the collector refused comes again"


def test_the_protocol_is_supported_or_refused() -> None:
    assert protocol({}) == "http"
    assert protocol({"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}) == "grpc"
    assert (
        protocol({"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc", "OTEL_EXPORTER_OTLP_METRICS_PROTOCOL": "http/protobuf"})
        == "http"
    )
    with pytest.raises(ValueError, match="http/json is not supported: use one of http/protobuf, grpc"):
        protocol({"OTEL_EXPORTER_OTLP_PROTOCOL": "http/json"})


async def test_a_collector_that_hangs_does_not_delay_a_stop(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, given_up = asyncio.Event(), asyncio.Event()
    writers: list[asyncio.StreamWriter] = []

    async def never_answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        await reader.readuntil(b"\r\n\r\n")
        asked.set()
        while await reader.read(65_536):
            pass
        given_up.set()

    server = await asyncio.start_server(never_answer, "127.0.0.1", 0)
    environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"}
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", environment["OTEL_EXPORTER_OTLP_ENDPOINT"])
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "3")
    runtime = RealRuntime()
    export = OtelExport(Registry(), runtime, 7, environment)
    exporting = asyncio.create_task(export.export())
    await asked.wait()
    exporting.cancel()
    await asyncio.gather(exporting, return_exceptions=True)
    await asyncio.to_thread(runtime.close)
    assert not given_up.is_set(), "closing has waited for the collector"
    export._exporter.shutdown()
    writers[0].close()
    await writers[0].wait_closed()
    server.close()
