"""Decides which connections a broker accepts, across all its listeners.

    condition                                    decision
    too many connections from one address        close (`max.connections.per.ip`)
    one address connects too often               delay for the excess time, then close (KIP-612)
    too many connections, total or per listener  wait until another one closes (`max.connections`)
    too many new connections per second          delay for the excess time (`max.connection.creation.rate`)
    too many unauthenticated connections         close the oldest

Other brokers are always admitted, so a few connections that would otherwise be closed may first authenticate as
brokers. A waiting client is connected but gets no response, as in the backlog of a full Kafka broker. The log and an
alert report this.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import islice
from typing import TYPE_CHECKING, Final, Protocol

from sprawl.base.reporting.logs import LogLimiter

if TYPE_CHECKING:
    from sprawl.base.wire.connection import Connection

log = logging.getLogger(__name__)

_MAX_WAITING: Final = 50
"""Limit on connections that are queued, or may still authenticate as brokers. Further ones are closed immediately."""

_MAX_UNAUTHENTICATED: Final = 1000
"""Limit on unauthenticated connections, which then take about 5 MB.

Legitimate clients authenticate within milliseconds, so the oldest connections are the slow ones.
"""
_EVICTION_BATCH: Final = 20
"""Number of unauthenticated connections that are closed together.

Finding them takes 0.1 ms, whereas closing one takes 0.05 ms.
"""


class AdmissionRules(Protocol):
    """Dynamic connection limits.

    Each `excess` method counts a connection, and returns the required delay in seconds.
    """

    @property
    def total(self) -> float: ...

    @property
    def total_source(self) -> str:
        """The setting or system limit that determines `total`."""

    @property
    def rate_limits(self) -> object:
        """A snapshot of the connection rate limits, which is compared to detect changes."""

    def max_per_listener(self, listener: str) -> float: ...

    def max_per_address(self, address: str) -> float: ...

    def address_delay(self, address: str) -> float: ...

    def listener_delay(self, listener: str) -> float:
        """Returns the delay that the listener's and the broker's rate limits require."""


class Unlimited:
    total = math.inf
    total_source = ""
    rate_limits: object = None

    def max_per_listener(self, _: str) -> float:
        return math.inf

    def max_per_address(self, _: str) -> float:
        return math.inf

    def address_delay(self, _: str) -> float:
        return 0.0

    def listener_delay(self, _: str) -> float:
        return 0.0


class Admission:
    """Enforces a broker's connection limits."""

    def __init__(self, rules: Callable[[], AdmissionRules] = Unlimited) -> None:
        self._rules = rules
        self._by_address: Counter[str] = Counter()
        """Number of admitted and queued connections, by client address."""
        self._admitted = 0
        """Number of admitted connections, including those of other brokers."""
        self._by_listener: Counter[str] = Counter()
        """Number of admitted connections, by listener."""
        self._unadmitted: dict[Connection, bool] = {}
        """Connections that are queued (True) or rejected (False), oldest first."""
        self._unauthenticated: dict[Connection, None] = {}
        """Unauthenticated connections, oldest first. Stale entries are removed only when the limit is reached."""
        self._throttled: dict[Connection, asyncio.TimerHandle] = {}
        """Connections that exceeded a rate limit, each with the timer that ends its delay."""
        self._rate_limits: object = None
        """The rate limits from which the current delays were computed."""
        self._log_limiter = LogLimiter()
        self._full_reason = ""

    @property
    def waiting(self) -> int:
        """The number of clients waiting for another one to disconnect."""
        return sum(self._unadmitted.values())

    @property
    def full(self) -> str | None:
        """Returns the reason why clients are waiting for a slot, or None if none are."""
        return self._full_reason if self.waiting else None

    @property
    def room(self) -> float:
        """The number of further connections that would be admitted or queued."""
        return max(self._rules().total - self._admitted, 0) + _MAX_WAITING

    def enter(self, connection: Connection) -> bool:
        """Counts a new connection. Returns False if it must be closed immediately."""
        rules = self._rules()
        address = connection.client_host
        maximum = rules.max_per_address(address)
        if self._by_address[address] >= maximum:
            connection.refused = (
                f"is rejected: the limit is {maximum:.0f} connections per host (max.connections.per.ip)"
            )
        elif not self._has_slot(connection, rules):
            connection.queued = True
            self._mark_full(connection, rules)

        if connection.refused or connection.queued:
            if sum(not other.is_node for other in self._unadmitted) >= _MAX_WAITING:
                return False
            self._unadmitted[connection] = connection.queued
        else:
            self._take_slot(connection)

        if not connection.refused:
            self._by_address[address] += 1
        if connection.awaits_login:
            self._track_unauthenticated(connection)
        if not connection.refused:
            self._throttle(connection, rules)
        return True

    def leave(self, connection: Connection) -> None:
        self._unauthenticated.pop(connection, None)
        if (timer := self._throttled.pop(connection, None)) is not None:
            timer.cancel()

        waited = self._unadmitted.pop(connection, None)
        if waited is None:
            self._admitted -= 1
            self._by_listener[connection.listener] -= 1
        if waited is not False:
            self._by_address[connection.client_host] -= 1
            if not self._by_address[connection.client_host]:
                del self._by_address[connection.client_host]

        self.admit_waiting()

    def admit_waiting(self) -> None:
        """Admits waiting connections, oldest first, up to the current limits."""
        if self._throttled and self._rules().rate_limits != self._rate_limits:
            for connection in list(self._throttled):  # the next ones are measured by the new limits
                self._throttled.pop(connection).cancel()
                _admit(connection)

        for connection, waits in list(self._unadmitted.items()):
            if waits and connection in self._unadmitted and self._has_slot(connection, self._rules()):
                del self._unadmitted[connection]
                self._take_slot(connection)
                _admit(connection)

    def _has_slot(self, connection: Connection, rules: AdmissionRules) -> bool:
        listener = connection.listener
        return self._admitted < rules.total and self._by_listener[listener] < rules.max_per_listener(listener)

    def _mark_full(self, connection: Connection, rules: AdmissionRules) -> None:
        if self._admitted >= rules.total:
            limit = f"{self._admitted} connections are open, which is the broker's limit: {rules.total_source}"
        else:
            maximum = rules.max_per_listener(connection.listener)
            name = connection.listener
            limit = f"listener {name} has {maximum:.0f} connections: listener.name.{name.lower()}.max.connections"

        self._full_reason = f"new clients must wait until others disconnect, because {limit}"
        if self._log_limiter.due(connection.listener, asyncio.get_running_loop().time()):
            log.warning("%s; raise it, or close connections", self._full_reason)

    def _take_slot(self, connection: Connection) -> None:
        self._admitted += 1
        self._by_listener[connection.listener] += 1

    def _track_unauthenticated(self, connection: Connection) -> None:
        if len(self._unauthenticated) >= _MAX_UNAUTHENTICATED:
            self._unauthenticated = {other: None for other in self._unauthenticated if other.awaits_login}
        if len(self._unauthenticated) >= _MAX_UNAUTHENTICATED:
            for oldest in list(islice(self._unauthenticated, _EVICTION_BATCH)):
                del self._unauthenticated[oldest]
                oldest.hang_up(f"is the oldest of more than {_MAX_UNAUTHENTICATED} unauthenticated connections")
        self._unauthenticated[connection] = None

    def _throttle(self, connection: Connection, rules: AdmissionRules) -> None:
        """Applies the rate limit, except to a connection that is already waiting for a slot."""
        if excess := rules.address_delay(connection.client_host):
            end = _close_unless_broker
        elif (excess := rules.listener_delay(connection.listener)) and not connection.queued:
            end = _admit
        else:
            return

        connection.queued = True
        self._rate_limits = rules.rate_limits
        self._throttled[connection] = asyncio.get_running_loop().call_later(
            excess, self._end_throttling, connection, end
        )

    def _end_throttling(self, connection: Connection, end: Callable[[Connection], None]) -> None:
        del self._throttled[connection]
        end(connection)


def _close_unless_broker(connection: Connection) -> None:
    if connection.is_node:
        _admit(connection)
    else:
        connection.abort()


def _admit(connection: Connection) -> None:
    connection.queued = False
    connection.admit()


@dataclass(frozen=True, slots=True)
class ConnectionLimits:
    """Resource limits for the clients of one listener. Sizes are in bytes, and times in seconds."""

    max_frame: int = 100 * 1024 * 1024
    """Size limit of a request (`socket.request.max.bytes`)."""
    max_pipelined: int = 128
    """Limit on one connection's in-flight requests. Further ones stay in the socket."""
    max_idle: float = 600.0
    """Time without requests after which a connection is closed (`connections.max.idle.ms`)."""
    max_stall: float = 30.0
    """Time for which a stalled client may hold memory while the broker is under memory pressure."""
    backlog: int = 50
    """Length of the kernel's accept queue (`socket.listen.backlog.size`)."""
    write_high_water: int = 64 * 1024
    """Unsent response bytes above which no further request starts, and responses count against the memory budget."""
    linger: float = 0.5
    """Delay between rejecting a client and closing its connection."""
    before_login: ConnectionLimits | None = None
    """Stricter limits that apply before authentication, or None if the listener requires none."""
    login_seconds: float = 10.0
    """Timeout for authentication."""

    def with_login(self, max_frame: int, seconds: float) -> ConnectionLimits:
        """Returns the limits for a listener with authentication, which allows one request at a time until it
        succeeds.
        """
        strict = replace(self, max_frame=min(max_frame, self.max_frame), max_pipelined=1)
        return replace(self, before_login=strict, login_seconds=seconds)
