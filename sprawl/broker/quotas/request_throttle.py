"""Throttles the requests of clients, as KIP-219 specifies.

A client that exceeds its quota gets its response immediately, with the delay in `throttle_time_ms`. The broker then
mutes the connection for that time, because many clients ignore the field. If a client reconnects instead, its next
request of the same kind waits for the remaining time.

Produced records are accepted before the client is throttled, but only those of one request. A fetch over the quota gets
an empty response, and its records are not charged.

A share group member receives the records that exceeded the quota, because they are already locked for it. Its next
fetches return nothing until it is within the quota again. Acknowledgments are always processed.

Only the broker that a client is connected to charges it. Requests between brokers are exempt.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass, field
from typing import Any, Final

from sprawl.base.contract.client_facts import ClientFactKind
from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.runtime import Clock
from sprawl.base.runtime.timed_work import TimedWork
from sprawl.base.wire.dispatch import Handler, Later, Outcome, Postponed, RequestContext, Settled
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl.broker.quotas.client_quotas import ClientQuotas
from sprawl.cluster.controller.security_changes import QuotaKey
from sprawl_protocol.message import Response
from sprawl_protocol.messages import (
    FetchRequest,
    FetchResponse,
    ProduceRequest,
    ShareFetchRequest,
    ShareFetchResponse,
)

MAX_REQUEST_TIME: Final = 1.0
"""Maximum throttle time in seconds for the request quota: one window, as in Kafka."""
_MAX_FETCH: Final = 5.0
"""Maximum throttle time in seconds for fetches, because heartbeats share the connection and the consumer would lose its
membership. It gets further empty responses until it may fetch again."""
_ACKS_NONE: Final = 0
_MAX_LEFT: Final = 10_000
"""Maximum number of tracked clients that disconnected while they were throttled."""


class RequestThrottle:
    def __init__(self, quotas: ClientQuotas, sessions: FetchSessions, clock: Clock, counters: ClientCounters) -> None:
        self._counters = counters
        self._quotas = quotas
        self._sessions = sessions
        self._now = clock.monotonic
        self._throttled: dict[int, _Throttled] = {}
        """Connections that were throttled, by their id."""
        self._left: dict[_Client, _Left] = {}
        """Clients that have disconnected while they were throttled."""

    def quotas_changed(self) -> None:
        """Ends the throttling of all clients. Those that still use too much are throttled again."""
        self._left.clear()
        for throttled in self._throttled.values():
            throttled.until = 0.0

    def handle(self, handler: Handler, context: RequestContext, request: Any, size: int) -> Outcome:
        """Calls the handler, charges the client and mutes its connection if it has used too much. Raises `Postponed` if
        the client was throttled on an earlier connection."""
        if self._left:
            self._wait_for_rest(context, request)
        if isinstance(request, FetchRequest):
            self._limit_fetch(context, request)
        elif isinstance(request, ShareFetchRequest):
            self._limit_share_fetch(context, request)
        began = self._now()
        result = handler(context, request)
        used = self._now() - began
        if isinstance(request, ProduceRequest):  # before reading the next request, which may already be buffered
            user, client_id = context.principal.name, context.client_id
            over = self._quotas.charge(QuotaKey.PRODUCED_BYTES, user, client_id, size, began)
            if over:
                self._mute(context, request, over)

        def charge(response: Response | None, later: float = 0.0) -> Response | None:
            return self._charge(context, request, response, used + later)

        def charged(result: Settled) -> Settled:
            if result is None or isinstance(result, Response):
                return charge(result)
            return _ChargedWork(result, charge, self._now)

        return result.through(charged) if isinstance(result, Later) else charged(result)

    def _limit_share_fetch(self, context: RequestContext, request: ShareFetchRequest) -> None:
        self._limit_fetch(context, request)
        user, client_id = context.principal.name, context.client_id
        if self._quotas.charge(QuotaKey.FETCHED_BYTES, user, client_id, 0, self._now()):
            request.max_bytes = 0

    def _limit_fetch(self, context: RequestContext, request: FetchRequest | ShareFetchRequest) -> None:
        """Caps a fetch at the bytes that the quota can ever allow, because a larger one would be throttled forever."""
        maximum = self._quotas.max_concurrent(QuotaKey.FETCHED_BYTES, context.principal.name, context.client_id)
        if maximum is not None:
            request.max_bytes = min(request.max_bytes, max(int(maximum), 1))

    def _charge(
        self, context: RequestContext, request: Any, response: Response | None, seconds: float
    ) -> Response | None:
        user, client_id, now = context.principal.name, context.client_id, self._now()
        wait = getattr(response, "throttle_time_ms", 0) / 1000  # the controller's mutation throttle time
        if isinstance(request, ProduceRequest):
            wait = max(wait, self._quotas.charge(QuotaKey.PRODUCED_BYTES, user, client_id, 0, now))
        if not (isinstance(request, ProduceRequest) and request.acks == _ACKS_NONE):
            used = seconds * 100
            over = self._quotas.charge(QuotaKey.REQUEST_TIME, user, client_id, used, now, MAX_REQUEST_TIME)
            wait = max(wait, over)
        if isinstance(response, FetchResponse) and isinstance(request, FetchRequest):
            wait = max(wait, self._charge_fetch(user, client_id, response, now))
            if wait:
                response = self._empty(user, client_id, request, response, now)
        elif isinstance(response, ShareFetchResponse):
            wait = max(wait, self._charge_fetch(user, client_id, response, now))
        if not wait:
            return response
        self._mute(context, request, wait)
        if isinstance(request, FetchRequest | ShareFetchRequest):
            self._counters.record_request(ClientFactKind.THROTTLED, context)
        if response is not None and hasattr(response, "throttle_time_ms"):
            response.throttle_time_ms = math.ceil(wait * 1000)
        return response

    def _mute(self, context: RequestContext, request: Any, seconds: float) -> None:
        connection = context.connection
        connection.mute_seconds = max(connection.mute_seconds, seconds)
        throttled = self._throttled.get(context.connection_id)
        if throttled is None:
            throttled = self._throttled[context.connection_id] = _Throttled()
            context.when_closed(lambda: self._closed(context.connection_id))
        throttled.client, throttled.until = _client_of(context, request), self._now() + seconds
        left = self._left.get(throttled.client)
        if left is not None:  # its other connections must wait, too
            left.until = max(left.until, throttled.until)

    def _closed(self, connection_id: int) -> None:
        throttled, now = self._throttled.pop(connection_id), self._now()
        left = self._left.get(throttled.client)
        if left is not None:
            left.waiting.discard(connection_id)
        if throttled.until <= now:
            return
        if left is None and len(self._left) >= _MAX_LEFT:
            self._left = {
                client: departed for client, departed in self._left.items() if departed.waiting or departed.until > now
            }
        if left is None and len(self._left) < _MAX_LEFT:
            self._left[throttled.client] = _Left(throttled.until)

    def _wait_for_rest(self, context: RequestContext, request: Any) -> None:
        """Lets one connection of such a client continue at a time. Raises `Postponed`."""
        client = _client_of(context, request)
        left = self._left.get(client)
        if left is None:
            return
        seconds = left.until - self._now()
        if seconds > 0:
            left.waiting.add(context.connection_id)
            self._mute(context, request, seconds)
            raise Postponed
        left.waiting.discard(context.connection_id)
        if not left.waiting:
            del self._left[client]

    def _charge_fetch(
        self, user: str, client_id: str, response: FetchResponse | ShareFetchResponse, now: float
    ) -> float:
        size = _records_in(response)
        return self._quotas.charge(QuotaKey.FETCHED_BYTES, user, client_id, size, now, _MAX_FETCH)

    def _empty(
        self, user: str, client_id: str, request: FetchRequest, response: FetchResponse, now: float
    ) -> FetchResponse:
        """Returns a response without partitions. The fetch session must return the missing records later."""
        self._quotas.charge(QuotaKey.FETCHED_BYTES, user, client_id, -_records_in(response), now)
        kept = self._sessions.withdraw(response.session_id, request.session_epoch)
        return FetchResponse(session_id=response.session_id if kept else 0, error_code=response.error_code)


def _records_in(response: FetchResponse | ShareFetchResponse) -> int:
    return sum(
        len(data.records) for topic in response.responses for data in topic.partitions if data.records is not None
    )


_Client = tuple[str, str, str, int]
"""Address, user, client id, and the API that has used up the quota."""


def _client_of(context: RequestContext, request: Any) -> _Client:
    return context.client_host, context.principal.name, context.client_id, request.API_KEY


@dataclass(slots=True)
class _Throttled:
    """A connection whose client must wait."""

    client: _Client = ("", "", "", 0)
    until: float = 0.0


@dataclass(slots=True)
class _Left:
    """A client that has disconnected while it was throttled."""

    until: float
    waiting: set[int] = field(default_factory=set)
    """Open connections of the client that are throttled until then."""


class _ChargedWork(TimedWork[Response | None]):
    def __init__(
        self,
        work: Awaitable[Response | None],
        charge: Callable[[Response | None, float], Response | None],
        now: Callable[[], float],
    ) -> None:
        super().__init__(work, now)
        self._charge = charge

    def __await__(self) -> Generator[Any, Any, Response | None]:
        response = yield from super().__await__()
        return self._charge(response, self.seconds)
