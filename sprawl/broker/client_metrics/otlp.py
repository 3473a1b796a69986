"""Parses the metrics that clients push, in the OpenTelemetry protocol (OTLP).

The input is a decompressed `MetricsData` message (opentelemetry/proto/metrics/v1/metrics.proto). The result has its
gauges and sums, which are the only kinds that Kafka clients send; histograms and summaries are counted and dropped.
Malformed input raises `ProtocolError`. Unknown fields, including those with an unexpected wire type, are skipped.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from sprawl_protocol.compression import TooLargeError
from sprawl_protocol.errors import ProtocolError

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


# -- protocol buffers ----------------------------------------------------------------------------------------------

_VARINT: Final = 0
_FIXED_64: Final = 1
_BYTES: Final = 2
_FIXED_32: Final = 5
_DOUBLE: Final = struct.Struct("<d")
_SIGNED: Final = struct.Struct("<q")
_UNSIGNED: Final = struct.Struct("<Q")
_LONGEST_VARINT: Final = 10

Span = tuple[int, int]
"""Start and end of a field's value in the payload. For a varint, this is (value, 0)."""


def _number(field: int) -> int:
    return field << 3 | _VARINT


def _fixed(field: int) -> int:
    return field << 3 | _FIXED_64


def _bytes(field: int) -> int:
    return field << 3 | _BYTES


def _fields(data: bytes, span: Span) -> Iterator[tuple[int, Span]]:
    """Yields the tag (field number and wire type) and value of each field of a message."""
    at, end = span
    while at < end:
        tag, at = (data[at], at + 1) if data[at] < 0x80 else _varint(data, at, end)
        wire_type = tag & 7
        if wire_type == _VARINT:
            value, at = _varint(data, at, end)
            yield tag, (value, 0)
            continue
        if wire_type == _BYTES:
            size, at = (data[at], at + 1) if at < end and data[at] < 0x80 else _varint(data, at, end)
        elif wire_type == _FIXED_64:
            size = 8
        elif wire_type == _FIXED_32:
            size = 4
        else:
            raise ProtocolError(f"OTLP: wire type {wire_type} is unknown")
        if size > end - at:
            raise ProtocolError(f"OTLP: a field of {size} bytes, but only {end - at} remain")
        yield tag, (at, at + size)
        at += size


def _varint(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Returns the number and the position after it."""
    value = shift = 0
    for place in range(at, min(end, at + _LONGEST_VARINT)):
        byte = data[place]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & 0xFFFF_FFFF_FFFF_FFFF, place + 1
        shift += 7
    raise ProtocolError("OTLP: unterminated varint")


def _text(data: bytes, span: Span) -> str:
    try:
        return data[span[0] : span[1]].decode()
    except UnicodeDecodeError as problem:
        raise ProtocolError(f"OTLP: a string is not UTF-8: {problem}") from None


# -- OTLP ----------------------------------------------------------------------------------------------------------

_RESOURCE_METRICS: Final = _bytes(1)
_RESOURCE: Final = _bytes(1)
_SCOPE_METRICS: Final = _bytes(2)
_METRIC: Final = _bytes(2)
_RESOURCE_ATTRIBUTE: Final = _bytes(1)
# Metric
_NAME: Final = _bytes(1)
_DESCRIPTION: Final = _bytes(2)
_UNIT: Final = _bytes(3)
_GAUGE: Final = _bytes(5)
_SUM: Final = _bytes(7)
# Gauge and Sum
_POINT: Final = _bytes(1)
_TEMPORALITY: Final = _number(2)
_IS_MONOTONIC: Final = _number(3)
# NumberDataPoint
_START_TIME: Final = _fixed(2)
_TIME: Final = _fixed(3)
_AS_DOUBLE: Final = _fixed(4)
_AS_INT: Final = _fixed(6)
_POINT_ATTRIBUTE: Final = _bytes(7)
# KeyValue
_KEY: Final = _bytes(1)
_VALUE: Final = _bytes(2)


def read_metrics(data: bytes) -> PushedMetrics:
    """Parses an OTLP metrics payload. Raises `ProtocolError`."""
    return _MetricsReader(data).read()


class _MetricsReader:
    """Remembers resources and attributes by their bytes, because Java's clients repeat them for each point."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._resources: dict[bytes, Attributes] = {}
        self._attributes: dict[bytes, tuple[str, AttributeValue | None]] = {}
        self._metrics: list[PushedMetric] = []
        self._points = 0
        self._unsupported = 0

    def read(self) -> PushedMetrics:
        for tag, span in _fields(self._data, (0, len(self._data))):
            if tag == _RESOURCE_METRICS:
                self._read_resource_metrics(span)
        return PushedMetrics(tuple(self._metrics), self._unsupported)

    def _read_resource_metrics(self, span: Span) -> None:
        resource: Attributes = {}
        scopes: list[Span] = []
        for tag, part in _fields(self._data, span):
            if tag == _RESOURCE:
                resource = self._resource(part)
            elif tag == _SCOPE_METRICS:
                scopes.append(part)
        for scope in scopes:
            for tag, part in _fields(self._data, scope):
                if tag == _METRIC:
                    self._read_metric(part, resource)

    def _resource(self, span: Span) -> Attributes:
        key = self._data[span[0] : span[1]]
        resource = self._resources.get(key)
        if resource is None:
            attributes: dict[str, AttributeValue] = {}
            for tag, part in _fields(self._data, span):
                if tag == _RESOURCE_ATTRIBUTE:
                    self._add_attribute(part, attributes)
            resource = self._resources[key] = attributes
        return resource

    def _read_metric(self, span: Span, resource: Attributes) -> None:
        name = description = unit = ""
        gauge = total = None
        for tag, part in _fields(self._data, span):
            if tag == _NAME:
                name = _text(self._data, part)
            elif tag == _DESCRIPTION:
                description = _text(self._data, part)
            elif tag == _UNIT:
                unit = _text(self._data, part)
            elif tag == _GAUGE:
                gauge, total = part, None
            elif tag == _SUM:
                gauge, total = None, part
        points: list[MetricPoint] = []
        temporality = monotonic = 0
        for tag, part in _fields(self._data, gauge or total or (0, 0)):
            if tag == _POINT:
                self._read_point(part, points)
            elif tag == _TEMPORALITY:
                temporality = part[0]
            elif tag == _IS_MONOTONIC:
                monotonic = part[0]
        kind = MetricKind.GAUGE if gauge is not None else _TEMPORALITIES.get(temporality)
        if kind is None:
            self._unsupported += 1
            return
        if points:
            grows = kind is not MetricKind.GAUGE and bool(monotonic)
            self._metrics.append(PushedMetric(name, description, unit, kind, grows, tuple(points), resource))

    def _read_point(self, span: Span, points: list[MetricPoint]) -> None:
        """Adds a point. Points without a value are left out."""
        self._points += 1
        if self._points > MAX_POINTS:
            raise TooLargeError(f"OTLP: more than {MAX_POINTS} points in one push")
        value: float | None = None
        attributes: dict[str, AttributeValue] = {}
        began_ns = time_ns = 0
        for tag, part in _fields(self._data, span):
            if tag == _AS_DOUBLE:
                (value,) = _DOUBLE.unpack_from(self._data, part[0])
            elif tag == _AS_INT:
                (value,) = _SIGNED.unpack_from(self._data, part[0])
            elif tag == _POINT_ATTRIBUTE:
                self._add_attribute(part, attributes)
            elif tag == _START_TIME:
                (began_ns,) = _UNSIGNED.unpack_from(self._data, part[0])
            elif tag == _TIME:
                (time_ns,) = _UNSIGNED.unpack_from(self._data, part[0])
        if value is not None:
            points.append(MetricPoint(value, attributes, began_ns, time_ns))

    def _add_attribute(self, span: Span, attributes: dict[str, AttributeValue]) -> None:
        """Adds an attribute. Lists and maps are skipped, because no Kafka client sends them."""
        key = self._data[span[0] : span[1]]
        attribute = self._attributes.get(key)
        if attribute is None:
            attribute = self._attributes[key] = self._read_attribute(span)
        name, value = attribute
        if value is None:
            return
        attributes[name] = value
        if len(attributes) > MAX_ATTRIBUTES:
            raise ProtocolError(
                f"OTLP: a data point or client has more than {MAX_ATTRIBUTES} attributes, which is the limit"
            )

    def _read_attribute(self, span: Span) -> tuple[str, AttributeValue | None]:
        name = ""
        value: AttributeValue | None = None
        for tag, part in _fields(self._data, span):
            if tag == _KEY:
                name = _text(self._data, part)
            elif tag == _VALUE:
                for inner, content in _fields(self._data, part):
                    read = _VALUES.get(inner)
                    value = value if read is None else read(self._data, content)
        return name, value


def _signed(data: bytes, span: Span) -> int:
    return span[0] - 2**64 if span[0] >= 2**63 else span[0]


def _double(data: bytes, span: Span) -> float:
    value: float = _DOUBLE.unpack_from(data, span[0])[0]
    return value


_TEMPORALITIES: Final = {1: MetricKind.DELTA, 2: MetricKind.CUMULATIVE}
_VALUES: Final[Mapping[int, Callable[[bytes, Span], AttributeValue]]] = {
    _bytes(1): _text,
    _number(2): lambda _, span: bool(span[0]),
    _number(3): _signed,
    _fixed(4): _double,
}
"""Readers of an attribute's value, by tag."""
