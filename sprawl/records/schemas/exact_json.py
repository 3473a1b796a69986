"""Reads and writes JSON without rounding its numbers. A float has only 17 digits.

value = read_json(text)
text = write_json(value)
"""

from __future__ import annotations

import base64
import binascii
import json
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any, Final

COMPACT: Final = (",", ":")
"""Separators without blanks."""
_READABLE: Final = (", ", ": ")
_PLAIN_TYPES: Final = frozenset((str, int, float, bool, type(None)))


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


read_json: Final[Callable[[str], Any]] = json.JSONDecoder(parse_float=exact_number).decode
"""Raises `ValueError`, `RecursionError`. `json.loads` builds a decoder per call, which costs more than a record."""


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
    write = _encoder(separators, allow_nan, ensure_ascii, default)
    return _spelled(value, separators, write) if has_spelled_number(value) else write(value)


@lru_cache(maxsize=16)
def _encoder(
    separators: tuple[str, str], allow_nan: bool, ensure_ascii: bool, default: Callable[[Any], Any] | None
) -> Callable[[Any], str]:
    return json.JSONEncoder(
        ensure_ascii=ensure_ascii, separators=separators, allow_nan=allow_nan, default=default, check_circular=False
    ).encode


def has_spelled_number(value: Any) -> bool:
    containers: list[Iterable[Any]] = [(value,)]
    while containers:
        for item in containers.pop():
            if type(item) in _PLAIN_TYPES:
                continue
            if isinstance(item, dict):
                containers.append(item.values())
            elif isinstance(item, list):
                containers.append(item)
            elif isinstance(item, SpelledNumber):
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
