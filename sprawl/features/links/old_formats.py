"""Converts message formats 0 and 1, which Kafka wrote before 0.11, to format 2 batches.

Offsets, keys, values, timestamps and the codec are preserved. A message consists of an offset, size, CRC-32, magic
byte, attributes, a timestamp (format 1 only), key and value. The value of a compressed message contains nested
messages.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import lz4.frame

from sprawl_protocol.batches import LOG_OVERHEAD, MAGIC, NO_TIMESTAMP, read_header, stamp_log_append_time
from sprawl_protocol.compression import Codec, decompress
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch

_MESSAGE_HEADER: Final = struct.Struct(">qiIBB")
_FORMAT_AT: Final = 16
_CODEC_BITS: Final = 0x07
_LOG_APPEND_TIME: Final = 0x08
_BATCH_BYTES: Final = 64 * 1024
_LZ4_CHECKSUM_AT: Final = 6


@dataclass(frozen=True, slots=True)
class _OldMessage:
    record: Record
    format: int
    codec: Codec
    log_append_time: bool


def has_old_format(records: Buffer | None) -> bool:
    """Returns True if the records begin with a message of format 0 or 1."""
    return records is not None and len(records) > _FORMAT_AT and records[_FORMAT_AT] < MAGIC


def converted(records: Buffer, first_offset: int, leader_epoch: int) -> bytes:
    """Converts the whole messages at the beginning of `records`, from `first_offset` on. Raises `ProtocolError`."""
    batches = bytearray()
    run: list[_OldMessage] = []
    size = 0
    for outer in _messages(memoryview(records)):
        for message in _unpacked(outer):
            if message.record.offset < first_offset:
                continue
            if run and (size >= _BATCH_BYTES or not _continues(run[-1], message)):
                batches += _batch(run, leader_epoch)
                run = []
                size = 0
            run.append(message)
            size += LOG_OVERHEAD + len(message.record.key or b"") + len(message.record.value or b"")
    return bytes(batches + _batch(run, leader_epoch) if run else batches)


def _continues(last: _OldMessage, message: _OldMessage) -> bool:
    """Returns True if two messages fit in one batch, which has only one log append time."""
    if last.log_append_time and last.record.timestamp != message.record.timestamp:
        return False
    same_kind = (last.codec, last.log_append_time) == (message.codec, message.log_append_time)
    return same_kind and message.record.offset == last.record.offset + 1


def _batch(run: list[_OldMessage], leader_epoch: int) -> bytearray:
    first = run[0]
    records = [message.record for message in run]
    batch = build_batch(records, base_offset=first.record.offset, compression=first.codec, leader_epoch=leader_epoch)
    if first.log_append_time:
        stamp_log_append_time(batch, 0, read_header(batch), first.record.timestamp)
    return batch


def _messages(content: memoryview) -> Iterator[_OldMessage]:
    """Yields messages up to the first incomplete one, or the first batch of format 2."""
    while len(content) >= _MESSAGE_HEADER.size and has_old_format(content):
        offset, size, crc, message_format, attributes = _MESSAGE_HEADER.unpack_from(content)
        end = LOG_OVERHEAD + size
        if end > len(content):
            return
        if (
            end < _MESSAGE_HEADER.size
            or zlib.crc32(content[_FORMAT_AT:end]) != crc
            or attributes & _CODEC_BITS > Codec.LZ4
        ):
            raise ProtocolError(f"the record of format {message_format} at offset {offset} is damaged")
        fields = content[_MESSAGE_HEADER.size : end]
        timestamp = NO_TIMESTAMP
        if message_format:
            timestamp = int.from_bytes(fields[:8], signed=True)
            fields = fields[8:]
        key, fields = _field(fields, offset)
        value, _ = _field(fields, offset)
        log_append_time = bool(message_format and attributes & _LOG_APPEND_TIME)
        record = Record(offset, timestamp, key, value)
        yield _OldMessage(record, message_format, Codec(attributes & _CODEC_BITS), log_append_time)
        content = content[end:]


def _field(fields: memoryview, offset: int) -> tuple[bytes | None, memoryview]:
    """Returns a key or a value, and the remaining bytes."""
    size = int.from_bytes(fields[:4], signed=True)
    if len(fields) < 4 + max(size, 0):
        raise ProtocolError(f"the record at offset {offset} ends within a field")
    return (None, fields[4:]) if size < 0 else (bytes(fields[4 : 4 + size]), fields[4 + size :])


def _unpacked(outer: _OldMessage) -> list[_OldMessage]:
    """Unpacks a message.

    A compressed message has the offset of its last record. In format 1, offsets within it are relative.
    """
    if not outer.codec:
        return [outer]
    packed = bytes(outer.record.value or b"")
    if outer.codec is Codec.LZ4 and not outer.format:
        packed = _with_repaired_checksum(packed)
    records = [inner.record for inner in _messages(memoryview(decompress(outer.codec, packed)))]
    if not records:
        raise ProtocolError(f"the compressed record at offset {outer.record.offset} is empty")
    shift = outer.record.offset - records[-1].offset if outer.format else 0
    for record in records:
        record.offset += shift
        if outer.log_append_time:
            record.timestamp = outer.record.timestamp
    return [_OldMessage(record, outer.format, outer.codec, outer.log_append_time) for record in records]


def _with_repaired_checksum(frame: bytes) -> bytes:
    """Repairs the LZ4 header checksum, which is wrong in format 0 (KIP-57), by trying all 256 values."""
    for checksum in range(256):
        header = frame[:_LZ4_CHECKSUM_AT] + bytes([checksum])
        try:
            lz4.frame.get_frame_info(header)
        except RuntimeError:
            continue
        return header + frame[len(header) :]
    return frame
