"""Infers columns for schemaless JSON values.

A new field's column is inferred from its first values, and numbers get a type that can hold all of them.
`field_kinds.py` later corrects the type using all values. A value that does not fit its column is null there, and is
preserved in the text column `rest`. Arrow parses regular values in bulk, and `fitting.py` handles irregular ones
individually.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from decimal import Decimal
from functools import lru_cache
from types import GenericAlias, NoneType
from typing import Annotated, Any, Final

import msgspec
import numpy as np
import pyarrow as pa
from numpy.typing import NDArray
from pyarrow import compute
from pyarrow import json as arrow_json

from sprawl.features.tables.converter.arrays import projected
from sprawl.features.tables.converter.field_kinds import DEEPEST
from sprawl.features.tables.converter.resolution import Narrowed
from sprawl.features.tables.converter.schema import (
    MAX_COLUMNS,
    NO_CONTENT,
    NO_TYPES,
    arrow_schema,
    column_name,
    extended,
    has_no_content,
    leaves,
    source_name,
    value_type,
)
from sprawl.features.tables.converter.simple_kinds import EXACT_FLOAT, TEXT, Simple, double_rounds, simple
from sprawl.features.tables.table_columns import TableSchema, has_renewed
from sprawl_protocol.text import is_unicode

type Shape = pa.DataType | Simple | dict[str, Shape] | list[Shape]
"""Type of a value: objects have names with shapes, lists the shape of their items."""
_UNKNOWN: Final = pa.null()
_LONG_NUMBER: Final = 17
"""Characters of the shortest fraction that a double may round."""
_FRACTION: Final = r"^-?[0-9]+\.[0-9]+([eE][+-]?[0-9]{1,3})?$"
_NOWHERE: Final = np.zeros(0, np.int64)
_UNSUPPORTED_IN_NAMES: Final = re.compile(r'[\\"\x00-\x1f]')
"""msgspec has no fields with these characters, so their values count as irregular."""
_DIGITS_TO_ZEROS: Final = bytes.maketrans(b"123456789.eE+-", b"0" * 14)


class JsonColumns:
    """Reads JSON into columns, and remembers the fields that have been empty so far."""

    def __init__(self, types: Mapping[str, pa.DataType] = NO_TYPES) -> None:
        """Takes the configured column types, by field path."""
        self._types = types
        self._empty: dict[str, Shape] = {}
        """Fields that have always been empty so far, and therefore have no column type yet."""

    def read(self, values: Sequence[bytes], schema: TableSchema) -> pa.StructArray | None:
        """Parses the values into one row each, or returns None if any of them is irregular.

        Each value becomes `{"v": value}`. A value that ends early, or contains two documents, therefore causes an error
        or a wrong row count.
        """
        expected = self._expected(schema)
        if not len(expected):
            return None
        data = b"".join((b'{"v":', b'}\n{"v":'.join(values), b"}"))
        options = arrow_json.ParseOptions(
            explicit_schema=pa.schema([("v", expected)]), unexpected_field_behavior="error"
        )
        try:
            data.decode()  # Arrow does not validate UTF-8
            block = arrow_json.ReadOptions(use_threads=False, block_size=len(data) + 1)
            rows = arrow_json.read_json(pa.BufferReader(data), block, options)["v"].combine_chunks()
            if len(rows) != len(values) or not _is_exact(rows) or len(_rounded_fractions(data, expected)):
                return None
            names = [column_name(column.name) for column in rows.type]
            return projected(pa.StructArray.from_arrays(rows.flatten(), names, mask=rows.is_null()), value_type(schema))
        except pa.ArrowException, UnicodeDecodeError:
            return None

    def irregular(self, values: Sequence[bytes], schema: TableSchema) -> set[int]:
        """Returns the indexes of the values that `read` probably rejects. It checks the other values again."""
        expected = self._expected(schema)
        ends = np.cumsum([len(value) + 1 for value in values])
        rounded = _rounded_fractions(b"\n".join([b"", *values, b""]), expected)
        return {*_mismatches(values, _checker(expected)), *np.searchsorted(ends, rounded).tolist()}

    def _expected(self, schema: TableSchema) -> pa.StructType:
        fields = [
            column.with_name(source_name(column.name)) for column in arrow_schema(schema) if source_name(column.name)
        ]
        return _with_empty(pa.struct([_reader_field(column) for column in fields]), self._empty)

    def learn(
        self, unusual: Iterable[dict[str, Any]], objects: Iterable[dict[str, Any]], schema: TableSchema
    ) -> TableSchema:
        """Returns the schema with columns for new fields, and for new types of numbers.

        `unusual` are the parts of the objects that have no column yet.
        """
        grown = self._with_columns_for(unusual, schema)
        return self._with_columns_for(objects, schema) if has_renewed(schema, grown) else grown

    def _with_columns_for(self, objects: Iterable[dict[str, Any]], schema: TableSchema) -> TableSchema:
        shape: dict[str, Shape] = {}
        for document in objects:
            _merge_shapes(shape, _shape(document, DEEPEST))
        _merge_shapes(self._empty, _empty_parts(shape))
        if _size(self._empty) > MAX_COLUMNS:
            self._empty = {}  # Arrow is slow with this many fields
        schema = self._extended(schema, shape)
        return self._extended(schema, _prefer_numbers(shape))  # other values of a field must not hide its numbers

    def _extended(self, schema: TableSchema, shape: dict[str, Shape]) -> TableSchema:
        fields = [column.with_name(column_name(column.name)) for column in _fields(shape)]
        return extended(schema, pa.struct(fields), siblings=False, types=self._types)


def _shape(value: Any, levels: int) -> Shape:
    """Returns the shape of a value, in which empty parts have the null type."""
    match value:
        case None:
            return _UNKNOWN
        case str() | int() | float():
            return simple(value)
        case Narrowed():
            return _shape(value.written, levels)
        case dict() if levels:
            return {name: _shape(part, levels - 1) for name, part in value.items() if is_unicode(name)}
        case list():
            kind: Shape = _UNKNOWN
            for part in value:
                other = _shape(part, levels)
                kind = _merge_shapes(kind, other)
                if not _covers(kind, other):
                    return pa.string()
            return [kind]
    return pa.string()


def _merge_shapes(first: Shape, other: Shape) -> Shape:
    """Merges two shapes, or returns the first if they are incompatible. Objects are extended in place."""
    if first == _UNKNOWN:
        return other
    if isinstance(first, Simple) and (isinstance(other, Simple) or other == pa.string()):
        return first.joined(other if isinstance(other, Simple) else TEXT)
    if isinstance(first, dict) and isinstance(other, dict):
        for name, part in other.items():
            first[name] = _merge_shapes(first.get(name, _UNKNOWN), part)
    elif isinstance(first, list) and isinstance(other, list):
        return [_merge_shapes(first[0], other[0])]
    elif not _has_content(first) and _has_content(other):
        return other  # PHP writes an empty object as a list
    return first


def _covers(kind: Shape, part: Shape) -> bool:
    """Returns True if `kind` can hold each value of the shape `part`, from which it was joined."""
    if kind is part or part == _UNKNOWN:
        return True
    if isinstance(kind, Simple) and isinstance(part, Simple):
        return kind.has_one_type
    if isinstance(kind, dict) and isinstance(part, dict):
        return all(_covers(kind[name], inner) for name, inner in part.items())
    if isinstance(kind, list) and isinstance(part, list):
        return _covers(kind[0], part[0])
    return kind == part


def _prefer_numbers(shape: Any) -> Any:
    """Returns the shape with only the numeric type for fields that have numbers as well as other scalars."""
    if isinstance(shape, dict):
        return {name: _prefer_numbers(part) for name, part in shape.items()}
    if isinstance(shape, list):
        return [_prefer_numbers(shape[0])]
    return shape.only_numbers if isinstance(shape, Simple) else shape


def _has_content(shape: Shape) -> bool:
    if isinstance(shape, dict):
        return any(map(_has_content, shape.values()))
    return _has_content(shape[0]) if isinstance(shape, list) else shape != _UNKNOWN


def _fields(shape: dict[str, Shape]) -> list[pa.Field]:
    """Returns the columns for an object's fields. A field that was null each time has none."""
    return [
        pa.field(name, _column_type(part), metadata=None if _has_content(part) else NO_CONTENT)
        for name, part in shape.items()
        if part != _UNKNOWN
    ]


def _column_type(shape: Shape) -> pa.DataType:
    """Returns a shape's column type. Empty lists default to lists of strings, and empty objects to strings."""
    if isinstance(shape, list):
        return pa.list_(_column_type(shape[0]))
    if isinstance(shape, dict):
        return pa.struct(_fields(shape)) if _has_content(shape) else pa.string()
    return shape.column if isinstance(shape, Simple) else pa.string() if shape == _UNKNOWN else shape


def _empty_parts(shape: dict[str, Shape]) -> dict[str, Shape]:
    """Returns the empty parts of an object, nested in their parents."""
    empty: dict[str, Shape] = {}
    for name, part in shape.items():
        if not _has_content(part):
            empty[name] = part
        elif isinstance(part, dict) and (inner := _empty_parts(part)):
            empty[name] = inner
    return empty


def _size(shape: Shape) -> int:
    parts = shape.values() if isinstance(shape, dict) else shape if isinstance(shape, list) else ()
    return 1 + sum(map(_size, parts))


def _arrow(shape: Shape) -> pa.DataType:
    if isinstance(shape, dict):
        return _with_empty(pa.struct([]), shape)
    if isinstance(shape, list):
        return pa.list_(_arrow(shape[0]))
    return shape.column if isinstance(shape, Simple) else shape


def _with_empty(kind: pa.DataType, empty: Shape) -> pa.DataType:
    """Adds fields without content to those that have columns."""
    if pa.types.is_null(kind):
        return _arrow(empty)
    if isinstance(empty, list) and pa.types.is_list(kind):
        return pa.list_(_with_empty(kind.value_type, empty[0]))
    if not isinstance(empty, dict) or not pa.types.is_struct(kind):
        return kind
    fields = {part.name: part.type for part in kind}
    for name, part in empty.items():
        fields[name] = _with_empty(fields[name], part) if name in fields else _arrow(part)
    return pa.struct(list(fields.items()))


def _reader_field(field: pa.Field) -> pa.Field:
    """Returns the type that Arrow's reader takes for a column, which `projected` casts.

    The reader knows no dates, and does not notice numbers that are too large for a decimal.
    """
    if has_no_content(field):
        return pa.field(field.name, pa.list_(pa.null()) if pa.types.is_list(field.type) else pa.struct([]))
    return pa.field(field.name, _reader_type(field.type))


def _reader_type(kind: pa.DataType) -> pa.DataType:
    if pa.types.is_struct(kind):
        return pa.struct([_reader_field(column) for column in kind])
    if pa.types.is_list(kind):
        return pa.list_(_reader_type(kind.value_type))
    if pa.types.is_date(kind):
        return pa.string()
    return pa.decimal256(76, kind.scale) if pa.types.is_decimal(kind) else kind


def _mismatches(values: Sequence[bytes], checker: msgspec.json.Decoder[Any]) -> Iterator[int]:
    for at, value in enumerate(values):
        try:
            checker.decode(value)
        except msgspec.DecodeError, UnicodeDecodeError:
            yield at


@lru_cache(16)
def _checker(expected: pa.StructType) -> msgspec.json.Decoder[Any]:
    """Returns a parser that accepts about the same objects as Arrow's reader, whose errors do not name their row."""
    return msgspec.json.Decoder(_annotation(expected))


def _annotation(kind: pa.DataType) -> Any:
    if pa.types.is_struct(kind):
        parts = {f"field{at}": part for at, part in enumerate(kind) if not _UNSUPPORTED_IN_NAMES.search(part.name)}
        fields = [(name, _annotation(part.type) | None, None) for name, part in parts.items()]
        names = {name: part.name for name, part in parts.items()}
        return msgspec.defstruct("JsonObject", fields, rename=names, forbid_unknown_fields=True)
    if pa.types.is_list(kind):
        return GenericAlias(list, _annotation(kind.value_type) | None)
    if pa.types.is_integer(kind):
        limit = 1 << kind.bit_width - 1
        return Annotated[int, msgspec.Meta(ge=-limit, le=limit - 1)]
    if pa.types.is_floating(kind):
        return Annotated[float, msgspec.Meta(gt=-EXACT_FLOAT, lt=EXACT_FLOAT)]
    if pa.types.is_decimal(kind):
        return Decimal
    if pa.types.is_timestamp(kind):
        return datetime
    return {pa.null(): NoneType, pa.bool_(): bool}.get(kind, str)


def _rounded_fractions(data: bytes, kind: pa.DataType) -> NDArray[np.int64]:
    """Returns the positions of the fractions in JSON that may lose digits in a column of doubles.

    Most long fractions are printed doubles. Arrow finds those by printing them again.
    """
    if not any(pa.types.is_floating(leaf.type) for _, leaf in leaves(kind)):
        return _NOWHERE
    zeros = data.translate(_DIGITS_TO_ZEROS)
    if b"0" * _LONG_NUMBER not in zeros:
        return _NOWHERE
    in_number = np.frombuffer(zeros, np.uint8) == ord("0")
    edges = (np.flatnonzero(in_number[1:] != in_number[:-1]) + 1).reshape(-1, 2)  # no number begins or ends the data
    bounds = edges[edges[:, 1] - edges[:, 0] >= _LONG_NUMBER].ravel()
    pieces = pa.LargeStringArray.from_buffers(len(bounds) - 1, pa.py_buffer(bounds), pa.py_buffer(data))
    texts = pieces.take(np.arange(0, len(pieces), 2)).cast(pa.string())
    runs = pa.table({"at": bounds[::2], "text": texts}).filter(compute.match_substring_regex(texts, _FRACTION))
    runs = runs.filter(compute.not_equal(runs["text"], runs["text"].cast(pa.float64()).cast(pa.string())))
    return np.array([run["at"] for run in runs.to_pylist() if double_rounds(run["text"])], np.int64)


def _is_exact(array: pa.Array) -> bool:
    """Returns False if integers may have lost digits because they share a column with fractions."""
    if pa.types.is_struct(array.type):
        return all(map(_is_exact, array.flatten()))
    if pa.types.is_list(array.type):
        return _is_exact(array.flatten())
    if not pa.types.is_floating(array.type):
        return True
    ends = compute.min_max(array)
    return all(end.as_py() is None or abs(end.as_py()) < EXACT_FLOAT for end in ends.values())
