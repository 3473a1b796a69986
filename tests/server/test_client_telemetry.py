"""Clients' metrics on their way through a whole node without a status page: from the push to a collector."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.reporting.http import HttpPage, HttpRequest
from sprawl.base.reporting.node_load import LoopUse
from sprawl.base.reporting.status_server import StatusServer
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import KafkaClient
from sprawl.node.node import BrokerNode
from sprawl.server.features import INSTALLED_FEATURES
from sprawl.server.http_server import HttpServer
from sprawl_protocol.messages import (
    GetTelemetrySubscriptionsRequest,
    GetTelemetrySubscriptionsResponse,
    PushTelemetryRequest,
    PushTelemetryResponse,
)
from tests.broker.client_metrics.payloads import LAG, gauge, payload


class Collector:
    """Waits for metrics of clients; the node sends its own to the same address."""

    def __init__(self) -> None:
        self.of_clients: asyncio.Future[set[str]] = asyncio.get_running_loop().create_future()

    def serves(self, path: str) -> bool:
        return True

    async def answer(self, request: HttpRequest) -> HttpPage:
        for resource in ExportMetricsServiceRequest.FromString(request.body).resource_metrics:
            about = {each.key: each.value.string_value for each in resource.resource.attributes}
            if about["service.name"] == "kafka-client" and not self.of_clients.done():
                self.of_clients.set_result({each.name for scope in resource.scope_metrics for each in scope.metrics})
        return HttpPage(200, "application/x-protobuf", b"")


async def test_a_node_with_opentelemetry_alone_takes_clients_metrics(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    runtime, collector = RealRuntime(), Collector()
    receiving = StatusServer(runtime, {}, collector)
    environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{await receiving.start('127.0.0.1', 0)}"}
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", environment["OTEL_EXPORTER_OTLP_ENDPOINT"])
    config = BrokerConfig.of({"listeners": "PLAINTEXT://127.0.0.1:0", "log.dirs": str(tmp_path / "data")})
    node, client = BrokerNode(config, runtime, INSTALLED_FEATURES), KafkaClient(runtime)
    monitoring = HttpServer(node, config, runtime, LoopUse, environment)
    try:
        await node.start()
        await monitoring.start()
        await client.connect("127.0.0.1", node.addresses[0][2])
        told = await client.request(GetTelemetrySubscriptionsRequest(), expect=GetTelemetrySubscriptionsResponse)
        push = PushTelemetryRequest(
            client_instance_id=told.client_instance_id,
            subscription_id=told.subscription_id,
            metrics=payload(gauge(LAG, 1)),
        )
        assert (await client.request(push, expect=PushTelemetryResponse)).error_code == 0
        async with asyncio.timeout(60):
            assert await collector.of_clients == {LAG}
    finally:
        await client.close()
        await monitoring.stop()
        await node.stop()
        await receiving.stop()
