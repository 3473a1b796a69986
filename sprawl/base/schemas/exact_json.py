"""Reads and writes JSON without rounding its numbers. A float has only 17 digits.

value = json.loads(text, parse_float=exact_number)
text = write_json(value)
"""

from __future__ import annotations

import base64
import binascii
import json
from collections.abc import Callable
from typing import Any, Final

COMPACT: Final = (",", ":")
"""Separators without blanks."""
_READABLE: Final = (", ", ": ")


class SpelledNumber(float):
    """A number that is written as it was read: `1.10`, or with more digits than a float has."""

    __slots__ = ("text",)
    text: str

    def __new__(cls, text: str) -> SpelledNumber:
        made = super().__new__(cls, text)
        made.text = text
        return made

    def __str__(self) -> str:
        return self.text


def exact_number(text: str) -> float:
    number = float(text)
    return number if repr(number) == text else SpelledNumber(text)


def write_json(
    value: Any,
    separators: tuple[str, str] = _READABLE,
    *,
    allow_nan: bool = True,
    ensure_ascii: bool = False,
    default: Callable[[Any], Any] | None = None,
) -> str:
    """Serializes JSON, and preserves the spelling of exact numbers.

    `default` is as for `json.dumps`. Raises `ValueError` for NaN and infinity unless they are allowed,
    `RecursionError`.
    """
    write = json.JSONEncoder(
        ensure_ascii=ensure_ascii, separators=separators, allow_nan=allow_nan, default=default
    ).encode
    return _spelled(value, separators, write) if _has_spelled_number(value) else write(value)


def _has_spelled_number(value: Any) -> bool:
    left = [value]
    while left:
        each = left.pop()
        if isinstance(each, dict):
            left.extend(each.values())
        elif isinstance(each, list):
            left.extend(each)
        elif isinstance(each, SpelledNumber):
            return True
    return False


def _spelled(value: Any, separators: tuple[str, str], write: Callable[[Any], str]) -> str:
    comma, colon = separators
    if isinstance(value, dict):
        fields = [f"{write(name)}{colon}{_spelled(each, separators, write)}" for name, each in value.items()]
        return "{" + comma.join(fields) + "}"
    if isinstance(value, list):
        return "[" + comma.join([_spelled(each, separators, write) for each in value]) + "]"
    return value.text if isinstance(value, SpelledNumber) else write(value)


def with_sorted_keys(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: with_sorted_keys(value[name]) for name in sorted(value)}
    return [with_sorted_keys(each) for each in value] if isinstance(value, list) else value


def bytes_to_json(data: bytes | bytearray | memoryview | None) -> Any:
    try:
        return None if data is None else str(data, "utf-8")
    except UnicodeDecodeError:
        return {"base64": base64.b64encode(data or b"").decode()}


def bytes_of_json(given: Any) -> bytes:
    """Converts a JSON string or `{"base64": ...}` to bytes. Raises `ValueError`."""
    if isinstance(given, str):
        return given.encode()
    if not isinstance(given, dict) or set(given) != {"base64"}:
        raise ValueError('bytes must be a string or {"base64": ...}')
    try:
        return base64.b64decode(given["base64"], validate=True)
    except (binascii.Error, TypeError) as problem:
        raise ValueError(f"no base64: {problem}") from None
