"""The kinds of damage, and their effect on the bytes of a file."""

from __future__ import annotations

import random
from enum import Enum
from typing import Final

PAGE: Final = 4096


class FileDamage(Enum):
    BIT_FLIP = "bit flip"
    TRUNCATION = "truncation"
    ZEROED_PAGE = "zeroed page"
    DUPLICATED_PAGE = "duplicated page"
    STALE = "stale version"
    EMPTY = "empty"
    MISSING = "missing"
    UNREADABLE = "unreadable sector"


def damaged(kind: FileDamage, data: bytes, earlier: bytes | None, rng: random.Random) -> bytes | None:
    """Returns the damaged contents, which may equal `data`, or None for a deletion. `earlier` is the stale version."""
    match kind:
        case FileDamage.MISSING:
            return None
        case FileDamage.EMPTY:
            return b""
        case FileDamage.UNREADABLE:
            raise ValueError("an unreadable sector is a state of the disk, not a change of bytes")
        case FileDamage.STALE:
            return earlier
        case FileDamage.TRUNCATION:
            return data[: rng.randrange(len(data))] if data else data
        case FileDamage.BIT_FLIP:
            if not data:
                return data
            at = rng.randrange(len(data))
            return data[:at] + bytes([data[at] ^ 1 << rng.randrange(8)]) + data[at + 1 :]
        case FileDamage.ZEROED_PAGE:
            start, size = _page(data, rng)
            return data[:start] + bytes(size) + data[start + size :]
        case FileDamage.DUPLICATED_PAGE:
            # A write that went to the wrong place: the page before lies where another should.
            start, size = _page(data, rng)
            other = start - size if start >= size else min(start + size, max(len(data) - size, 0))
            return data[:start] + data[other : other + size] + data[start + size :]


def _page(data: bytes, rng: random.Random) -> tuple[int, int]:
    """A whole page; of a small file a quarter of it."""
    size = PAGE if len(data) >= 2 * PAGE else max(1, len(data) // 4)
    return rng.randrange(max(1, len(data) // size)) * size, size
