"""Reads the timestamps and keys of a batch's records without creating an object for each.

Takes the decompressed content and the number of records in the header, and returns `Contents`. Raises
`ProtocolError` unless the content is exactly that many well-formed records.

A loop reads up to a few hundred records, 0.5 us each. More are read as columns of
numbers (`contents_in_columns.py`), which takes a quarter of that time.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final

from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import STEPS_AT_ONCE, Buffer, let_other_threads_run

if TYPE_CHECKING:
    from sprawl_protocol.contents_in_columns import Column

LEAST_RECORD: Final = 7
"""Bytes of a record with nothing in it."""
FEW_RECORDS: Final = 300
"""The loop is faster than columns for up to so many records, and takes 0.15 ms for them."""
_COPIED: Final = 1024 * 1024
"""Bytes of content that the loop copies, because that makes reading faster. Copying more would block other threads."""


class Contents:
    """Facts about the records of a batch, in order."""

    __slots__ = ("keyless", "newest", "offsets", "oldest", "times")

    def __init__(
        self,
        times: Sequence[int] | Column,
        oldest: int,
        newest: int,
        keyless: Sequence[int] | Column,
        offsets: Sequence[int] | Column,
    ) -> None:
        self.times = times
        """Each record's timestamp, less the batch's base timestamp."""
        self.oldest = oldest
        self.newest = newest
        """The least and the greatest of `times`."""
        self.keyless = keyless
        """Indexes of records without a key."""
        self.offsets = offsets
        """Each record's offset, less the batch's base offset."""

    def times_and_offsets(self) -> Iterable[tuple[int, int]]:
        return zip(_listed(self.times), _listed(self.offsets), strict=True)


def read_contents(content: Buffer, count: int, *, gaps: bool = False) -> Contents:
    """Offsets must be 0, 1, 2, ... as in what producers send, unless `gaps`: compaction leaves some."""
    if not 0 < count * LEAST_RECORD <= len(content):
        raise ProtocolError(f"{count} records in {len(content)} bytes")
    if count > FEW_RECORDS:
        try:
            from sprawl_protocol.contents_in_columns import read_in_columns
        except ImportError:
            return read_in_a_loop(content, count, gaps=gaps)  # numpy is not installed
        columns = read_in_columns(content, count, gaps=gaps)
        if columns is not None:
            times, keyless, offsets = columns
            return Contents(times, int(times.min()), int(times.max()), keyless, offsets)
    return read_in_a_loop(content, count, gaps=gaps)


def read_in_a_loop(data: Buffer, count: int, *, gaps: bool = False) -> Contents:
    """The loop is long because a call costs as much as two of its varints: those of one or two bytes are read in place.

    No field is compared with the record's end, since one that is too long makes the fields end elsewhere.
    """
    content = bytes(data) if len(data) <= _COPIED else memoryview(data)
    total = len(content)
    times: list[int] = []
    keyless: list[int] = []
    offsets: list[int] = []
    at = 0
    index = 0
    try:
        for index in range(count):
            if index and not index % STEPS_AT_ONCE:
                let_other_threads_run()
            byte = content[at]
            at += 1
            if byte > 0x7F:
                more = content[at]
                at += 1
                if more < 0x80:
                    byte += (more - 1) << 7
                else:
                    byte, at = _long_varint(content, at - 2)
            end = at + (byte >> 1)
            if byte & 1 or end > total:
                raise ProtocolError(f"record {index} is longer than the batch")
            at += 1  # attributes, which have no meaning
            byte = content[at]
            at += 1
            if byte > 0x7F:
                more = content[at]
                at += 1
                if more < 0x80:
                    byte += (more - 1) << 7
                else:
                    byte, at = _long_varint(content, at - 2)
            times.append((byte >> 1) ^ -(byte & 1))
            byte = content[at]
            at += 1
            if byte > 0x7F:
                more = content[at]
                at += 1
                if more < 0x80:
                    byte += (more - 1) << 7
                else:
                    byte, at = _long_varint(content, at - 2)
            if gaps:
                offsets.append((byte >> 1) ^ -(byte & 1))
            elif byte != index + index:
                raise ProtocolError(f"record {index} has offset delta {(byte >> 1) ^ -(byte & 1)}")
            byte = content[at]
            at += 1
            if byte > 0x7F:
                more = content[at]
                at += 1
                if more < 0x80:
                    byte += (more - 1) << 7
                else:
                    byte, at = _long_varint(content, at - 2)
            if not byte & 1:
                at += byte >> 1
            elif byte == 1:
                keyless.append(index)
            else:
                raise ProtocolError(f"record {index} has a key of negative length")
            byte = content[at]
            at += 1
            if byte > 0x7F:
                more = content[at]
                at += 1
                if more < 0x80:
                    byte += (more - 1) << 7
                else:
                    byte, at = _long_varint(content, at - 2)
            if not byte & 1:
                at += byte >> 1
            elif byte != 1:
                raise ProtocolError(f"record {index} has a value of negative length")
            at = _past_record_headers(content, at, end) if content[at] else at + 1
            if at != end:
                raise ProtocolError(f"record {index} ends {end - at:+d} bytes from where its fields do")
    except IndexError:
        raise ProtocolError(f"the batch ends within record {index}") from None
    if at != total:
        raise ProtocolError(f"{total - at} bytes follow the last record")
    return Contents(times, min(times), max(times), keyless, offsets if gaps else range(count))


def _listed(column: Sequence[int] | Column) -> Sequence[int]:
    if isinstance(column, Sequence):
        return column
    found: list[int] = column.tolist()
    return found


def read_varint(content: memoryview | bytes, at: int) -> tuple[int, int]:
    """A zigzag varint of at most 64 bits, and where it ends. Raises `ProtocolError`, `IndexError` at the end."""
    value = content[at]
    at += 1
    if value > 0x7F:
        value &= 0x7F
        shift = 7
        while True:
            byte = content[at]
            at += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
            shift += 7
            if shift > 63:
                raise ProtocolError("a varint of more than 64 bits")
        if value >= 1 << 64:
            raise ProtocolError("a varint of more than 64 bits")
    return (value >> 1) ^ -(value & 1), at


def _long_varint(content: bytes | memoryview, at: int) -> tuple[int, int]:
    """A varint as it stands there, not yet zigzagged back."""
    value, at = read_varint(content, at)
    return (value << 1) ^ (value >> 63), at


def _past_record_headers(content: bytes | memoryview, at: int, end: int) -> int:
    """Nearly all numbers here are positive and take one byte, so that neither of the bits in 0x81 is set."""
    byte = content[at]
    count, at = read_varint(content, at) if byte & 0x81 else (byte >> 1, at + 1)
    if not 0 <= count <= end - at:
        raise ProtocolError(f"{count} record headers where {end - at} bytes are left")
    for index in range(count):
        if index and not index % STEPS_AT_ONCE:
            let_other_threads_run()
        byte = content[at]
        if byte & 0x81:
            size, at = read_varint(content, at)
            if size < 0:
                raise ProtocolError("a record header without a name")
            at += size
        else:
            at += 1 + (byte >> 1)
        byte = content[at]
        if byte & 0x81:
            size, at = read_varint(content, at)
            if size < -1:
                raise ProtocolError(f"a record header's value of {size} bytes")
            at += max(size, 0)
        else:
            at += 1 + (byte >> 1)
    return at
