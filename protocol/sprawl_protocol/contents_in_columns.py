"""Implements `read_contents` for batches with many records, by reading each field of all records as one array.

Only the start positions of the records are found sequentially. The module is imported on first use, because NumPy takes
20 MB and half a second.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import numpy as np
from numpy.typing import NDArray

from sprawl_protocol.primitives import MIN_RECORD_BYTES, Buffer

type Column = NDArray[np.int64]
Bytes = NDArray[np.uint8]

_AT_ONCE: Final = 4096
"""Records whose columns fit into a core's cache."""
_PIECE: Final = 256 * 1024
_MAX_HEADERS: Final = 50
"""Maximum headers per record. Each takes a pass over all records, so records with more are left to the loop."""
_LONGEST: Final = 28
"""Bits before the last byte of a varint that is read here; longer ones are rare enough for the loop."""


class UnusualError(Exception):
    """The content needs the record-by-record loop, either to read it or to report its error."""


class Piece(NamedTuple):
    """A few thousand consecutive records."""

    begins: Column
    """Start of each record in the content."""
    end: int
    """End of the last record."""
    times: Column
    behind_times: Column
    offsets: Column
    keys: Column
    """Start of each key; meaningless for records without one."""
    key_sizes: Column
    values: Column
    """Start of each value; meaningless for records without one."""
    value_sizes: Column
    headers: Column
    """Number of headers of each record."""


def read_in_columns(content: Buffer, count: int, *, gaps: bool) -> tuple[Column, Column, Column] | None:
    """Returns the timestamps, keyless records and offsets, or None if the caller must fall back to the loop."""
    try:
        return _read(content, count, gaps=gaps)
    except UnusualError:
        return None


def _read(content: Buffer, count: int, *, gaps: bool) -> tuple[Column, Column, Column]:
    column = column_of(content)
    times: list[Column] = []
    keyless: list[Column] = []
    offsets: list[Column] = []
    at = first = 0
    while first < count:
        piece = read_piece(column, at, count - first)
        if not gaps and (piece.offsets != np.arange(first, first + len(piece.offsets))).any():
            raise UnusualError
        times.append(piece.times)
        offsets.append(piece.offsets)
        keyless.append(np.flatnonzero(piece.key_sizes < 0) + first)
        first += len(piece.begins)
        at = piece.end
    if at != len(column):
        raise UnusualError
    return np.concatenate(times), np.concatenate(keyless), np.concatenate(offsets)


def read_piece(column: Bytes, at: int, count: int) -> Piece:
    """Reads up to `count` records, starting at byte `at` of the content. Raises `UnusualError`."""
    # Copied, because Python indexes `bytes` fastest. The copy may hold only the start of a long record.
    begins, end = _record_places(column[at : at + _PIECE].tobytes(), count)
    begin = np.array(begins, np.int64) + at
    size, place = _varints(column, begin)
    end_of = place + size
    time, behind_time = _varints(column, place + 1)
    offset, place = _varints(column, behind_time)
    key, key_at = _varints(column, place)
    value, value_at = _varints(column, key_at + np.maximum(key, 0))
    headers, place = _varints(column, value_at + np.maximum(value, 0))
    if headers.any():
        _pass_headers(column, headers.copy(), place)
    if min(key.min(), value.min()) < -1 or (place != end_of).any():
        raise UnusualError
    return Piece(begin, at + end, time, behind_time, offset, key_at, key, value_at, value, headers)


def header_places(column: Bytes, piece: Piece) -> tuple[Column, Column, Column, Column]:
    """Returns the starts and sizes of the names, and then of the values, of all headers of a piece in order."""
    places = np.zeros((4, piece.headers.sum()), np.int64)
    having = np.flatnonzero(piece.headers)
    ends = piece.headers.cumsum()[having]
    index = ends - piece.headers[having]
    _, at = _varints(column, (piece.values + np.maximum(piece.value_sizes, 0))[having])
    while len(index):
        name_size, name = _varints(column, at)
        value_size, value = _varints(column, name + name_size)
        places[:, index] = name, name_size, value, value_size
        has_more = index + 1 < ends
        at = (value + np.maximum(value_size, 0))[has_more]
        index = index[has_more] + 1
        ends = ends[has_more]
    return places[0], places[1], places[2], places[3]


def column_of(content: Buffer) -> Bytes:
    column: Bytes = np.frombuffer(content, np.uint8)
    return column


def _record_places(piece: bytes, count: int) -> tuple[list[int], int]:
    """Returns the starts of at most `count` records in `piece`, and the end of the last, which may be past `piece`."""
    places: list[int] = []
    add = places.append
    at, last = 0, len(piece) - MIN_RECORD_BYTES
    for _ in range(min(count, _AT_ONCE)):
        if at > last:
            break
        add(at)
        byte = piece[at]
        if byte < 0x80:
            at += 1 + (byte >> 1)
            continue
        more = piece[at + 1]
        if more < 0x80:
            at += 2 + ((byte - 0x80 | more << 7) >> 1)
            continue
        third = piece[at + 2]
        if third > 0x7F:
            raise UnusualError
        at += 3 + ((byte - 0x80 | more - 0x80 << 7 | third << 14) >> 1)
    if not places:
        raise UnusualError
    return places, at


def _varints(column: Bytes, at: Column) -> tuple[Column, Column]:
    """Returns zigzag varints and their ends. Reads past the end of the content repeat its last byte."""
    byte = column.take(at, mode="clip")
    value = byte.astype(np.int64)
    at = at + 1
    longer = byte > 0x7F
    shift = 7
    while longer.any():
        if shift > _LONGEST:
            raise UnusualError
        byte = column.take(at, mode="clip")
        value += ((byte.astype(np.int64) - 1) << shift) * longer  # -1 cancels the previous continuation bit
        at += longer
        longer &= byte > 0x7F
        shift += 7
    return (value >> 1) ^ -(value & 1), at


def _pass_headers(column: Bytes, left: Column, place: Column) -> None:
    """Advances `place` past each record's headers."""
    if left.min() < 0 or left.max() > _MAX_HEADERS:
        raise UnusualError
    having = np.flatnonzero(left)
    while len(having):
        name, at = _varints(column, place[having])
        value, at = _varints(column, at + name)
        if name.min() < 0 or value.min() < -1:
            raise UnusualError
        place[having] = at + np.maximum(value, 0)
        left[having] -= 1
        having = having[left[having] > 0]
