"""Finds the schema ids in front of all keys or all values of a batch, without an object for each record.

Most batches have one id, which the validator knows already. All unusual batches are left to `inspection.py`.
"""

from __future__ import annotations

from typing import Final

import numpy as np

from sprawl_protocol.contents import FEW_RECORDS, read_varint
from sprawl_protocol.contents_in_columns import UnusualError, column_of, read_piece
from sprawl_protocol.errors import ProtocolError

_FRAME_BYTES: Final = 5
"""A byte 0, and an id of four bytes."""
_SMALL_RECORD: Final = 500
"""Bytes. Columns are read 256 KiB at a time, so that the loop is faster for larger records."""
_ID_HEADER: Final = b"_schema_id"


def leading_ids(content: memoryview, count: int, *, of_keys: bool) -> set[int] | None:
    """`content` holds `count` records. Returns None if a record has no id in front, may have one in a header, or is
    malformed. Null keys and values need no id."""
    read = _read_in_columns if count > FEW_RECORDS and len(content) < count * _SMALL_RECORD else _read_in_a_loop
    try:
        frames, has_headers = read(content, count, of_keys)
    except (IndexError, ProtocolError, UnusualError):
        return None
    if any(len(frame) < _FRAME_BYTES or frame[0] for frame in frames) or (has_headers and _ID_HEADER in bytes(content)):
        return None
    return {int.from_bytes(frame) for frame in frames}


def _read_in_a_loop(view: memoryview, count: int, of_keys: bool) -> tuple[set[bytes], bool]:
    """Returns the first bytes of the keys or values, and whether a record has headers. Reads the usual varints in
    place, because a call would take as long as the rest of a record."""
    content = bytes(view)
    frames: set[bytes] = set()
    has_headers = False
    end = 0
    for _ in range(count):
        byte = content[end]
        if byte < 0x80:
            at = end + 1
        elif (more := content[end + 1]) < 0x80:
            byte += (more - 1) << 7
            at = end + 2
        else:
            size, at = read_varint(content, end)
            byte = size << 1
        end = at + (byte >> 1)
        at += 1  # attributes
        while content[at] > 0x7F:  # timestamp
            at += 1
        at += 1
        while content[at] > 0x7F:  # offset
            at += 1
        byte = content[at + 1]
        if byte == 1:  # null
            at += 2
        else:
            size, at = (byte >> 1, at + 2) if byte < 0x80 else read_varint(content, at + 1)
            if of_keys:
                frames.add(content[at : at + _FRAME_BYTES] if size >= _FRAME_BYTES else b"")
            at += size
        byte = content[at]
        if byte == 1:
            at += 1
        else:
            if byte < 0x80:
                size = byte >> 1
                at += 1
            elif (more := content[at + 1]) < 0x80:
                size = (byte + ((more - 1) << 7)) >> 1
                at += 2
            else:
                size, at = read_varint(content, at)
            if not of_keys:
                frames.add(content[at : at + _FRAME_BYTES] if size >= _FRAME_BYTES else b"")
            at += size
        if at + 1 != end:
            has_headers = True
    if end != len(content):
        raise ProtocolError("the records do not fill their batch")
    return frames, has_headers


def _read_in_columns(content: memoryview, count: int, of_keys: bool) -> tuple[set[bytes], bool]:
    column = column_of(content)
    frames: set[bytes] = set()
    has_headers = False
    at = 0
    while count:
        piece = read_piece(column, at, count)
        starts, sizes = (piece.keys, piece.key_sizes) if of_keys else (piece.values, piece.value_sizes)
        is_present = sizes >= 0
        if (sizes[is_present] < _FRAME_BYTES).any():
            raise UnusualError
        rows = column[starts[is_present][:, np.newaxis] + np.arange(_FRAME_BYTES)]
        distinct = rows[:1] if (rows == rows[:1]).all() else np.unique(rows, axis=0)
        frames.update(row.tobytes() for row in distinct)
        has_headers = has_headers or bool(piece.headers.any())
        count -= len(piece.begins)
        at = piece.end
    if at != len(column):
        raise UnusualError
    return frames, has_headers
