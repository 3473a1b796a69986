"""Fits rows that were written before into the present columns of their table.

Values in `rest` move to their columns, if these have place for them now.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from typing import Any, Final

import pyarrow as pa
from pyarrow import compute, parquet

from sprawl.schemas.exact_json import exact_number
from sprawl.tables.arrays import from_rows, projected
from sprawl.tables.fitting import NOTHING, Fitter, as_text, content_of, fitter, paths_of
from sprawl.tables.schema import arrow_schema, source_name
from sprawl.tables.simple_kinds import EXACT_DECIMAL, EXACT_FLOAT
from sprawl.tables.table_columns import KAFKA, REST, TableSchema

_ROWS: Final = 100_000
"""Rows that are read at once from a file."""


def rows_of_file(content: Any) -> Iterator[pa.StructArray]:
    for batch in parquet.ParquetFile(pa.BufferReader(content)).iter_batches(_ROWS):
        yield batch.to_struct_array()


def ids_of_file(content: Any) -> set[int]:
    """Returns the ids of all columns of a file."""
    found = parquet.ParquetFile(pa.BufferReader(content)).schema_arrow
    return set(_ids(found))


def _ids(fields: Any) -> Iterator[int]:
    for each in fields:
        if (number := (each.metadata or {}).get(b"PARQUET:field_id")) is not None:
            yield int(number)
        if pa.types.is_struct(each.type):
            yield from _ids(each.type)
        elif pa.types.is_map(each.type):
            yield from _ids([each.type.key_field, each.type.item_field])
        elif pa.types.is_list(each.type):
            yield from _ids([each.type.value_field])


def decimals_needed(array: pa.Array, kind: pa.DataType) -> pa.DataType | None:
    """Returns the parts of a type that have whole numbers which a double cannot hold, where `kind` has doubles."""
    if pa.types.is_struct(array.type) and pa.types.is_struct(kind):
        parts = dict(zip((each.name for each in array.type), array.flatten(), strict=True))
        found = [(each.name, decimals_needed(parts[each.name], each.type)) for each in kind if each.name in parts]
        fields = [(name, part) for name, part in found if part is not None]
        return pa.struct(fields) if fields else None
    if pa.types.is_list(array.type) and pa.types.is_list(kind):
        element = decimals_needed(array.flatten(), kind.value_type)
        return None if element is None else pa.list_(element)
    if not pa.types.is_integer(array.type) or not pa.types.is_floating(kind):
        return None
    ends = [each.as_py() for each in compute.min_max(array).values()]
    return EXACT_DECIMAL if any(each is not None and abs(each) > EXACT_FLOAT for each in ends) else None


def rest_of(rows: pa.StructArray) -> list[Any]:
    """Returns the objects that have no place in their columns."""
    if rows.type.get_field_index(REST) < 0:
        return []
    return [json.loads(each, parse_float=exact_number) for each in rows.field(REST).drop_null().to_pylist()]


class Refitter:
    def __init__(self, schema: TableSchema) -> None:
        self._kind = pa.struct(list(arrow_schema(schema)))
        self._fit: Fitter = fitter(schema)
        self.rest: Counter[str] = Counter()
        """Changes of the number of values in `rest`, by field."""

    def fitted(self, rows: pa.StructArray) -> pa.StructArray:
        has_rest = rows.type.get_field_index(REST) >= 0 and rows.field(REST).null_count < len(rows)
        if not has_rest:
            return self._together(rows)
        is_usual = rows.field(REST).is_null()
        order = compute.sort_indices(is_usual.cast(pa.int8()))  # unusual rows first
        count = compute.sum(is_usual).as_py()
        sorted_rows = rows.take(order)
        unusual = self._one_by_one(sorted_rows.slice(0, len(rows) - count))
        usual = self._together(sorted_rows.slice(len(rows) - count))
        return pa.concat_arrays([unusual, usual]).take(compute.sort_indices(order))

    def _together(self, rows: pa.StructArray) -> pa.StructArray:
        try:
            return projected(rows, self._kind)
        except (pa.ArrowInvalid, pa.ArrowNotImplementedError):
            return self._one_by_one(rows)

    def _one_by_one(self, rows: pa.StructArray) -> pa.StructArray:
        """Fits each row as the object that the record had."""
        kafka = projected(rows.field(KAFKA), self._kind.field(KAFKA).type)
        found = []
        for row in rows.to_pylist(maps_as_pydicts="lossy"):
            text = row.pop(REST, None)
            rest = None if text is None else json.loads(text, parse_float=exact_number)
            value = {source: _given(each) for name, each in row.items() if (source := source_name(name))}
            if rest is not None and not isinstance(rest, dict):
                found.append({REST: text})  # a value that is no object
                continue
            fitted, left = self._fit(_joined(value, rest or {}))
            self.rest.subtract(paths_of(rest or {}))
            if left is not NOTHING and (left := content_of(left)):
                self.rest.update(paths_of(left))
                fitted[REST] = as_text(left)
            found.append(fitted)
        values = pa.struct([each for each in self._kind if each.name != KAFKA])
        columns = dict(zip((each.name for each in values), from_rows(found, values).flatten(), strict=True))
        return pa.StructArray.from_arrays(
            [kafka if each.name == KAFKA else columns[each.name] for each in self._kind], fields=list(self._kind)
        )


def _given(value: Any) -> Any:
    """Returns a value without fields that are null. Most of them were not in the record."""
    if isinstance(value, dict):
        return {name: _given(each) for name, each in value.items() if each is not None}
    return list(map(_given, value)) if isinstance(value, list) else value


def _joined(row: dict[str, Any], rest: dict[str, Any]) -> dict[str, Any]:
    """Returns an object with its columns and its rest."""
    for name, each in rest.items():
        inner = row.get(name)
        row[name] = _joined(inner, each) if isinstance(inner, dict) and isinstance(each, dict) else each
    return row
