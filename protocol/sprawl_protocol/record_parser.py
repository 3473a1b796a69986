"""Parses the decompressed content of a batch into records. `records.py` describes the format."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sprawl_protocol.batches import BatchHeader
from sprawl_protocol.contents import read_varint
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import INT64_MAX, INT64_MIN, Buffer, let_other_threads_run
from sprawl_protocol.record import NAME_ERRORS, Record

_ITEMS_PER_TURN: Final = 1000
"""Records or headers after which other threads may run."""


def records_in(content: memoryview, header: BatchHeader, count: int, first_delta: int = 0) -> Iterator[Record]:
    """Yields `count` records of a batch, which fill the decompressed `content`. Raises `ProtocolError`.

    Records with an offset delta below `first_delta` are skipped without being parsed.
    """
    base_offset, base_timestamp = header.base_offset, header.base_timestamp
    append_time = header.max_timestamp if header.log_append_time else None
    at = 0
    try:
        for number in range(1, count + 1):
            if number % _ITEMS_PER_TURN == 0:
                let_other_threads_run()
            size, at = read_varint(content, at)
            end = at + size
            if size < 0 or end > len(content):
                raise ProtocolError(f"a record declares {size} bytes, but only {len(content) - at} remain")
            timestamp, at = read_varint(content, at + 1)
            timestamp += base_timestamp
            offset, at = read_varint(content, at)
            if 0 <= offset < first_delta and at < end:
                at = end
                continue
            key, at = _field(content, at, end)
            value, at = _field(content, at, end)
            if content[at]:
                extra, at = read_record_headers(content, at, end)
            else:
                extra = []
                at += 1
            if at != end:
                raise ProtocolError(f"a record declares {size} bytes, but its fields take {size + at - end}")
            if append_time is not None:
                timestamp = append_time
            elif not INT64_MIN <= timestamp <= INT64_MAX:
                timestamp = wrapped_long(timestamp)
            yield Record(base_offset + offset, timestamp, key, value, extra)
    except IndexError:
        raise ProtocolError("the batch ends in the middle of a record") from None
    if at != len(content):
        raise ProtocolError(f"{len(content) - at} trailing bytes after the last record of a batch")


def _field(content: memoryview, at: int, end: int) -> tuple[memoryview | None, int]:
    size, at = read_varint(content, at)
    if size < 0:
        if size != -1:
            raise ProtocolError(f"invalid field length {size}")
        return None, at
    after = at + size
    if after > end:
        raise ProtocolError(f"a field declares {size} bytes, but only {end - at} remain")
    return content[at:after], after


def read_record_headers(content: memoryview, at: int, end: int) -> tuple[list[tuple[str, Buffer | None]], int]:
    count, at = read_varint(content, at)
    if not 0 <= count <= end - at:
        raise ProtocolError(f"a record declares {count} headers, but only {end - at} bytes remain")
    record_headers: list[tuple[str, Buffer | None]] = []
    for number in range(1, count + 1):
        if number % _ITEMS_PER_TURN == 0:
            let_other_threads_run()
        name, at = _field(content, at, end)
        if name is None:
            raise ProtocolError("a record header has no name")
        value, at = _field(content, at, end)
        record_headers.append((str(name, "utf-8", NAME_ERRORS), value))
    return record_headers, at


def wrapped_long(value: int) -> int:
    return (value + (1 << 63)) % (1 << 64) - (1 << 63)
