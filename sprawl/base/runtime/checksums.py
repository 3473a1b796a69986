"""CRC-32C checksums for small files."""

from __future__ import annotations

from typing import Final

from crc32c import crc32c

_DIGITS: Final = 8


def checksummed(body: bytes) -> bytes:
    return b"%08x%b" % (crc32c(body), body)


def verified(data: bytes) -> bytes | None:
    """Returns the body of `checksummed` data, or None if it is damaged."""
    body = data[_DIGITS:]
    return body if data == checksummed(body) else None
