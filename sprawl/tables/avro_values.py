"""Reads Avro values, and the columns that their schema describes.

fastavro reads them three times as fast as Sprawl's own codec. It cannot tell the branches of a union, and crashes on
recursive schemas, so that the codec reads such schemas, and values that fastavro refuses.
"""

from __future__ import annotations

import io
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

import fastavro
import fastavro.read
import pyarrow as pa

from sprawl.schemas.avro import AvroCodec, full_name
from sprawl.schemas.decimal_bytes import show_decimal
from sprawl.schemas.framing import Framed

WHOLE: Final = "value"
"""Column of values that are no records."""
_PRIMITIVES: Final = {
    "boolean": pa.bool_(),
    "int": pa.int32(),
    "long": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "string": pa.string(),
    "bytes": pa.binary(),
}
_MOMENTS: Final = {"timestamp": pa.timestamp("us", "UTC"), "local-timestamp": pa.timestamp("us")}
_MOST_DIGITS: Final = 38


def _read_decimal(data: bytes, schema: Mapping[str, Any] | None, _: object) -> str:
    assert schema is not None, "it has the logical type"
    return show_decimal(int(schema.get("scale", 0)), data)


fastavro.read.LOGICAL_READERS.update({f"{kind}-decimal": _read_decimal for kind in ("bytes", "fixed")})
"""Its own readers round numbers that have more digits than the schema says."""


class AvroValues:
    def __init__(self, text: str, references: Sequence[str]) -> None:
        """Raises `SchemaError`."""
        self._codec = AvroCodec(text, references)
        columns = _AvroColumns()
        for each in references:
            columns.kind(json.loads(each), "")
        found = columns.kind(json.loads(text), "")
        self._is_record = found is not None and pa.types.is_struct(found) and not isinstance(json.loads(text), list)
        self.shape = found if self._is_record else pa.struct([(WHOLE, found)] if found is not None else [])
        self._fast: Any = None
        if columns.is_plain and self._is_record:
            named: dict[str, Any] = {}
            for each in references:
                fastavro.parse_schema(json.loads(each), named_schemas=named)
            self._fast = fastavro.parse_schema(json.loads(text), named_schemas=named)

    def read(self, framed: Framed) -> tuple[dict[str, Any], pa.StructType]:
        """Raises `SchemaError`."""
        if self._fast is not None:
            source = io.BytesIO(framed.data)
            try:
                found: Any = fastavro.schemaless_reader(source, self._fast, None)
                if source.tell() == len(framed.data):
                    return found, self.shape
            except (ValueError, OverflowError, EOFError, IndexError, TypeError, ArithmeticError):
                pass  # the codec reads it, or knows the reason
        value, _ = self._codec.decode(framed)
        return (value if self._is_record else {WHOLE: value}), self.shape


class _AvroColumns:
    """Turns schemas into types of columns, and remembers the named ones."""

    def __init__(self) -> None:
        self.is_plain = True
        """False if only Sprawl's own codec can read the values."""
        self._named: dict[str, pa.DataType | None] = {}
        self._open: set[str] = set()

    def kind(self, schema: Any, space: str) -> pa.DataType | None:
        """Returns None for what has no column."""
        match schema:
            case str():
                return self._by_name(schema, space)
            case list():
                return self._union(schema, space)
            case {"type": "array", "items": items}:
                found = self.kind(items, space)
                self.is_plain = self.is_plain and found is not None  # a few bytes could have any number of them
                return None if found is None else pa.list_(found)
            case {"type": "map", "values": values}:
                found = self.kind(values, space)
                return None if found is None else pa.map_(pa.string(), found)
            case {"type": "record" | "error" | "enum" | "fixed"}:
                return self._define(schema, space)
            case {"logicalType": str()} if schema["type"] in _PRIMITIVES:
                return self._logical(schema)
        return self.kind(schema["type"], space)

    def _by_name(self, name: str, space: str) -> pa.DataType | None:
        if name == "null" or name in _PRIMITIVES:
            return _PRIMITIVES.get(name)
        full = full_name(name, space)
        full = full if full in self._named or full in self._open else name
        if full in self._open:  # the type contains itself
            self.is_plain = False
            return pa.string()
        return self._named[full]

    def _define(self, schema: Mapping[str, Any], space: str) -> pa.DataType | None:
        full = full_name(schema["name"], schema.get("namespace", space))
        if schema["type"] == "enum":
            self._named[full] = pa.string()
        elif schema["type"] == "fixed":
            self._named[full] = self._logical(schema)
        else:
            self._open.add(full)
            inside = full.rpartition(".")[0]
            fields = [(each["name"], self.kind(each["type"], inside)) for each in schema["fields"]]
            known = [(name, kind) for name, kind in fields if kind is not None]
            self._open.remove(full)
            self._named[full] = pa.struct(known) if known else None
        return self._named[full]

    def _union(self, branches: Sequence[Any], space: str) -> pa.DataType | None:
        """Several types have a field each, with the name that Avro's JSON has for them."""
        others = [each for each in branches if each != "null"]
        if len(others) == 1:
            return self.kind(others[0], space)
        self.is_plain = False
        fields = [(_branch(each, space), self.kind(each, space)) for each in others]
        return pa.struct([(name, kind) for name, kind in fields if kind is not None]) if others else None

    def _logical(self, schema: Mapping[str, Any]) -> pa.DataType:
        kind, logical = schema["type"], schema.get("logicalType", "")
        name, _, unit = logical.rpartition("-")
        if logical == "decimal" and kind in ("bytes", "fixed"):
            digits, scale = int(schema.get("precision", 0)), int(schema.get("scale", 0))
            is_usual = 0 <= scale <= digits and 0 < digits <= _MOST_DIGITS
            self.is_plain = self.is_plain and is_usual
            return pa.decimal128(digits, scale) if is_usual else pa.string()
        if logical == "uuid" and (kind == "string" or schema.get("size") == 16):
            return pa.uuid()
        if logical == "date" and kind == "int":
            return pa.date32()
        if kind in ("int", "long") and name in ("time", *_MOMENTS) and unit in ("millis", "micros", "nanos"):
            self.is_plain = self.is_plain and unit != "nanos"
            return pa.string() if name == "time" or unit == "nanos" else _MOMENTS[name]
        if kind == "fixed":
            self.is_plain = self.is_plain and logical != "duration"
            return pa.string() if logical == "duration" else pa.binary(schema["size"])
        return _PRIMITIVES[kind]


def _branch(schema: Any, space: str) -> str:
    """Returns a type's name as `sprawl.schemas.avro_types` shows it."""
    if isinstance(schema, str):
        return schema if schema in _PRIMITIVES else full_name(schema, space)
    if schema["type"] in ("record", "error", "enum", "fixed"):
        return full_name(schema["name"], schema.get("namespace", space))
    return str(schema["type"])
