"""Metrics that clients push: the parser, and the text that Prometheus gets of them."""

from __future__ import annotations

import re
from random import Random
from typing import Final
from uuid import UUID

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from opentelemetry.proto.metrics.v1.metrics_pb2 import (
    Gauge,
    Metric,
    MetricsData,
    NumberDataPoint,
    ResourceMetrics,
    ScopeMetrics,
    Sum,
)
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from sprawl.base.config.telemetry import CLIENT_ATTRIBUTES
from sprawl.base.reporting.metrics import Registry
from sprawl.broker.client_metrics.otlp import read_metrics
from sprawl.broker.client_metrics.service import ClientPush
from sprawl.node.collectors.client_metrics import ClientMetrics, count_left_out
from sprawl_protocol.errors import ProtocolError
from tools.fuzz.verdicts import FuzzTarget

_CLIENT: Final = dict.fromkeys(CLIENT_ATTRIBUTES, "known")
_LINE: Final = re.compile(
    r"# (HELP|TYPE) [a-z_]\w* .*|"
    r'(org_apache_kafka_|sprawl_client_)\w*\{(\w+="([^"\\\n]|\\[\\n"])*",?)*\} (NaN|[+-]Inf|-?[0-9.]+(e[+-]?[0-9]+)?)',
    re.ASCII,
)


def _read(data: bytes) -> None:
    """Parses a push, and shows it. No client may break the text, or pass for the broker."""
    registry = Registry()
    metrics = ClientMetrics(registry, lambda: 0.0, 100, count_left_out(registry))
    metrics.receive(ClientPush(UUID(int=7), _CLIENT, 1000, read_metrics(data)))
    lines = registry.render().removesuffix("\n").split("\n")
    assert [line for line in lines if not _LINE.fullmatch(line)] == []
    names = [line.split(" ")[2] for line in lines if line.startswith("# TYPE ")]
    assert len(names) == len(set(names))


def _sample(rng: Random) -> bytes:
    metrics = []
    for number in range(rng.randrange(1, 4)):
        point = NumberDataPoint(attributes=_attributes(topic="orders", partition=number), time_unix_nano=1)
        if rng.random() < 0.5:
            point.as_double = rng.choice((0.5, 1e300, float("nan"), float("inf")))
            metrics.append(Metric(name=f"org.apache.kafka.lag.{number}", gauge=Gauge(data_points=[point])))
        else:
            point.as_int = rng.randrange(-5, 2**40)
            total = Sum(data_points=[point] * 2, aggregation_temporality=rng.randrange(3), is_monotonic=True)  # type: ignore[arg-type]
            metrics.append(Metric(name=f"org.apache.kafka.total.{number}", unit="1", sum=total))
    resource = Resource(attributes=_attributes(group_id='a"b\\\n'))
    data: bytes = MetricsData(
        resource_metrics=[ResourceMetrics(resource=resource, scope_metrics=[ScopeMetrics(metrics=metrics)])]
    ).SerializeToString()
    return data


def _attributes(**values: str | int) -> list[KeyValue]:
    return [
        KeyValue(key=name, value=AnyValue(string_value=value) if isinstance(value, str) else AnyValue(int_value=value))
        for name, value in values.items()
    ]


TARGETS: Final = (FuzzTarget("client-metrics", _read, (ProtocolError,), _sample),)
