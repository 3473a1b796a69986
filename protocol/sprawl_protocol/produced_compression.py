"""Decompresses a produced batch as the Java consumer does, and detects data that other consumers cannot read.

The Java consumer is stricter than the lz4 library: it rejects dependent blocks and a second frame. It is also more
lenient than other clients: it accepts trailing bytes after gzip, lz4 or snappy data, any version in snappy's header,
and concatenated gzip members or snappy streams. Other clients fail on these or read only a part, so the broker
recompresses such records.
"""

from __future__ import annotations

import re
import struct
from typing import Final

from sprawl_protocol.compression import XERIAL_HEADER, XERIAL_MAGIC, Codec, decompress
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import STEPS_AT_ONCE, Buffer, let_other_threads_run
from sprawl_protocol.work_limit import WorkLimit

_BLOCK_NS: Final = 2000
"""Time for a block of lz4 or snappy, besides its bytes."""
_LITTLE_INT: Final = struct.Struct("<I")
_BIG_INT: Final = struct.Struct(">i")

_BEHIND_EMPTY_GZIP_MEMBER: Final = re.compile(bytes(8) + b"\x1f\x8b\x08")

_LZ4_MAGIC: Final = 0x184D2204
_MIN_LZ4: Final = 11
_LZ4_INDEPENDENT: Final = 0x20
_LZ4_BLOCK_CHECKSUMS: Final = 0x10
_LZ4_CONTENT_SIZE: Final = 0x08
_LZ4_CONTENT_CHECKSUM: Final = 0x04
_LZ4_DICTIONARY: Final = 0x01
_LZ4_STORED: Final = 0x80000000


def decompress_produced(codec: Codec, data: memoryview, max_bytes: int, limit: WorkLimit) -> tuple[Buffer, bool]:
    """Returns the records, and whether all clients can read `data`. Raises as `decompress`, and `TooMuchWorkError`."""
    if codec == Codec.LZ4:
        end = _lz4_frame_end(data, limit)
        return decompress(codec, data[:end], max_bytes), end == len(data)
    if codec == Codec.SNAPPY and _is_snappy_header(data, 0):
        stream = _one_snappy_stream(data, limit)
        return decompress(codec, data if stream is None else stream, max_bytes), stream is None
    content = decompress(codec, data, max_bytes)
    return content, codec != Codec.GZIP or _is_one_gzip_member(data, len(content))


def _is_one_gzip_member(data: memoryview, content_size: int) -> bool:
    """Returns whether the data is a single gzip member, based on the content size in its trailer."""
    return int.from_bytes(data[-4:], "little") == content_size and not _BEHIND_EMPTY_GZIP_MEMBER.search(data)


def _lz4_frame_end(data: memoryview, limit: WorkLimit) -> int:
    """Returns the end of the first frame. The decompressor verifies its checksums."""
    if len(data) < _MIN_LZ4 or _LITTLE_INT.unpack_from(data, 0)[0] != _LZ4_MAGIC:
        raise ProtocolError("lz4 data does not begin with a frame: use the frame format")
    flags = data[4]
    if not flags & _LZ4_INDEPENDENT or flags & _LZ4_DICTIONARY:
        raise ProtocolError("Java cannot read lz4 with linked blocks or a dictionary: use independent blocks")
    at = 15 if flags & _LZ4_CONTENT_SIZE else 7
    blocks = 0
    while at + 4 <= len(data):
        word: int = _LITTLE_INT.unpack_from(data, at)[0]
        at += 4
        if word == 0:
            at += 4 if flags & _LZ4_CONTENT_CHECKSUM else 0
            if at > len(data):
                break
            return at
        if word in (1, _LZ4_STORED):
            raise ProtocolError("lz4 data has an empty block, at which the Java consumer stops reading")
        at += (word & ~_LZ4_STORED) + (4 if flags & _LZ4_BLOCK_CHECKSUMS else 0)
        blocks = _count_block(blocks, limit)
    raise ProtocolError(f"lz4 data of {len(data)} bytes ends within its frame")


def _is_snappy_header(data: memoryview, at: int) -> bool:
    return at + len(XERIAL_HEADER) <= len(data) and bytes(data[at : at + len(XERIAL_MAGIC)]) == XERIAL_MAGIC


def _one_snappy_stream(data: memoryview, limit: WorkLimit) -> bytearray | None:
    """Rewrites the blocks as one stream with the standard header. Returns None if `data` already has that form."""
    runs: list[memoryview] = []
    at = start = blocks = 0
    while at + 4 <= len(data):
        size: int = _BIG_INT.unpack_from(data, at)[0]
        if size > 0:
            at += 4 + size
        elif _is_snappy_header(data, at):
            runs.append(data[start:at])
            at = start = at + len(XERIAL_HEADER)
        else:
            raise ProtocolError(f"invalid snappy block size {size}")
        blocks = _count_block(blocks, limit)
    if at > len(data):
        raise ProtocolError(f"snappy data of {len(data)} bytes ends within a block")
    if at == len(data) and len(runs) == 1 and bytes(data[: len(XERIAL_HEADER)]) == XERIAL_HEADER:
        return None
    return bytearray().join([XERIAL_HEADER, *runs, data[start:at]])


def _count_block(blocks: int, limit: WorkLimit) -> int:
    limit.spend(_BLOCK_NS)
    if blocks % STEPS_AT_ONCE == STEPS_AT_ONCE - 1:
        let_other_threads_run()
    return blocks + 1
