"""Fits decoded values into columns, one by one. What does not fit is handed back.

A `Fitter` takes a value as JSON has it. It returns the value for the column, and the part that has no place there.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, date, datetime, time, timedelta
from decimal import Context, Decimal, InvalidOperation
from math import isinf
from typing import Any, Final
from uuid import UUID

import pyarrow as pa

from sprawl.schemas.exact_json import COMPACT, SpelledNumber, bytes_of_json, bytes_to_json, write_json
from sprawl.tables.arrays import NO_FIELDS
from sprawl.tables.schema import column_name, has_no_content, source_name, value_type
from sprawl.tables.table_columns import TableSchema

NOTHING: Final = object()
"""Stands for no rest, because null is a value."""
Fitter = Callable[[Any], tuple[Any, Any]]
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_UNITS: Final = ((1, 10**11), (1000, 10**14), (1_000_000, 10**17))
"""Parts of a second, and the number at which the next smaller unit begins."""
_FRACTION: Final = re.compile(r"(\.\d{6})\d+")
"""Digits behind microseconds."""
_MANY_DIGITS: Final = Context(prec=100)
"""Python's usual context has fewer digits than a column."""


def fitter(schema: TableSchema) -> Fitter:
    """Returns the fitter for values without a schema: each field belongs into the column of its name."""
    columns = {name: each for each in value_type(schema) if (name := source_name(each.name))}
    return _struct({name: (each.name, _column_fitter(each)) for name, each in columns.items()})


def typed_fitter(schema: TableSchema, shape: pa.StructType, places: Mapping[str, str]) -> Fitter:
    """Returns the fitter for values of this shape, which has its places in the table's schema."""
    return _typed_struct(value_type(schema), shape, places, "")


def has_content(value: Any) -> bool:
    """Returns False for null and for lists and objects with nothing else."""
    if isinstance(value, dict):
        return any(map(has_content, value.values()))
    return any(map(has_content, value)) if isinstance(value, list) else value is not None


def content_of(left: Any) -> Any:
    """Returns an object without its empty fields."""
    if not isinstance(left, dict):
        return left
    return {name: content_of(each) for name, each in left.items() if has_content(each)}


def paths_of(left: Any, path: str = "") -> Iterator[str]:
    """Yields the fields of an object that have a value in themselves: `customer.name`."""
    if not isinstance(left, dict):
        yield path
        return
    for name, each in left.items():
        yield from paths_of(each, f"{path}.{name}" if path else name)


def as_text(value: Any) -> str:
    """Returns the value as JSON."""
    text = write_json(value, COMPACT, default=_plain)
    return text if is_utf8(text) else write_json(value, COMPACT, ensure_ascii=True, default=_plain)


def _plain(value: Any) -> Any:
    """Returns text for the types that Avro and Protobuf have beyond JSON."""
    if isinstance(value, bytes):
        return bytes_to_json(value)
    return value.isoformat() if isinstance(value, (date, time)) else str(value)


def _typed_struct(columns: pa.StructType, shape: pa.StructType, places: Mapping[str, str], path: str) -> Fitter:
    parts = {}
    for each in shape:
        name = places.get(path + each.name if path else column_name(each.name))
        if name is not None:
            kind = columns.field(name).type
            parts[each.name] = (name, _typed(kind, each.type, places, f"{path}{name}."))
    return _struct(parts)


def _typed(column: pa.DataType, shape: pa.DataType, places: Mapping[str, str], path: str) -> Fitter:
    if pa.types.is_struct(shape):
        return _typed_struct(column, shape, places, path)
    if pa.types.is_map(shape):
        return _map(_typed(column.item_type, shape.item_type, places, f"{path}value."))
    if pa.types.is_list(shape):
        return _list(_typed(column.value_type, shape.value_type, places, f"{path}element."))
    return _fitter(column)


def _column_fitter(column: pa.Field) -> Fitter:
    if not has_no_content(column):
        return _fitter(column.type)

    def fit(value: Any) -> tuple[Any, Any]:
        """Hands back the value, too, because its shape may be new."""
        is_new = value is None or not isinstance(value, (dict, list)) or has_content(value)
        return None if is_new else _without_content(value, column.type), NOTHING if value is None else value

    return fit


def _without_content(value: Any, kind: pa.DataType) -> Any:
    if isinstance(value, list) and pa.types.is_list(kind):
        return [_without_content(each, kind.value_type) for each in value]
    return NO_FIELDS if isinstance(value, dict) and pa.types.is_string(kind) else None


def _fitter(kind: pa.DataType) -> Fitter:
    if pa.types.is_struct(kind):
        return _struct({each.name: (each.name, _column_fitter(each)) for each in kind})
    if pa.types.is_map(kind):
        return _map(_fitter(kind.item_type))
    if pa.types.is_list(kind):
        return _list(_fitter(kind.value_type))
    read = _reader(kind)
    rounds = pa.types.is_floating(kind) or pa.types.is_decimal(kind)

    def fit(value: Any) -> tuple[Any, Any]:
        """A number with too many digits is rounded, and handed back, too."""
        if value is None:
            return None, NOTHING
        try:
            found = read(value)
        except (ValueError, OverflowError, InvalidOperation):
            return None, value
        return found, value if rounds and _is_rounded(found, value) else NOTHING

    return fit


def _struct(parts: Mapping[str, tuple[str, Fitter]]) -> Fitter:
    """`parts`: the column of each field, and its fitter."""

    def fit(value: Any) -> tuple[Any, Any]:
        if not isinstance(value, dict):
            return None, NOTHING if value is None else value
        row, left = {}, {}
        for name, each in value.items():
            part = parts.get(name)
            if part is None:
                left[name] = each
                continue
            row[part[0]], more = part[1](each)
            if more is not NOTHING:
                left[name] = more
        return row, left or NOTHING

    return fit


def _map(item: Fitter) -> Fitter:
    def fit(value: Any) -> tuple[Any, Any]:
        if not isinstance(value, dict):
            return None, NOTHING if value is None else value
        pairs = [(name, item(each)) for name, each in value.items()]
        return _whole([(name, each) for name, (each, _) in pairs], [left for _, (_, left) in pairs], value)

    return fit


def _list(element: Fitter) -> Fitter:
    def fit(value: Any) -> tuple[Any, Any]:
        if not isinstance(value, list):
            return None, NOTHING if value is None else value
        pairs = [element(each) for each in value]
        return _whole([each for each, _ in pairs], [left for _, left in pairs], value)

    return fit


def _whole(items: list[Any], rests: list[Any], value: Any) -> tuple[Any, Any]:
    """Keeps a list or map together: its column has all content of the items, or none."""
    if all(each is NOTHING for each in rests):
        return items, NOTHING
    left = [None if each is NOTHING else each for each in rests]
    return (None, value) if has_content(left) else (items, left)


def _reader(kind: pa.DataType) -> Callable[[Any], Any]:
    """Returns a function that raises `ValueError`, `OverflowError` or `InvalidOperation` if a value does not fit."""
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
        return lambda value: moment(value, in_utc=kind.tz is not None)
    if kind == pa.uuid():
        return lambda value: (value if isinstance(value, UUID) else UUID(_text(value))).bytes
    return _text_or_json if pa.types.is_string(kind) else _binary


def _boolean(value: Any) -> bool:
    if not isinstance(value, bool):
        raise ValueError("neither true nor false")
    return value


def _number(value: Any) -> int | float:
    if value in ("NaN", "Infinity", "-Infinity"):
        return float(value)
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        raise ValueError("no number")
    return value


def _is_rounded(found: float | Decimal, value: Any) -> bool:
    if isinstance(found, Decimal):
        return found != _exact(value)
    return type(value) is int and found != value


def _float(value: Any) -> float:
    number = _number(value)
    if isinstance(number, SpelledNumber) and isinf(number):
        raise ValueError("too large")
    return float(number)


def _integer(value: Any, allowed: range) -> int:
    if type(value) is not int or value not in allowed:
        raise ValueError("no integer of this size")
    return value


def _decimal(value: Any, kind: pa.DataType) -> Decimal:
    found = _exact(value).quantize(Decimal(1).scaleb(-kind.scale), context=_MANY_DIGITS)
    if found and found.adjusted() >= kind.precision - kind.scale:
        raise ValueError("too large")
    return found


def _exact(value: Any) -> Decimal:
    return Decimal(value if isinstance(value, (str, Decimal)) else str(_number(value)))


def _date(value: Any) -> date:
    return value if isinstance(value, date) else date.fromisoformat(_text(value))


def _binary(value: Any) -> bytes:
    return value if isinstance(value, bytes) else bytes_of_json(value)


def moment(value: Any, *, in_utc: bool) -> datetime:
    """Reads text as ISO 8601 has it, or the time since 1970.

    Numbers may be seconds, milliseconds, microseconds or nanoseconds. Their sizes differ for times after 1973.
    """
    if isinstance(value, datetime):
        found = value
    elif isinstance(value, (int, float)) and not isinstance(value, bool):
        found = _since_1970(value)
    else:
        found = datetime.fromisoformat(_FRACTION.sub(r"\1", _text(value)))
    found = found.replace(tzinfo=UTC) if found.tzinfo is None else found.astimezone(UTC)
    return found if in_utc else found.replace(tzinfo=None)


def _since_1970(number: float) -> datetime:
    """Raises `OverflowError`."""
    parts = next((each for each, limit in _UNITS if abs(number) < limit), 1_000_000_000)
    microseconds = number * 1_000_000 // parts if isinstance(number, int) else round(number / parts * 1_000_000)
    return _EPOCH + timedelta(microseconds=microseconds)


def _text(value: Any) -> str:
    if not isinstance(value, str) or not is_utf8(value):
        raise ValueError("no text")
    return value


def _text_or_json(value: Any) -> str:
    """Columns of text take any value: all others as JSON has them."""
    if isinstance(value, (dict, list, int, float)):
        return as_text(value)
    return _text(value if isinstance(value, str) else _plain(value))


def is_utf8(text: str) -> bool:
    """Half of a surrogate pair, which JSON can have, is no character."""
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True
