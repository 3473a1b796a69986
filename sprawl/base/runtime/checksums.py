"""Reads small files, and verifies them with CRC-32C checksums."""

from __future__ import annotations

import logging
from typing import Final

from crc32c import crc32c

from sprawl.base.runtime.interface import FileSystem, is_damage

log = logging.getLogger("sprawl.runtime.checksums")

_DIGITS: Final = 8


def read_if_readable(files: FileSystem, path: str) -> bytes:
    """Returns a file's contents, or no bytes if it is missing or unreadable. Raises `OSError` for other errors."""
    try:
        return files.read_bytes(path)
    except FileNotFoundError:
        return b""
    except OSError as error:
        if not is_damage(error):
            raise
        log.error("cannot read %s: %s. Check the disk", path, error)
        return b""


def checksummed(body: bytes) -> bytes:
    return b"%08x%b" % (crc32c(body), body)


def verified(data: bytes) -> bytes | None:
    """Returns the body of `checksummed` data, or None if it is damaged."""
    body = data[_DIGITS:]
    return body if data == checksummed(body) else None
