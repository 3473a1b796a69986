"""Locates the records of a batch and their keys for compaction, without creating an object for each.

Takes the decompressed content and the header's record count, and yields a few thousand records at a time. Raises
`ProtocolError` if the content is malformed. The headers that follow a record's value are not checked.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from sprawl_protocol.contents import FEW_RECORDS, read_varint
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import varint

_AT_ONCE: Final = 4096


class KeyedRecords(NamedTuple):
    """Records that follow each other in a batch; each list has one item for each of them."""

    begins: list[int]
    """Start of each record in the content, and the end of the last one."""
    times: list[int]
    """Timestamp deltas."""
    behind_times: list[int]
    """Start of the rest of each record: its offset, key, value and headers."""
    offsets: list[int]
    """Offset deltas."""
    keys: list[bytes | None]
    tombstones: list[int]
    """Indexes of records without a value."""


def keyed_records(content: bytes, count: int) -> Iterator[KeyedRecords]:
    at = 0
    while count:
        some = _read_in_columns(content, at, count) if count > FEW_RECORDS else None
        if some is None:
            some = _read_in_a_loop(content, at, min(count, _AT_ONCE))
        yield some
        at = some.begins[-1]
        count -= len(some.keys)
    if at != len(content):
        raise ProtocolError(f"{len(content) - at} trailing bytes after the last record of a batch")


def with_times_from(content: bytes, count: int, earlier: int) -> Buffer:
    """Re-encodes records for a batch whose base timestamp is `earlier` milliseconds lower."""
    out = bytearray()
    for some in keyed_records(content, count):
        for time, behind, end in zip(some.times, some.behind_times, some.begins[1:], strict=True):
            encoded_time = varint(time + earlier)
            out += varint(1 + len(encoded_time) + end - behind)
            out += b"\0"
            out += encoded_time
            out += content[behind:end]
    return out


def _read_in_columns(content: bytes, at: int, count: int) -> KeyedRecords | None:
    """Reads records with numpy. Returns None if numpy is missing, or if the records need the plain loop."""
    try:
        from sprawl_protocol.contents_in_columns import UnusualError, column_of, read_piece
    except ImportError:
        return None
    try:
        piece = read_piece(column_of(content), at, count)
    except UnusualError:
        return None
    places = zip(piece.keys.tolist(), (piece.keys + piece.key_sizes).tolist(), strict=True)
    keys: list[bytes | None] = [content[begin:end] for begin, end in places]
    for keyless in (piece.key_sizes < 0).nonzero()[0].tolist():
        keys[keyless] = None
    return KeyedRecords(
        [*piece.begins.tolist(), piece.end],
        piece.times.tolist(),
        piece.behind_times.tolist(),
        piece.offsets.tolist(),
        keys,
        (piece.value_sizes < 0).nonzero()[0].tolist(),
    )


def _read_in_a_loop(content: bytes, at: int, count: int) -> KeyedRecords:
    """Reads the records one by one. Most varints are decoded inline, because a call would double the time."""
    begins: list[int] = []
    times: list[int] = []
    behind_times: list[int] = []
    offsets: list[int] = []
    keys: list[bytes | None] = []
    tombstones: list[int] = []
    total = len(content)
    try:
        for index in range(count):
            begins.append(at)
            size = content[at]
            if size < 0x80:
                size, at = (size >> 1) ^ -(size & 1), at + 1
            elif (more := content[at + 1]) < 0x80 and not size & 1:
                size, at = (size & 0x7F | more << 7) >> 1, at + 2
            else:
                size, at = read_varint(content, at)
            end = at + size
            time = content[at + 1]
            if time < 0x80:
                time, at = (time >> 1) ^ -(time & 1), at + 2
            else:
                time, at = read_varint(content, at + 1)
            times.append(time)
            behind_times.append(at)
            offset = content[at]
            if offset < 0x80:
                offset, at = (offset >> 1) ^ -(offset & 1), at + 1
            elif (more := content[at + 1]) < 0x80 and not offset & 1:
                offset, at = (offset & 0x7F | more << 7) >> 1, at + 2
            else:
                offset, at = read_varint(content, at)
            offsets.append(offset)
            size = content[at]
            if size < 0x80:
                size, at = (size >> 1) ^ -(size & 1), at + 1
            else:
                size, at = read_varint(content, at)
            if size >= 0:
                keys.append(content[at : at + size])
                at += size
            elif size == -1:
                keys.append(None)
            else:
                raise ProtocolError(f"invalid key length {size}")
            size = content[at]
            if size < 0x80:
                size, at = (size >> 1) ^ -(size & 1), at + 1
            elif (more := content[at + 1]) < 0x80 and not size & 1:
                size, at = (size & 0x7F | more << 7) >> 1, at + 2
            else:
                size, at = read_varint(content, at)
            if size >= 0:
                at += size
            elif size == -1:
                tombstones.append(index)
            else:
                raise ProtocolError(f"invalid value length {size}")
            if not at < end <= total:
                raise ProtocolError(f"a record's fields end at byte {at}, and the record at {end} of {total}")
            at = end
    except IndexError:
        raise ProtocolError("the batch ends in the middle of a record") from None
    begins.append(at)
    return KeyedRecords(begins, times, behind_times, offsets, keys, tombstones)
