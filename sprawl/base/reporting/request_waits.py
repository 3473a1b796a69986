"""Tracks a broker's oldest waiting requests, and decides whether they are stalled. It has no clock and no I/O.

Each listener scans its connections once per second. The age of a request excludes any wait that its client asked for.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import Final

from sprawl.base.contract.loads import WaitCause, WaitingRequest
from sprawl_protocol.api import ApiKey
from sprawl_protocol.message import Request

STALL_SECONDS: Final = 20.0
"""Longer than a failover, and shorter than the 30 s after which clients abandon a request."""
STALL_MEMORY_SECONDS: Final = 30.0
"""Time for which a stall is still reported, because the retry of a client that timed out starts at age zero."""
_UNBOUNDED_APIS: Final = frozenset({ApiKey.JOIN_GROUP, ApiKey.SYNC_GROUP, ApiKey.SASL_AUTHENTICATE, ApiKey.ENVELOPE})
"""A rebalance waits for other clients, and a failed login is delayed on purpose. An envelope holds a long-running call,
or a forwarded request that the client's own broker reports."""


def intended_wait(request: Request) -> float:
    """Returns the seconds for which a request may wait by design, such as those of a long poll."""
    if request.API_KEY in _UNBOUNDED_APIS:
        return inf
    if request.API_KEY == ApiKey.PRODUCE:
        return 0.0
    milliseconds: int = getattr(request, "max_wait_ms", 0) or getattr(request, "timeout_ms", 0)
    return max(milliseconds, 0) / 1000


class RequestWaits:
    def __init__(self) -> None:
        self._by_listener: dict[str, list[WaitingRequest]] = {}
        """The oldest request for each reason, from the listener's last scan."""
        self._stalled: WaitingRequest | None = None
        self._stalled_at = -inf

    def record_scan(self, listener: str, requests: Iterable[WaitingRequest], now: float) -> None:
        """Records a stall only if two scans in a row find one, because a suspended process wakes with old requests."""
        previous = self._by_listener.get(listener, [])
        current = self._by_listener[listener] = list(requests)
        if _has_stall(previous) and _has_stall(current):
            self._stalled = self.oldest()
            self._stalled_at = now

    def oldest(self) -> WaitingRequest | None:
        return max(self._requests(), key=lambda request: request.seconds, default=None)

    def seconds_by_reason(self) -> dict[str, float]:
        seconds = {reason.value: 0.0 for reason in WaitCause}
        for request in self._requests():
            seconds[request.waits_for] = max(seconds[request.waits_for], request.seconds)
        return seconds

    def recent_stall(self, now: float) -> WaitingRequest | None:
        return self._stalled if now - self._stalled_at < STALL_MEMORY_SECONDS else None

    def _requests(self) -> list[WaitingRequest]:
        return [request for requests in self._by_listener.values() for request in requests]


def _has_stall(requests: Iterable[WaitingRequest]) -> bool:
    return any(request.seconds >= STALL_SECONDS for request in requests)
