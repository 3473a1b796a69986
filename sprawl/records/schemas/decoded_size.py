"""Limits the memory of one decoded key or value.

Decoded objects can be far larger than their encoding: `{}` takes 72 bytes, and a null Avro field is encoded in none.
The sizes are those of CPython, rounded up.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from sprawl.records.schemas.errors import SchemaError

LARGEST_DECODED: Final = 128 * 1024 * 1024
"""Enough for 10 MB of usual JSON."""
_OBJECT_BYTES: Final = 64
_FIELD_BYTES: Final = 60
ITEM_BYTES: Final = 50
_MAX_BY_JSON: Final = 64
"""Maximum bytes of decoded objects per byte of JSON."""


class TooManyValues(SchemaError):
    def __init__(self, reason: str = "") -> None:
        limit = f"{LARGEST_DECODED >> 20} MiB"
        super().__init__(
            reason or f"decoding would take more than {limit} of memory, because the record has too many values"
        )


def object_size(names: Iterable[str]) -> int:
    """Returns the memory of an object whose fields a schema names. The names count, because its JSON repeats them."""
    return 2 * _OBJECT_BYTES + sum(_FIELD_BYTES + len(name) for name in names)


def check_json_size(data: bytes) -> None:
    """Estimates the decoded size of JSON before parsing, and raises `TooManyValues` if it is too large.

    Punctuation inside strings is counted too, so that the estimate needs no memory.
    """
    if len(data) * _MAX_BY_JSON > LARGEST_DECODED:
        objects = data.count(b"{") + data.count(b"[")
        size = _OBJECT_BYTES * objects + _FIELD_BYTES * data.count(b":") + ITEM_BYTES * data.count(b",")
        if size + len(data) > LARGEST_DECODED:
            raise TooManyValues
