"""Reads small files, and verifies them with CRC-32C checksums."""

from __future__ import annotations

import logging
from typing import Final

from crc32c import crc32c

from sprawl.base.runtime.interface import FileSystem, is_damage

log = logging.getLogger(__name__)

_DIGITS: Final = 8
_JSON_FIELD: Final = b',"crc32c":'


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


def checksummed_json(json_object: bytes) -> bytes:
    """Adds a checksum to a nonempty JSON object, as a last field that earlier releases ignore."""
    return b"%b%b%d}" % (json_object[:-1], _JSON_FIELD, crc32c(json_object))


def verified_json(data: bytes) -> bytes:
    """Returns the JSON object, which has no checksum if an earlier release wrote it. Raises `ValueError`."""
    fields, checksum_field, _ = data.rpartition(_JSON_FIELD)
    if checksum_field and data != checksummed_json(fields + b"}"):
        raise ValueError("its checksum does not match")
    return data
