"""Metrics that clients push, on their way to OpenTelemetry."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.metrics.v1.metrics_pb2 import AggregationTemporality

from sprawl.base.reporting.metrics import Registry
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.node.collectors import client_metrics_export
from sprawl.node.collectors.client_metrics import count_left_out
from sprawl.node.collectors.client_metrics_export import ClientMetricsExport
from tests.broker.client_metrics.payloads import LAG, RECORDS, gauge, total
from tests.node.collectors.otel_receiver import Receiver
from tests.node.collectors.pushed_metrics import pushed


async def test_pushed_metrics_are_forwarded_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    runtime, receiver = RealRuntime(), Receiver()
    server = StatusServer(runtime, {}, receiver)
    port = await server.start("127.0.0.1", 0)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{port}")
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_COMPRESSION", "none")
    try:
        export = ClientMetricsExport(count_left_out(Registry()), {})
        export.receive(pushed(total(RECORDS, 5, topic="orders"), gauge(LAG, 1.5), group_id="billing"))
        async with asyncio.timeout(60):
            await export.export()
    finally:
        await server.stop()
    (resource,) = ExportMetricsServiceRequest.FromString(receiver.got[0].body).resource_metrics
    about = {each.key: each.value.string_value for each in resource.resource.attributes}
    assert (about["client_id"], about["group_id"], about["service.name"]) == ("app", "billing", "kafka-client")
    records, lag = resource.scope_metrics[0].metrics
    assert (records.name, lag.name, lag.gauge.data_points[0].as_double) == (RECORDS, LAG, 1.5)
    assert records.sum.aggregation_temporality == AggregationTemporality.Value("AGGREGATION_TEMPORALITY_DELTA")
    (point,) = records.sum.data_points
    assert (point.as_int, point.attributes[0].value.string_value) == (5, "orders")


async def test_pushed_metrics_are_forwarded_over_grpc(monkeypatch: pytest.MonkeyPatch) -> None:
    grpc = pytest.importorskip("grpc")
    got: list[bytes] = []
    path = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export"

    class Service(grpc.GenericRpcHandler):  # type: ignore[misc, name-defined]
        def service(self, call: Any) -> Any:
            assert call.method == path
            return grpc.unary_unary_rpc_method_handler(lambda request, _: got.append(request) or b"")

    server = grpc.server(ThreadPoolExecutor(1), handlers=[Service()])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    environment = {"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc", "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{port}"}
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", environment["OTEL_EXPORTER_OTLP_ENDPOINT"])
    export = ClientMetricsExport(count_left_out(Registry()), environment)
    export.receive(pushed(gauge(LAG, 1.5)))
    async with asyncio.timeout(60):
        await export.export()
    server.stop(None)
    (resource,) = ExportMetricsServiceRequest.FromString(got[0]).resource_metrics
    assert resource.scope_metrics[0].metrics[0].name == LAG


async def test_metrics_beyond_the_queue_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_metrics_export, "MAX_WAITING", 1)
    registry = Registry()
    export = ClientMetricsExport(count_left_out(registry), {})
    for _ in range(3):
        export.receive(pushed(gauge(LAG, 1)))
    assert 'left_out_total{reason="export queue full"} 2' in registry.render()
