"""The parser of pushed metrics, against OpenTelemetry's own writer."""

from __future__ import annotations

import pytest
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, ArrayValue, KeyValue
from opentelemetry.proto.metrics.v1.metrics_pb2 import Gauge, Histogram, Metric, NumberDataPoint

from sprawl.broker.client_metrics.otlp import MAX_ATTRIBUTES, MAX_POINTS, MetricKind, read_metrics
from sprawl_protocol.errors import ProtocolError
from tests.broker.client_metrics.payloads import attributes, gauge, payload, total


def test_sums_and_gauges_are_read_whole() -> None:
    found = read_metrics(payload(total("sent", 7, topic="orders"), gauge("lag", 1.5), group_id="billing"))
    sent, lag = found.metrics
    assert (sent.name, sent.kind, sent.monotonic, sent.resource) == (
        "sent", MetricKind.DELTA, True, {"group_id": "billing"},
    )  # fmt: skip
    (point,) = sent.points
    assert (point.value, point.attributes, point.began_ns, point.time_ns) == (7, {"topic": "orders"}, 1, 2)
    assert (lag.kind, lag.monotonic, lag.points[0].value) == (MetricKind.GAUGE, False, 1.5)
    (cumulative,) = read_metrics(payload(total("sent", -7, delta=False))).metrics
    assert (cumulative.kind, cumulative.points[0].value) == (MetricKind.CUMULATIVE, -7)


def test_attributes_of_all_simple_types_are_read() -> None:
    values = [
        AnyValue(string_value="text"),
        AnyValue(bool_value=True),
        AnyValue(int_value=-3),
        AnyValue(double_value=0.5),
        AnyValue(array_value=ArrayValue(values=[AnyValue(int_value=1)])),
    ]
    point = NumberDataPoint(
        as_int=1, attributes=[KeyValue(key=str(at), value=value) for at, value in enumerate(values)]
    )
    (metric,) = read_metrics(payload(Metric(name="x", gauge=Gauge(data_points=[point])))).metrics
    assert metric.points[0].attributes == {"0": "text", "1": True, "2": -3, "3": 0.5}


def test_other_kinds_are_counted_and_points_without_a_value_left_out() -> None:
    found = read_metrics(
        payload(Metric(name="x", histogram=Histogram()), Metric(name="y", gauge=Gauge(data_points=[NumberDataPoint()])))
    )
    assert (found.metrics, found.unsupported) == ((), 1)


def test_too_many_points_or_attributes_are_refused() -> None:
    points = [NumberDataPoint(as_int=1)] * (MAX_POINTS + 1)
    with pytest.raises(ProtocolError, match="points"):
        read_metrics(payload(Metric(name="x", gauge=Gauge(data_points=points))))
    labels = attributes(**{f"label{number}": "x" for number in range(MAX_ATTRIBUTES + 1)})
    point = NumberDataPoint(as_int=1, attributes=labels)
    with pytest.raises(ProtocolError, match="attributes"):
        read_metrics(payload(Metric(name="x", gauge=Gauge(data_points=[point]))))


@pytest.mark.parametrize("data", [b"\x0a", b"\x0a\x05x", b"\x0b", b"\xff" * 11, b"\x0a\x06\x12\x04\x12\x02\x0a\x05"])
def test_damaged_metrics_are_refused(data: bytes) -> None:
    with pytest.raises(ProtocolError):
        read_metrics(data)
