"""Reads Kafka Connect's data: the envelope of its JSON converter, and the logical types of Connect and Debezium.

By default, the converter writes `{"schema": ..., "payload": ...}`. Avro converters put the name of a logical type into
`connect.name`. Both are mapped to Avro's logical types, so that a value has the same text in either format.
"""

from __future__ import annotations

import json
from base64 import b64decode
from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any, Final, NamedTuple

import msgspec

from sprawl.records.schemas.avro_text import ELAPSED, text_for
from sprawl.records.schemas.decimal_bytes import show_decimal
from sprawl.records.schemas.decoded_size import check_json_size
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import bytes_of_json, read_json

DECIMAL: Final = "org.apache.kafka.connect.data.Decimal"
VARIABLE_DECIMAL: Final = "io.debezium.data.VariableScaleDecimal"
ZONED_TIMESTAMP: Final = "io.debezium.time.ZonedTimestamp"
_LOGICAL_TYPES: Final = {
    DECIMAL: "decimal",
    "org.apache.kafka.connect.data.Date": "date",
    "org.apache.kafka.connect.data.Time": "time-millis",
    "org.apache.kafka.connect.data.Timestamp": "timestamp-millis",
    "io.debezium.time.Date": "date",
    "io.debezium.time.Time": "time-millis",
    "io.debezium.time.MicroTime": "time-micros",
    "io.debezium.time.NanoTime": "time-nanos",
    "io.debezium.time.Timestamp": "local-timestamp-millis",
    "io.debezium.time.MicroTimestamp": "local-timestamp-micros",
    "io.debezium.time.NanoTimestamp": "local-timestamp-nanos",
    "io.debezium.data.Uuid": "uuid",
    ZONED_TIMESTAMP: ZONED_TIMESTAMP,  # Avro has no equivalent of the last two
    VARIABLE_DECIMAL: VARIABLE_DECIMAL,
}
_AVRO_PRIMITIVES: Final = {
    **dict.fromkeys(("int8", "int16", "int32"), "int"),
    "int64": "long",
    **{name: name for name in ("float", "double", "boolean", "string", "bytes")},
}
_DEFAULT_PRECISION: Final = 38
_MAX_SCHEMA_BYTES: Final = 1024 * 1024
_MAX_DEPTH: Final = 32
_CACHED_SCHEMAS: Final = 16
_MALFORMED: Final = (ValueError, TypeError, LookupError, AttributeError, ArithmeticError, RecursionError, SchemaError)


def _logical_type(name: str, parameters: Mapping[str, str] | None) -> dict[str, Any]:
    if name == DECIMAL and parameters:
        precision = int(parameters.get("connect.decimal.precision", _DEFAULT_PRECISION))
        return {"logicalType": "decimal", "scale": int(parameters["scale"]), "precision": precision}
    if name.startswith("io.debezium.") and _LOGICAL_TYPES.get(name, "").startswith("time-"):
        return {"logicalType": _LOGICAL_TYPES[name], ELAPSED: True}
    return {"logicalType": _LOGICAL_TYPES[name]} if name in _LOGICAL_TYPES else {}


class ConnectType:
    """A type of an embedded schema."""

    def __init__(self, schema: Mapping[str, Any], depth: int = 0) -> None:
        if depth > _MAX_DEPTH:
            raise ValueError("the schema is nested too deeply")
        self.kind: str = schema["type"]
        self.name = str(schema.get("name") or "")
        self.fields: dict[str, ConnectType] = {}
        self.item: ConnectType | None = None
        """The type of an array's items, or of a map's values."""
        self.scalar: dict[str, Any] = {}
        """The equivalent Avro schema, unless the type has parts."""
        if self.name == VARIABLE_DECIMAL:
            self.scalar = {"type": "string", "logicalType": VARIABLE_DECIMAL}
        elif self.kind == "struct":
            self.fields = {str(field["field"]): ConnectType(field, depth + 1) for field in schema["fields"]}
        elif self.kind == "map" and schema["keys"]["type"] != "string":  # written as a list of pairs
            self.scalar = {"type": "string"}
        elif self.kind in ("array", "map"):
            self.item = ConnectType(schema["items" if self.kind == "array" else "values"], depth + 1)
        else:
            self.scalar = {"type": _AVRO_PRIMITIVES[self.kind], **_logical_type(self.name, schema.get("parameters"))}
        self._convert = self._conversion()
        self.is_converted: bool = self._convert is not None

    def decode(self, value: Any) -> Any:
        """Returns a payload with decimals, dates and times as text. A value of the wrong type stays as it is."""
        if value is None or self._convert is None:
            return value
        try:
            return self._convert(value)
        except _MALFORMED:
            return value

    def _conversion(self) -> Callable[[Any], Any] | None:
        """Returns None if values need no conversion."""
        if self.name == VARIABLE_DECIMAL:
            return lambda value: show_decimal(value["scale"], b64decode(value["value"], validate=True))
        if fields := {name: field for name, field in self.fields.items() if field.is_converted}:
            return lambda row: row | {name: field.decode(row[name]) for name, field in fields.items() if name in row}
        if (item := self.item) and item.is_converted:
            if self.kind == "map":
                return lambda entries: {key: item.decode(value) for key, value in entries.items()}
            return lambda values: list(map(item.decode, values)) if isinstance(values, list) else values
        if self.kind == "bytes":
            show = text_for("bytes", self.scalar).show
            return lambda text: show(b64decode(text, validate=True))
        if "logicalType" in self.scalar and self.kind != "string":
            return text_for(self.scalar["type"], self.scalar).show
        return None


SCHEMALESS: Final = ConnectType({"type": "string"})
"""Stands for `"schema": null`, which the converter writes for data without a schema. The payload may be any JSON."""


class ConnectEnvelope(NamedTuple):
    type: ConnectType
    payload: Any
    """As it was written. `type.decode` converts its logical types."""


class _EnvelopeParts(msgspec.Struct, forbid_unknown_fields=True):
    schema: msgspec.Raw
    payload: msgspec.Raw


_split: Final = msgspec.json.Decoder(_EnvelopeParts).decode


def read_envelope(data: bytes) -> ConnectEnvelope | None:
    """Returns None unless the data has exactly the envelope's two fields, and a schema that is valid or null."""
    if b'"schema"' not in data:
        return None
    try:
        parts = _split(data)
        if len(parts.schema) > _MAX_SCHEMA_BYTES:
            return None
        kind = _parse_schema(bytes(parts.schema))
        payload = bytes(parts.payload)
        check_json_size(payload)
        return ConnectEnvelope(kind, read_json(payload.decode()))
    except (msgspec.DecodeError, *_MALFORMED):
        return None


@lru_cache(_CACHED_SCHEMAS)
def _parse_schema(text: bytes) -> ConnectType:
    return SCHEMALESS if text == b"null" else ConnectType(json.loads(text))


def has_debezium_types(avro_schema: str) -> bool:
    return any(f'"{name}"' in avro_schema for name in _LOGICAL_TYPES if name.startswith("io.debezium."))


def with_logical_types(avro_schema: str) -> str:
    """Adds a `logicalType` wherever an Avro schema has only Connect's name for it. Raises `SchemaError`."""

    def annotated(schema: dict[str, Any]) -> dict[str, Any]:
        return _logical_type(schema.get("connect.name", ""), schema.get("connect.parameters")) | schema

    try:
        return json.dumps(json.loads(avro_schema, object_hook=annotated))
    except _MALFORMED as problem:
        raise SchemaError(f"its Connect types are invalid: {problem!r}") from None


def with_variable_decimals(value: Any) -> Any:
    """Replaces Debezium's pairs of scale and digits in a decoded Avro value by text. Raises `SchemaError`."""
    match value:
        case {"scale": int(scale), "value": bytes() | str() | {"base64": _} as digits} if len(value) == 2:
            return show_decimal(scale, digits if isinstance(digits, bytes) else bytes_of_json(digits))
        case dict():
            return {name: with_variable_decimals(part) for name, part in value.items()}
        case list():
            return list(map(with_variable_decimals, value))
    return value
