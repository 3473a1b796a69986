"""Converts decimal numbers between text and the binary form that Avro and Confluent's Protobuf type use."""

from __future__ import annotations

from decimal import Decimal, InvalidOperation
from typing import Any, Final

from sprawl.records.schemas.errors import SchemaError

_MAX_BYTES: Final = 1000
_MAX_DIGITS: Final = 2400
"""Number of decimal digits that `_MAX_BYTES` bytes can hold."""


def show_decimal(scale: int, data: bytes) -> str:
    """Formats a decimal from its unscaled signed integer (`data`) and its scale.

    A negative `scale` appends zeros. Raises `SchemaError` for numbers that would be slow to convert.
    """
    if len(data) > _MAX_BYTES or abs(scale) > _MAX_DIGITS:
        raise SchemaError(f"a decimal number of {len(data):,} bytes and scale {scale} cannot be shown")
    unscaled = int.from_bytes(data, signed=True) * 10 ** max(-scale, 0)
    digits = str(abs(unscaled)).rjust(scale + 1, "0")
    sign = "-" if unscaled < 0 else ""
    return f"{sign}{digits[:-scale]}.{digits[-scale:]}" if scale > 0 else sign + digits


def read_decimal(scale: int, precision: int | None, size: int | None, given: Any) -> bytes:
    """Returns as few bytes as possible, or `size` bytes. Raises `ValueError` for a number that would be rounded."""
    try:
        number = Decimal(str(given))
    except InvalidOperation:
        raise ValueError(f"{given!r} is not a decimal number") from None
    if isinstance(given, bool) or not number.is_finite():
        raise ValueError(f"{given!r} is not a decimal number")
    if abs(scale) > _MAX_DIGITS:
        raise ValueError(f"a decimal number cannot have scale {scale}")
    sign, digits, exponent = number.as_tuple()
    assert isinstance(exponent, int), "the number is finite"
    text = "".join(map(str, digits)) if any(digits) else "0"
    shift = exponent + scale if text != "0" else 0
    if shift < 0 and text[shift:].strip("0"):
        raise ValueError(f"{given} has more than {scale} digits after the decimal point")
    maximum = _MAX_DIGITS if precision is None else min(precision, _MAX_DIGITS)
    if len(text) + shift > maximum:
        raise ValueError(f"{given} has more than {maximum} digits")
    unscaled = int(text + "0" * shift if shift >= 0 else text[:shift] or "0")
    unscaled = -unscaled if sign else unscaled
    minimum = (unscaled if unscaled >= 0 else ~unscaled).bit_length() // 8 + 1
    if size is not None and minimum > size:
        raise ValueError(f"{given} does not fit into {size} bytes")
    return unscaled.to_bytes(size or minimum, signed=True)
