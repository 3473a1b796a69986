"""Throttles a link by pausing after each fetch response.

Brokers share the limit in proportion to the number of partitions that they follow. The class does no I/O.
"""

from __future__ import annotations

from typing import Final

_MIN_BYTES: Final = 64 * 1024


class LinkRate:
    def __init__(self, bytes_per_second: int) -> None:
        """Sets the limit in bytes/s; -1 means unlimited."""
        self._limit = bytes_per_second
        self.share = 1.0
        """The fraction of the limit that this broker may use."""
        self.total = 0
        """Bytes that were copied here."""
        self._next_fetch_at = 0.0

    def max_bytes(self, usual: int) -> int:
        """Returns the fetch size that uses at most half a second of the limit."""
        return usual if self._limit < 0 else max(min(usual, self._limit // 2), _MIN_BYTES)

    def spend(self, size: int, now: float) -> float:
        """Counts copied bytes, and returns the seconds to wait before the next fetch."""
        self.total += size
        if self._limit < 0:
            return 0.0
        self._next_fetch_at = max(self._next_fetch_at, now) + size / (self._limit * self.share)
        return self._next_fetch_at - now
