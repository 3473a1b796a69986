"""Parses the metrics that clients push, in the OpenTelemetry protocol (OTLP).

The input is a decompressed `MetricsData` message (opentelemetry/proto/metrics/v1/metrics.proto). The result has its
gauges and sums, which are the only kinds that Kafka clients send; histograms and summaries are counted and dropped.
Malformed input raises `ProtocolError`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, Final

from sprawl_protocol.compression import TooLargeError
from sprawl_protocol.errors import ProtocolError

if TYPE_CHECKING:
    from opentelemetry.proto.common.v1.common_pb2 import KeyValue
    from opentelemetry.proto.metrics.v1.metrics_pb2 import NumberDataPoint

MAX_POINTS: Final = 10_000
"""Maximum data points per push. A point of a real client takes more than 100 bytes, so that a push of 1 MiB
has fewer."""
MAX_ATTRIBUTES: Final = 64
"""Maximum attributes per data point or client."""

AttributeValue = str | bool | int | float
Attributes = Mapping[str, AttributeValue]


class MetricKind(Enum):
    GAUGE = auto()
    DELTA = auto()
    """A sum of what was added since the last push."""
    CUMULATIVE = auto()
    """A sum since the client's start."""


@dataclass(frozen=True, slots=True)
class MetricPoint:
    value: float
    attributes: Attributes
    began_ns: int
    time_ns: int


@dataclass(frozen=True, slots=True)
class PushedMetric:
    name: str
    description: str
    unit: str
    kind: MetricKind
    monotonic: bool
    """True if the sum only grows."""
    points: tuple[MetricPoint, ...]
    resource: Attributes
    """The client's description of itself, such as its group."""


@dataclass(frozen=True, slots=True)
class PushedMetrics:
    metrics: tuple[PushedMetric, ...]
    unsupported: int
    """Metrics of other kinds."""


_TEMPORALITIES: Final = {1: MetricKind.DELTA, 2: MetricKind.CUMULATIVE}
_SIMPLE_VALUES: Final = ("string_value", "bool_value", "int_value", "double_value")


def read_metrics(data: bytes) -> PushedMetrics:
    """Parses an OTLP metrics payload. Call it in a thread, because it imports protobuf. Raises `ProtocolError`."""
    from google.protobuf.message import DecodeError
    from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

    try:
        message = MetricsData.FromString(data)
    except DecodeError as problem:
        raise ProtocolError(f"OTLP: {problem}") from None

    metrics: list[PushedMetric] = []
    resources: dict[bytes, Attributes] = {}  # Java's clients repeat the resource for each point
    point_count = unsupported = 0
    for group in message.resource_metrics:
        key = group.resource.SerializeToString()
        if key not in resources:
            resources[key] = _attributes(group.resource.attributes)
        for metric in (metric for scope in group.scope_metrics for metric in scope.metrics):
            is_gauge = metric.HasField("gauge")
            data_points = (metric.gauge if is_gauge else metric.sum).data_points
            point_count += len(data_points)
            if point_count > MAX_POINTS:
                raise TooLargeError(f"OTLP: more than {MAX_POINTS} points in one push")
            kind = MetricKind.GAUGE if is_gauge else _TEMPORALITIES.get(metric.sum.aggregation_temporality)
            if kind is None:
                unsupported += 1
            elif points := tuple(_points(data_points)):
                texts = (metric.name, metric.description, metric.unit)
                metrics.append(PushedMetric(*texts, kind, metric.sum.is_monotonic, points, resources[key]))
    return PushedMetrics(tuple(metrics), unsupported)


def _points(points: Iterable[NumberDataPoint]) -> Iterator[MetricPoint]:
    """Omits points without a value."""
    for point in points:
        if field := point.WhichOneof("value"):
            attributes = _attributes(point.attributes)
            yield MetricPoint(getattr(point, field), attributes, point.start_time_unix_nano, point.time_unix_nano)


def _attributes(pairs: Iterable[KeyValue]) -> Attributes:
    """Omits lists and maps, because no Kafka client sends them. Raises `ProtocolError`."""
    attributes = {
        pair.key: getattr(pair.value, field)
        for pair in pairs
        if (field := pair.value.WhichOneof("value")) in _SIMPLE_VALUES
    }
    if len(attributes) > MAX_ATTRIBUTES:
        raise ProtocolError(
            f"OTLP: a data point or client has more than {MAX_ATTRIBUTES} attributes, which is the limit"
        )
    return attributes
