"""Throttles a link by pausing after each fetch response.

Brokers share the limit in proportion to the number of partitions that they follow. The class does no I/O.
"""

from __future__ import annotations

from typing import Final

_MIN_BYTES: Final = 64 * 1024


class LinkRate:
    def __init__(self, bytes_per_second: int) -> None:
        """-1: no limit."""
        self._limit = bytes_per_second
        self.share = 1.0
        """Part of the limit that this node may use."""
        self.total = 0
        """Bytes that were copied here."""
        self._paid_at = 0.0

    def max_bytes(self, usual: int) -> int:
        """Returns the size of an answer that costs no more than half a second."""
        return usual if self._limit < 0 else max(min(usual, self._limit // 2), _MIN_BYTES)

    def spend(self, size: int, now: float) -> float:
        """Notes copied bytes. Returns the seconds for which no others may be asked for."""
        self.total += size
        if self._limit < 0:
            return 0.0
        self._paid_at = max(self._paid_at, now) + size / (self._limit * self.share)
        return self._paid_at - now
