"""Converts record values to columns, according to the table's mode."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
import pyarrow as pa

from sprawl.base.config.formats import ValueFormat
from sprawl.features.tables.conversion import TableMode
from sprawl.features.tables.converter.arrays import from_rows, projected
from sprawl.features.tables.converter.commonest_fields import with_commonest_fields
from sprawl.features.tables.converter.field_kinds import FieldKinds
from sprawl.features.tables.converter.fitting import NOTHING, as_text, content_of, fitter, has_content, paths_of
from sprawl.features.tables.converter.json_values import JsonColumns
from sprawl.features.tables.converter.record_columns import RecordColumns
from sprawl.features.tables.converter.schema import (
    NO_TYPES,
    column_name,
    extended,
    in_order_of,
    value_type,
    with_rest,
    without_columns,
)
from sprawl.features.tables.converter.schema_values import SchemaValues, SchemaView, framed_groups, framed_value
from sprawl.features.tables.converter.time_units import TimeUnits
from sprawl.features.tables.converter.typed_columns import typed_rows
from sprawl.features.tables.table_columns import EMBEDDED, NO_KEY, REST, TableSchema, has_renewed
from sprawl.records.reading.value_format import EVENT_FIELDS, ChangeEvent, RowOperation, event_of, row_of
from sprawl.records.schemas.connect import SCHEMALESS, read_envelope
from sprawl.records.schemas.errors import SchemaError, UnknownSchema
from sprawl.records.schemas.exact_json import exact_number
from sprawl.records.schemas.framing import Framed

FEW_VALUES: Final = 50
"""This many values are faster to parse one by one, because each Arrow call has 0.7 ms of overhead."""
_RARE_FIELDS: Final = 10_000
"""Further fields that are counted within one call, before the rarest are forgotten."""
_INFERRING_MODES: Final = (TableMode.AUTO, TableMode.UPSERT)


@dataclass(frozen=True, slots=True)
class ConvertedValues:
    schema: TableSchema
    rows: pa.StructArray
    """A row for each value, also for invalid ones."""
    plain: Mapping[int, bytes] = field(default_factory=dict)
    """Values without columns, by index."""
    invalid: Mapping[int, str] = field(default_factory=dict)
    """Reasons by index."""
    rest: Mapping[str, int] = field(default_factory=dict)
    """Number of values that do not fit their columns, by field."""
    writers: Mapping[int, str] = field(default_factory=dict)
    """Names of the values' schemas, by index."""
    documents: Sequence[dict[str, Any] | pa.StructArray] = ()
    """The values in JSON, whose kinds are counted: single ones, and those that were read together."""
    events: Mapping[int, ChangeEvent] = field(default_factory=dict)
    """The change events of an upsert table, by index."""


Part = tuple[Sequence[int], ConvertedValues]
"""The indexes of some records, and their values."""


def _merged(parts: Sequence[Part], schema: TableSchema) -> ConvertedValues:
    """Restores the order of the records, each of which is in one part."""
    columns = value_type(schema)
    rows = pa.concat_arrays([projected(part.rows, columns) for _, part in parts])

    def by_record(field: Callable[[ConvertedValues], Mapping[int, Any]]) -> dict[int, Any]:
        return {indexes[at]: value for indexes, part in parts for at, value in field(part).items()}

    return ConvertedValues(
        schema,
        rows.take(np.argsort(np.concatenate([indexes for indexes, _ in parts]))),
        by_record(lambda part: part.plain),
        by_record(lambda part: part.invalid),
        sum((Counter(part.rest) for _, part in parts), Counter()),
        by_record(lambda part: part.writers),
        [document for _, part in parts for document in part.documents],
        by_record(lambda part: part.events),
    )


class ValueColumns:
    def __init__(
        self,
        mode: TableMode,
        types: Mapping[str, pa.DataType] = NO_TYPES,
        kinds: str = "",
        *,
        has_registry: bool,
        connect_types: bool = False,
        value_format: ValueFormat = ValueFormat.AUTO,
    ) -> None:
        """Takes the configured column `types` by field path, and the table's stored `FieldKinds`."""
        self.kinds = FieldKinds(kinds)
        self._types = types
        self.has_registry = has_registry and mode not in (TableMode.JSON, TableMode.KEY_VALUE)
        """False if values have no schemas."""
        self.schema: int | None = None
        """Id of the schema that all values have; None if each names its own."""
        self._upserts = mode is TableMode.UPSERT
        self._reads_json = mode in (*_INFERRING_MODES, TableMode.JSON)
        self._reads_envelopes = self._upserts or (connect_types and self._reads_json)
        self._format = value_format if self._upserts else ValueFormat.ROW
        self.schemas = SchemaValues(types, connect_types=connect_types or self._upserts, value_format=self._format)
        self._mode = mode
        self._json = JsonColumns(types)
        self._had_irregular_json = False
        """True if the last records had irregular values, so that it pays to look for them first."""

    def learn(self, objects: Sequence[dict[str, Any]], schema: TableSchema) -> TableSchema:
        """Returns the schema with columns for all fields of JSON objects."""
        return self._json.learn(objects, objects, schema)

    def settled(self, schema: TableSchema) -> TableSchema:
        """Returns the schema with the column types that fit all JSON values so far."""
        fixed = {column_name(field.name) for view in self.schemas.views(schema) for field in view.shape}
        schema = with_commonest_fields(schema, self.kinds.root, self._types, fixed)
        columns = self.kinds.outdated(schema, self._types, fixed)
        if not columns:
            return schema
        remaining = without_columns(schema, {column.name for column in columns})
        settled = extended(remaining, pa.struct(columns), siblings=False, types=self._types)
        has_room = len(settled.columns) == len(remaining.columns) + len(columns)
        return in_order_of(settled, schema) if has_room else schema

    def convert(self, records: RecordColumns, schema: TableSchema) -> ConvertedValues:
        converted = self._convert_in_bulk(records, schema) or self._convert_each(records, schema)
        for document in converted.documents:
            if isinstance(document, dict):
                self.kinds.add(document)
                self.kinds.forget_rare_fields(converted.schema, tolerated=_RARE_FIELDS)
            else:
                self.kinds.add_rows(document)
        self.kinds.forget_rare_fields(converted.schema)
        return converted

    def _convert_in_bulk(self, records: RecordColumns, schema: TableSchema) -> ConvertedValues | None:
        """Reads regular values together, and only the others one by one.

        Returns None if there are too few, or if the schema needs a new column, whose type depends on all values.
        """
        if len(records) <= FEW_VALUES:
            return None
        groups = list(framed_groups(records, self.schema)) if self.has_registry else []
        framed = {at for _, values in groups for at in values}
        parts = [*self._typed_parts(groups, schema), *self._json_parts(records, framed, schema)]
        if not parts:
            return None
        if len(parts[0][0]) == len(records):
            return parts[0][1]
        others = sorted(set(range(len(records))).difference(*(indexes for indexes, _ in parts)))
        if not others:
            return _merged(parts, schema)
        irregular = self._convert_each(records.contents_at(others), schema)
        if irregular.schema not in (schema, with_rest(schema)):
            return None
        return _merged([*parts, (others, irregular)], irregular.schema)

    def _typed_parts(self, groups: Sequence[tuple[Framed, Mapping[int, bytes]]], schema: TableSchema) -> Iterator[Part]:
        """Yields the values of each Avro or Protobuf schema that fit the present columns."""
        if self._upserts:
            return
        for first, framed in groups:
            decoded, view = self.schemas.read_all(first, framed) if len(framed) > FEW_VALUES else ({}, None)
            if view is None or not self.schemas.has_columns(schema, view):
                continue
            values: Sequence[dict[str, Any]] = list(decoded.values())
            if self._types:
                values = TimeUnits(schema, self.kinds, only=self._types).with_times(values)
            rows, unfit = typed_rows(values, view.resolution, self.schemas.places(schema, view), value_type(schema))
            indexes = list(decoded)
            if unfit:
                rows = rows.filter([at not in unfit for at in range(len(rows))])
                indexes = [index for at, index in enumerate(indexes) if at not in unfit]
            if indexes:
                yield indexes, ConvertedValues(schema, rows, writers=dict.fromkeys(range(len(rows)), view.writer))

    def _json_parts(self, records: RecordColumns, framed: set[int], schema: TableSchema) -> Iterator[Part]:
        """Yields the regular JSON values, if there are enough. Those that are `framed` need their schema."""
        names = {column["name"] for column in schema.columns}
        if self._upserts and ((names & EVENT_FIELDS and self._format is not ValueFormat.ROW) or None in records.keys):
            return
        if not self._reads_json or (self._reads_envelopes and {"schema", "payload"} <= names):
            return
        values = records.values
        if len(values) - len(framed) <= FEW_VALUES:
            return
        if not framed and not self._had_irregular_json and (converted := self._read_json(values, schema)):
            yield range(len(values)), converted
            return
        irregular = self._json.irregular([b"{}" if value is None else value for value in values], schema)
        self._had_irregular_json = bool(irregular)
        regular = [at for at in range(len(values)) if at not in irregular and at not in framed]
        if len(regular) > FEW_VALUES and (converted := self._read_json([values[at] for at in regular], schema)):
            yield regular, converted

    def _read_json(self, values: list[bytes | None], schema: TableSchema) -> ConvertedValues | None:
        """Parses all values together, or returns None if any of them is irregular."""
        tombstones = values.count(None)
        texts = [b"null" if value is None else value for value in values] if tombstones else values
        rows = self._json.read(texts, schema)  # type: ignore[arg-type]
        if rows is None or (rows.null_count != tombstones and self._mode is not TableMode.JSON):
            return None
        return ConvertedValues(schema, rows, documents=[rows])

    def _convert_each(self, records: RecordColumns, schema: TableSchema) -> ConvertedValues:
        rows: list[dict[str, Any]] = [{} for _ in records.values]
        objects: dict[int, dict[str, Any]] = {}
        typed: dict[int, tuple[dict[str, Any], SchemaView]] = {}
        plain: dict[int, bytes] = {}
        invalid: dict[int, str] = {}
        events: dict[int, ChangeEvent] = {}
        for at, value in enumerate(records.values):
            try:
                document, view, event = self._read(records, at)
            except SchemaError as problem:
                invalid[at] = str(problem)
                continue
            operation = RowOperation.UPSERT
            if event is not None:
                events[at] = event
                operation = event.operation
            if self._upserts and records.keys[at] is None and operation is not RowOperation.TRUNCATE:
                invalid[at] = NO_KEY
            elif value is None or operation is not RowOperation.UPSERT:
                continue
            elif view is not None:
                typed[at] = document, view
                schema = self.schemas.extend(schema, view)
            elif isinstance(document, dict):
                objects[at] = document
            elif self._mode is TableMode.JSON:
                rows[at][REST] = None if document is None else as_text(document)
            else:
                plain[at] = value
        lefts: dict[int, Any] = {}
        schema = self._add_objects(objects, rows, lefts, schema)
        for at, fitted in self.fit_typed(typed, schema).items():
            rows[at], lefts[at] = fitted
        counts: Counter[str] = Counter()
        for at, left in lefts.items():
            if left is not NOTHING and has_content(left):
                content = content_of(left)
                counts.update(paths_of(content))
                rows[at][REST] = as_text(content)
        if any(REST in row for row in rows):
            schema = with_rest(schema)
        writers = {at: view.writer for at, (_, view) in typed.items()}
        documents = [*objects.values(), *(fields for fields, view in typed.values() if view.is_json)]
        array = from_rows(rows, value_type(schema))
        return ConvertedValues(schema, array, plain, invalid, counts, writers, documents, events)

    def fit_typed(
        self, typed: Mapping[int, tuple[dict[str, Any], SchemaView]], schema: TableSchema
    ) -> dict[int, tuple[Any, Any]]:
        """Returns the row of each value with a schema, and the part that does not fit into the row."""
        values: Sequence[dict[str, Any]] = [fields for fields, _ in typed.values()]
        if self._types and typed:
            values = TimeUnits(schema, self.kinds, only=self._types).with_times(values)
        return {
            at: self.schemas.fit(fields, view, schema)
            for fields, (at, (_, view)) in zip(values, typed.items(), strict=True)
        }

    def _read(self, records: RecordColumns, at: int) -> tuple[Any, SchemaView | None, ChangeEvent | None]:
        """Decodes a value, which is None if it is only bytes. Raises `SchemaError` with the reason if it is invalid."""
        value = records.values[at]
        if value is None:
            return None, None, None
        framed = framed_value(records, at, self.schema) if self.has_registry else None
        envelope = read_envelope(value) if self._reads_envelopes and framed is None else None
        if self._upserts and framed is None and (envelope.payload is None if envelope else value.strip() == b"null"):
            return None, None, ChangeEvent(RowOperation.DELETE, None)
        if framed is not None and self._mode in _INFERRING_MODES and self.schemas.may_be_number(framed):
            return None, None, None
        has_key = self._upserts and records.keys[at] is not None
        try:
            if framed is not None:
                return self.schemas.read(framed, has_key=has_key)
            if envelope and envelope.type is not SCHEMALESS:
                return self.schemas.read_embedded(envelope, has_key=has_key)
        except SchemaError as problem:
            if isinstance(problem, UnknownSchema) and self._mode in _INFERRING_MODES:
                return None, None, None
            raise SchemaError(f"schema {EMBEDDED if framed is None else framed.schema}: {problem}") from None
        document = envelope.payload if envelope else self._document(value)
        if isinstance(document, dict):
            return row_of(document, self._format), None, event_of(document, self._format, has_key=has_key)
        return document, None, None

    def _document(self, value: bytes) -> Any:
        """Returns the JSON of a value without a schema. Raises `SchemaError` if the mode does not allow the value."""
        if self._mode is TableMode.VALUE_SCHEMA_ID_PREFIX:
            raise SchemaError("it has no schema reference")
        if self._mode is TableMode.KEY_VALUE:
            return None
        try:
            return json.loads(value, parse_float=exact_number)
        except (ValueError, RecursionError) as problem:
            if self._mode is TableMode.JSON:
                raise SchemaError(f"no JSON: {problem}") from None
            return None

    def _add_objects(
        self,
        objects: Mapping[int, dict[str, Any]],
        rows: list[dict[str, Any]],
        lefts: dict[int, Any],
        schema: TableSchema,
    ) -> TableSchema:
        """Fits objects into rows, and records their remainders.

        Those with new fields are fitted again, once there are columns for them.
        """
        fitted = self._fitted(objects, schema)
        unusual = {at: objects[at] for at, (_, left) in fitted.items() if left is not NOTHING}
        if unusual:
            grown = self._json.learn([fitted[at][1] for at in unusual], objects.values(), schema)
            if grown is not schema:
                fitted.update(self._fitted(objects if has_renewed(schema, grown) else unusual, grown))
                schema = grown
        for at, (row, left) in fitted.items():
            rows[at], lefts[at] = row, left
        return schema

    def _fitted(self, objects: Mapping[int, dict[str, Any]], schema: TableSchema) -> dict[int, tuple[Any, Any]]:
        if not objects:
            return {}
        documents = TimeUnits(schema, self.kinds).with_times(list(objects.values()))
        return dict(zip(objects, map(fitter(schema), documents), strict=True))
