"""Infers a column type from the strings, numbers and booleans of a JSON field, regardless of their order."""

from __future__ import annotations

import enum
from decimal import Decimal
from typing import Final, NamedTuple

import pyarrow as pa

EXACT_FLOAT: Final = 1 << 53
"""A double represents every integer up to this value exactly."""
_TEXTS: Final = 100
"""A new column is text if at least one in this many values is not a number."""
_LONG: Final = range(-(1 << 63), 1 << 63)
_UNSIGNED: Final = 10**20
_LARGE: Final = 10**38
WHOLE_DECIMAL: Final = pa.decimal128(38, 0)
EXACT_DECIMAL: Final = pa.decimal128(38, 9)
"""Holds signed and unsigned 64-bit integers, and fractions. With a larger scale, the sum of a few thousand values would
overflow 128 bits."""
_DOUBLE_DIGITS: Final = 15
"""A double holds any number with this many digits."""


def double_rounds(text: str) -> bool:
    """Returns True if a number loses digits as a double. `0.10000000000000001` loses none: C prints a double so."""
    if len(text) <= _DOUBLE_DIGITS:
        return False
    written = Decimal(text)
    digits = len(bytes(written.as_tuple().digits).rstrip(b"\0"))
    return digits > _DOUBLE_DIGITS and written not in (Decimal(repr(float(text))), Decimal(f"{float(text):.{digits}g}"))


class Kind(enum.IntFlag):
    WHOLE = enum.auto()
    """A number that a double holds."""
    LONG = enum.auto()
    """Needs 64 bits, and more digits than a double has."""
    UNSIGNED = enum.auto()
    """Has up to 20 digits, as 64 bits without a sign."""
    LARGE = enum.auto()
    """Has up to 38 digits."""
    FRACTION = enum.auto()
    TEXT = enum.auto()
    BOOLEAN = enum.auto()


_NUMBERS: Final = Kind.WHOLE | Kind.LONG | Kind.UNSIGNED | Kind.LARGE | Kind.FRACTION


class Simple(NamedTuple):
    """Kinds of values that a field has had."""

    kinds: Kind
    numbers: int = 0
    others: int = 0

    def joined(self, other: Simple) -> Simple:
        return Simple(self.kinds | other.kinds, self.numbers + other.numbers, self.others + other.others)

    @property
    def only_numbers(self) -> Simple:
        """Returns only the numeric kinds, if there are any."""
        return Simple(self.kinds & _NUMBERS, self.numbers) if self.numbers else self

    @property
    def has_one_type(self) -> bool:
        return self.kinds in _NUMBERS or self.kinds in (Kind.TEXT, Kind.BOOLEAN)

    @property
    def column(self) -> pa.DataType:
        """Returns the type of a new column."""
        if self.kinds == Kind.BOOLEAN:
            return pa.bool_()
        if self.others * _TEXTS >= self.numbers + self.others:
            return pa.string()
        kinds = self.kinds & _NUMBERS
        if not kinds & Kind.FRACTION:
            return pa.int64() if kinds in Kind.WHOLE | Kind.LONG else WHOLE_DECIMAL
        if kinds in Kind.WHOLE | Kind.FRACTION or kinds & Kind.LARGE:
            return pa.float64()  # rounds what no type holds
        return EXACT_DECIMAL


TEXT: Final = Simple(Kind.TEXT, others=1)
_BOOLEAN: Final = Simple(Kind.BOOLEAN, others=1)
_FRACTION: Final = Simple(Kind.FRACTION, numbers=1)
_WHOLE: Final = Simple(Kind.WHOLE, numbers=1)


def simple(value: str | float) -> Simple:
    if isinstance(value, str):
        return TEXT
    if isinstance(value, bool):
        return _BOOLEAN
    if isinstance(value, float):
        return _FRACTION
    if abs(value) <= EXACT_FLOAT:
        return _WHOLE
    if value in _LONG:
        return Simple(Kind.LONG, numbers=1)
    if abs(value) < _UNSIGNED:
        return Simple(Kind.UNSIGNED, numbers=1)
    return Simple(Kind.LARGE if abs(value) < _LARGE else Kind.LARGE | Kind.FRACTION, numbers=1)
