"""Finds the batches that may have a key, without reading their records one by one."""

from __future__ import annotations

from collections.abc import Collection

from sprawl_protocol.batches import BatchHeader
from sprawl_protocol.primitives import INT32_MAX, Buffer
from sprawl_protocol.records import content_of


def may_have_key(batches: Buffer, position: int, header: BatchHeader, keys: Collection[bytes]) -> bool:
    """Returns False if no record of the batch has one of the keys. Raises `ProtocolError`.

    A record has its key behind the key's length, which tells `c7` from `c77` and from most values."""
    content = bytes(content_of(batches, position, header, INT32_MAX))
    return any(_last_length_byte(key) + key in content for key in keys)


def _last_length_byte(key: bytes) -> bytes:
    zigzag = len(key) << 1
    while zigzag > 0x7F:
        zigzag >>= 7
    return bytes((zigzag,))
