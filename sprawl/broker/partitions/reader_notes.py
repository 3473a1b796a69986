"""Notes consumers of one partition that fall off its log, or start at the same offset again and again.

A fetch that finds records takes no part in this. Only refusals, requests for offsets, and the first fetch of a
connection do.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from sprawl.base.contract.unread import ReaderReset

_MOST: Final = 16
_KEPT_SECONDS: Final = 600.0
_LONGEST_ID: Final = 200


class ReaderNotes:
    __slots__ = ("_now", "_refused", "_resets", "_starts")

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._refused: dict[tuple[str, str], tuple[float, int]] = {}
        """Time and offset of the latest fetch outside the log, by client id and host."""
        self._resets: tuple[tuple[float, ReaderReset], ...] = ()
        self._starts: dict[int, set[int]] = {}
        """Connections that began to fetch at an offset, for the offsets that coordinators ask about."""

    def refused(self, client: str, host: str, offset: int) -> None:
        """Notes a fetch outside the log."""
        self._refused[client[:_LONGEST_ID], host] = self._now(), offset
        if len(self._refused) > _MOST:
            del self._refused[next(iter(self._refused))]

    def listed(self, client: str, host: str, offset: int) -> None:
        """Notes that a client has asked for the log's start or end. After a refusal, the client goes on there."""
        refusal = self._refused.pop((client[:_LONGEST_ID], host), None) if self._refused else None
        if refusal is not None and self._now() - refusal[0] < _KEPT_SECONDS and refusal[1] < offset:
            reset = ReaderReset(client[:_LONGEST_ID], refusal[1], offset)
            self._resets = (*self._resets[1 - _MOST :], (self._now(), reset))

    def resets(self) -> tuple[ReaderReset, ...]:
        return tuple(reset for at, reset in self._resets if self._now() - at < _KEPT_SECONDS)

    def began(self, connection: int, offset: int) -> None:
        connections = self._starts.get(offset)
        if connections is not None and len(connections) < _MOST:
            connections.add(connection)

    def starts_at(self, offset: int) -> int:
        """Returns the number of connections that have begun at an offset since the first such question."""
        connections = self._starts[offset] = self._starts.pop(offset, set())
        if len(self._starts) > _MOST:
            del self._starts[next(iter(self._starts))]
        return len(connections)
