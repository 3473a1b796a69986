"""Pushes client metrics to a broker."""

from __future__ import annotations

from uuid import UUID

from opentelemetry.proto.metrics.v1.metrics_pb2 import Metric

from sprawl.broker.client_metrics.otlp import read_metrics
from sprawl.broker.client_metrics.service import ClientPush
from tests.broker.client_metrics.payloads import payload


def pushed(
    *metrics: Metric, client: int = 1, name: str = "app", interval_ms: int = 1000, **resource: str
) -> ClientPush:
    about = {
        "client_instance_id": f"instance{client}",
        "client_id": name,
        "client_software_name": "java",
        "client_software_version": "4.4.0",
        "client_source_address": "10.0.0.7",
        "client_source_port": "40000",
    }
    return ClientPush(UUID(int=client), about, 1000, read_metrics(payload(*metrics, **resource)))
