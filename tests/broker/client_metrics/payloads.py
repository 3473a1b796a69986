"""Metrics as clients push them, written by OpenTelemetry's own library."""

from __future__ import annotations

from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from opentelemetry.proto.metrics.v1.metrics_pb2 import (
    AggregationTemporality,
    Gauge,
    Metric,
    MetricsData,
    NumberDataPoint,
    ResourceMetrics,
    ScopeMetrics,
    Sum,
)
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

RECORDS = "org.apache.kafka.consumer.fetch.manager.records.consumed.total"
LAG = "org.apache.kafka.consumer.fetch.manager.records.lag.max"


def attributes(**named: str) -> list[KeyValue]:
    return [KeyValue(key=name, value=AnyValue(string_value=value)) for name, value in named.items()]


def total(name: str, value: int, *, delta: bool = True, **labels: str) -> Metric:
    temporality = "AGGREGATION_TEMPORALITY_DELTA" if delta else "AGGREGATION_TEMPORALITY_CUMULATIVE"
    point = NumberDataPoint(as_int=value, attributes=attributes(**labels), start_time_unix_nano=1, time_unix_nano=2)
    return Metric(
        name=name,
        sum=Sum(
            data_points=[point], aggregation_temporality=AggregationTemporality.Value(temporality), is_monotonic=True
        ),
    )


def gauge(name: str, value: float, **labels: str) -> Metric:
    return Metric(
        name=name, gauge=Gauge(data_points=[NumberDataPoint(as_double=value, attributes=attributes(**labels))])
    )


def payload(*metrics: Metric, **resource: str) -> bytes:
    """One resource for each metric, as Java's clients send them."""
    about = Resource(attributes=attributes(**resource))
    each = [ResourceMetrics(resource=about, scope_metrics=[ScopeMetrics(metrics=[metric])]) for metric in metrics]
    data: bytes = MetricsData(resource_metrics=each).SerializeToString()
    return data
