"""Reads the records of a batch one by one (`records_of`), and builds batches (`build_batch`).

`batches.py` handles the batch header, and `record_parser.py` the records. This module re-exports their names.

A record consists of its length, an unused attributes byte, the timestamp delta, the offset delta, the key, the value,
the header count, and the headers. All numbers are zigzag varints, and a length of -1 means null. Timestamps are 64 bits
wide and wrap around, as in Java.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from crc32c import crc32c

from sprawl_protocol.batches import (
    CONTROL,
    DELETE_HORIZON,
    HEADER_SIZE,
    LOG_APPEND_TIME,
    LOG_OVERHEAD,
    MAGIC,
    NO_PRODUCER_ID,
    NO_SEQUENCE,
    NO_TIMESTAMP,
    TRANSACTIONAL,
    BatchHeader,
    check_crc,
    headers,
    pack_batch,
    read_header,
    stamp,
    stamp_log_append_time,
    stamp_max_timestamp,
)
from sprawl_protocol.compression import MAX_DECOMPRESSED, Codec, compress, decompress
from sprawl_protocol.contents import read_contents, read_varint
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import INT64_MAX, MIN_RECORD_BYTES, Buffer
from sprawl_protocol.record import NAME_ERRORS, Record
from sprawl_protocol.record_parser import read_record_headers, records_in, wrapped_long

__all__ = [
    "HEADER_SIZE",
    "LOG_OVERHEAD",
    "MAGIC",
    "MIN_RECORD_BYTES",
    "NO_PRODUCER_ID",
    "NO_SEQUENCE",
    "NO_TIMESTAMP",
    "BatchHeader",
    "Record",
    "build_batch",
    "check_crc",
    "content_of",
    "crc32c",
    "headers",
    "newest_timestamp",
    "read_header",
    "read_record_headers",
    "read_varint",
    "records_in",
    "records_of",
    "stamp",
    "stamp_log_append_time",
    "stamp_max_timestamp",
    "varint",
]


def records_of(buf: Buffer, pos: int = 0, limit: int = MAX_DECOMPRESSED) -> Iterator[Record]:
    """Iterates over the records of the batch at `pos`, as views of the batch or of its decompressed content.

    `limit` bounds the decompressed size. Raises `ProtocolError`, possibly as late as the last record.
    """
    header = read_header(buf, pos)
    yield from records_in(content_of(buf, pos, header, limit), header, header.record_count)


def content_of(buf: Buffer, pos: int, header: BatchHeader, limit: int = MAX_DECOMPRESSED) -> memoryview:
    """Returns a batch's decompressed records, and checks that its record count is plausible. Raises `ProtocolError`."""
    body = memoryview(buf)[pos + HEADER_SIZE : pos + header.size]
    content = memoryview(decompress(header.compression, body, limit)) if header.codec_number else body
    if not 0 <= header.record_count * MIN_RECORD_BYTES <= len(content):
        raise ProtocolError(
            f"invalid record count {header.record_count} for a batch with {len(content)} bytes of records"
        )
    return content


def newest_timestamp(buf: Buffer, pos: int, header: BatchHeader) -> int:
    """Returns the largest timestamp of the batch's records, or -1 if none has one.

    If the header's max timestamp precedes the first record's, the records are scanned: Sarama before 1.45.1 writes -1
    there, and logs may contain such batches. Other headers are trusted, because brokers correct them on append.
    """
    newest = header.max_timestamp
    if newest >= header.base_timestamp or header.attributes & (LOG_APPEND_TIME | DELETE_HORIZON):
        return newest
    if not header.record_count:
        return newest
    try:
        contents = read_contents(content_of(buf, pos, header), header.record_count, gaps=True)
    except ProtocolError:
        return header.base_timestamp
    return min(max(header.base_timestamp + contents.newest, NO_TIMESTAMP), INT64_MAX)


def build_batch(
    records: Sequence[Record],
    *,
    base_offset: int = 0,
    compression: Codec = Codec.NONE,
    compression_level: int | None = None,
    leader_epoch: int = -1,
    producer_id: int = NO_PRODUCER_ID,
    producer_epoch: int = -1,
    base_sequence: int = NO_SEQUENCE,
    transactional: bool = False,
    control: bool = False,
) -> bytearray:
    """Builds a batch with consecutive offsets from `base_offset`. The records' own offsets are ignored."""
    if not records:
        raise ValueError("a batch holds at least one record")
    base_timestamp = records[0].timestamp
    content = bytearray()
    for delta, record in enumerate(records):
        _put_record(content, record, record.timestamp - base_timestamp, delta)
    return pack_batch(
        compress(compression, content, compression_level) if compression else content,
        base_offset=base_offset,
        leader_epoch=leader_epoch,
        attributes=int(compression) | (TRANSACTIONAL if transactional else 0) | (CONTROL if control else 0),
        last_offset_delta=len(records) - 1,
        base_timestamp=base_timestamp,
        max_timestamp=max([record.timestamp for record in records]),
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=base_sequence,
        record_count=len(records),
    )


def _put_record(out: bytearray, record: Record, timestamp_delta: int, offset_delta: int) -> None:
    key, value = record.key, record.value
    head = (
        b"\0"
        + varint(timestamp_delta)
        + varint(offset_delta)
        + (_NULL if key is None else varint(len(key)) + key)
        + (_NULL if value is None else varint(len(value)))
    )
    tail = _record_headers_of(record) if record.headers else b"\0"
    out += varint(len(head) + (0 if value is None else len(value)) + len(tail))
    out += head
    if value is not None:
        out += value
    out += tail


def _record_headers_of(record: Record) -> bytes:
    out = bytearray(varint(len(record.headers)))
    for name, value in record.headers:
        encoded = name.encode("utf-8", NAME_ERRORS)
        out += varint(len(encoded))
        out += encoded
        out += _NULL if value is None else varint(len(value))
        out += value or b""
    return bytes(out)


def varint(value: int) -> bytes:
    """Encodes a zigzag varint. Values beyond 64 bits wrap around."""
    zigzag = (value << 1) ^ (value >> 63)
    if zigzag < 0x80:
        return _ONE_BYTE[zigzag]
    if zigzag < 0x4000:
        return bytes((zigzag & 0x7F | 0x80, zigzag >> 7))
    value = wrapped_long(value)
    zigzag = (value << 1) ^ (value >> 63)
    out = bytearray()
    while zigzag >= 0x80:
        out.append(zigzag & 0x7F | 0x80)
        zigzag >>= 7
    out.append(zigzag)
    return bytes(out)


_ONE_BYTE: Final = [bytes((byte,)) for byte in range(0x80)]
_NULL: Final = b"\x01"
