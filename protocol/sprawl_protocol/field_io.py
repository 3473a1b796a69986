"""Reads and writes single fields for the generated `rows/codec.py`, with functions that mypyc compiles to plain C.

The limits and errors of parsing are defined here too, because `compiler.py` must use the same ones.
"""

from __future__ import annotations

import struct
from typing import Final, NoReturn, final
from uuid import UUID, SafeUUID

from librt.strings import (
    BytesWriter,
    read_i8,
    read_i16_be,
    read_i32_be,
    read_i64_be,
    write_i8,
    write_i16_be,
    write_i32_be,
    write_i64_be,
)
from mypy_extensions import i64, mypyc_attr

from sprawl_protocol.buffers import SMALL_BYTES, window
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.layout import UnsupportedField
from sprawl_protocol.primitives import MAX_VARINT_BYTES, NO_ID, NULL, Buffer
from sprawl_protocol.text import MAX_TEXT_BYTES, MAX_UNCHECKED_BYTES, check_text, decode_string

IS_COMPILED: Final = not __file__.endswith((".py", ".pyc"))

PASS_THROUGH_BYTES: Final = 2048
"""Bytes fields at least this long become a buffer of their own in what `build` returns."""

FREE_ALLOCATION: Final = 1 << 22
ALLOCATION_FACTOR: Final = 10
"""A parsed message may allocate this multiple of its wire size, or `FREE_ALLOCATION` if that is more. This is enough to
ask a broker for the log ends of 20,000 partitions, as dashboards do."""
MAX_ELEMENTS: Final = 100_000
"""Limit on the elements of all lists in a client's message, which is parsed, and answered, in one step each."""

_SHORT_WINDOW: Final = 256
"""Bytes that are copied where large records are likely to follow."""
_LONG_WINDOW: Final = 2 * SMALL_BYTES
_UUID_BYTES: Final = 16
_LENGTH_BYTES: Final = 4

_new_object: Final = object.__new__
_set_attribute: Final = object.__setattr__
_uuids: Final = {bytes(_UUID_BYTES): NO_ID}
_MAX_UUIDS: Final = 4096


def uuid_of(raw: bytes) -> UUID:
    """Returns `UUID(bytes=raw)`, without the constructor's validation.

    The objects are cached, because requests repeat the same topic IDs, and a dict finds an identical key without
    calling `UUID.__eq__`.
    """
    known = _uuids.get(raw)
    if known is not None:
        return known
    made = _new_object(UUID)
    _set_attribute(made, "int", int.from_bytes(raw, "big"))
    _set_attribute(made, "is_safe", SafeUUID.unknown)
    if len(_uuids) >= _MAX_UUIDS:
        _uuids.clear()
    _uuids[raw] = made
    return made


def bad_length(length: int, left: int) -> NoReturn:
    raise ProtocolError(f"invalid length {length}: {left} bytes remain")


def bad_tag(tag: int, previous: int) -> NoReturn:
    raise ProtocolError(f"tagged field {tag} after {previous}: tags must be in ascending order")


def tag_size(tag: int, over: int) -> NoReturn:
    raise ProtocolError(f"tagged field {tag} exceeds its declared size by {over} bytes")


def too_many_elements() -> NoReturn:
    raise ProtocolError(f"the message lists more than {MAX_ELEMENTS:,} items: split it into several requests")


def too_many_objects() -> NoReturn:
    raise ProtocolError(f"the message would take more than {ALLOCATION_FACTOR} times its size in memory")


def trailing(count: int) -> NoReturn:
    raise ProtocolError(f"{count} trailing bytes after the message")


def _out_of_range(value: int, bits: int) -> NoReturn:
    raise struct.error(f"{value} does not fit into {bits} bits")


def unsupported(name: str) -> NoReturn:
    raise UnsupportedField(f"{name} is set, but this version does not have it")


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class FieldReader:
    """Reads one message. All methods raise `ProtocolError`.

    librt reads only from `bytes`, so the reader copies a window of the message. The window skips large records.
    """

    def __init__(self, buffer: Buffer, offset: int, flexible: bool, free_allocation: int, max_elements: int) -> None:
        self._buffer = buffer
        self._size: i64 = len(buffer)
        self._flexible = flexible
        self._budget: i64 = max(free_allocation, ALLOCATION_FACTOR * len(buffer))
        """Bytes of memory that further objects may take."""
        self._elements_left: i64 = max_elements
        self._position: i64 = offset
        self._window = window(buffer, 0, _SHORT_WINDOW)
        self._window_start: i64 = 0
        self._window_end: i64 = len(self._window)

    def _take(self, size: i64) -> i64:
        """Consumes `size` bytes, and returns their index in the window, which this call may replace."""
        start = self._position
        if start + size > self._window_end:
            self._move_window(size)
        self._position = start + size
        return start - self._window_start

    def _move_window(self, needed: i64) -> None:
        start = self._position
        if start + needed > self._size:
            raise ProtocolError("the message ends too early")
        has_skipped = start > self._window_end
        self._window = window(self._buffer, start, needed + (_SHORT_WINDOW if has_skipped else _LONG_WINDOW))
        self._window_start = start
        self._window_end = start + len(self._window)

    def _bytes(self, size: int) -> bytes:
        index: int = self._take(size)
        return self._window[index : index + size]

    def _check_length(self, length: i64, minimum: i64) -> None:
        """Rejects an element count that cannot fit into the remaining bytes, at `minimum` bytes per element."""
        left = self._size - self._position
        if length < 0 or length * minimum > left:
            bad_length(length, left)

    def int8(self) -> int:
        index = self._take(1)
        return read_i8(self._window, index)

    def int16(self) -> int:
        index = self._take(2)
        return read_i16_be(self._window, index)

    def int32(self) -> int:
        index = self._take(4)
        return read_i32_be(self._window, index)

    def int64(self) -> int:
        index = self._take(8)
        return read_i64_be(self._window, index)

    def varint(self) -> int:
        value: i64 = 0
        for shift in range(0, 7 * MAX_VARINT_BYTES, 7):
            byte: i64 = self.int8()
            value |= (byte & 0x7F) << shift
            if byte >= 0:
                if value >> 32:
                    break
                return value
        raise ProtocolError("a varint is longer than 32 bits")

    def uuid(self) -> UUID:
        return uuid_of(self._bytes(_UUID_BYTES))

    def string(self) -> str:
        text = self.nullable_string()
        if text is None:
            bad_length(NULL, self._size - self._position)
        return text

    def nullable_string(self) -> str | None:
        length = self.varint() - 1 if self._flexible else self.int16()
        if length == NULL:
            return None
        if length > MAX_TEXT_BYTES:
            bad_length(length, self._size - self._position)
        self._check_length(length, 1)
        data = self._bytes(length)
        return data.decode("utf-8", "replace") if length <= MAX_UNCHECKED_BYTES else decode_string(data)

    def nullable_records(self) -> Buffer | None:
        length = self.length()
        if length == NULL:
            return None
        self._check_length(length, 1)
        if length < SMALL_BYTES:
            return self._bytes(length)
        start = self._position
        self._position += length
        return memoryview(self._buffer)[start : self._position]

    def length(self) -> int:
        """Returns the unchecked length of an array or of records."""
        return self.varint() - 1 if self._flexible else self.int32()

    def admit_elements(self, count: i64, minimum: i64, cost: i64) -> None:
        """Checks an array before it is made. An element takes `minimum` bytes of the message, and `cost` of memory."""
        self._check_length(count, minimum)
        self._elements_left -= count
        if self._elements_left < 0:
            too_many_elements()
        if cost > ALLOCATION_FACTOR * minimum:
            self._budget -= count * cost
            if self._budget < 0:
                too_many_objects()

    def tag_count(self) -> int:
        if not self._flexible:
            return 0
        count = self.varint()
        self._check_length(count, 2)
        return count

    def begin_tag(self, previous: int) -> tuple[int, int]:
        """Returns the tag of the next tagged field, and the position of its end."""
        tag = self.varint()
        if tag <= previous:
            bad_tag(tag, previous)
        length = self.varint()
        self._check_length(length, 1)
        return tag, self._position + length

    def end_tag(self, tag: int, end: int) -> None:
        if self._position != end:
            tag_size(tag, self._position - end)

    def skip_to(self, position: int) -> None:
        self._position = position

    def skip_tags(self) -> None:
        tag = -1
        for _ in range(self.tag_count()):
            tag, end = self.begin_tag(tag)
            self.skip_to(end)

    def end_message(self, tail: int) -> None:
        """Rejects more than `tail` trailing bytes after the message."""
        if self._size - self._position > tail:
            trailing(self._size - self._position)


@final
@mypyc_attr(acyclic=True, free_list_len=1)
class FieldWriter:
    """Writes one message. A number that does not fit its field raises `struct.error`, as in `compiler.py`."""

    def __init__(self, flexible: bool) -> None:
        self._flexible = flexible
        self._out = BytesWriter()
        self._passed: list[Buffer] = []
        """Large records, which are not copied."""
        self._cuts: list[int] = []
        """Their places in `_out`."""

    def int8(self, value: int) -> None:
        try:
            write_i8(self._out, value)
        except OverflowError, ValueError:
            _out_of_range(value, 8)

    def int16(self, value: int) -> None:
        try:
            write_i16_be(self._out, value)
        except OverflowError, ValueError:
            _out_of_range(value, 16)

    def int32(self, value: int) -> None:
        try:
            write_i32_be(self._out, value)
        except OverflowError, ValueError:
            _out_of_range(value, 32)

    def int64(self, value: int) -> None:
        try:
            write_i64_be(self._out, value)
        except OverflowError, ValueError:
            _out_of_range(value, 64)

    def varint(self, value: int) -> None:
        while value >= 0x80:
            self._out.append(value & 0x7F | 0x80)
            value >>= 7
        self._out.append(value)

    def uuid(self, value: UUID) -> None:
        self._out.write(value.int.to_bytes(_UUID_BYTES, "big"))

    def string(self, text: str) -> None:
        encoded = text.encode()
        if len(encoded) > MAX_TEXT_BYTES:
            check_text(text, "a string")
        self._string_length(len(encoded))
        self._out.write(encoded)

    def nullable_string(self, text: str | None) -> None:
        if text is None:
            self._string_length(NULL)
        else:
            self.string(text)

    def _string_length(self, length: int) -> None:
        if self._flexible:
            self.varint(length + 1)
        else:
            self.int16(length)

    def nullable_records(self, records: Buffer | None) -> None:
        if records is None:
            self.length(NULL)
            return
        length = len(records)
        self.length(length)
        if length >= PASS_THROUGH_BYTES:
            self._passed.append(records)
            self._cuts.append(len(self._out))
        elif length:
            self._out.write(records if isinstance(records, (bytes, bytearray)) else bytes(records))

    def length(self, length: int) -> None:
        """Writes the length of an array or of records."""
        if self._flexible:
            self.varint(length + 1)
        else:
            self.int32(length)

    def tag_count(self, count: int) -> None:
        if self._flexible:
            self.varint(count)

    def begin_tag(self, tag: int) -> int:
        """Returns the start of the field's value, for `end_tag`. The value must not have records."""
        self.varint(tag)
        self._out.append(0)
        return len(self._out)

    def end_tag(self, start: int) -> None:
        """Puts the length before the value, where `begin_tag` has left one byte."""
        end: int = len(self._out)
        if end - start < 0x80:
            self._out[start - 1] = end - start
            return
        value = self._out.getvalue()[start:]
        self._out.truncate(start - 1)
        self.varint(len(value))
        self._out.write(value)

    def begin_response(self, correlation_id: int) -> None:
        """Writes the response header, leaving room before it for the length that `frame` fills in."""
        self.int32(0)
        self.int32(correlation_id)
        self.tag_count(0)

    def frame(self) -> list[Buffer]:
        size: int = len(self._out) - _LENGTH_BYTES
        for records in self._passed:
            size += len(records)
        if size >> 31:
            _out_of_range(size, 32)
        for index in range(_LENGTH_BYTES):
            self._out[index] = size >> 8 * (_LENGTH_BYTES - 1 - index) & 0xFF
        return self.buffers()

    def buffers(self) -> list[Buffer]:
        written = self._out.getvalue()
        if not self._passed:
            return [written]
        buffers: list[Buffer] = []
        start = 0
        for index, cut in enumerate(self._cuts):
            buffers.append(written[start:cut])
            buffers.append(self._passed[index])
            start = cut
        if start < len(written):
            buffers.append(written[start:])
        return buffers
