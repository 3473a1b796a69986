"""Decodes Avro values, and derives columns from their schema.

fastavro is three times as fast as Sprawl's codec, but does not report union branches and crashes on recursive schemas.
Sprawl's codec handles those schemas, and any values that fastavro rejects.
"""

from __future__ import annotations

import io
import json
import struct
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import fastavro
import fastavro.read
import pyarrow as pa

from sprawl.features.tables.converter.fitting import as_bytes, as_string
from sprawl.features.tables.converter.resolution import (
    WHOLE,
    Convert,
    RecordField,
    RecordType,
    Resolution,
    UnionType,
    ValueType,
    has_name,
    list_type,
    map_type,
    record_type,
)
from sprawl.records.schemas.avro import AvroCodec
from sprawl.records.schemas.avro_schema import full_name
from sprawl.records.schemas.avro_text import text_for
from sprawl.records.schemas.connect import (
    VARIABLE_DECIMAL,
    ZONED_TIMESTAMP,
    ConnectType,
    with_logical_types,
    with_variable_decimals,
)
from sprawl.records.schemas.decimal_bytes import show_decimal
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.framing import Framed

_PRIMITIVES: Final = {
    "boolean": pa.bool_(),
    "int": pa.int32(),
    "long": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "string": pa.string(),
    "bytes": pa.binary(),
}
_TIMESTAMP_TYPES: Final = {"timestamp": pa.timestamp("us", "UTC"), "local-timestamp": pa.timestamp("us")}
_MAX_DIGITS: Final = 38
_MAX_SCALE: Final = 18
"""Maximum scale for schemas with more digits than a column has, such as Kafka Connect's 64, which values rarely use."""
_EXACT_DECIMAL: Final = "sprawl-exact-decimal"
"""fastavro rounds decimals that have more digits than the schema says. Its readers serve the whole process, which may
be a user's tests, so Sprawl's reader has a logical type of its own."""


def _read_decimal(data: bytes, schema: Mapping[str, Any] | None, _: object) -> str:
    assert schema is not None, "it has the logical type"
    return show_decimal(int(schema.get("scale", 0)), data)


fastavro.read.LOGICAL_READERS.update({f"{kind}-{_EXACT_DECIMAL}": _read_decimal for kind in ("bytes", "fixed")})


def _with_exact_decimal(schema: dict[str, Any]) -> dict[str, Any]:
    return {**schema, "logicalType": _EXACT_DECIMAL} if schema.get("logicalType") == "decimal" else schema


class AvroValues:
    def __init__(self, text: str, references: Sequence[str]) -> None:
        """Derives the column types from an Avro schema. Raises `SchemaError`."""
        self._codec = AvroCodec(text, references)
        types = _AvroTypes(self._codec)
        for reference in references:
            types.type_of(json.loads(reference), "")
        root = types.type_of(json.loads(text), "")
        self._is_record = isinstance(root, RecordType) and not isinstance(json.loads(text), list)
        self._type = root if self._is_record else record_type([RecordField(WHOLE, root)])
        self._fastavro_schema: Any = None
        if types.is_plain and self._is_record:
            named: dict[str, Any] = {}
            for reference in references:
                fastavro.parse_schema(json.loads(reference, object_hook=_with_exact_decimal), named_schemas=named)
            self._fastavro_schema = fastavro.parse_schema(
                json.loads(text, object_hook=_with_exact_decimal), named_schemas=named
            )

    def type_of(self, message: str) -> ValueType | None:
        return self._type

    def read(self, framed: Framed) -> tuple[dict[str, Any], str]:
        """Returns the value, and an empty message name. Raises `SchemaError`."""
        value = self._read_quickly(framed.data)
        if value is None:
            value, _ = self._codec.decode(framed)
        return self._finished(value if self._is_record else {WHOLE: value}), ""

    def read_all(self, first: Framed, payloads: Sequence[bytes]) -> tuple[list[dict[str, Any] | None], str]:
        """Like `read`, for values that are framed like the first. Those that need `read` are None."""
        return [value and self._finished(value) for value in map(self._read_quickly, payloads)], ""

    def _read_quickly(self, data: bytes) -> Any:
        """Returns None if Sprawl's codec must decode the value, or report why it is invalid."""
        if self._fastavro_schema is None:
            return None
        source = io.BytesIO(data)
        try:
            record = fastavro.schemaless_reader(source, self._fastavro_schema, None)
        except ValueError, OverflowError, EOFError, IndexError, TypeError, ArithmeticError:
            return None
        return record if source.tell() == len(data) else None

    def _finished(self, value: dict[str, Any]) -> dict[str, Any]:
        return value

    @staticmethod
    def resolve_scalars(writer: ValueType, reader: ValueType) -> Resolution | None:
        source = writer.details.get("type")
        target = reader.details.get("type")
        if source is None or target is None:  # a recursive type becomes JSON
            return (
                Resolution(reader.column)
                if source == target and writer.column == reader.column == pa.string()
                else None
            )
        if source in ("enum", "fixed") and not has_name(writer, reader):
            return None
        if source == target == "enum":
            return _resolve_enums(writer, reader)
        if writer.details.get("size") != reader.details.get("size"):
            return None
        if source != target and (source, target) not in _PROMOTIONS:
            return None
        if _is_logical(writer) or _is_logical(reader):
            return _resolve_logical(writer, reader)
        if source == target or (source, target) == ("int", "long"):
            return Resolution(reader.column)
        return Resolution(reader.column, target, *_PROMOTIONS[source, target])


class ConnectAvroValues(AvroValues):
    """Also reads the logical types that only `connect.name` identifies."""

    def __init__(self, text: str, references: Sequence[str]) -> None:
        super().__init__(with_logical_types(text), list(map(with_logical_types, references)))
        self._has_variable_decimals = any(VARIABLE_DECIMAL in schema for schema in (text, *references))

    def _finished(self, value: dict[str, Any]) -> dict[str, Any]:
        if self._has_variable_decimals:
            return {name: with_variable_decimals(part) for name, part in value.items()}
        return value


def connect_column(kind: ConnectType) -> pa.DataType:
    """Returns the column for a type of Connect's JSON, which is the same as in Avro."""
    if kind.scalar:
        return _scalar_column(kind.scalar)
    if kind.item is None:
        return pa.struct([(name, connect_column(field)) for name, field in kind.fields.items()])
    item = connect_column(kind.item)
    return pa.list_(item) if kind.kind == "array" else pa.map_(pa.string(), item)


def _float32(number: Any) -> float:
    return float(struct.unpack("<f", struct.pack("<f", float(number)))[0])


def _decoded(data: Any) -> str:
    return as_bytes(data).decode(errors="replace")


_PROMOTIONS: Final[Mapping[tuple[str, str], tuple[Convert, Convert]]] = {
    ("int", "long"): (int, int),
    ("int", "float"): (_float32, int),
    ("int", "double"): (float, int),
    ("long", "float"): (_float32, int),
    ("long", "double"): (float, int),
    ("float", "double"): (_float32, _float32),
    ("string", "bytes"): (as_bytes, _decoded),
    ("bytes", "string"): (_decoded, as_bytes),
}


def _resolve_enums(writer: ValueType, reader: ValueType) -> Resolution:
    """Resolves two enums. A symbol that the reader lacks becomes the reader's default, if it has one."""
    default = reader.details.get("default")
    removed = frozenset(writer.details["symbols"]) - frozenset(reader.details["symbols"])
    if default is None or not removed:
        return Resolution(reader.column)
    return Resolution(reader.column, (removed, default), lambda symbol: default if symbol in removed else symbol)


def _is_logical(kind: ValueType) -> bool:
    return not pa.types.is_fixed_size_binary(kind.column) and kind.column != _PRIMITIVES.get(kind.details["type"])


def _resolve_logical(writer: ValueType, reader: ValueType) -> Resolution | None:
    """Resolves times and decimals so that they keep their value in the reader's unit or scale."""
    effect = (reader.details["type"], reader.details.get("logicalType"), reader.details.get("scale"))
    source = text_for(writer.details["type"], writer.details)
    target = text_for(reader.details["type"], reader.details)
    if not _is_logical(writer):
        return Resolution(
            reader.column,
            effect,
            lambda value: target.show(as_bytes(value) if reader.details["type"] in ("bytes", "fixed") else value),
            lambda value: target.read(as_string(value)),
        )
    if not _is_logical(reader):
        return Resolution(reader.column, effect, lambda value: source.read(as_string(value)), source.show)
    if writer.column == reader.column:
        return Resolution(reader.column)
    if pa.types.is_decimal(writer.column) and pa.types.is_decimal(reader.column):
        return Resolution(writer.column)  # the table's column gets the digits of both
    if pa.types.is_timestamp(writer.column) and pa.types.is_timestamp(reader.column):
        return Resolution(reader.column, effect)
    return None


class _AvroTypes:
    """Turns schemas into types with columns, and remembers the named ones."""

    def __init__(self, codec: AvroCodec) -> None:
        self.is_plain = True
        """False if only Sprawl's own codec can read the values."""
        self._codec = codec
        self._named: dict[str, ValueType | None] = {}
        self._enclosing_names: set[str] = set()

    def type_of(self, schema: Any, space: str) -> ValueType | None:
        """Converts an Avro type, or returns None if no column can hold it."""
        match schema:
            case str():
                return self._by_name(schema, space)
            case list():
                return self._union(schema, space)
            case {"type": "array", "items": items}:
                item = self.type_of(items, space)
                self.is_plain = self.is_plain and item is not None  # a few bytes could encode any number of such items
                return item and list_type(item)
            case {"type": "map", "values": values}:
                item = self.type_of(values, space)
                return item and map_type(item)
            case {"type": "record" | "error" | "enum" | "fixed"}:
                return self._define(schema, space)
            case {"logicalType": str()} if schema["type"] in _PRIMITIVES:
                return ValueType(self._logical_column(schema), schema["type"], details=schema)
        return self.type_of(schema["type"], space)

    def _by_name(self, name: str, space: str) -> ValueType | None:
        if name == "null":
            return None
        if name in _PRIMITIVES:
            return ValueType(_PRIMITIVES[name], name, details={"type": name})
        full = full_name(name, space)
        full = full if full in self._named or full in self._enclosing_names else name
        if full in self._enclosing_names:  # the type contains itself
            self.is_plain = False
            return ValueType(pa.string(), full)
        return self._named[full]

    def _define(self, schema: Mapping[str, Any], space: str) -> ValueType | None:
        full = full_name(schema["name"], schema.get("namespace", space))
        aliases = schema.get("aliases", ())
        if schema["type"] == "enum":
            self._named[full] = ValueType(pa.string(), full, aliases, schema)
        elif schema["type"] == "fixed" or schema.get("logicalType") == VARIABLE_DECIMAL:
            self._named[full] = ValueType(self._logical_column(schema), full, aliases, schema)
        else:
            self._enclosing_names.add(full)
            record = record_type(
                [self._field(field, full.rpartition(".")[0]) for field in schema["fields"]], full, aliases
            )
            self._enclosing_names.remove(full)
            self._named[full] = record if len(record.column) else None
        return self._named[full]

    def _field(self, field: Mapping[str, Any], space: str) -> RecordField:
        default = None
        if field.get("default") is not None:
            with suppress(SchemaError):  # registries accept defaults that do not fit their type
                default = self._codec.default_of(field["type"], space, field["default"])
        return RecordField(field["name"], self.type_of(field["type"], space), default, field.get("aliases", ()))

    def _union(self, schemas: Sequence[Any], space: str) -> ValueType | None:
        """Converts a union. With several types, each branch gets a field, named as in Avro's JSON encoding."""
        others = [schema for schema in schemas if schema != "null"]
        if len(others) == 1:
            return self.type_of(others[0], space)
        self.is_plain = False
        branches = {_branch_name(schema, space): kind for schema in others if (kind := self.type_of(schema, space))}
        column = pa.struct([(name, kind.column) for name, kind in branches.items()])
        return UnionType(column, branches=branches) if others else None

    def _logical_column(self, schema: Mapping[str, Any]) -> pa.DataType:
        logical = schema.get("logicalType", "")
        if logical == "duration" or logical.endswith("-nanos") or (logical == "decimal" and not _is_decimal(schema)):
            self.is_plain = False
        return _scalar_column(schema)


def _is_decimal(schema: Mapping[str, Any]) -> bool:
    digits = int(schema.get("precision", 0))
    return digits > 0 and 0 <= int(schema.get("scale", 0)) <= digits


def _scalar_column(schema: Mapping[str, Any]) -> pa.DataType:
    kind, logical = schema["type"], schema.get("logicalType", "")
    name, _, unit = logical.rpartition("-")
    if logical == "decimal" and kind in ("bytes", "fixed"):
        digits, scale = int(schema.get("precision", 0)), int(schema.get("scale", 0))
        if _is_decimal(schema) and digits <= _MAX_DIGITS:
            return pa.decimal128(digits, scale)
        return pa.decimal128(_MAX_DIGITS, min(max(scale, 0), _MAX_SCALE))
    if logical == VARIABLE_DECIMAL:
        return pa.decimal128(_MAX_DIGITS, _MAX_SCALE)
    if logical == ZONED_TIMESTAMP:
        return _TIMESTAMP_TYPES["timestamp"]
    if logical == "uuid" and (kind == "string" or schema.get("size") == 16):
        return pa.uuid()
    if logical == "date" and kind == "int":
        return pa.date32()
    if kind in ("int", "long") and name in ("time", *_TIMESTAMP_TYPES) and unit in ("millis", "micros", "nanos"):
        return pa.string() if name == "time" or unit == "nanos" else _TIMESTAMP_TYPES[name]
    if kind == "fixed":
        return pa.string() if logical == "duration" else pa.binary(schema["size"])
    return _PRIMITIVES[kind]


def _branch_name(schema: Any, space: str) -> str:
    """Returns a type's name as `sprawl.records.schemas.avro_types` shows it."""
    if isinstance(schema, str):
        return schema if schema in _PRIMITIVES else full_name(schema, space)
    if schema["type"] in ("record", "error", "enum", "fixed"):
        return full_name(schema["name"], schema.get("namespace", space))
    return str(schema["type"])
