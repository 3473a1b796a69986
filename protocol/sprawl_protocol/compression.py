"""Compresses and decompresses record batches with gzip, snappy, lz4 (frame format) and zstd.

Decompression returns at most a given number of bytes, or raises `ProtocolError`. Highly compressed data is measured
first (`decompressed_size.py`), so that a decompression bomb takes no memory. Compression only produces what Apache
Kafka's reader accepts, which is less than the formats allow:

- Snappy is read as librdkafka's raw block or as the framed blocks of Java's `SnappyOutputStream` (magic 0x82 "SNAPPY"
  0), and written in the framed form.
- An lz4 block may refer to the previous one, which Java rejects ("Dependent block stream is unsupported"). Any frame is
  read, but only independent blocks are written.

All compressed output is decompressed again and compared, so that a bug in a compressor cannot lose records.
"""

from __future__ import annotations

import io
import mmap
import struct
import threading  # noqa: TID251 - for a lock; nothing here starts a thread
import zlib
from collections.abc import Callable
from enum import IntEnum
from functools import cache
from typing import Any, Final

import cramjam

from sprawl_protocol.decompressed_size import READERS, decompressed_size
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError
from sprawl_protocol.primitives import Buffer

MAX_DECOMPRESSED: Final = 128 * 1024 * 1024
"""Largest decompressed size of a batch, whatever its ratio. A MiB of zeros shrinks 1,000-fold in gzip and 10,000-fold
in zstd, and is no attack. Most clients fill batches of up to 1 MB before they compress them. Java's producer measures
the compressed size instead, and splits a batch that is rejected as too large."""

_PIECE: Final = 1024 * 1024
"""Number of bytes copied per step."""
_FIRST_GUESS: Final = 8
_MIN_ROOM: Final = 16 * 1024
_GROWTH: Final = 4
_MAPPED: Final = 4 * 1024 * 1024
"""Output buffers above this size use `mmap`, whose pages the kernel zeroes on first write without blocking other
threads. Zeroing a 128 MiB `bytearray` blocked the event loop for up to 0.6 s."""
_one_large: Final = threading.Lock()
"""Held while decompressing into a mapped buffer, so that concurrent decompression bombs cannot add up."""
_MAX_BY_GZIP: Final = 1032
"""The maximum compression ratio of gzip."""
_GZIP_MAGIC: Final = b"\x1f\x8b\x08"
_GZIP_HEADER_SIZE: Final = 10
_NO_ROOM: Final = "failed to write whole buffer"
"""cramjam's error message for valid data that overflows the output buffer."""

XERIAL_MAGIC: Final = b"\x82SNAPPY\x00"
XERIAL_HEADER: Final = XERIAL_MAGIC + struct.pack(">ii", 1, 1)
_XERIAL_BLOCK: Final = 32 * 1024
_XERIAL_LENGTH: Final = struct.Struct(">i")

_LZ4_DEFAULT_LEVEL: Final = 9
_LZ4_FAST: Final = 0
"""Kafka's writer uses the fast compressor at its default level, and the high-compression one at any other."""


class Codec(IntEnum):
    NONE = 0
    GZIP = 1
    SNAPPY = 2
    LZ4 = 3
    ZSTD = 4


@cache
def _codecs() -> Any:
    return cramjam


class TooLargeError(ProtocolError):
    """The decompressed data would exceed the limit."""


def compress(codec: Codec, data: Buffer, level: int | None = None) -> Buffer:
    """Compresses the data and verifies that it can be decompressed. Raises `ApiError` if it cannot.

    Verification takes 7% (gzip) to 40% (snappy) of the time. `level` is as in Kafka's `compression.gzip.level`,
    `.lz4.level` and `.zstd.level`; None selects the codec's default.
    """
    if codec == Codec.NONE:
        return data
    packed = _compressed(codec, data, level)
    if not _holds(codec, packed, data):
        raise ApiError(
            ErrorCode.UNKNOWN_SERVER_ERROR,
            f"{codec.name.lower()} wrote data that it cannot read back: the broker's cramjam {_codecs().__version__} "
            "is faulty; install another version, or use another compression.type",
        )
    return packed


def _holds(codec: Codec, packed: Buffer, data: Buffer) -> bool:
    """Returns whether the compressed data decompresses to the original.

    It compares copied chunks, because memoryviews are compared byte by byte, which takes 30 times as long.
    """
    try:
        unpacked = _decompressed(codec, packed, len(data), len(data))
    except ProtocolError:
        return False
    pieces = range(0, len(data), _PIECE)
    return len(unpacked) == len(data) and all(
        bytearray(unpacked[at : at + _PIECE]) == data[at : at + _PIECE] for at in pieces
    )


def _compressed(codec: Codec, data: Buffer, level: int | None) -> Buffer:
    match codec:
        case Codec.NONE:
            return data
        case Codec.GZIP:
            return memoryview(_codecs().gzip.compress(data, level=6 if level is None or level < 0 else level))
        case Codec.SNAPPY:
            return _compress_snappy(memoryview(data))
        case Codec.LZ4:
            return _compress_lz4(data, level)
        case Codec.ZSTD:
            return memoryview(_codecs().zstd.compress(data, level=3 if level is None else level))


def decompress(codec: Codec, data: Buffer, limit: int = MAX_DECOMPRESSED) -> Buffer:
    """Decompresses the data.

    Raises `ProtocolError` if it is corrupt, or `TooLargeError` if the result would exceed `limit` bytes.
    """
    return _decompressed(codec, data, limit, max(_FIRST_GUESS * len(data), _MIN_ROOM))


def _decompressed(codec: Codec, data: Buffer, limit: int, guess: int) -> Buffer:
    match codec:
        case Codec.NONE:
            return data
        case Codec.GZIP:
            return _decompress_gzip(memoryview(data), limit)
        case Codec.SNAPPY:
            return _decompress_snappy(memoryview(data), limit)
        case Codec.LZ4:
            work = _codecs().lz4.decompress_into
        case Codec.ZSTD:
            work = _codecs().zstd.decompress_into
    return _decompress_into(work, codec, data, limit, guess)


class DecompressedStream:
    """Decompresses data of any size incrementally.

    Snappy is decompressed in one step, because its compression ratio is at most 22.
    """

    def __init__(self, codec: Codec, data: Buffer, limit: int) -> None:
        """Opens the data for reading. This method and `read` raise the same errors as `decompress`."""
        self._codec = codec
        self._data = data
        self._limit = limit
        self._size = 0
        if reader := READERS.get(codec.name.lower()):
            self._source, self._damages = reader(data)
        else:
            self._source, self._damages = io.BytesIO(decompress(codec, data, limit)), ()

    def read(self, size: int) -> bytes:
        """Reads decompressed bytes. A short read occurs only at the end."""
        pieces = []
        try:
            while size > 0 and (piece := self._source.read(min(size, _PIECE))):
                pieces.append(piece)
                size -= len(piece)
        except self._damages as error:
            name = self._codec.name.lower()
            raise ProtocolError(f"{name} data of {len(self._data)} bytes is damaged: {error}") from None
        self._size += sum(map(len, pieces))
        if self._size > self._limit:
            raise _too_large(self._codec, self._data, self._limit)
        return b"".join(pieces)


def _decompress_gzip(view: memoryview, limit: int) -> Buffer:
    """Decompresses gzip data, ignoring bytes after the last member as Java does."""
    work = _codecs().gzip.decompress_into
    try:
        return _decompress_into(work, Codec.GZIP, view, limit, _size_told(view))
    except TooLargeError:
        raise
    except ProtocolError:
        end = _end_of_gzip_members(view, limit)
        if end in (0, len(view)):
            raise
    return _decompress_into(work, Codec.GZIP, view[:end], limit, _size_told(view[:end]))


def _end_of_gzip_members(view: memoryview, limit: int) -> int:
    """Returns the end of the last gzip member, or 0 if a member is corrupt. Raises `TooLargeError`."""
    at = size = 0
    while len(view) - at >= _GZIP_HEADER_SIZE and bytes(view[at : at + len(_GZIP_MAGIC)]) == _GZIP_MAGIC:
        member = zlib.decompressobj(zlib.MAX_WBITS + 16)
        while not member.eof:
            piece = view[at : at + _PIECE // _MAX_BY_GZIP]
            if not piece:
                return 0
            try:
                size += len(member.decompress(piece))
            except zlib.error:
                return 0
            if size > limit:
                raise _too_large(Codec.GZIP, view, limit)
            at += len(piece) - len(member.unused_data)
    return at


def _size_told(view: memoryview) -> int:
    """Returns the decompressed size that gzip data claim.

    A buffer of exactly this size takes one pass. A larger one must be zeroed, which blocks all threads.
    """
    return min(max(int.from_bytes(view[-4:], "little"), _MIN_ROOM), _MAX_BY_GZIP * len(view))


def _decompress_into(work: Callable[[Any, Any], int], codec: Codec, data: Buffer, limit: int, guess: int) -> Buffer:
    """Decompresses into a buffer, and restarts with a larger one until the output fits.

    A ratio of up to eight needs one pass, and restarts add at most a third to the cost of the last pass. Copying the
    result to release unused space costs 20 us per MiB. Shrinking the buffer in place costs 1,300 us, because glibc then
    never adapts to allocations of this size, and maps, faults in and unmaps each buffer.
    """
    room = min(limit, guess)
    while room <= max(_MAPPED, _FIRST_GUESS * len(data)):
        output = _in_room(work, codec, data, room)
        if output is not None:
            return output
        if room >= limit:
            raise _too_large(codec, data, limit)
        room = min(limit, _GROWTH * room)
    size = decompressed_size(codec.name.lower(), data, limit)
    if size > limit:
        raise _too_large(codec, data, limit)
    output = _in_room(work, codec, data, max(size, 1))
    if output is None:
        raise ProtocolError(f"{codec.name.lower()} data of {len(data)} bytes has an unknown decompressed size")
    return output


def _in_room(work: Callable[[Any, Any], int], codec: Codec, data: Buffer, room: int) -> Buffer | None:
    """Decompresses the data, or returns None if it exceeds `room` bytes. Raises `ProtocolError`."""
    if room <= _MAPPED:
        output = _attempt(work, codec, data, bytearray(room))
        return output if output is None or 2 * len(output) >= room else bytes(output)
    with _one_large:
        space = mmap.mmap(-1, room, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
        return _attempt(work, codec, data, space)


def _too_large(codec: Codec, data: Buffer, limit: int) -> TooLargeError:
    return TooLargeError(
        f"{codec.name.lower()} data of {len(data)} bytes decompresses to more than the limit of {limit}"
    )


def _attempt(work: Callable[[Any, Any], int], codec: Codec, data: Buffer, out: bytearray | mmap.mmap) -> Buffer | None:
    """Decompresses into `out`, or returns None if it is too small. Raises `ProtocolError`."""
    try:
        return memoryview(out)[: work(data, out)]
    except _codecs().DecompressionError as error:
        if str(error) == _NO_ROOM:
            return None
        raise ProtocolError(f"{codec.name.lower()} data of {len(data)} bytes is damaged: {error}") from None


# -- snappy ------------------------------------------------------------------------------------------------------


def _compress_snappy(view: memoryview) -> bytearray:
    out = bytearray(XERIAL_HEADER)
    for start in range(0, len(view), _XERIAL_BLOCK):
        block = _codecs().snappy.compress_raw(view[start : start + _XERIAL_BLOCK])
        out += _XERIAL_LENGTH.pack(len(block))
        out += memoryview(block)
    return out


def _decompress_snappy(view: memoryview, limit: int) -> Buffer:
    if bytes(view[: len(XERIAL_MAGIC)]) != XERIAL_MAGIC:
        return _snappy_block(view, 0, limit)
    if len(view) < len(XERIAL_HEADER):
        raise ProtocolError(f"snappy data of {len(view)} bytes ends within its header")
    out = bytearray()
    pos = len(XERIAL_HEADER)
    while pos < len(view):
        if len(view) - pos < _XERIAL_LENGTH.size:
            raise ProtocolError("snappy data ends within a block's length")
        (size,) = _XERIAL_LENGTH.unpack_from(view, pos)
        pos += _XERIAL_LENGTH.size
        if not 0 < size <= len(view) - pos:
            raise ProtocolError(f"a snappy block declares {size} bytes, but only {len(view) - pos} remain")
        out += _snappy_block(view[pos : pos + size], len(out), limit)
        pos += size
    return out


def _snappy_block(block: memoryview, before: int, limit: int) -> Buffer:
    """Decompresses a block, which starts with its decompressed size. `before` is the output size of earlier blocks."""
    try:
        size = before + _codecs().snappy.decompress_raw_len(block)
        if size > limit:
            raise TooLargeError(f"snappy data decompresses to at least {size} bytes, but the limit is {limit}")
        return memoryview(_codecs().snappy.decompress_raw(block))
    except _codecs().DecompressionError as error:
        raise ProtocolError(f"snappy data is damaged in a block of {len(block)} bytes: {error}") from None


# -- lz4 ---------------------------------------------------------------------------------------------------------


def _compress_lz4(data: Buffer, level: int | None) -> Buffer:
    fast = level is None or level == _LZ4_DEFAULT_LEVEL
    writer = _codecs().lz4.Compressor(level=_LZ4_FAST if fast else level, content_checksum=False, block_linked=False)
    view = memoryview(data)
    for at in range(0, len(view), _PIECE):
        writer.compress(bytes(view[at : at + _PIECE]))
    return memoryview(writer.finish())
