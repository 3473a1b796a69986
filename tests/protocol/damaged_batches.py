"""Batches of each codec that are damaged or unusual in each known way, under a right checksum."""

from __future__ import annotations

import gzip
import random
import struct
from collections.abc import Iterator
from dataclasses import dataclass

import cramjam
import lz4.frame
import zstandard

from sprawl_protocol.compression import XERIAL_HEADER, XERIAL_MAGIC, Codec, compress
from sprawl_protocol.records import Record, build_batch, varint
from tests.protocol.crafting import NOW, around, changed, content

_SKIPPABLE_FRAME = struct.pack("<II", 0x184D2A50, 3) + b"abc"


@dataclass(frozen=True)
class TrialBatch:
    name: str
    data: bytes
    count: int
    is_valid: bool | None
    """The verdict that Sprawl must give; None if it depends on the bytes that chance has hit."""
    as_kafka: bool = True
    """False if Kafka accepts the batch although some client cannot read it; see docs/differences.md."""


def trial_batches(seed: int, count: int) -> Iterator[TrialBatch]:
    """`count`: records in each batch. From 400 on, they fill more than one block of lz4 and snappy."""
    rng = random.Random(seed)
    records = [
        Record(0, NOW + index, b"key", rng.randbytes(50).hex().encode() * 2, [("name", b"value")] * (index % 2))
        for index in range(count)
    ]
    plain = content(build_batch(records))

    def trial(codec: Codec, name: str, body: bytes, is_valid: bool | None, as_kafka: bool = True) -> TrialBatch:
        data = changed(around(body, count), attributes=codec)
        return TrialBatch(f"{codec.name}, {count} records: {name}", bytes(data), count, is_valid, as_kafka)

    for codec in Codec:
        whole = bytes(compress(codec, plain))
        yield trial(codec, "whole", whole, True)
        for name, damaged, as_kafka in _damaged_records(rng, records):
            yield trial(codec, name, bytes(compress(codec, damaged)), False, as_kafka)
        for cut in (1, 4, 8, len(whole) // 2, len(whole) - 3, len(whole)):
            yield trial(codec, f"{cut} bytes cut off", whole[:-cut], False)
        for other in Codec:
            if other != codec:
                yield trial(codec, f"data of {other.name}", bytes(compress(other, plain)), False)
        for position in (*range(20), *range(-8, 0), *rng.sample(range(len(whole)), 10)):
            flipped = bytearray(whole)
            flipped[position] ^= 1 << rng.randrange(8)
            yield trial(codec, f"a bit of byte {position} flipped", bytes(flipped), None)
        for fields in ({"record_count": count + 1}, {"last_offset_delta": count}, {"last_offset_delta": -1}):
            data = changed(around(plain, count, codec), **fields)
            yield TrialBatch(f"{codec.name}: {fields}", bytes(data), count, False)
    for codec, name, body, is_valid in _framings(plain):
        yield trial(codec, name, body, is_valid)
    frame = zstandard.compress(plain)
    yield trial(Codec.ZSTD, "a second frame cut short", frame + frame[:8], False, as_kafka=False)
    frame = lz4.frame.compress(plain, block_linked=False, content_checksum=True)
    yield trial(Codec.LZ4, "a wrong content checksum", frame[:-4] + bytes(4), False, as_kafka=False)


def _damaged_records(rng: random.Random, records: list[Record]) -> Iterator[tuple[str, bytes, bool]]:
    plain, before = content(build_batch(records)), content(build_batch(records[:-1])) if records[1:] else b""
    offset, null = varint(len(records) - 1), varint(-1)

    def last(*fields: bytes, size_error: int = 0, time: bytes = b"\0") -> bytes:
        body = b"\0" + time + b"".join(fields)
        return before + varint(len(body) + size_error) + body

    def padded(number: bytes, size: int) -> bytes:
        return bytes(byte | 0x80 for byte in number.ljust(size - 1, b"\0")) + b"\0"

    yield "a record too few", before, True
    yield "a record too many", content(build_batch([*records, records[0]])), True
    yield "records cut short", plain[: rng.randrange(1, len(plain))], True
    yield "a byte behind the records", plain + b"\0", True
    yield "a value longer than its record", last(offset, null, varint(9), b"v\0"), True
    yield "a negative number of headers", last(offset, null, null, null), True
    yield "too many headers", last(offset, null, null, varint(2**30)), True
    yield "a header without a name", last(offset, null, null, varint(1), null, null), True
    yield "an offset of six bytes", last(padded(offset, 6), null, null, b"\0"), True
    yield "a key size of six bytes", last(offset, padded(null, 6), null, b"\0"), True
    yield "a header count of six bytes", last(offset, null, null, padded(b"\0", 6)), True
    yield "a time of eleven bytes", last(offset, null, null, b"\0", time=padded(b"\0", 11)), True
    yield "a time in the far future", last(offset, null, null, b"\0", time=varint(2**50)), True
    yield "a record size too large", last(offset, null, null, b"\0", size_error=1), False
    yield "a record size too small", last(offset, null, null, b"\0", size_error=-1), False
    yield "a wrong offset", last(varint(len(records)), null, null, b"\0"), False
    yield "a key size of -2", last(offset, varint(-2), null, b"\0"), False


def _framings(plain: bytes) -> Iterator[tuple[Codec, str, bytes, bool]]:
    halves = plain[: len(plain) // 2], plain[len(plain) // 2 :]

    def in_halves(codec: Codec) -> bytes:
        return b"".join(compress(codec, half) for half in halves)

    member = gzip.compress(plain, mtime=0)
    yield Codec.GZIP, "padded with zeros", member + bytes(100), True
    yield Codec.GZIP, "padded with one byte", member + b"\0", True
    yield Codec.GZIP, "padded with text", member + b"something else, and long", True
    yield Codec.GZIP, "two members", in_halves(Codec.GZIP), True
    yield Codec.GZIP, "an empty member first", gzip.compress(b"", mtime=0) + member, True
    yield Codec.GZIP, "a second member cut short", member + member[:-9], False

    frame = bytes(compress(Codec.LZ4, plain))
    checked = lz4.frame.compress(plain, block_linked=False, content_checksum=True, block_checksum=True)
    linker = lz4.frame.LZ4FrameCompressor(block_linked=True)
    yield Codec.LZ4, "with size and checksums", checked, True
    yield Codec.LZ4, "without its content checksum", checked[:-4], False
    yield Codec.LZ4, "padded", frame + bytes(10), True
    yield Codec.LZ4, "linked blocks", linker.begin() + linker.compress(plain) + linker.flush(), False
    yield Codec.LZ4, "two frames", in_halves(Codec.LZ4), False
    yield Codec.LZ4, "a skippable frame first", _SKIPPABLE_FRAME + frame, False
    yield Codec.LZ4, "an empty stored block first", frame[:7] + b"\0\0\0\x80" + frame[7:], False
    yield Codec.LZ4, "a block without a frame", bytes(cramjam.lz4.compress_block(plain)), False

    blocks = bytes(compress(Codec.SNAPPY, plain))[len(XERIAL_HEADER) :]
    raw = bytes(cramjam.snappy.compress_raw(plain))
    yield Codec.SNAPPY, "raw", raw, True
    yield Codec.SNAPPY, "raw and padded", raw + bytes(4), False
    yield Codec.SNAPPY, "padded with three bytes", XERIAL_HEADER + blocks + bytes(3), True
    yield Codec.SNAPPY, "padded with four bytes", XERIAL_HEADER + blocks + bytes(4), False
    yield Codec.SNAPPY, "version 0", XERIAL_MAGIC + bytes(8) + blocks, True
    yield Codec.SNAPPY, "version -1", XERIAL_MAGIC + b"\xff" * 8 + blocks, True
    yield Codec.SNAPPY, "versions in little endian", XERIAL_MAGIC + struct.pack("<ii", 1, 1) + blocks, True
    yield Codec.SNAPPY, "two streams", in_halves(Codec.SNAPPY), True
    yield Codec.SNAPPY, "the framing of snappy's own tools", bytes(cramjam.snappy.compress(plain)), False

    frame = zstandard.ZstdCompressor(write_content_size=False, write_checksum=True).compress(plain)
    yield Codec.ZSTD, "with a checksum, without a size", frame, True
    yield Codec.ZSTD, "without its checksum", frame[:-4], False
    yield Codec.ZSTD, "padded", frame + bytes(10), False
    yield Codec.ZSTD, "two frames", in_halves(Codec.ZSTD), True
    yield Codec.ZSTD, "a skippable frame first", _SKIPPABLE_FRAME + frame, True
    yield Codec.ZSTD, "a skippable frame last", frame + _SKIPPABLE_FRAME, True
    yield Codec.ZSTD, "an empty frame first", zstandard.compress(b"") + frame, True
    yield Codec.ZSTD, "a window of 128 MiB", frame[:5] + bytes([17 << 3]) + frame[6:], True
    yield Codec.ZSTD, "a window of 256 MiB", frame[:5] + bytes([18 << 3]) + frame[6:], False
