"""Reads values that name a schema. The writer asks the registry for schemas that are missing here."""

from __future__ import annotations

from typing import Any, Final
from uuid import UUID

import pyarrow as pa

from sprawl.schemas.errors import NotFramed, SchemaError, UnknownSchema
from sprawl.schemas.framing import Framed, RecordPart, SchemaId, unframe
from sprawl.tables.avro_values import AvroValues
from sprawl.tables.conversion import KnownSchema
from sprawl.tables.fitting import Fitter, typed_fitter
from sprawl.tables.json_schema_values import JsonSchemaValues
from sprawl.tables.protobuf_values import ProtobufValues
from sprawl.tables.record_columns import RecordColumns
from sprawl.tables.schema import column_name, placed
from sprawl.tables.table_columns import TableSchema

_MARKS: Final = (b"\0", b"\1")
"""First byte of values that name their schema."""
_FIRST_MESSAGE: Final = b"\0"
"""Indexes of the first message of a Protobuf schema."""
SchemaReader = AvroValues | ProtobufValues | JsonSchemaValues


class SchemaValues:
    def __init__(self) -> None:
        self._readers: dict[SchemaId, SchemaReader | SchemaError] = {}
        self._extended: dict[int, tuple[pa.StructType, TableSchema]] = {}
        """The table's schema with the columns of each shape. Readers return the same object for the same type."""
        self._fitters: dict[int, tuple[TableSchema, Fitter]] = {}

    def know(self, schema: KnownSchema) -> None:
        self._readers[_schema_id(schema.name)] = _reader(schema)

    def missing(self, records: RecordColumns, schema: int | None = None) -> set[str]:
        """Returns the names of schemas that records have and this object lacks."""
        found = {each.schema for at in range(len(records)) if (each := framed_value(records, at, schema)) is not None}
        return {str(each) for each in found - self._readers.keys()}

    def read(self, framed: Framed) -> tuple[dict[str, Any], pa.StructType]:
        """Returns a value, and its shape. Raises `SchemaError`."""
        reader = self._readers[framed.schema]
        if isinstance(reader, SchemaError):
            raise type(reader)(str(reader))
        return reader.read(framed)

    def extend(self, schema: TableSchema, shape: pa.StructType) -> TableSchema:
        """Returns the table's schema with columns for the shape."""
        known = self._extended.get(id(shape))
        if known is None or known[1] is not schema:
            schema, _ = placed(schema, _with_column_names(shape), siblings=True)
            self._extended[id(shape)] = shape, schema
        return schema

    def fit(self, value: dict[str, Any], shape: pa.StructType, schema: TableSchema) -> tuple[Any, Any]:
        """Returns the row, by columns, and what has no place in it."""
        known = self._fitters.get(id(shape))
        if known is None or known[0] is not schema:
            _, places = placed(schema, _with_column_names(shape), siblings=True)
            known = self._fitters[id(shape)] = schema, typed_fitter(schema, shape, places)
        return known[1](value)


def framed_value(records: RecordColumns, at: int, schema: int | None = None) -> Framed | None:
    """Returns None for a value without a schema. `schema` is the one that all values have."""
    value = records.values[at]
    if schema is not None:
        return None if value is None else Framed(schema, value, _FIRST_MESSAGE)
    if value is None or (at not in records.headers and value[:1] not in _MARKS):
        return None
    try:
        return unframe(RecordPart.VALUE, value, records.headers.get(at, ()))
    except NotFramed:
        return None


def _with_column_names(shape: pa.StructType) -> pa.StructType:
    return pa.struct([each.with_name(column_name(each.name)) for each in shape])


def _schema_id(name: str) -> SchemaId:
    return int(name) if name.isdecimal() else UUID(name)


def _reader(schema: KnownSchema) -> SchemaReader | SchemaError:
    try:
        match schema.kind:
            case "AVRO":
                return AvroValues(schema.text, list(schema.references.values()))
            case "PROTOBUF":
                return ProtobufValues(schema.text, schema.references)
            case "JSON":
                return JsonSchemaValues(schema.text, schema.references)
    except SchemaError as problem:
        return problem
    except Exception as problem:  # noqa: BLE001 - each further process would end by this schema, too
        return SchemaError(f"it has no columns: {problem!r}")
    kind = UnknownSchema if schema.is_unknown else SchemaError
    return kind(schema.problem or f"schemas of type {schema.kind} are not known")
