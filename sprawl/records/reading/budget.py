"""Limits the memory of records by their decompressed size, because a stored batch may expand a thousandfold."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from typing import Final

from sprawl.records.reading.left_out import LeftOut
from sprawl_protocol.primitives import INT32_MAX, Buffer
from sprawl_protocol.records import Record

LARGEST_RECORD: Final = 16 * 1024 * 1024
"""Largest record that a node decompresses for a request. As JSON, a record may be six times as large."""
ANY_SIZE: Final = INT32_MAX
"""The limit for commands, which is that of Java's consumer."""
_HEADER_BYTES: Final = 64
"""Memory of an empty header."""


class ReadBudget:
    """The records and decompressed bytes that one response may have. The first record always fits."""

    def __init__(self, max_bytes: float = math.inf, max_records: float = math.inf) -> None:
        self._max_bytes = max_bytes
        self._max_records = max_records
        self.bytes = 0
        self.records = 0

    @property
    def is_used_up(self) -> bool:
        return self.bytes >= self._max_bytes or self.records >= self._max_records

    def take(self, size: int) -> bool:
        """Counts a record. Returns False instead if the record does not fit."""
        if self.records and (self.is_used_up or self.bytes + size > self._max_bytes):
            return False
        self.bytes += size
        self.records += 1
        return True

    def fitting[Item: Record | LeftOut](self, items: Iterable[Item]) -> Iterator[Item]:
        """Yields the first items that fit."""
        for item in items:
            if not self.take(size_of(item)):
                return
            yield item
            if self.is_used_up:
                return


def size_of(record: Record | LeftOut) -> int:
    if isinstance(record, LeftOut):
        return 0 if record.beginning is None else size_of(record.beginning)
    size = len(record.key or b"") + len(record.value or b"")
    for name, value in record.headers:
        size += _HEADER_BYTES + len(name) + len(value or b"")
    return size


def detached[Item: Record | LeftOut](record: Item) -> Item:
    """Gives the record bytes of its own. A record that points into its batch keeps the whole batch in memory."""
    if isinstance(record, Record):
        record.key = _copy(record.key)
        record.value = _copy(record.value)
        record.headers = [(name, _copy(value)) for name, value in record.headers]
    return record


def _copy(data: Buffer | None) -> bytes | None:
    return None if data is None else bytes(data)
