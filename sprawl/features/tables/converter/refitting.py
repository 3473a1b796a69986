"""Migrates existing rows to their table's current columns.

Values in `rest` move to their columns if they now fit. Rows with a schema are resolved to its latest version.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa
from pyarrow import compute, parquet

from sprawl.features.tables.converter.arrays import from_rows, projected
from sprawl.features.tables.converter.fitting import (
    NOTHING,
    Fitter,
    as_text,
    content_of,
    fitter,
    has_content,
    paths_of,
    value_of_row,
)
from sprawl.features.tables.converter.schema import arrow_schema, has_no_content, source_name, split_fields, value_type
from sprawl.features.tables.converter.schema_values import SchemaView
from sprawl.features.tables.converter.simple_kinds import EXACT_DECIMAL, EXACT_FLOAT
from sprawl.features.tables.converter.time_units import Path, TimeUnits, with_numbers
from sprawl.features.tables.converter.values import ValueColumns
from sprawl.features.tables.table_columns import KAFKA, REST, SCHEMA, TableSchema
from sprawl.records.schemas.exact_json import exact_number

_ROWS_PER_READ: Final = 100_000
"""Rows that are read at once from a file."""
_MAX_OBJECTS_IN_MEMORY: Final = 5000
"""Rows that are in memory at once as objects."""


def rows_of_file(content: Any) -> Iterator[pa.StructArray]:
    for batch in parquet.ParquetFile(pa.BufferReader(content)).iter_batches(_ROWS_PER_READ):
        yield batch.to_struct_array()


def ids_of_file(content: Any) -> set[int]:
    """Returns the ids of all columns of a file."""
    columns = parquet.ParquetFile(pa.BufferReader(content)).schema_arrow
    return set(_ids(columns))


def _ids(fields: Any) -> Iterator[int]:
    for field in fields:
        if (number := (field.metadata or {}).get(b"PARQUET:field_id")) is not None:
            yield int(number)
        if pa.types.is_struct(field.type):
            yield from _ids(field.type)
        elif pa.types.is_map(field.type):
            yield from _ids([field.type.key_field, field.type.item_field])
        elif pa.types.is_list(field.type):
            yield from _ids([field.type.value_field])


def decimals_needed(array: pa.Array, kind: pa.DataType) -> pa.DataType | None:
    """Returns the double columns of `kind` that need a decimal type, because a double would round their integers."""
    if pa.types.is_struct(array.type) and pa.types.is_struct(kind):
        parts = dict(zip((item.name for item in array.type), array.flatten(), strict=True))
        needed = [(item.name, decimals_needed(parts[item.name], item.type)) for item in kind if item.name in parts]
        fields = [(name, part) for name, part in needed if part is not None]
        return pa.struct(fields) if fields else None
    if pa.types.is_list(array.type) and pa.types.is_list(kind):
        element = decimals_needed(array.flatten(), kind.value_type)
        return None if element is None else pa.list_(element)
    if not pa.types.is_integer(array.type) or not pa.types.is_floating(kind):
        return None
    ends = [item.as_py() for item in compute.min_max(array).values()]
    return EXACT_DECIMAL if any(item is not None and abs(item) > EXACT_FLOAT for item in ends) else None


def rest_of(rows: pa.StructArray) -> list[Any]:
    """Returns the objects that do not fit their columns."""
    if rows.type.get_field_index(REST) < 0:
        return []
    return [json.loads(text, parse_float=exact_number) for text in rows.field(REST).drop_null().to_pylist()]


class Refitter:
    def __init__(
        self, schema: TableSchema, values: ValueColumns, before: TableSchema, units_before: Mapping[Path, int]
    ) -> None:
        """Prepares to migrate rows that were written with the columns `before`, and with these units of time."""
        self._schema = schema
        self._kind = pa.struct(list(arrow_schema(schema)))
        self._fit: Fitter = fitter(schema)
        self._values = values
        self._times = TimeUnits(schema, values.kinds)
        units = self._times.units()
        self._former_units = {path: unit for path, unit in units_before.items() if units.get(path, unit) != unit}
        views = {view.writer: view for view in values.schemas.views(schema)}
        self._views: dict[str, tuple[SchemaView, Mapping[str, str], SchemaView]] = {
            view.writer: (view, values.schemas.places(before, view), views[view.writer])
            for view in values.schemas.views(before)
        }
        """For the rows of each schema: their view, its columns, and the new view."""
        self._moved = [
            writer
            for writer, (former, places, view) in self._views.items()
            if former.resolution.effect != view.resolution.effect
            or places.items() - values.schemas.places(schema, view).items()
        ]
        self._joined = [
            pair for pair in split_fields(value_type(before)) if "." not in pair[0] and pair[1] not in self._kind.names
        ]
        """Columns that take the values of a second column of their field."""
        self.rest: Counter[str] = Counter()
        """Changes of the number of values in `rest`, by field."""

    def only_widens(self, before: TableSchema) -> bool:
        """Returns True if the rows differ only by whole numbers that have got a wider type."""
        is_cast = _is_cast(value_type(before), value_type(self._schema), only_whole=True)
        return is_cast and not self._moved and not self._former_units

    def fitted(self, rows: pa.StructArray) -> pa.StructArray:
        values = pa.struct([column for column in rows.type if column.name != KAFKA])
        if self._former_units or not _is_cast(values, self._kind):
            return self._refit_each_row(rows)
        is_usual = pa.repeat(True, len(rows))
        if rows.type.get_field_index(REST) >= 0:
            is_usual = rows.field(REST).is_null()
        if self._moved and rows.field(KAFKA).type.get_field_index(SCHEMA) >= 0:
            is_moved = compute.is_in(rows.field(KAFKA).field(SCHEMA), pa.array(self._moved))
            is_usual = compute.and_not(is_usual, is_moved)
        count = compute.sum(is_usual).as_py() or 0
        if count == len(rows):
            return self._refit_in_bulk(rows)
        order = compute.sort_indices(is_usual.cast(pa.int8()))  # unusual rows first
        sorted_rows = rows.take(order)
        unusual = self._refit_each_row(sorted_rows.slice(0, len(rows) - count))
        usual = self._refit_in_bulk(sorted_rows.slice(len(rows) - count))
        return pa.concat_arrays([unusual, usual]).take(compute.sort_indices(order))

    def _refit_in_bulk(self, rows: pa.StructArray) -> pa.StructArray:
        try:
            return projected(rows, self._kind)
        except pa.ArrowInvalid, pa.ArrowNotImplementedError:
            return self._refit_each_row(rows)

    def _refit_each_row(self, rows: pa.StructArray) -> pa.StructArray:
        parts = [
            self._objects(rows.slice(at, _MAX_OBJECTS_IN_MEMORY)) for at in range(0, len(rows), _MAX_OBJECTS_IN_MEMORY)
        ]
        return pa.concat_arrays(parts) if parts else pa.array([], self._kind)

    def _objects(self, rows: pa.StructArray) -> pa.StructArray:
        """Reconstructs each row's original object, and fits it to the new columns."""
        kafka = projected(rows.field(KAFKA), self._kind.field(KAFKA).type)
        writers = kafka.field(SCHEMA).to_pylist() if self._views else [""] * len(rows)
        values = projected(rows, pa.struct([column for column in rows.type if column.name != KAFKA]))
        fitted: dict[int, tuple[Any, Any]] = {}
        documents: dict[int, dict[str, Any]] = {}
        typed: dict[int, tuple[dict[str, Any], SchemaView]] = {}
        for at, row in enumerate(values.to_pylist(maps_as_pydicts="lossy")):
            text = row.pop(REST, None)
            rest = {} if text is None else json.loads(text, parse_float=exact_number)
            if not isinstance(rest, dict):
                fitted[at] = {REST: text}, NOTHING  # a value that is no object
                continue
            self.rest.subtract(paths_of(rest))
            if writers[at] in self._views:
                former, places, view = self._views[writers[at]]
                written = former.resolution.backward(_joined(value_of_row(row, former.shape, places), rest))
                typed[at] = view.resolution.forward(written), view
            else:
                for name, other in self._joined:
                    if row.get(name) is None:
                        row[name] = row.pop(other, None)
                document = {source: _as_json(cell) for name, cell in row.items() if (source := source_name(name))}
                documents[at] = _joined(with_numbers(document, self._former_units), rest)
        fitted.update(zip(documents, map(self._fit, self._times.with_times(list(documents.values()))), strict=True))
        fitted.update(self._values.fit_typed(typed, self._schema))
        for row, left in fitted.values():
            if left is not NOTHING and has_content(left):
                self.rest.update(paths_of(content_of(left)))
                row[REST] = as_text(content_of(left))
        columns = from_rows([fitted[at][0] for at in range(len(rows))], value_type(self._schema)).flatten()
        return pa.StructArray.from_arrays([kafka, *columns], fields=list(self._kind))


def _is_cast(source: pa.DataType, target: pa.DataType, *, only_whole: bool = False) -> bool:
    """Returns True if a cast gives the values that the records would. Arrow also casts numbers to times or booleans.

    `only_whole` allows no other change than that of whole numbers to wider numbers."""
    if pa.types.is_struct(source) and pa.types.is_struct(target):
        targets = {column.name: column.type for column in target}
        return all(
            column.name in targets
            and (
                (has_no_content(column) and not only_whole)
                or _is_cast(column.type, targets[column.name], only_whole=only_whole)
            )
            for column in source
        )
    if pa.types.is_list(source) and pa.types.is_list(target):
        return _is_cast(source.value_type, target.value_type, only_whole=only_whole)
    if pa.types.is_map(source) and pa.types.is_map(target):
        return _is_cast(source.item_type, target.item_type, only_whole=only_whole)
    if source == target or (pa.types.is_integer(source) and _is_number(target)):
        return True
    if only_whole:
        return False
    if pa.types.is_string(target):
        return bool(pa.types.is_integer(source) or pa.types.is_floating(source) or pa.types.is_boolean(source))
    return _is_number(source) and _is_number(target)


def _is_number(kind: pa.DataType) -> bool:
    return bool(pa.types.is_integer(kind) or pa.types.is_floating(kind) or pa.types.is_decimal(kind))


def _as_json(cell: Any) -> Any:
    """Reconstructs a cell's most likely JSON, which has neither null fields nor trailing zeros."""
    if isinstance(cell, dict):
        return {name: _as_json(part) for name, part in cell.items() if part is not None}
    if isinstance(cell, list):
        return list(map(_as_json, cell))
    if isinstance(cell, Decimal):
        return int(cell) if cell == int(cell) else exact_number(format(cell, "f").rstrip("0"))
    return int(cell) if isinstance(cell, float) and cell.is_integer() and abs(cell) < EXACT_FLOAT else cell


def _joined(row: dict[str, Any], rest: dict[str, Any]) -> dict[str, Any]:
    """Merges a row's columns and its `rest` into one object."""
    for name, left in rest.items():
        inner = row.get(name)
        row[name] = _joined(inner, left) if isinstance(inner, dict) and isinstance(left, dict) else left
    return row
