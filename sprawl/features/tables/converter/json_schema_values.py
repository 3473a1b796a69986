"""Decodes JSON Schema values, and derives columns from their schema."""

from __future__ import annotations

import json
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa

from sprawl.features.tables.converter.resolution import (
    WHOLE,
    RecordField,
    Resolution,
    ValueType,
    list_type,
    map_type,
    record_type,
)
from sprawl.features.tables.converter.schema import MAX_MESSAGES
from sprawl.records.schemas.errors import SchemaError
from sprawl.records.schemas.exact_json import exact_number
from sprawl.records.schemas.framing import Framed
from sprawl.records.schemas.json_schema_parts import parts_of

_KINDS: Final = {"boolean": pa.bool_(), "integer": pa.int64(), "number": pa.float64(), "string": pa.string()}
_FORMATS: Final = {"date": pa.date32(), "date-time": pa.timestamp("us", "UTC"), "uuid": pa.uuid()}


def _number(text: str) -> float:
    """Parses a number. Like JSON Schema and Kafka's converters, it treats 5.0 as the integer 5."""
    number = exact_number(text)
    return int(number) if number.is_integer() and Decimal(text) == number else number


class JsonSchemaValues:
    def __init__(self, text: str, references: Mapping[str, str]) -> None:
        root = json.loads(text)
        self._referenced_schemas = {name: json.loads(reference) for name, reference in references.items()}
        self._type_budget = iter(range(MAX_MESSAGES))
        column = self._kind(root, root, ())
        self._is_object = pa.types.is_struct(column)
        self._type = _type_of(column if self._is_object else pa.struct([(WHOLE, column)]))

    def type_of(self, message: str) -> ValueType | None:
        return self._type

    @staticmethod
    def resolve_scalars(writer: ValueType, reader: ValueType) -> Resolution | None:
        """Resolves two scalar types. A text column accepts any value, and a number column accepts integers."""
        if writer.column == reader.column:
            return Resolution(reader.column)
        if reader.column == pa.string() or (writer.column, reader.column) == (pa.int64(), pa.float64()):
            return Resolution(reader.column, str(reader.column))
        return None

    def read(self, framed: Framed) -> tuple[dict[str, Any], str]:
        """Returns the value, and an empty message name. Raises `SchemaError`."""
        try:
            value = json.loads(framed.data, parse_float=_number)
        except (ValueError, RecursionError) as problem:
            raise SchemaError(f"it is not valid JSON: {problem}") from None
        if value is None:
            return {}, ""
        if self._is_object and not isinstance(value, dict):
            raise SchemaError("it is not an object, but its schema requires one")
        return (value if self._is_object else {WHOLE: value}), ""

    def _kind(self, schema: Any, root: Any, around: tuple[int, ...]) -> pa.DataType:
        """Returns the Arrow type for a schema, or string if no other type fits.

        `root` is the document that `#/...` refers to.
        """
        parts = list(parts_of(schema, root, self._referenced_schemas))
        if any(id(part) in around for part, _ in parts) or next(self._type_budget, None) is None:
            return pa.string()
        kinds = [self._own_kind(part, document, (*around, id(part))) for part, document in parts]
        fields = {part.name: part for kind in kinds if pa.types.is_struct(kind) for part in kind}
        if fields:
            return pa.struct(list(fields.values()))
        return next((part for part in kinds if part != pa.string()), pa.string())

    def _own_kind(self, schema: dict[str, Any], root: Any, around: tuple[int, ...]) -> pa.DataType:
        names = schema.get("type", "object" if "properties" in schema else "")
        kinds = [part for part in ([names] if isinstance(names, str) else names) if part != "null"]
        if set(kinds) == {"integer", "number"}:
            return pa.float64()
        if len(kinds) != 1:
            return pa.string()
        if kinds[0] == "object" and schema.get("properties"):
            return pa.struct([(name, self._kind(part, root, around)) for name, part in schema["properties"].items()])
        if kinds[0] == "object" and isinstance(schema.get("additionalProperties"), dict):
            return pa.map_(pa.string(), self._kind(schema["additionalProperties"], root, around))
        if kinds[0] == "array" and isinstance(schema.get("items"), dict):
            return pa.list_(self._kind(schema["items"], root, around))
        if kinds[0] == "string":
            return _FORMATS.get(schema.get("format", ""), pa.string())
        return _KINDS.get(kinds[0], pa.string())


def _type_of(column: pa.DataType) -> ValueType:
    if pa.types.is_struct(column):
        return record_type([RecordField(field.name, _type_of(field.type)) for field in column])
    if pa.types.is_map(column):
        return map_type(_type_of(column.item_type))
    return list_type(_type_of(column.value_type)) if pa.types.is_list(column) else ValueType(column)
