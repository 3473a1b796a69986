"""Reads and writes the values that Avro's binary format is made of. Names are those of the specification."""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Any, Final

from sprawl.records.schemas.decoded_size import ITEM_BYTES, LARGEST_DECODED, TooManyValues
from sprawl.records.schemas.errors import SchemaError

_LONGEST: Final = 10
"""Maximum length of a 64-bit varint, in bytes."""
_WITHOUT_BYTES: Final = 1000
"""Maximum number of zero-length items across all lists of a record."""


class AvroInput:
    """The bytes of one record, read from the beginning to the end."""

    __slots__ = ("_at", "_data", "_items", "_room")

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._at = 0
        self._items = len(data) + _WITHOUT_BYTES
        """Remaining budget of list items, so that a few bytes cannot expand into a huge list."""
        self._room = LARGEST_DECODED

    @property
    def left(self) -> int:
        """Number of bytes that were not read."""
        return len(self._data) - self._at

    def take(self, size: int) -> bytes:
        """Reads the next `size` bytes. Raises `SchemaError`."""
        start = self._at
        end = start + size
        if not start <= end <= len(self._data):
            raise SchemaError(f"the data is truncated: expected {size:,} bytes, but only {self.left:,} remain")
        self._at = end
        return self._data[start:end]

    def expect(self, items: int) -> None:
        """Counts items of a list before they are read. Raises `SchemaError`."""
        self._items -= items
        if self._items < 0:
            raise SchemaError(f"a list of {items:,} items does not fit into {self.left:,} bytes")
        self.spend(items * ITEM_BYTES)

    def spend(self, size: int) -> None:
        """Counts the memory of values before they are read. Raises `TooManyValues`."""
        self._room -= size
        if self._room < 0:
            raise TooManyValues

    def long(self) -> int:
        """Reads a zigzag varint. Raises `SchemaError`."""
        at = self._at
        try:
            number = byte = self._data[at]
            shift = 0
            while byte > 0x7F:
                at += 1
                shift += 7
                if shift == 7 * _LONGEST:
                    raise SchemaError("invalid Avro integer: its encoding has more than ten bytes")
                byte = self._data[at]
                number += (byte - 1) << shift  # subtracting 1 cancels the previous byte's continuation bit
        except IndexError:
            raise SchemaError("the data ends inside a number") from None
        self._at = at + 1
        return (number >> 1) ^ -(number & 1)


def write_long(number: int, out: bytearray) -> None:
    left = (number << 1) ^ (number >> 63)
    while left > 0x7F:
        out.append(left & 0x7F | 0x80)
        left >>= 7
    out.append(left)


def _read_text(source: AvroInput) -> str:
    try:
        return source.take(source.long()).decode()
    except UnicodeDecodeError as problem:
        raise SchemaError(f"a string is not UTF-8: {problem.reason}") from None


def _write_bytes(data: bytes, out: bytearray) -> None:
    write_long(len(data), out)
    out += data


def _write_text(text: str, out: bytearray) -> None:
    data = text.encode()
    write_long(len(data), out)
    out += data


def _reads(layout: str) -> Callable[[AvroInput], Any]:
    packed = struct.Struct(layout)
    return lambda source: packed.unpack(source.take(packed.size))[0]


def _writes(layout: str) -> Callable[[Any, bytearray], None]:
    packed = struct.Struct(layout)

    def write(value: Any, out: bytearray) -> None:
        try:
            out += packed.pack(value)
        except OverflowError:
            raise SchemaError(f"{value} is too large") from None

    return write


READERS: Final[dict[str, Callable[[AvroInput], Any]]] = {
    "null": lambda source: None,
    "boolean": lambda source: source.take(1) != b"\0",
    "int": AvroInput.long,
    "long": AvroInput.long,
    "float": _reads("<f"),
    "double": _reads("<d"),
    "bytes": lambda source: source.take(source.long()),
    "string": _read_text,
}
"""By the name of a primitive type. Each raises `SchemaError` if the data end too early."""
WRITERS: Final[dict[str, Callable[[Any, bytearray], None]]] = {
    "null": lambda value, out: None,
    "boolean": lambda value, out: out.append(value),
    "int": write_long,
    "long": write_long,
    "float": _writes("<f"),
    "double": _writes("<d"),
    "bytes": _write_bytes,
    "string": _write_text,
}
