"""Records the consumers of one partition that fetch out of range, or repeatedly restart at the same offset.

Successful fetches are not involved. Only errors, offset lookups and a connection's first fetch are.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from sprawl.base.contract.unread import ReaderReset

_MAX_ENTRIES: Final = 16
_RETENTION_SECONDS: Final = 600.0
_MAX_ID_LENGTH: Final = 200


class ReaderSymptoms:
    __slots__ = ("_now", "_out_of_range", "_resets", "_starts")

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._out_of_range: dict[tuple[str, str], tuple[float, int]] = {}
        """Time and offset of the latest out-of-range fetch, by client ID and host."""
        self._resets: tuple[tuple[float, ReaderReset], ...] = ()
        self._starts: dict[int, set[int]] = {}
        """IDs of the connections that started fetching at each offset that a coordinator has queried."""

    def record_out_of_range(self, client: str, host: str, offset: int) -> None:
        """Records an out-of-range fetch."""
        self._out_of_range[client[:_MAX_ID_LENGTH], host] = self._now(), offset
        if len(self._out_of_range) > _MAX_ENTRIES:
            del self._out_of_range[next(iter(self._out_of_range))]

    def record_offset_lookup(self, client: str, host: str, offset: int) -> None:
        """Records that a client looked up the log start or end, where it resumes after an out-of-range fetch."""
        failure = self._out_of_range.pop((client[:_MAX_ID_LENGTH], host), None) if self._out_of_range else None
        if failure is not None and self._now() - failure[0] < _RETENTION_SECONDS and failure[1] < offset:
            reset = ReaderReset(client[:_MAX_ID_LENGTH], failure[1], offset)
            self._resets = (*self._resets[1 - _MAX_ENTRIES :], (self._now(), reset))

    def resets(self) -> tuple[ReaderReset, ...]:
        return tuple(reset for at, reset in self._resets if self._now() - at < _RETENTION_SECONDS)

    def record_start(self, connection: int, offset: int) -> None:
        connections = self._starts.get(offset)
        if connections is not None and len(connections) < _MAX_ENTRIES:
            connections.add(connection)

    def starts_at(self, offset: int) -> int:
        """Returns the number of connections that have started at an offset since it was first queried."""
        connections = self._starts[offset] = self._starts.pop(offset, set())
        if len(self._starts) > _MAX_ENTRIES:
            del self._starts[next(iter(self._starts))]
        return len(connections)
