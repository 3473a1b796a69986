"""Converts Avro's primitive and logical types to readable JSON, in which decimals, dates, times and UUIDs are text.

`text_for` returns a pair of functions that format a value and parse it back. Dates outside the calendar's range stay
numbers. Parsing raises `ValueError`.
"""

from __future__ import annotations

import math
import re
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from functools import partial
from typing import Any, Final
from uuid import UUID

from sprawl.records.schemas.decimal_bytes import read_decimal, show_decimal
from sprawl.records.schemas.exact_json import bytes_of_json, bytes_to_json

_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 - seconds are counted from it, in any zone
_DAY: Final = 86_400
TIME_DIGITS: Final = {"millis": 3, "micros": 6, "nanos": 9}
ELAPSED: Final = "sprawl.elapsed"
"""Attribute of a time that may be negative or exceed a day, as MySQL's TIME does."""
_MOMENT: Final = re.compile(r"(.+?\d\d:\d\d(?::\d\d)?)(?:\.(\d{1,9}))?(Z|[+-]\d\d:?\d\d)?")
_TIME: Final = re.compile(r"(\d{2,9}):(\d\d)(?::(\d\d)(?:\.(\d{1,9}))?)?")
_DURATION: Final = re.compile(r"P(\d+)M(\d+)DT(\d+)\.(\d{3})S")
_INFINITE: Final = {"NaN": math.nan, "Infinity": math.inf, "-Infinity": -math.inf}
_BITS: Final = {"int": 32, "long": 64}


@dataclass(frozen=True, slots=True)
class JsonText:
    """A pair of functions that convert a value to JSON and back."""

    show: Callable[[Any], Any]
    read: Callable[[Any], Any]
    """Raises `ValueError`."""


def text_for(primitive: str, schema: Mapping[str, Any]) -> JsonText:
    """Returns the JSON conversion for a primitive type or `fixed`. Unknown logical types are ignored, as in Avro."""
    plain = _plain(primitive, schema.get("size"))
    logical = schema.get("logicalType")
    name, _, unit = str(logical).rpartition("-")
    match logical, primitive:
        case "decimal", "bytes" | "fixed":
            scale, size = int(schema.get("scale", 0)), schema.get("size")
            return JsonText(partial(show_decimal, scale), partial(read_decimal, scale, schema.get("precision"), size))
        case "uuid", "string":
            return JsonText(str, lambda given: str(UUID(_string(given))))
        case "uuid", "fixed" if schema.get("size") == 16:
            return JsonText(lambda data: str(UUID(bytes=data)), lambda given: UUID(_string(given)).bytes)
        case "duration", "fixed" if schema.get("size") == 12:
            return JsonText(_show_duration, _read_duration)
        case "date", "int":
            return JsonText(
                _show_date, lambda given: _read_date(given) if isinstance(given, str) else plain.read(given)
            )
    if unit in TIME_DIGITS and primitive in _BITS:
        forms = {"time": (_show_time, _read_time), "timestamp": (_show_utc, _read_moment)}
        forms["local-timestamp"] = (_show_local, _read_moment)
        if schema.get(ELAPSED):
            forms["time"] = (_show_elapsed, _read_elapsed)
        if name in forms:
            show, read = forms[name]
            digits = TIME_DIGITS[unit]
            return JsonText(partial(show, digits), partial(_read_text_or_count, partial(read, digits), plain))
    return plain


def _read_text_or_count(read_text: Callable[[str], int], plain: JsonText, time: Any) -> Any:
    """Parses a value, and also accepts a count of the type's unit as text, as it appears in a table."""
    if not isinstance(time, str):
        return plain.read(time)
    return plain.read(int(time)) if time.isdecimal() else read_text(time)


def _plain(primitive: str, size: int | None) -> JsonText:
    match primitive:
        case "int" | "long":
            return JsonText(unchanged, partial(_read_whole, _BITS[primitive]))
        case "float":
            return JsonText(lambda number: _show_float(shortest_float(number)), _read_float)
        case "double":
            return JsonText(_show_float, _read_float)
        case "bytes":
            return JsonText(bytes_to_json, bytes_of_json)
        case "fixed":
            return JsonText(bytes_to_json, lambda given: _sized(bytes_of_json(given), size))
        case "string":
            return JsonText(unchanged, _string)
        case "boolean":
            return JsonText(unchanged, partial(_of_type, bool, "true or false"))
        case _:
            return JsonText(unchanged, partial(_of_type, type(None), "null"))


def unchanged(value: Any) -> Any:
    return value


def _of_type(kind: type, called: str, given: Any) -> Any:
    if not isinstance(given, kind):
        raise ValueError(f"{given!r} is not {called}")
    return given


def _string(given: Any) -> str:
    return given if type(given) is str else str(_of_type(str, "a string", given))


def _sized(data: bytes, size: int | None) -> bytes:
    if len(data) != size:
        raise ValueError(f"got {len(data)} bytes, but expected {size}")
    return data


def _read_whole(bits: int, given: Any) -> int:
    if type(given) is int and given.bit_length() < bits:
        return given
    whole = isinstance(given, int) or (isinstance(given, float) and given.is_integer())
    if not whole or isinstance(given, bool) or not -(1 << bits - 1) <= given < 1 << bits - 1:
        raise ValueError(f"{given!r} is not a {bits}-bit integer")
    return int(given)


def _read_float(given: Any) -> float:
    if isinstance(given, str) and given in _INFINITE:
        return _INFINITE[given]
    if isinstance(given, bool) or not isinstance(given, (int, float)):
        raise ValueError(f"{given!r} is not a number")
    try:
        return float(given)
    except OverflowError:
        raise ValueError(f"{given} is too large") from None


def _show_float(number: float) -> float | str:
    """Formats a float, including non-finite values, for which JSON has no literal."""
    return (
        number if math.isfinite(number) else next(name for name, one in _INFINITE.items() if repr(one) == repr(number))
    )


def shortest_float(number: float) -> float:
    """Returns the shortest decimal for a 32-bit float, such as 0.1, because its exact value has many digits."""
    stored = struct.pack("<f", number)
    shorter = (float(f"{number:.{digits}g}") for digits in (6, 7, 8))
    return next((each for each in shorter if abs(each) < 3.4e38 and struct.pack("<f", each) == stored), number)


def _show_date(days: int) -> str | int:
    try:
        return (_EPOCH + timedelta(days)).date().isoformat()
    except OverflowError:
        return days


def _read_date(given: str) -> int:
    return (date.fromisoformat(given) - _EPOCH.date()).days


def _show_time(digits: int, number: int) -> str | int:
    return _show_elapsed(digits, number) if 0 <= number < _DAY * 10**digits else number


def _show_elapsed(digits: int, number: int) -> str:
    seconds, fraction = divmod(abs(number), 10**digits)
    sign = "-" if number < 0 else ""
    return f"{sign}{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}.{fraction:0{digits}}"


def _read_time(digits: int, given: str) -> int:
    number = _read_elapsed(digits, given)
    if not 0 <= number < _DAY * 10**digits:
        raise ValueError(f"{given!r} is not a time such as 12:30:00.250")
    return number


def _read_elapsed(digits: int, given: str) -> int:
    found = _TIME.fullmatch(given.removeprefix("-"))
    hours, minutes, seconds = (int(group or 0) for group in found.groups()[:3]) if found else (0, 0, 0)
    if found is None or minutes > 59 or seconds > 59:
        raise ValueError(f"{given!r} is not a time such as 12:30:00.250")
    number = (hours * 3600 + minutes * 60 + seconds) * int(10**digits) + _fraction(digits, found[4])
    return -number if given.startswith("-") else number


def _show_local(digits: int, number: int) -> str | int:
    seconds, fraction = divmod(number, 10**digits)
    try:
        return f"{(_EPOCH + timedelta(seconds=seconds)).isoformat()}.{fraction:0{digits}}"
    except OverflowError:
        return number


def _show_utc(digits: int, number: int) -> str | int:
    shown = _show_local(digits, number)
    return f"{shown}Z" if isinstance(shown, str) else shown


def _read_moment(digits: int, given: str) -> int:
    """Parses a timestamp, whose time zone defaults to UTC."""
    found = _MOMENT.fullmatch(given)
    if found is None:
        raise ValueError(f"{given!r} is not a time such as 2026-01-31T12:00:00Z")
    moment = datetime.fromisoformat(found[1] + (found[3] or ""))
    if moment.tzinfo is not None:
        moment = moment.astimezone(UTC).replace(tzinfo=None)
    return (moment - _EPOCH) // timedelta(seconds=1) * int(10**digits) + _fraction(digits, found[2])


def _fraction(digits: int, text: str | None) -> int:
    text = (text or "").ljust(digits, "0")
    if text[digits:].strip("0"):
        raise ValueError(f"the schema allows only {digits} fractional digits for seconds")
    return int(text[:digits])


def _show_duration(data: bytes) -> str:
    months, days, millis = struct.unpack("<III", data)
    return f"P{months}M{days}DT{millis // 1000}.{millis % 1000:03}S"


def _read_duration(given: Any) -> bytes:
    found = _DURATION.fullmatch(_string(given))
    if found is None:
        raise ValueError(f"{given!r} is not a duration such as P1M2DT3.500S")
    months, days, seconds, millis = map(int, found.groups())
    try:
        return struct.pack("<III", months, days, seconds * 1000 + millis)
    except struct.error:
        raise ValueError(f"{given} is too long") from None
