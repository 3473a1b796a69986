"""Decodes values that reference a schema, and resolves them to that schema's latest version.

The writer fetches missing schemas from the registry. Each row records its schema in `kafka.schema`, and the table
records the reader version used for each schema, so that rows can be migrated to a later version.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID
from weakref import WeakKeyDictionary

import pyarrow as pa

from sprawl.base.config.formats import ValueFormat
from sprawl.features.tables.conversion import KnownSchema
from sprawl.features.tables.converter.avro_values import AvroValues, ConnectAvroValues, connect_column
from sprawl.features.tables.converter.fitting import Fitter, typed_fitter
from sprawl.features.tables.converter.json_schema_values import JsonSchemaValues
from sprawl.features.tables.converter.migrations import misplaced_columns, with_joined_numbers
from sprawl.features.tables.converter.protobuf_values import ProtobufValues
from sprawl.features.tables.converter.record_columns import RecordColumns
from sprawl.features.tables.converter.resolution import WHOLE, MapType, RecordType, Resolution, Resolver, ValueType
from sprawl.features.tables.converter.schema import (
    NO_TYPES,
    column_name,
    in_order_of,
    placed,
    without_columns,
)
from sprawl.features.tables.table_columns import EMBEDDED, TableSchema, readers_of, with_readers
from sprawl.records.reading.key_format import PREFIX_BYTES
from sprawl.records.reading.value_format import AFTER, ChangeEvent, event_of, is_envelope, row_of
from sprawl.records.schemas.connect import ConnectEnvelope, ConnectType
from sprawl.records.schemas.errors import NotFramed, SchemaError, UnknownSchema
from sprawl.records.schemas.framing import Framed, RecordPart, SchemaId, unframe
from sprawl.records.schemas.topic_subjects import SchemaRelation

_FIRST_MESSAGE: Final = b"\0"
"""Indexes of the first message of a Protobuf schema."""
_LONG_CONTENT_BYTES: Final = 3
SchemaReader = AvroValues | ProtobufValues | JsonSchemaValues


@dataclass(frozen=True, slots=True, eq=False)
class SchemaView:
    """A writer schema's values, as resolved to one reader version."""

    writer: str
    """Id of the schema, with the name of a Protobuf message after `#`."""
    reader: str
    resolution: Resolution
    reader_shape: pa.StructType
    """The reader's own fields. They get their columns first, so that older types cannot take their names."""
    is_json: bool

    @property
    def shape(self) -> pa.StructType:
        return self.resolution.column


class SchemaValues:
    def __init__(
        self,
        types: Mapping[str, pa.DataType] = NO_TYPES,
        *,
        connect_types: bool = False,
        value_format: ValueFormat = ValueFormat.ROW,
    ) -> None:
        """Takes the configured column types, by field path. Change events become their new rows."""
        self._avro = ConnectAvroValues if connect_types else AvroValues
        self._format = value_format
        self._foreign: set[SchemaId] = set()
        self._embedded: WeakKeyDictionary[ConnectType, SchemaView] = WeakKeyDictionary()
        self._embedded_by_shape: dict[pa.StructType, SchemaView] = {}
        self._types = types
        self._readers: dict[SchemaId, SchemaReader | SchemaError] = {}
        self._newest: dict[str, str] = {}
        """The newest version of each schema."""
        self._views: dict[tuple[str, str], SchemaView | None] = {}
        self._extended: dict[SchemaView, TableSchema] = {}
        """The table's last schema that is known to have the columns of each view."""
        self._fitters: dict[SchemaView, tuple[TableSchema, Fitter]] = {}

    def know(self, schema: KnownSchema) -> None:
        number = _schema_id(schema.name)
        if isinstance(self._readers.get(number, SchemaError()), SchemaError):
            self._readers[number] = _reader(schema, self._avro)
            self._views.clear()
        if schema.relation == SchemaRelation.FOREIGN:
            self._foreign.add(number)
        if schema.newest:
            self._newest[schema.name] = schema.newest

    def missing(self, records: RecordColumns, schema: int | None = None) -> set[str]:
        """Returns the names of schemas that records have and this object lacks."""
        return set(map(str, {first.schema for first, _ in framed_groups(records, schema)} - self._readers.keys()))

    def may_be_number(self, framed: Framed) -> bool:
        """Returns True if a value may be a 64-bit number that only looks as if it began with a schema ID."""
        is_long = framed.header is None and isinstance(framed.schema, int) and len(framed.data) == _LONG_CONTENT_BYTES
        return is_long and framed.schema in self._foreign

    def read(self, framed: Framed, *, has_key: bool = True) -> tuple[dict[str, Any], SchemaView, ChangeEvent | None]:
        """Returns a value as the newest version sees it. Raises `SchemaError`."""
        reader = self._readers[framed.schema]
        if isinstance(reader, SchemaError):
            raise type(reader)(str(reader))
        value, message = reader.read(framed)
        view = self._newest_view(framed.schema, message)
        event = event_of(value, self._format, has_key=has_key)
        return view.resolution.forward(row_of(value, self._format)), view, event

    def read_all(self, first: Framed, values: Mapping[int, bytes]) -> tuple[dict[int, Any], SchemaView | None]:
        """Like `read`, for rows that are framed like the first, by their indexes. Omits those that need `read`."""
        reader = self._readers[first.schema]
        if not isinstance(reader, AvroValues | ProtobufValues):
            return {}, None
        prefix_bytes = len(next(iter(values.values()))) - len(first.data)
        payloads = {at: value[prefix_bytes:] for at, value in values.items()}
        if first.schema in self._foreign:
            payloads = {at: data for at, data in payloads.items() if len(data) != _LONG_CONTENT_BYTES}
        try:
            decoded, message = reader.read_all(first, list(payloads.values()))
        except SchemaError:
            return {}, None
        if not any(decoded):
            return {}, None
        view = self._newest_view(first.schema, message)
        forward = view.resolution.forward
        return {at: forward(value) for at, value in zip(payloads, decoded, strict=True) if value}, view

    def _newest_view(self, schema: SchemaId, message: str) -> SchemaView:
        name = str(schema)
        view = self.view(f"{name}#{message}" if message else name, self._newest.get(name, name))
        assert view is not None, "the schema has read a value"
        return view

    def read_embedded(
        self, envelope: ConnectEnvelope, *, has_key: bool
    ) -> tuple[dict[str, Any], SchemaView, ChangeEvent | None]:
        """Returns a value of Connect's JSON. Its schema has no versions, so that its row never changes.

        Raises `SchemaError`.
        """
        kind, value = envelope
        if kind.fields and not isinstance(value, dict):
            raise SchemaError("the payload is not an object")
        event = event_of(value, self._format, has_key=has_key) if kind.fields else None
        if event and row_of(value, self._format) is not value and AFTER in kind.fields:
            kind = kind.fields[AFTER]
            value = value[AFTER]
        if kind not in self._embedded:
            shape = connect_column(kind) if kind.fields else pa.struct([(WHOLE, connect_column(kind))])
            view = SchemaView(EMBEDDED, EMBEDDED, Resolution(shape), shape, is_json=False)
            self._embedded[kind] = self._embedded_by_shape.setdefault(shape, view)
        value = kind.decode(value)
        return value if kind.fields else {WHOLE: value}, self._embedded[kind], event

    def view(self, writer: str, reader: str) -> SchemaView | None:
        """Returns a writer schema's values as resolved to a reader schema, or None if the writer's is unknown.

        An incompatible reader leaves the values unchanged.
        """
        if (writer, reader) not in self._views:
            self._views[writer, reader] = self._new_view(writer, reader)
        return self._views[writer, reader]

    def views(self, schema: TableSchema) -> Iterator[SchemaView]:
        """Yields the views with which the table's rows were written."""
        for writer, reader in readers_of(schema.columns).items():
            if writer != EMBEDDED and (view := self.view(writer, reader)):
                yield view

    def settled(self, schema: TableSchema) -> TableSchema:
        """Returns the table's schema for the newest schema versions, with new columns if rows must be rewritten."""
        recorded = readers_of(schema.columns)
        newest = dict(recorded)
        outdated = set(
            misplaced_columns(schema, [_with_column_names(view.shape) for view in self.views(schema)], self._types)
        )
        rows_change = False
        for before in self.views(schema):
            reader = self._newest.setdefault(before.writer.partition("#")[0], before.reader)
            after = self.view(before.writer, reader) or before
            newest[before.writer] = after.reader
            if after.resolution.effect != before.resolution.effect:
                rows_change = True
                outdated.update(_outdated_columns(self.places(schema, before), before, after))
        if newest == recorded and not outdated:
            return schema
        changed = with_readers(without_columns(schema, outdated), newest, renew=rows_change)
        for view in self.views(changed):
            changed = self.extend(changed, view)
        return in_order_of(changed, schema)

    def extend(self, schema: TableSchema, view: SchemaView) -> TableSchema:
        """Returns the table's schema with columns for the view."""
        if self._extended.get(view) is not schema:
            if not readers_of(schema.columns):
                schema = with_joined_numbers(schema, view.shape)
            schema = with_readers(schema, {**readers_of(schema.columns), view.writer: view.reader})
            for shape in (view.reader_shape, view.shape):
                schema, _ = placed(schema, _with_column_names(shape), siblings=True, types=self._types)
            self._extended[view] = schema
        return schema

    def has_columns(self, schema: TableSchema, view: SchemaView) -> bool:
        """Returns True if the schema needs no change for the view, and has a column for each of its fields."""
        places = self.places(schema, view)
        has_places = all(column_name(field.name) in places for field in view.shape)
        return has_places and len(view.shape) > 0 and self.extend(schema, view) == schema

    def fit(self, value: dict[str, Any], view: SchemaView, schema: TableSchema) -> tuple[Any, Any]:
        """Returns the row, by columns, and what does not fit into it."""
        known = self._fitters.get(view)
        if known is None or known[0] is not schema:
            known = self._fitters[view] = schema, typed_fitter(schema, view.shape, self.places(schema, view))
        return known[1](value)

    def places(self, schema: TableSchema, view: SchemaView) -> Mapping[str, str]:
        """Returns the column of each field, as `placed` does."""
        return placed(schema, _with_column_names(view.shape), siblings=True, types=self._types)[1]

    def _new_view(self, writer: str, reader: str) -> SchemaView | None:
        name, _, message = writer.partition("#")
        source = self._readers.get(_schema_id(name))
        target = self._readers.get(_schema_id(reader))
        if source is None or isinstance(source, SchemaError) or (written := source.type_of(message)) is None:
            return None
        is_json = isinstance(source, JsonSchemaValues)
        wanted = target.type_of(message) if isinstance(target, type(source)) else None
        written = _row_type(written, self._format, is_json=is_json)
        wanted = wanted and _row_type(wanted, self._format, is_json=is_json)
        if wanted is not None and (resolution := Resolver(source.resolve_scalars).resolve(written, wanted)):
            return SchemaView(writer, reader, resolution, wanted.column, is_json)
        return SchemaView(writer, reader, Resolution(written.column), written.column, is_json)


def framed_value(records: RecordColumns, at: int, schema: int | None = None) -> Framed | None:
    """Splits off a value's schema ID, or returns None if it has none. `schema` is the one that all values have."""
    value = records.values[at]
    if schema is not None:
        return None if value is None else Framed(schema, value, _FIRST_MESSAGE)
    if value is None or (at not in records.headers and value[:1] not in PREFIX_BYTES):
        return None
    try:
        return unframe(RecordPart.VALUE, value, records.headers.get(at, ()))
    except NotFramed:
        return None


def framed_groups(records: RecordColumns, schema: int | None = None) -> Iterator[tuple[Framed, dict[int, bytes]]]:
    """Groups the values that name the same schema in the same way, by their indexes. Unframes the first of each."""
    header = RecordPart.VALUE.header
    named = {at: text for at, some in records.headers.items() for name, text in some if name == header and text}
    if (
        schema is None
        and not named
        and PREFIX_BYTES.keys().isdisjoint([value[:1] for value in records.values if value])
    ):
        return
    groups: defaultdict[Hashable, dict[int, bytes]] = defaultdict(dict)
    for at, value in enumerate(records.values):
        if value is None:
            continue
        if schema is not None or at in named:
            groups[header, named.get(at)][at] = value
        elif (length := PREFIX_BYTES.get(value[:1])) and len(value) >= length:
            groups[value[:length]][at] = value
    for values in groups.values():
        if first := framed_value(records, next(iter(values)), schema):
            yield first, values


def _row_type(kind: ValueType, value_format: ValueFormat, *, is_json: bool) -> ValueType:
    """Returns the type of what `row_of` returns. A JSON Schema need not describe an object's fields."""
    fields = {field.name: field.type for field in kind.fields} if isinstance(kind, RecordType) else {}
    row = fields.get(AFTER)
    is_event = is_envelope(fields, lambda name: is_json or isinstance(fields[name], RecordType | MapType), value_format)
    return row if isinstance(row, RecordType) and is_event else kind


def _outdated_columns(places: Mapping[str, str], before: SchemaView, after: SchemaView) -> Iterator[str]:
    """Yields the columns of fields that have got another name or type."""
    types = {field.name: field.type for field in after.shape}
    for field in before.shape:
        if types.get(field.name) != field.type and column_name(field.name) in places:
            yield places[column_name(field.name)]


def _with_column_names(shape: pa.StructType) -> pa.StructType:
    return pa.struct([field.with_name(column_name(field.name)) for field in shape])


def _schema_id(name: str) -> SchemaId:
    return int(name) if name.isdecimal() else UUID(name)


def _reader(schema: KnownSchema, avro: type[AvroValues]) -> SchemaReader | SchemaError:
    try:
        match schema.kind:
            case "AVRO":
                return avro(schema.text, list(schema.references.values()))
            case "PROTOBUF":
                return ProtobufValues(schema.text, schema.references)
            case "JSON":
                return JsonSchemaValues(schema.text, schema.references)
    except SchemaError as problem:
        return problem
    except Exception as problem:  # noqa: BLE001 - each further process would end by this schema, too
        return SchemaError(f"it has no columns: {problem!r}")
    kind = UnknownSchema if schema.is_unknown else SchemaError
    return kind(schema.problem or f"schemas of type {schema.kind} are not supported")
