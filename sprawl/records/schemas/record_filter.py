"""Filters records by their fields: `value.customer == "ada" && value.total > 100`.

    wanted = RecordFilter.parse('headers.source == "shop" || timestamp >= "2026-01-31T12:00"')
    wanted.matches(fields)

A path starts with `key`, `value`, `headers`, `partition`, `offset` or `timestamp`, followed by names and indexes, such
as `value.items[0].article` or `headers["x-id"]`. A name after a list applies to all its items: `value.items.article`. A
comparison is true if any of the values matches, and `!=` is true if none is equal. A missing field is null. Two long
lists are not compared with each other, so such a record does not match.

Numbers and text are compared by value, because JSON represents decimals and large numbers as text. `contains` is
case-insensitive.
"""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, tzinfo
from decimal import Decimal, InvalidOperation
from functools import partial
from typing import Any, Final, Protocol

from sprawl.records.schemas.exact_json import write_json
from sprawl.records.schemas.text_search import folded
from sprawl_protocol.text import whole_number

ROOTS: Final = ("key", "value", "headers", "partition", "offset", "timestamp")
MAX_CHARACTERS: Final = 2000
_DEEPEST: Final = 30
"""Largest number of parentheses and negations around a comparison."""
_LONGEST_NUMBER: Final = 50
"""Longest text that is compared with a number."""
_MAX_PAIRS: Final = 10_000
"""Largest number of comparisons between the values of two paths in a record."""
_TOKEN: Final = re.compile(
    r"""\s*(?:
      (?P<number>-?\d+(?:\.\d+)?(?:[eE][+-]?\d{1,3})?(?![\w.]))
    | (?P<text>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')
    | (?P<name>[^\W\d][\w$-]*)
    | (?P<sign>&&|\|\||==|!=|<=|>=|[=<>!().\[\]])
    | (?P<end>$)
    )""",
    re.VERBOSE,
)
_DECIMAL: Final = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?")
"""Matches a number as JSON's strings hold it. Text with leading zeros, such as a postal code, stays text."""
_WORDS: Final = {"and": "&&", "or": "||", "not": "!", "=": "=="}
_CONSTANTS: Final[Mapping[str, Any]] = {"true": True, "false": False, "null": None}
_ORDERS: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_COMPARISONS: Final = ("==", "!=", *_ORDERS, "contains")


class FilterError(ValueError):
    """The text says what is wrong, and where."""

    def __init__(self, message: str, position: int | None = None) -> None:
        super().__init__(message)
        self.position = position
        """Index of the first invalid character, or None if the error has no single position."""


class _TooManyPairs(Exception):
    """Two lists are too long to compare all their values."""


class RecordFields(Protocol):
    """One record as a filter sees it."""

    def field(self, name: str) -> Any:
        """Returns one of `ROOTS`, as JSON data. Headers are a mapping."""


_Test = Callable[[RecordFields], bool]
_Operand = Callable[[RecordFields], Iterator[Any]]


@dataclass(frozen=True, slots=True)
class RecordFilter:
    matches: _Test
    needle: bytes = b""
    """A value in plain JSON can only match if it has these bytes or a backslash."""
    key: bytes = b""
    """A record whose key is plain text can only match if it has this key."""

    @classmethod
    def parse(cls, text: str, zone: tzinfo | None = None) -> RecordFilter:
        """Compiles a filter expression. Times without a zone are in `zone`, or else local. Raises `FilterError`."""
        if len(text) > MAX_CHARACTERS:
            raise FilterError(f"the filter has {len(text):,} characters, but the limit is {MAX_CHARACTERS:,}")
        found = _FilterParser(text, zone).whole()
        return cls(partial(_without_recursion, found.matches), found.needle, found.key)


def _without_recursion(test: _Test, record: RecordFields) -> bool:
    """Returns False for a record that is nested too deeply to be compared, or has too many pairs of values."""
    try:
        return test(record)
    except RecursionError, _TooManyPairs:
        return False


class _FilterParser:
    def __init__(self, text: str, zone: tzinfo | None) -> None:
        self._text = text
        self._zone = zone
        self._at = 0
        self._depth = 0
        self._kind = self._token = ""
        self._begin = 0
        self._next()

    def whole(self) -> RecordFilter:
        found = self._either()
        if self._kind != "end":
            raise self._wrong(self._unexpected())
        return found

    def _unexpected(self) -> str:
        if self._kind == "name" and self._token not in ROOTS:
            return f"the comparisons are {', '.join(_COMPARISONS)}, not"
        if self._kind == "number":
            return 'strings and times need quotes, such as "2026-01-31": unexpected'
        return "unexpected" if self._kind == "sign" else "&& or || is missing before"

    def _either(self) -> RecordFilter:
        options = [self._all()]
        while self._takes("||"):
            options.append(self._all())
        if len(options) == 1:
            return options[0]
        return RecordFilter(lambda record: any(option.matches(record) for option in options))

    def _all(self) -> RecordFilter:
        parts = [self._one()]
        while self._takes("&&"):
            parts.append(self._one())
        if len(parts) == 1:
            return parts[0]
        needle = max((part.needle for part in parts), key=len)
        key = max((part.key for part in parts), key=len)
        return RecordFilter(lambda record: all(part.matches(record) for part in parts), needle, key)

    def _one(self) -> RecordFilter:
        self._depth += 1
        if self._depth > _DEEPEST:
            raise FilterError(f"a comparison is nested in more than {_DEEPEST} parentheses and negations")
        try:
            if self._takes("!"):
                inner = self._one().matches
                return RecordFilter(lambda record: not inner(record))
            if self._takes("("):
                found = self._either()
                self._must_take(")")
                return found
            return self._comparison()
        finally:
            self._depth -= 1

    def _comparison(self) -> RecordFilter:
        begin = self._begin
        left, root, constant = self._operand()
        is_key = self._text[begin : self._begin].strip() == "key"
        sign = self._token
        if self._kind not in ("sign", "name") or sign not in _COMPARISONS:
            if not root:
                raise self._wrong("a comparison such as == is missing before")
            return RecordFilter(lambda record: any(each not in (None, False) for each in left(record)))
        self._next()
        right_begin = self._begin
        right, other_root, other = self._operand()
        if root == "timestamp" and isinstance(other, str):
            right = _constant(_milliseconds(other, self._zone, right_begin))
        elif other_root == "timestamp" and isinstance(constant, str):
            left = _constant(_milliseconds(constant, self._zone, begin))
        equal = _equal_by_value if "value" in (root, other_root) else _equal
        if sign == "!=":
            return RecordFilter(lambda record: not _fits(equal, left(record), right(record)))
        test = equal if sign == "==" else _contains if sign == "contains" else _ordered(_ORDERS[sign])
        needle = _needle(other) if sign == "==" and root == "value" else b""
        key = other.encode(errors="replace") if sign == "==" and is_key and isinstance(other, str) else b""
        return RecordFilter(lambda record: _fits(test, left(record), right(record)), needle, key)

    def _operand(self) -> tuple[_Operand, str, Any]:
        """Returns a path with its root, or a constant with its value."""
        kind, name = self._kind, self._token
        if kind == "number":
            self._next()
            number: Any = float(name) if re.search(r"[.eE]", name) else int(name)
            return _constant(number), "", number
        if kind == "text":
            text = self._unquoted()
            return _constant(text), "", text
        if kind != "name":
            raise self._wrong("a field or a value is missing before")
        if name in _CONSTANTS:
            self._next()
            return _constant(_CONSTANTS[name]), "", _CONSTANTS[name]
        if name not in ROOTS:
            raise self._wrong(
                f'fields begin with {", ".join(ROOTS)}: write value.{name}, or "{name}" for a string, not'
            )
        self._next()
        return self._path(name), name, None

    def _path(self, root: str) -> _Operand:
        steps: list[str | int] = []
        while True:
            if self._takes("."):
                if self._kind not in ("name", "number"):
                    raise self._wrong("the name of a field is missing before")
                steps.append(self._token)
                self._next()
            elif self._takes("["):
                if self._kind == "text":
                    steps.append(self._unquoted())
                elif self._kind == "number" and (index := whole_number(self._token)) is not None:
                    steps.append(index)
                    self._next()
                else:
                    raise self._wrong('expected [0] or ["name"], not')
                self._must_take("]")
            else:
                return lambda record: _values(record.field(root), steps, 0)

    def _unquoted(self) -> str:
        token = self._token
        if token[0] == "'":
            inner = token[1:-1].replace("\\'", "'")
            token = '"' + re.sub(r'\\.|"', lambda found: found[0] if len(found[0]) > 1 else '\\"', inner) + '"'
        try:
            text = json.loads(token, strict=False)
        except ValueError:
            raise self._wrong("a backslash in a string must be written twice:") from None
        self._next()
        assert isinstance(text, str), "the token is quoted"
        return text

    def _takes(self, sign: str) -> bool:
        word = self._token if self._kind == "name" and self._token.isupper() else ""
        if (self._kind == "sign" and self._token == sign) or _WORDS.get(word.lower()) == sign:  # AND, as in SQL
            self._next()
            return True
        return False

    def _must_take(self, sign: str) -> None:
        if not self._takes(sign):
            raise self._wrong(f"{sign} is missing before")

    def _next(self) -> None:
        found = _TOKEN.match(self._text, self._at)
        if found is None:
            self._begin = len(self._text) - len(self._text[self._at :].lstrip())
            self._token = self._text[self._begin :][:20]
            raise self._wrong("the quote is not closed:" if self._token[:1] in ('"', "'") else "unexpected")
        self._kind = str(found.lastgroup)
        self._begin, self._at = found.span(self._kind)
        self._token = found[self._kind]
        if self._kind != "text" and self._token in _WORDS:
            self._kind, self._token = "sign", _WORDS[self._token]

    def _wrong(self, what: str) -> FilterError:
        if self._kind == "end":
            return FilterError(f"the filter is not complete: {what} its end", len(self._text))
        return FilterError(f"{what} {self._token} (character {self._begin + 1})", self._begin)


def _constant(value: Any) -> _Operand:
    return lambda _: iter((value,))


def _needle(text: Any) -> bytes:
    """Returns the text's bytes in plain JSON, or empty bytes if JSON can spell it in several ways."""
    if not isinstance(text, str) or not text.isascii() or not text.isprintable() or set(text) & set('"\\/'):
        return b""
    return text.encode() if _numbers(text) is None else b""


def _values(value: Any, steps: list[str | int], at: int) -> Iterator[Any]:
    """Yields the values at a path: several if the path crosses a list, and null if there are none."""
    while at < len(steps):
        step = steps[at]
        if isinstance(value, list) and isinstance(step, str):
            for each in value:
                yield from _values(each, steps, at)
            return
        if isinstance(value, Mapping):
            value = value.get(str(step))
        elif isinstance(value, list) and isinstance(step, int) and step < len(value):
            value = value[step]
        else:
            value = None
        at += 1
    yield value


def _fits(test: Callable[[Any, Any], bool], left: Iterator[Any], right: Iterator[Any]) -> bool:
    others = list(right)
    if len(others) == 1:
        return any(test(one, others[0]) for one in left)
    some = list(left)
    if min(len(some), len(others)) > 1 and len(some) * len(others) > _MAX_PAIRS:
        raise _TooManyPairs
    return any(test(one, other) for one in some for other in others)


def _equal(one: Any, other: Any) -> bool:
    if isinstance(one, str) is not isinstance(other, str):
        numbers = _numbers(one, other)
        return numbers is not None and numbers[0] == numbers[1]
    return isinstance(one, bool) is isinstance(other, bool) and bool(one == other)


def _equal_by_value(one: Any, other: Any) -> bool:
    return Decimal(one) == Decimal(other) if _are_decimals(one, other) else _equal(one, other)


def _are_decimals(one: Any, other: Any) -> bool:
    return (
        isinstance(one, str) and isinstance(other, str) and bool(_DECIMAL.fullmatch(other) and _DECIMAL.fullmatch(one))
    )


def _ordered(order: Callable[[Any, Any], bool]) -> Callable[[Any, Any], bool]:
    def test(one: Any, other: Any) -> bool:
        if isinstance(one, str) and isinstance(other, str) and not _are_decimals(one, other):
            return order(one, other)
        numbers = _numbers(one, other)
        return numbers is not None and order(*numbers)

    return test


def _contains(one: Any, other: Any) -> bool:
    if isinstance(one, list) and any(_equal(each, other) for each in one):
        return True
    if one is None or other is None:
        return False
    return folded(_text(other)) in folded(_text(one))


def _text(value: Any) -> str:
    return value if isinstance(value, str) else write_json(value)


def _numbers(*values: Any) -> tuple[Any, ...] | None:
    """Returns None if one of the values is no number."""
    if any(isinstance(value, bool) or not isinstance(value, (int, float, str)) for value in values):
        return None
    if not any(isinstance(value, str) for value in values):
        return values
    try:
        found = tuple(Decimal(str(value)) for value in values if len(str(value)) <= _LONGEST_NUMBER)
    except InvalidOperation:
        return None
    return found if len(found) == len(values) and all(each.is_finite() for each in found) else None


def _milliseconds(text: str, zone: tzinfo | None, position: int) -> int:
    try:
        moment = datetime.fromisoformat(text)
        return round(moment.replace(tzinfo=moment.tzinfo or zone).timestamp() * 1000)
    except ValueError, OverflowError, OSError:
        raise FilterError(
            f'"{text}" is not a time: write it as 2026-01-31T12:00, or with a trailing Z for UTC', position
        ) from None
