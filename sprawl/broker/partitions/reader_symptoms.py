"""Records the consumers of one partition that fetch out of range, or repeatedly restart at the same offset.

Successful fetches are not involved. Only errors, offset lookups and a connection's first fetch are.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from sprawl.base.contract.unread import ReaderReset

_MAXIMUM: Final = 16
_KEPT_SECONDS: Final = 600.0
_LONGEST_ID: Final = 200


class ReaderSymptoms:
    __slots__ = ("_now", "_refused", "_resets", "_starts")

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._refused: dict[tuple[str, str], tuple[float, int]] = {}
        """Time and offset of the latest fetch outside the log, by client id and host."""
        self._resets: tuple[tuple[float, ReaderReset], ...] = ()
        self._starts: dict[int, set[int]] = {}
        """Connections that began to fetch at an offset, for the offsets that coordinators ask about."""

    def refused(self, client: str, host: str, offset: int) -> None:
        """Records an out-of-range fetch."""
        self._refused[client[:_LONGEST_ID], host] = self._now(), offset
        if len(self._refused) > _MAXIMUM:
            del self._refused[next(iter(self._refused))]

    def listed(self, client: str, host: str, offset: int) -> None:
        """Records that a client looked up the log start or end, where it resumes after an out-of-range fetch."""
        refusal = self._refused.pop((client[:_LONGEST_ID], host), None) if self._refused else None
        if refusal is not None and self._now() - refusal[0] < _KEPT_SECONDS and refusal[1] < offset:
            reset = ReaderReset(client[:_LONGEST_ID], refusal[1], offset)
            self._resets = (*self._resets[1 - _MAXIMUM :], (self._now(), reset))

    def resets(self) -> tuple[ReaderReset, ...]:
        return tuple(reset for at, reset in self._resets if self._now() - at < _KEPT_SECONDS)

    def began(self, connection: int, offset: int) -> None:
        connections = self._starts.get(offset)
        if connections is not None and len(connections) < _MAXIMUM:
            connections.add(connection)

    def starts_at(self, offset: int) -> int:
        """Returns the number of connections that have started at an offset since it was first queried."""
        connections = self._starts[offset] = self._starts.pop(offset, set())
        if len(self._starts) > _MAXIMUM:
            del self._starts[next(iter(self._starts))]
        return len(connections)
