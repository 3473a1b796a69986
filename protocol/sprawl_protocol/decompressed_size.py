"""Measures the decompressed size of data one MiB at a time, so that a decompression bomb takes no memory.

cramjam, which does all other decompression, has no streaming decoders. A GiB of zeros in 32 KB of zstd is rejected
within 20 ms.
"""

from __future__ import annotations

import gzip
import io
import zlib
from collections.abc import Callable
from typing import Any, Final, Protocol

import lz4.frame
import zstandard

from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import Buffer

_PIECE: Final = 1024 * 1024


class _Reader(Protocol):
    def readinto(self, buffer: Any, /) -> int | None: ...
    def read(self, size: int, /) -> bytes: ...


def _read_gzip(data: Buffer) -> tuple[_Reader, tuple[type[Exception], ...]]:
    return gzip.GzipFile(fileobj=io.BytesIO(data)), (OSError, EOFError, zlib.error)


def _read_lz4(data: Buffer) -> tuple[_Reader, tuple[type[Exception], ...]]:
    return lz4.frame.LZ4FrameFile(io.BytesIO(data)), (RuntimeError, EOFError)


def _read_zstd(data: Buffer) -> tuple[_Reader, tuple[type[Exception], ...]]:
    reader = zstandard.ZstdDecompressor().stream_reader(data, read_across_frames=True)
    return reader, (zstandard.ZstdError,)


Open = Callable[[Buffer], tuple[_Reader, tuple[type[Exception], ...]]]
"""Returns a stream of decompressed data, and the exception types that it raises for corrupt data."""
READERS: Final[dict[str, Open]] = {"gzip": _read_gzip, "lz4": _read_lz4, "zstd": _read_zstd}


def decompressed_size(codec: str, data: Buffer, maximum: int) -> int:
    """Measures the decompressed size, stopping once it exceeds `maximum`. Raises `ProtocolError` for corrupt data."""
    reader, damages = READERS[codec](data)
    piece, size = bytearray(_PIECE), 0
    try:
        while size <= maximum and (count := reader.readinto(piece)):
            size += count
    except damages as error:
        raise ProtocolError(f"{codec} data of {len(data)} bytes is damaged: {error}") from None
    return size
