"""Reads and updates the header of a record batch (message format v2).

A broker treats a batch as opaque bytes. It reads the header (`read_header`), verifies the checksum (`check_crc`), and
assigns the base offset and leader epoch on append. The checksum does not cover those two fields, so assigning them
needs no new CRC. `records.py` handles the records inside.

    offset  size  field
    0       8     base offset
    8       4     batch length: bytes from here on, less these four
    12      4     partition leader epoch
    16      1     magic (2)
    17      4     CRC-32C of everything from byte 21 on
    21      2     attributes: 0-2 codec, 3 log append time, 4 transactional, 5 control, 6 delete horizon
    23      4     last offset delta
    27      8     base timestamp
    35      8     max timestamp
    43      8     producer id
    51      2     producer epoch
    53      4     base sequence
    57      4     record count
    61            records, compressed as a whole

The format is specified in Kafka's documentation ("Message Format") and in KIP-98.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final

from crc32c import crc32c
from librt.strings import (
    BytesWriter,
    read_i8,
    read_i16_be,
    read_i32_be,
    read_i64_be,
    read_u32_be,
    write_i32_be,
    write_i64_be,
)
from mypy_extensions import mypyc_attr

from sprawl_protocol.buffers import cut, window, writable
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import STEPS_AT_ONCE, Buffer, let_other_threads_run

HEADER_SIZE: Final = 61
LOG_OVERHEAD: Final = 12
"""Size of the base offset and batch length fields, which the batch length excludes."""
MAGIC: Final = 2
NO_PRODUCER_ID: Final = -1
NO_SEQUENCE: Final = -1
NO_TIMESTAMP: Final = -1
_MAX_EMPTY_SPAN: Final = 2**31 - 1

CODEC_MASK: Final = 0x07
LOG_APPEND_TIME: Final = 0x08
TRANSACTIONAL: Final = 0x10
CONTROL: Final = 0x20
DELETE_HORIZON: Final = 0x40

_HEADER: Final = struct.Struct(">qiibIhiqqqhii")
_PLACE: Final = struct.Struct(">qiibIhi")
"""The start of the batch header, through the last offset delta."""
_FILLER_FIELDS: Final = struct.Struct(">8xi45xi")
"""A batch's length and record count."""
_STAMP_OFFSET: Final = struct.Struct(">q")
_STAMP_EPOCH: Final = struct.Struct(">i")
_CRC: Final = struct.Struct(">I")
MAGIC_AT: Final = 16
_CRC_AT: Final = 17
CRC_FROM: Final = 21
"""Position of the first byte that the checksum covers."""
_ATTRIBUTES: Final = struct.Struct(">h")
_MAX_TIMESTAMP_AT: Final = 35
_LENGTH: Final = struct.Struct(">i")
_LENGTH_AT: Final = 8
_COUNT_AT: Final = 57
_TIMESTAMP: Final = struct.Struct(">q")


@mypyc_attr(acyclic=True)
class BatchHeader:
    """A batch's first 61 bytes. Made by `read_header` only, which checks them."""

    __slots__ = (
        "attributes",
        "base_offset",
        "base_sequence",
        "base_timestamp",
        "batch_length",
        "crc",
        "last_offset_delta",
        "magic",
        "max_timestamp",
        "partition_leader_epoch",
        "producer_epoch",
        "producer_id",
        "record_count",
        "size",
    )

    def __init__(self, batch: bytes) -> None:
        self.base_offset: int = read_i64_be(batch, 0)
        self.batch_length: int = read_i32_be(batch, 8)
        self.partition_leader_epoch: int = read_i32_be(batch, 12)
        self.magic: int = read_i8(batch, 16)
        self.crc: int = read_u32_be(batch, 17)
        self.attributes: int = read_i16_be(batch, 21)
        self.last_offset_delta: int = read_i32_be(batch, 23)
        self.base_timestamp: int = read_i64_be(batch, 27)
        self.max_timestamp: int = read_i64_be(batch, 35)
        self.producer_id: int = read_i64_be(batch, 43)
        self.producer_epoch: int = read_i16_be(batch, 51)
        self.base_sequence: int = read_i32_be(batch, 53)
        self.record_count: int = read_i32_be(batch, 57)
        self.size = LOG_OVERHEAD + self.batch_length
        """Bytes of the whole batch."""

    @property
    def last_offset(self) -> int:
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        return self.base_offset + self.last_offset_delta + 1

    @property
    def last_sequence(self) -> int:
        """The last record's sequence number, or -1 if the batch has none. Sequences wrap to 0 after 2^31 - 1."""
        if self.base_sequence < 0:
            return NO_SEQUENCE
        return (self.base_sequence + self.last_offset_delta) & 0x7FFFFFFF

    @property
    def codec_number(self) -> int:
        return self.attributes & CODEC_MASK

    @property
    def compression(self) -> Codec:
        """The batch's compression codec. Raises `ProtocolError` if the codec ID is unknown."""
        try:
            return Codec(self.attributes & CODEC_MASK)
        except ValueError:
            raise ProtocolError(f"unknown compression codec {self.attributes & CODEC_MASK}") from None

    @property
    def log_append_time(self) -> bool:
        return bool(self.attributes & LOG_APPEND_TIME)

    @property
    def is_transactional(self) -> bool:
        return bool(self.attributes & TRANSACTIONAL)

    @property
    def is_control(self) -> bool:
        return bool(self.attributes & CONTROL)

    @property
    def has_delete_horizon(self) -> bool:
        """True if the base timestamp is the time after which compaction may remove the tombstones (KIP-534)."""
        return bool(self.attributes & DELETE_HORIZON)


def read_header(buf: Buffer, pos: int = 0) -> BatchHeader:
    """Reads the header of the batch at `pos`, which must be entirely in `buf`. Raises `ProtocolError`."""
    left = len(buf) - pos
    if left < HEADER_SIZE:
        raise ProtocolError(f"a batch header needs {HEADER_SIZE} bytes, but only {left} remain")
    header = BatchHeader(window(buf, pos, HEADER_SIZE))
    if header.magic != MAGIC:
        raise ProtocolError(f"record batch magic {header.magic} is not supported; only version {MAGIC} is")
    if not HEADER_SIZE <= header.size <= left:
        raise ProtocolError(f"invalid batch size: {header.size} bytes declared, {left} available")
    if header.last_offset_delta < 0:
        raise ProtocolError(f"invalid last offset delta {header.last_offset_delta}")
    return header


def headers(buf: Buffer) -> list[tuple[int, BatchHeader]]:
    """Position and header of each batch in `buf`, which holds whole batches only. Raises `ProtocolError`."""
    batch_headers = []
    pos = 0
    while pos < len(buf):
        header = read_header(buf, pos)
        batch_headers.append((pos, header))
        pos += header.size
        if not len(batch_headers) % STEPS_AT_ONCE:
            let_other_threads_run()
    return batch_headers


def in_a_row(buf: memoryview, pos: int, end: int, due: int, epoch: int, until: int) -> tuple[int, int]:
    """Scans consecutive complete batches from `pos`, and returns the position and the next offset after them.

    The batches must begin at offset `due`, belong to one leader epoch, stay below `until`, and have the right
    checksums. This is the fast path (0.7 us per batch) for logs of small batches, which dominate a reader's time.
    """
    while end - pos >= HEADER_SIZE:
        base, length, written_in, magic, crc, _, delta = _PLACE.unpack_from(buf, pos)
        behind, following = pos + LOG_OVERHEAD + length, base + delta + 1
        if base != due or written_in != epoch or magic != MAGIC or not due < following <= until:
            break
        if not pos + HEADER_SIZE <= behind <= end or crc32c(buf[pos + CRC_FROM : behind]) != crc:
            break
        pos, due = behind, following
    return pos, due


def end_of_whole(buf: memoryview, pos: int) -> int:
    """Returns the end of the last whole batch in `buf`, reading from `pos` on."""
    while len(buf) - pos >= HEADER_SIZE:
        _, length, _, magic, _, _, delta = _PLACE.unpack_from(buf, pos)
        if magic != MAGIC or delta < 0 or not HEADER_SIZE <= LOG_OVERHEAD + length <= len(buf) - pos:
            break
        pos += LOG_OVERHEAD + length
    return pos


def between_fillers(buf: Buffer) -> list[Buffer]:
    """Returns the runs of batches that remain without the *fillers*, which have no records.

    `buf` has whole batches only.
    """
    runs: list[Buffer] = []
    begin = pos = 0
    while pos < len(buf):
        length, count = _FILLER_FIELDS.unpack_from(buf, pos)
        end: int = pos + LOG_OVERHEAD + length
        if count == 0 and end - pos == HEADER_SIZE:
            if begin < pos:
                runs.append(cut(buf, begin, pos))
            begin = end
        pos = end
    if begin < pos:
        runs.append(cut(buf, begin, pos))
    return runs


def select(buf: memoryview, offset: int, until: int, room: int, minimum_one: bool) -> tuple[int, int, int]:
    """Selects complete batches that fit in `room` bytes and begin below `until`, starting with the one at `offset`.

    With `minimum_one`, the first batch is selected whatever its size. Returns the start, the end, and the next
    offset, which is `offset` if nothing fits.
    """
    begin = end = pos = 0
    following = offset
    while pos < len(buf):
        base, length, _, _, _, _, delta = _PLACE.unpack_from(buf, pos)
        pos += LOG_OVERHEAD + length
        if base + delta < offset:
            begin = end = pos
        elif base >= until or (pos - begin > room and not (minimum_one and end == begin)):
            break
        else:
            end, following = pos, base + delta + 1
    return begin, end, following


def check_crc(buf: Buffer, pos: int, header: BatchHeader) -> bool:
    crc: int = crc32c(cut(buf, pos + CRC_FROM, pos + header.size))
    return crc == header.crc


def stamp(buf: memoryview | bytearray, pos: int, base_offset: int, leader_epoch: int) -> None:
    """Writes the base offset and leader epoch into the batch. The checksum does not cover them."""
    _STAMP_OFFSET.pack_into(buf, pos, base_offset)
    _STAMP_EPOCH.pack_into(buf, pos + LOG_OVERHEAD, leader_epoch)


def stamped(batch: Buffer, base_offset: int, leader_epoch: int) -> Buffer:
    """Returns the batch with its base offset and leader epoch set. A read-only batch is copied first."""
    if not isinstance(batch, bytes):
        view = writable(batch)
        stamp(view, 0, base_offset, leader_epoch)
        return view
    place = BytesWriter()
    write_i64_be(place, base_offset)
    write_i32_be(place, len(batch) - LOG_OVERHEAD)
    write_i32_be(place, leader_epoch)
    return place.getvalue() + batch[MAGIC_AT:]


def stamp_log_append_time(buf: memoryview | bytearray, pos: int, header: BatchHeader, timestamp_ms: int) -> None:
    """Sets the batch's log append time, and updates its checksum."""
    header.attributes |= LOG_APPEND_TIME
    _ATTRIBUTES.pack_into(buf, pos + CRC_FROM, header.attributes)
    stamp_max_timestamp(buf, pos, header, timestamp_ms)


def stamp_max_timestamp(buf: memoryview | bytearray, pos: int, header: BatchHeader, timestamp_ms: int) -> None:
    """Sets the batch's max timestamp, and updates its checksum."""
    header.max_timestamp = timestamp_ms
    _TIMESTAMP.pack_into(buf, pos + _MAX_TIMESTAMP_AT, timestamp_ms)
    header.crc = crc32c(memoryview(buf)[pos + CRC_FROM : pos + header.size])
    _CRC.pack_into(buf, pos + _CRC_AT, header.crc)


def as_produced(header: BatchHeader, content: Buffer, producer_id: int, epoch: int, sequence: int) -> bytearray:
    """Returns a stored batch as this idempotent producer sends it."""
    return pack_batch(
        content,
        base_offset=0,
        leader_epoch=-1,
        attributes=header.attributes & ~LOG_APPEND_TIME,  # brokers reject this flag from producers
        last_offset_delta=header.last_offset_delta,
        base_timestamp=header.base_timestamp,
        max_timestamp=header.max_timestamp,
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        record_count=header.record_count,
    )


def empty_batch(base_offset: int, next_offset: int, leader_epoch: int) -> bytearray:
    """Returns a batch that spans an offset range but has no records, as compaction leaves it."""
    return pack_batch(
        b"",
        base_offset=base_offset,
        leader_epoch=leader_epoch,
        attributes=0,
        last_offset_delta=next_offset - base_offset - 1,
        base_timestamp=NO_TIMESTAMP,
        max_timestamp=NO_TIMESTAMP,
        producer_id=NO_PRODUCER_ID,
        producer_epoch=-1,
        base_sequence=NO_SEQUENCE,
        record_count=0,
    )


def empty_batches(base_offset: int, next_offset: int, leader_epoch: int) -> list[bytearray]:
    """Returns the empty batches that span any offset range. One batch's offset delta has only 32 bits."""
    found: list[bytearray] = []
    while base_offset < next_offset:
        end = min(next_offset, base_offset + _MAX_EMPTY_SPAN)
        found.append(empty_batch(base_offset, end, leader_epoch))
        base_offset = end
    return found


def with_records(batch: Buffer, header: BatchHeader, records: Iterable[Buffer], count: int) -> bytearray:
    """Returns an uncompressed copy of the first batch in `batch`, with only some of its records.

    This takes 2 us, because only the header fields that change are encoded again.
    """
    rebuilt = bytearray(batch[:HEADER_SIZE])
    for record in records:
        rebuilt += record
    _LENGTH.pack_into(rebuilt, _LENGTH_AT, len(rebuilt) - LOG_OVERHEAD)
    _ATTRIBUTES.pack_into(rebuilt, CRC_FROM, header.attributes & ~CODEC_MASK)
    _LENGTH.pack_into(rebuilt, _COUNT_AT, count)
    _CRC.pack_into(rebuilt, _CRC_AT, crc32c(memoryview(rebuilt)[CRC_FROM:]))
    return rebuilt


def pack_batch(
    content: Buffer,
    *,
    base_offset: int,
    leader_epoch: int,
    attributes: int,
    last_offset_delta: int,
    base_timestamp: int,
    max_timestamp: int,
    producer_id: int,
    producer_epoch: int,
    base_sequence: int,
    record_count: int,
) -> bytearray:
    """Builds a batch from `content`, which is already compressed with the codec in `attributes`."""
    batch = bytearray(HEADER_SIZE)
    batch += content
    _HEADER.pack_into(
        batch,
        0,
        base_offset,
        len(batch) - LOG_OVERHEAD,
        leader_epoch,
        MAGIC,
        0,
        attributes,
        last_offset_delta,
        base_timestamp,
        max_timestamp,
        producer_id,
        producer_epoch,
        base_sequence,
        record_count,
    )
    _CRC.pack_into(batch, _CRC_AT, crc32c(memoryview(batch)[CRC_FROM:]))
    return batch


def without_producer(header: BatchHeader, last_offset_delta: int, content: memoryview) -> bytearray:
    """Returns a batch with the same records, but without producer, transaction and leader epoch."""
    return pack_batch(
        content,
        base_offset=header.base_offset,
        leader_epoch=-1,
        attributes=header.attributes & ~(TRANSACTIONAL | CONTROL),
        last_offset_delta=last_offset_delta,
        base_timestamp=header.base_timestamp,
        max_timestamp=header.max_timestamp,
        producer_id=NO_PRODUCER_ID,
        producer_epoch=-1,
        base_sequence=NO_SEQUENCE,
        record_count=header.record_count,
    )
