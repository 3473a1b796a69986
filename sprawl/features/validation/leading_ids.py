"""Extracts the schema IDs that prefix a batch's keys or values, without creating an object per record.

Most batches have a single ID that the validator has already accepted. A regular expression reads those twice as fast as
a loop, and the loop handles batches with several IDs or large records. `inspection.py` handles all irregular batches.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from sprawl_protocol.contents import read_varint
from sprawl_protocol.errors import ProtocolError

_FRAME_BYTES: Final = 5
"""The magic byte 0, followed by a four-byte schema ID."""
_ID_HEADER: Final = b"_schema_id"
_SMALL_RECORD: Final = 500
"""The record size above which the loop is faster, because it searches for `_ID_HEADER` only in records with headers."""
_RECORDS_PER_MATCH: Final = 4096
"""A regex match holds the GIL, for under a millisecond with this many records."""


def leading_ids(view: memoryview, count: int, *, of_keys: bool) -> set[int] | None:
    """Returns the schema IDs that prefix the keys or values of the `count` records in `view`.

    Returns None if a record has no ID prefix, may have its ID in a header, or extends past the batch. Null keys and
    values need no ID.
    """
    content = bytes(view)
    same_id = _SAME_KEY_ID if of_keys else _SAME_VALUE_ID
    if len(content) < count * _SMALL_RECORD and _ID_HEADER not in content and (ids := _match(content, count, same_id)):
        return ids
    try:
        frames, has_headers = _read_in_a_loop(content, count, of_keys)
    except IndexError, ProtocolError:
        return None
    if any(len(frame) < _FRAME_BYTES or frame[0] for frame in frames) or (has_headers and _ID_HEADER in content):
        return None
    return {int.from_bytes(frame) for frame in frames}


def _match(content: bytes, count: int, same_id: re.Pattern[bytes]) -> set[int] | None:
    """Extracts the IDs with a regular expression, or returns None if the loop must read the records."""
    ids = set()
    at = 0
    for _ in range(0, count, _RECORDS_PER_MATCH):
        match = same_id.match(content, at)
        if match is None:
            return None
        ids.add(int.from_bytes(match["frame"]))
        at = match.end()
    return ids if at == len(content) else None


def _either(alternatives: Iterable[str]) -> str:
    return f"(?:{'|'.join(alternatives)})"


def _short_lengths() -> list[str]:
    """Returns patterns for a length below 64 and as many bytes. Expressions cannot count, so each length has one."""
    return [rf"\x{2 * length:02x}.{{{length}}}" for length in range(64)]


def _long_lengths(below: int) -> list[str]:
    """Returns patterns for two-byte varint lengths: the first byte has the length modulo 64, the second the rest."""
    return [
        rf"\x{0x80 + 2 * rest:02x}"
        + _either(rf"\x{length // 64:02x}.{{{length}}}" for length in range(64 + rest, below, 64))
        for rest in range(64)
    ]


def _with_same_id(fields_before: str) -> re.Pattern[bytes]:
    """Returns a pattern for records in which the field after `fields_before` is null, or begins as in the first."""
    varint = r"[\x80-\xff]*+."
    to_field = f"{varint}.{varint}{varint}{fields_before}"  # length, attributes, timestamp, offset
    five_or_more = r"(?:[\x80-\xff][\x01-\x7f]|[\x0a-\x7f])"
    first = rf"(?={to_field}{five_or_more}(?P<frame>\x00....))"
    record = rf"(?={to_field}(?:{five_or_more}(?P=frame)|\x01))" + _either(_long_lengths(2048) + _short_lengths())
    return re.compile(f"{first}(?>{record}){{1,{_RECORDS_PER_MATCH}}}+".encode(), re.DOTALL)


_SAME_KEY_ID: Final = _with_same_id("")
_SAME_VALUE_ID: Final = _with_same_id(_either([r"\x01", *_short_lengths(), *_long_lengths(256)]))
"""Skips a key, which is null or has a length. Alternatives are tried in order, so the usual ones come first."""


def _read_in_a_loop(content: bytes, count: int, of_keys: bool) -> tuple[set[bytes], bool]:
    """Returns the first bytes of the keys or values, and whether a record has headers. Reads the usual varints in
    place, because a call would take as long as the rest of a record."""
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
        raise ProtocolError("malformed record batch: the total length of the records does not match the batch length")
    return frames, has_headers
