"""Counts the value types of each JSON field, and chooses the field's column type from the counts.

A column's type is therefore independent of record order. A table stores the counts, and a query on it continues from
them.

- Numbers, booleans, objects or lists determine the type if they are more than half of the field's values.
- Numbers and booleans must also cover all but ten values, or 99%. Otherwise the column is text.
- Null, `""`, `[]` and `{}` are ignored.
- Numbers in a timestamp column share one unit: the coarsest in which most of them fall before the year 2200.
"""

from __future__ import annotations

import enum
from bisect import bisect_right
from collections.abc import Collection, Iterator, Mapping
from math import inf
from typing import Any, Final

import msgspec
import numpy as np
import pyarrow as pa
from pyarrow import compute

from sprawl.features.tables.converter.fitting import has_content
from sprawl.features.tables.converter.schema import MAX_COLUMNS, column_name, has_no_content, source_name, value_type
from sprawl.features.tables.converter.simple_kinds import (
    EXACT_DECIMAL,
    EXACT_FLOAT,
    WHOLE_DECIMAL,
    Kind,
    Simple,
    simple,
)
from sprawl.features.tables.table_columns import TableSchema
from sprawl_protocol.text import is_unicode

DEEPEST: Final = 4
"""Levels of objects that have columns. Deeper ones are text."""
UNITS: Final = (1, 1000, 1_000_000, 1_000_000_000)
"""Timestamp units, in ticks per second."""
_UNIT_LIMITS: Final = tuple(7_258_118_400 * unit for unit in UNITS[:-1])
"""The year 2200 in each unit."""
_MAX_FIELDS: Final = 2 * MAX_COLUMNS
"""Fields whose counts are stored."""
_MAX_COUNTED: Final = 100_000
"""Fields whose counts are in memory, until `forget_rare_fields` is called."""
_MIN_TOLERATED_OUTLIERS: Final = 10
_VALUES_PER_OUTLIER: Final = 100
_LARGE_TABLE: Final = 1_000_000
"""With this many values, a text column becomes numeric only at half the usual mismatch rate, because the change
rewrites all files."""
_WIDER: Final = {
    pa.int64(): (pa.float64(), WHOLE_DECIMAL, EXACT_DECIMAL),
    pa.float64(): (EXACT_DECIMAL,),
    WHOLE_DECIMAL: (pa.float64(), EXACT_DECIMAL),
}


class JsonKind(enum.StrEnum):
    NUMBER = "number"
    BOOLEAN = "boolean"
    OBJECT = "object"
    LIST = "list"
    TEXT = "text"


_KINDS: Final[Mapping[type, JsonKind]] = {
    str: JsonKind.TEXT,
    bool: JsonKind.BOOLEAN,
    dict: JsonKind.OBJECT,
    list: JsonKind.LIST,
}


class FieldCounts(msgspec.Struct, omit_defaults=True):
    values: dict[JsonKind, int] = {}
    digits: int = 0
    """The `Kind` flags of all numbers."""
    by_unit: dict[int, int] = {}
    """Numbers by the unit that they would have as times."""
    unit: int = 0
    """Unit in which the rows have read numbers as times; 0 before the first such number."""
    fields: dict[str, FieldCounts] = {}
    items: FieldCounts | None = None

    def count(self, kind: JsonKind, number: int = 1) -> None:
        self.values[kind] = self.values.get(kind, 0) + number

    def kind(self, *, is_text: bool = False) -> JsonKind | None:
        """Returns the kind that determines the column's type; None without values.

        `is_text`: the column is text at present.
        """
        total = self.total
        if not total:
            return None
        commonest = max(self.values, key=self.values.__getitem__)
        others = total - self.values[commonest]
        if others >= self.values[commonest]:
            return JsonKind.TEXT
        if commonest in (JsonKind.OBJECT, JsonKind.LIST):
            return commonest
        allowed = total // _VALUES_PER_OUTLIER // (2 if is_text and total > _LARGE_TABLE else 1)
        return commonest if others <= max(_MIN_TOLERATED_OUTLIERS, allowed) else JsonKind.TEXT

    @property
    def total(self) -> int:
        return sum(self.values.values())

    def commonest_unit(self) -> int:
        return max(UNITS, key=lambda unit: self.by_unit.get(unit, 0))


class FieldKinds:
    def __init__(self, stored: str = "") -> None:
        self.root = msgspec.json.decode(stored, type=FieldCounts) if stored else FieldCounts()
        self._size = _size(self.root)

    def stored(self) -> str:
        return msgspec.json.encode(self.root).decode() if self.root.fields else ""

    def add(self, document: Mapping[str, Any]) -> None:
        self._add(self.root, document, DEEPEST)

    def add_rows(self, rows: pa.StructArray) -> None:
        """Counts documents that Arrow has read into columns."""
        for column, values in zip(rows.type, rows.flatten(), strict=True):
            if (name := source_name(column.name)) and not has_no_content(column):
                self._add_array(self._field(self.root, name), values)

    def forget_rare_fields(self, schema: TableSchema, tolerated: int = 0) -> None:
        """Keeps the counts of all columns, and of the commonest other fields. Of equal fields, the newer ones stay."""
        if self._size <= _MAX_FIELDS + tolerated:
            return
        columns = pa.struct([column.with_name(source_name(column.name) or "") for column in value_type(schema)])
        others = list(_without_column(self.root, columns, inf))
        others.sort(key=lambda other: other[0])
        for _, parent, name in others[: self._size - _MAX_FIELDS]:
            del parent.fields[name]
        self._size = _size(self.root)

    def add_uncounted(self, schema: TableSchema, rows: int, rest: Mapping[str, int]) -> None:
        """Estimates the counts of columns that were written by a release that kept no counts."""
        for column in value_type(schema):
            if name := source_name(column.name):
                self._estimate(self._field(self.root, name), column, name, rows, rest)

    def outdated(self, schema: TableSchema, chosen: Collection[str], fixed: Collection[str]) -> list[pa.Field]:
        """Returns the columns that need another type or unit, with their new type.

        `chosen` are the paths of fields whose types the user has set, and `fixed` the columns of schemas."""
        columns = []
        for column in value_type(schema):
            counts = self.root.fields.get(source_name(column.name) or "")
            if counts is not None and column.name not in fixed:
                decided = _with_inferred_type(column, counts, column.name, chosen)
                has_other_unit = _change_units(column.type, counts)
                if decided.type != column.type or has_other_unit:
                    columns.append(decided)
        return columns

    def with_null_fields(self, columns: pa.StructType) -> pa.StructType:
        """Adds the fields that were null each time. A table has no column for them, but a query may name them."""
        nulls = FieldCounts(fields={column_name(name): counts for name, counts in self.root.fields.items()})
        return _with_null_fields(columns, nulls)

    def doubts(self, schema: TableSchema) -> Iterator[tuple[str, pa.DataType, int]]:
        """Yields the fields whose numbers may be misrepresented, with the column's type and the count of these numbers.

        Such numbers are stored as text, or look like times in another unit.
        """
        for column in value_type(schema):
            if counts := self.root.fields.get(source_name(column.name) or ""):
                yield from _doubtful_numbers(column.name, column.type, counts)

    def _field(self, parent: FieldCounts, name: str) -> FieldCounts:
        """Returns a field's counts. The number of counted fields is limited, because field names can be data."""
        counts = parent.fields.get(name)
        if counts is None:
            counts = FieldCounts()
            if self._size < _MAX_COUNTED and is_unicode(name):
                parent.fields[name] = counts
                self._size += 1
        return counts

    def _add(self, counts: FieldCounts, value: Any, levels: int) -> None:
        kind = _KINDS.get(type(value))
        if kind is None:
            if value is not None:
                counts.count(JsonKind.NUMBER)
                counts.digits |= int(simple(value).kinds)
                if value:
                    unit = unit_of(value)
                    counts.by_unit[unit] = counts.by_unit.get(unit, 0) + 1
        elif not value and kind is not JsonKind.BOOLEAN:
            return
        elif kind is JsonKind.OBJECT and levels:
            if has_content(value):
                counts.count(kind)
            for name, part in value.items():
                self._add(self._field(counts, name), part, levels - 1)
        elif kind is JsonKind.LIST and len({_KINDS.get(type(item)) for item in value if item is not None}) <= 1:
            counts.count(kind)
            counts.items = counts.items or FieldCounts()
            for item in value:
                self._add(counts.items, item, levels)
        else:
            counts.count(kind if kind is JsonKind.BOOLEAN else JsonKind.TEXT)

    def _add_array(self, counts: FieldCounts, array: pa.Array) -> None:
        kind = _kind_of(array.type)
        present = len(array) - array.null_count
        if not present:
            return
        if kind is JsonKind.OBJECT:
            for column, values in zip(array.type, array.flatten(), strict=True):
                if not has_no_content(column):
                    self._add_array(self._field(counts, column.name), values)
        elif kind is JsonKind.LIST:
            present = compute.sum(compute.greater(compute.list_value_length(array), 0)).as_py()
            counts.items = counts.items or FieldCounts()
            self._add_array(counts.items, array.flatten())
        elif pa.types.is_string(array.type):
            present = compute.sum(compute.not_equal(array, "")).as_py()
        elif kind is JsonKind.NUMBER:
            sizes = np.abs(array.drop_null().cast(pa.float64(), safe=False).to_numpy())
            is_long = pa.types.is_integer(array.type) and sizes.max() > EXACT_FLOAT
            counts.digits |= int(Kind.LONG if is_long else _digits_of(array.type))
            by_unit = np.bincount(np.searchsorted(np.array(_UNIT_LIMITS, float), sizes[sizes > 0], side="right"))
            for unit, number in zip(UNITS, by_unit.tolist(), strict=False):
                if number:
                    counts.by_unit[unit] = counts.by_unit.get(unit, 0) + number
        counts.count(kind or JsonKind.TEXT, present)

    def _estimate(self, counts: FieldCounts, column: pa.Field, path: str, rows: int, rest: Mapping[str, int]) -> None:
        if has_no_content(column):
            return
        kind = _kind_of(column.type)
        if not counts.values:
            counts.count(kind or JsonKind.TEXT, max(rows - rest.get(path, 0), 1))
            counts.count(JsonKind.TEXT, rest.get(path, 0))
            counts.digits = int(_digits_of(column.type)) if kind is JsonKind.NUMBER else 0
        if kind is JsonKind.OBJECT:
            for part in column.type:
                self._estimate(self._field(counts, part.name), part, f"{path}.{part.name}", rows, rest)
        elif kind is JsonKind.LIST:
            counts.items = counts.items or FieldCounts()
            self._estimate(counts.items, column.type.value_field, f"{path}.element", rows, rest)


def unit_of(number: float) -> int:
    """Returns the coarsest unit in which a time since 1970 is before the year 2200."""
    return UNITS[bisect_right(_UNIT_LIMITS, abs(number))]


def _size(counts: FieldCounts | None) -> int:
    return 0 if counts is None else len(counts.fields) + sum(map(_size, (*counts.fields.values(), counts.items)))


def _without_column(
    counts: FieldCounts, column: pa.DataType | None, maximum: float
) -> Iterator[tuple[float, FieldCounts, str]]:
    """Yields the value count, parent and name of each field that has no column, children first.

    A field's count is capped at that of its parent, and at `maximum`.
    """
    if counts.items is not None:
        items = column.value_type if column is not None and pa.types.is_list(column) else None
        yield from _without_column(counts.items, items, maximum)
    columns = {part.name: part.type for part in column} if column is not None and pa.types.is_struct(column) else {}
    for name, part in counts.fields.items():
        total = min(part.total, maximum)
        yield from _without_column(part, columns.get(name), total)
        if name not in columns:
            yield total, counts, name


def _kind_of(column: pa.DataType) -> JsonKind | None:
    """Returns a column type's kind, or None for types that only a schema or a setting can produce."""
    if pa.types.is_struct(column):
        return JsonKind.OBJECT
    if pa.types.is_list(column):
        return JsonKind.LIST
    if pa.types.is_integer(column) or pa.types.is_floating(column) or pa.types.is_decimal(column):
        return JsonKind.NUMBER
    return {pa.bool_(): JsonKind.BOOLEAN, pa.string(): JsonKind.TEXT}.get(column)


def _digits_of(column: pa.DataType) -> Kind:
    if pa.types.is_decimal(column):
        return Kind.LONG | Kind.FRACTION if column.scale else Kind.UNSIGNED
    return Kind.FRACTION if pa.types.is_floating(column) else Kind.WHOLE


def _with_inferred_type(column: pa.Field, counts: FieldCounts | None, path: str, chosen: Collection[str]) -> pa.Field:
    """Returns the column with the type that the counts demand."""
    present = _kind_of(column.type)
    is_chosen = path in chosen or path.replace(".element.", ".") in chosen
    if counts is None or present is None or is_chosen or has_no_content(column):
        return column
    if counts.kind(is_text=present is JsonKind.TEXT) is not present:
        return column.with_type(type_for(counts) or column.type)
    if present is JsonKind.OBJECT:
        parts = [
            _with_inferred_type(part, counts.fields.get(part.name), f"{path}.{part.name}", chosen)
            for part in column.type
        ]
        return column.with_type(pa.struct(parts))
    if present is JsonKind.LIST:
        return column.with_type(
            pa.list_(_with_inferred_type(column.type.value_field, counts.items, f"{path}.element", chosen))
        )
    wanted = type_for(counts)
    return column.with_type(wanted) if wanted in _WIDER.get(column.type, ()) else column


def type_for(counts: FieldCounts | None) -> pa.DataType | None:
    """Returns the column type that fits a field's values, or None if the field has no content."""
    if counts is None:
        return None
    match counts.kind():
        case JsonKind.NUMBER:
            return Simple(Kind(counts.digits), numbers=1).column
        case JsonKind.BOOLEAN:
            return pa.bool_()
        case JsonKind.OBJECT:
            parts = [(name, kind) for name, part in counts.fields.items() if (kind := type_for(part)) is not None]
            return pa.struct(parts) if parts else None
        case JsonKind.LIST:
            item = type_for(counts.items)
            return pa.list_(pa.string() if item is None else item)
        case JsonKind.TEXT:
            return pa.string()
    return None


def _parts(column: pa.DataType, counts: FieldCounts) -> Iterator[tuple[str, pa.DataType, FieldCounts]]:
    """Yields the fields or items of a column that have counts, with their step in a path."""
    if pa.types.is_struct(column):
        for part in column:
            if part.name in counts.fields:
                yield f".{part.name}", part.type, counts.fields[part.name]
    elif pa.types.is_list(column) and counts.items is not None:
        yield "", column.value_type, counts.items


def _change_units(column: pa.DataType, counts: FieldCounts) -> bool:
    """Sets each time column to the unit of most of its numbers. Returns True if existing rows use another unit.

    The unit is kept if some of the times were text, because the rows do not record which.
    """
    if not pa.types.is_timestamp(column):
        changes = [_change_units(part, part_counts) for _, part, part_counts in _parts(column, counts)]
        return any(changes)
    if not counts.unit or counts.unit == counts.commonest_unit() or counts.values.get(JsonKind.TEXT):
        return False
    counts.unit = counts.commonest_unit()
    return True


def _doubtful_numbers(path: str, column: pa.DataType, counts: FieldCounts) -> Iterator[tuple[str, pa.DataType, int]]:
    doubtful = 0
    if pa.types.is_string(column):
        doubtful = counts.values.get(JsonKind.NUMBER, 0)
    elif pa.types.is_timestamp(column) and counts.unit:
        doubtful = sum(number for unit, number in counts.by_unit.items() if unit != counts.unit)
    if doubtful:
        yield path, column, doubtful
    for step, part, part_counts in _parts(column, counts):
        yield from _doubtful_numbers(path + step, part, part_counts)


def _with_null_fields(column: pa.DataType, counts: FieldCounts | None) -> pa.DataType:
    if counts is not None and pa.types.is_list(column):
        return pa.list_(_with_null_fields(column.value_type, counts.items))
    if counts is None or not pa.types.is_struct(column):
        return column
    parts = {
        part.name.casefold(): part.with_type(_with_null_fields(part.type, counts.fields.get(part.name)))
        for part in column
    }
    for name, part_counts in counts.fields.items():
        if name and "\0" not in name and not part_counts.values:
            parts.setdefault(name.casefold(), pa.field(name, pa.null()))
    return pa.struct(list(parts.values()))
