"""Encodes messages in the formats that precede record batches."""

from __future__ import annotations

import struct
import zlib


def message(offset: int, value: bytes | None, *, version: int = 1, attributes: int = 0, time: int = 1000) -> bytes:
    body = struct.pack(">bb", version, attributes) + (struct.pack(">q", time + offset) if version else b"")
    body += struct.pack(">i", 1) + b"k" + (struct.pack(">i", -1) if value is None else struct.pack(">i", len(value)))
    body += value or b""
    return struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body
