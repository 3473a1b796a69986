"""Finds the field that prevents a message from being encoded, because the compiled builders do not report it."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from sprawl_protocol.message import FieldType, Struct
from sprawl_protocol.text import InvalidFieldError, check_text

INTEGER_RANGES: Final = {
    "int8": range(-(2**7), 2**7),
    "int16": range(-(2**15), 2**15),
    "uint16": range(2**16),
    "int32": range(-(2**31), 2**31),
    "uint32": range(2**32),
    "int64": range(-(2**63), 2**63),
}


@contextmanager
def naming_invalid_field(message: Struct) -> Iterator[None]:
    """Identifies the string or integer field of `message` that the block failed to encode.

    Raises `InvalidFieldError` for that field.
    """
    try:
        yield
    except ValueError, OverflowError, struct.error:
        _check_fields(message, type(message).__name__.removesuffix("Request"))
        raise


def _check_fields(message: Any, path: str) -> None:
    for field in message.FIELDS:
        _check_value(field.type, getattr(message, field.name), f"{path}.{field.name}")


def _check_value(field_type: FieldType, value: Any, path: str) -> None:
    if value is None:
        return
    if field_type.struct is not None:
        _check_fields(value, path)
    elif field_type.element is not None:
        for index, element in enumerate(value):
            _check_value(field_type.element, element, f"{path}[{index}]")
    elif field_type.name == "string":
        check_text(value, path)
    elif (valid := INTEGER_RANGES.get(field_type.name)) and not valid.start <= value < valid.stop:
        raise InvalidFieldError(f"{path} must be between {valid.start} and {valid.stop - 1}")
