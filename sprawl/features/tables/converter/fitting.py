"""Fits decoded values into columns one at a time, and returns whatever does not fit.

A `Fitter` takes a JSON value, and returns the column value and the remainder.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, time
from decimal import Context, Decimal, InvalidOperation
from math import isinf
from typing import Any, Final
from uuid import UUID

import pyarrow as pa

from sprawl.features.tables.converter.arrays import NO_FIELDS
from sprawl.features.tables.converter.resolution import Narrowed
from sprawl.features.tables.converter.schema import column_name, has_no_content, is_column_of, source_name, value_type
from sprawl.features.tables.converter.simple_kinds import double_rounds
from sprawl.features.tables.table_columns import TableSchema
from sprawl.records.schemas.exact_json import (
    COMPACT,
    SpelledNumber,
    bytes_of_json,
    bytes_to_json,
    exact_number,
    write_json,
)
from sprawl_protocol.text import is_unicode

NOTHING: Final = object()
"""Sentinel for "no remainder", because null is a valid value."""
Fitter = Callable[[Any], tuple[Any, Any]]
_JSON_STARTS: Final = tuple("{[-0123456789tf")
_EPOCH_DAY: Final = date(1970, 1, 1).toordinal()
_FRACTION: Final = re.compile(r"(\.\d{6})\d+")
"""Matches the digits beyond microseconds."""
_MANY_DIGITS: Final = Context(prec=100)
"""Python's usual context has fewer digits than a column."""


def fitter(schema: TableSchema) -> Fitter:
    """Returns the fitter for values without a schema: each field belongs into the column of its name."""
    columns = {name: column for column in value_type(schema) if (name := source_name(column.name))}
    return _struct({name: (column.name, _column_fitter(column)) for name, column in columns.items()})


def typed_fitter(schema: TableSchema, shape: pa.StructType, places: Mapping[str, str]) -> Fitter:
    """Returns the fitter for values of this shape. `places` maps their fields to the table's columns."""
    return _typed_struct(value_type(schema), shape, places, "")


def has_content(value: Any) -> bool:
    """Returns False for null, and for lists and objects that contain only such values."""
    if isinstance(value, dict):
        return any(map(has_content, value.values()))
    return any(map(has_content, value)) if isinstance(value, list) else value is not None


def content_of(left: Any) -> Any:
    """Returns an object without its empty fields, and with all values as they were written."""
    if isinstance(left, Narrowed):
        return left.written
    if not isinstance(left, dict):
        return left
    return {name: content_of(part) for name, part in left.items() if has_content(part)}


def paths_of(left: Any, path: str = "") -> Iterator[str]:
    """Yields the paths of an object's leaf values, such as `customer.name`."""
    if not isinstance(left, dict):
        yield path
        return
    for name, part in left.items():
        yield from paths_of(part, f"{path}.{name}" if path else name)


def as_text(value: Any) -> str:
    """Returns the value as JSON."""
    text = write_json(value, COMPACT, default=_to_json_value)
    return text if is_unicode(text) else write_json(value, COMPACT, ensure_ascii=True, default=_to_json_value)


def _to_json_value(value: Any) -> Any:
    """Returns text for the types that Avro and Protobuf have beyond JSON."""
    if isinstance(value, Narrowed):
        return value.written
    if isinstance(value, bytes):
        return bytes_to_json(value)
    if isinstance(value, Decimal):
        return format(value, "f")
    return value.isoformat() if isinstance(value, (date, time)) else str(value)


def _typed_struct(columns: pa.StructType, shape: pa.StructType, places: Mapping[str, str], path: str) -> Fitter:
    parts = {}
    for field in shape:
        name = places.get(path + field.name if path else column_name(field.name))
        if name is not None:
            kind = columns.field(name).type
            parts[field.name] = (name, typed_column_fitter(kind, field.type, places, f"{path}{name}."))
    return _struct(parts)


def value_of_row(row: Any, shape: pa.DataType, places: Mapping[str, str], path: str = "") -> Any:
    """Reconstructs the value from a row that `typed_fitter` produced."""
    if pa.types.is_nested(shape):
        row = _unquoted(row)  # the user may have chosen text for it
    if isinstance(row, dict) and pa.types.is_struct(shape):
        sources = {field: field.name if path else column_name(field.name) for field in shape}
        columns = {field: places[path + name] for field, name in sources.items() if path + name in places}
        others = [name for name in row.keys() - columns.values() if row[name] is not None]
        value = {}
        for field, name in columns.items():
            if row.get(name) is None:  # an earlier release or setting may have put it into a column of another type
                name = next((other for other in others if is_column_of(other, sources[field])), name)
            value[field.name] = value_of_row(row.get(name), field.type, places, f"{path}{name}.")
        return value
    if isinstance(row, dict) and pa.types.is_map(shape):
        return {key: value_of_row(item, shape.item_type, places, f"{path}value.") for key, item in row.items()}
    if isinstance(row, list) and pa.types.is_list(shape):
        return [value_of_row(item, shape.value_type, places, f"{path}element.") for item in row]
    return row


def typed_column_fitter(column: pa.DataType, shape: pa.DataType, places: Mapping[str, str], path: str) -> Fitter:
    """Returns the fitter for one field. `path` is its column's name in `places`, followed by a dot."""
    fit_value = _typed_value(column, shape, places, path)

    def fit(value: Any) -> tuple[Any, Any]:
        return (fit(value.value)[0], value) if type(value) is Narrowed else fit_value(value)

    return fit


def _typed_value(column: pa.DataType, shape: pa.DataType, places: Mapping[str, str], path: str) -> Fitter:
    if not pa.types.is_nested(column):
        return _fitter(column)
    if pa.types.is_struct(shape):
        return _typed_struct(column, shape, places, path)
    if pa.types.is_map(shape):
        return _map(typed_column_fitter(column.item_type, shape.item_type, places, f"{path}value."))
    return _list(typed_column_fitter(column.value_type, shape.value_type, places, f"{path}element."))


def _column_fitter(column: pa.Field) -> Fitter:
    if not has_no_content(column):
        return _fitter(column.type)

    def fit(value: Any) -> tuple[Any, Any]:
        """Fits a value, and also returns it as the remainder, because its shape may be new."""
        is_new = value is None or not isinstance(value, (dict, list)) or has_content(value)
        return None if is_new else _without_content(value, column.type), NOTHING if value is None else value

    return fit


def _without_content(value: Any, kind: pa.DataType) -> Any:
    if isinstance(value, list) and pa.types.is_list(kind):
        return [_without_content(item, kind.value_type) for item in value]
    return NO_FIELDS if isinstance(value, dict) and pa.types.is_string(kind) else None


def _fitter(kind: pa.DataType) -> Fitter:
    if pa.types.is_struct(kind):
        return _struct({column.name: (column.name, _column_fitter(column)) for column in kind})
    if pa.types.is_map(kind):
        return _map(_fitter(kind.item_type))
    if pa.types.is_list(kind):
        return _list(_fitter(kind.value_type))
    read = _scalar_parser(kind)
    rounds = pa.types.is_floating(kind) or pa.types.is_decimal(kind)
    unquotes = pa.types.is_boolean(kind) or pa.types.is_integer(kind) or pa.types.is_floating(kind)

    def fit(value: Any) -> tuple[Any, Any]:
        """Fits a number. One with too many digits is rounded, and also returned as the remainder."""
        if value is None:
            return None, NOTHING
        try:
            plain = _unquoted(value) if unquotes else value
            cell = read(plain)
        except ValueError, OverflowError, InvalidOperation:
            return None, _as_remainder(value)
        if not rounds or not _is_rounded(cell, plain):
            return cell, NOTHING
        return cell, value if type(plain) is int else Narrowed(cell, value)

    return fit


def _struct(parts: Mapping[str, tuple[str, Fitter]]) -> Fitter:
    """Returns the fitter for a struct. `parts` maps each field to its column and its fitter."""

    def fit(value: Any) -> tuple[Any, Any]:
        fields = _unquoted(value)
        if not isinstance(fields, dict):
            return None, NOTHING if value is None else value
        row, left = {}, {}
        for name, content in fields.items():
            part = parts.get(name)
            if part is None:
                left[name] = content
                continue
            row[part[0]], more = part[1](content)
            if more is not NOTHING:
                left[name] = more
        return row, left or NOTHING

    return fit


def _map(item: Fitter) -> Fitter:
    def fit(value: Any) -> tuple[Any, Any]:
        if not isinstance(value, dict):
            return None, NOTHING if value is None else value
        pairs = [(name, item(entry)) for name, entry in value.items()]
        return _fit_collection([(name, entry) for name, (entry, _) in pairs], [left for _, (_, left) in pairs], value)

    return fit


def _list(element: Fitter) -> Fitter:
    def fit(value: Any) -> tuple[Any, Any]:
        items = _unquoted(value)
        if not isinstance(items, list):
            return None, NOTHING if value is None else _as_remainder(value)
        pairs = list(map(element, items))
        return _fit_collection([item for item, _ in pairs], [left for _, left in pairs], value)

    return fit


def _fit_collection(items: list[Any], rests: list[Any], value: Any) -> tuple[Any, Any]:
    """Fits a list or map as a whole: its column gets all of the items' content, or none of it."""
    if all(rest is NOTHING for rest in rests):
        return items, NOTHING
    left = [None if rest is NOTHING else rest for rest in rests]
    if not has_content(left):
        return items, left
    return (items, Narrowed(items, value)) if _has_only_narrowed_values(left) else (None, value)


def _has_only_narrowed_values(left: Any) -> bool:
    if isinstance(left, (dict, list)):
        return all(map(_has_only_narrowed_values, left.values() if isinstance(left, dict) else left))
    return left is None or isinstance(left, Narrowed)


def _scalar_parser(kind: pa.DataType) -> Callable[[Any], Any]:
    """Returns the parser for a scalar type, which raises `ValueError`, `OverflowError` or `InvalidOperation`."""
    if pa.types.is_boolean(kind):
        return _boolean
    if pa.types.is_integer(kind):
        bits = kind.bit_width - 1
        return lambda value: _integer(value, range(-(1 << bits), 1 << bits))
    if pa.types.is_floating(kind):
        return _float
    if pa.types.is_decimal(kind):
        return lambda value: _decimal(value, kind)
    if pa.types.is_date(kind):
        return _date
    if pa.types.is_timestamp(kind):
        return lambda value: _timestamp(value, in_utc=kind.tz is not None)
    if kind == pa.uuid():
        return lambda value: (value if isinstance(value, UUID) else UUID(_text(value))).bytes
    return as_string if pa.types.is_string(kind) else as_bytes


def _boolean(value: Any) -> bool:
    if not isinstance(value, bool):
        raise ValueError("neither true nor false")
    return value


def _number(value: Any) -> int | float | Decimal:
    if value in ("NaN", "Infinity", "-Infinity"):
        return float(value)
    if isinstance(value, bool) or not isinstance(value, (int, float, Decimal)):
        raise ValueError("no number")
    return value


def _is_rounded(cell: float | Decimal, value: Any) -> bool:
    if isinstance(cell, Decimal):
        return cell != _exact_decimal(value)
    if isinstance(value, (SpelledNumber, Decimal)):
        return double_rounds(str(value))
    return type(value) is int and cell != value


def _float(value: Any) -> float:
    number = _number(value)
    if isinstance(number, SpelledNumber) and isinf(number):
        raise ValueError("too large")
    return float(number)


def _integer(value: Any, allowed: range) -> int:
    if isinstance(value, Decimal) and value == int(value):
        value = int(value)
    if type(value) is not int or value not in allowed:
        raise ValueError("not an integer of this size")
    return value


def _decimal(value: Any, kind: pa.DataType) -> Decimal:
    number = _exact_decimal(value).quantize(Decimal(1).scaleb(-kind.scale), context=_MANY_DIGITS)
    if number.is_nan() or (number and number.adjusted() >= kind.precision - kind.scale):
        raise ValueError("not a number of this size")
    return number


def _exact_decimal(value: Any) -> Decimal:
    return Decimal(value if isinstance(value, (str, Decimal)) else str(_number(value)))


def _date(value: Any) -> date:
    """Parses a date. An integer counts days since 1970, as in Avro, Kafka Connect and Debezium."""
    if isinstance(value, int) and not isinstance(value, bool):
        return date.fromordinal(_integer(_EPOCH_DAY + value, range(1, date.max.toordinal() + 1)))
    return value if isinstance(value, date) else date.fromisoformat(_text(value))


def as_bytes(value: Any) -> bytes:
    return value if isinstance(value, bytes) else bytes_of_json(value)


def _timestamp(value: Any, *, in_utc: bool) -> datetime:
    """Parses an ISO 8601 timestamp. `time_units.py` has turned numbers into times before."""
    time = value if isinstance(value, datetime) else datetime.fromisoformat(_FRACTION.sub(r"\1", _text(value)))
    time = time.replace(tzinfo=UTC) if time.tzinfo is None else time.astimezone(UTC)
    return time if in_utc else time.replace(tzinfo=None)


def _as_remainder(value: Any) -> Any:
    """Returns a value as the remainder. An empty object or list is not content, even if it comes from a text column."""
    plain = _unquoted(value)
    return value if has_content(plain) else plain


def _unquoted(value: Any) -> Any:
    """Parses a string that contains a JSON number, boolean, object or list. Other values are unchanged."""
    if isinstance(value, str) and value.startswith(_JSON_STARTS):
        with suppress(ValueError, RecursionError):
            return json.loads(value, parse_float=exact_number)
    return value


def _text(value: Any) -> str:
    if not isinstance(value, str) or not is_unicode(value):
        raise ValueError("no text")
    return value


def as_string(value: Any) -> str:
    """Converts any value for a text column. Values other than strings are serialized as JSON."""
    if isinstance(value, (dict, list, int, float)):
        return as_text(value)
    return _text(value if isinstance(value, str) else _to_json_value(value))
