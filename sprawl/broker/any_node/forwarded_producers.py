"""Decides how each producer gets from a former leader to the new one, and tracks those that are still forwarded.

A broker cannot see whether a client retries. It therefore rejects batches only if a client is known to retry in order.
Most other clients refresh their metadata after a disconnect, which must not hit a request that they would lose. See
docs/inside/replication.md#planned-leader-moves. The classes have no I/O or clock; they take `now` in seconds.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from heapq import nlargest
from math import inf
from typing import Final

from sprawl.base.contract.loads import ForwardedClient, ForwardedTraffic
from sprawl.base.wire.dispatch import RequestContext
from sprawl.base.wire.pacing import JAVA_SOFTWARE
from sprawl.broker.routing.leader_hints import PRODUCE_HINTS_SINCE

_LIBRDKAFKA_SOFTWARE: Final = ("librdkafka", "confluent-kafka-")
"""Prefixes of software names (KIP-511)."""
_AIOKAFKA_PRODUCE_VERSION: Final = 7
ACTIVE_SECONDS: Final = 10.0
"""Time after its latest forwarded batch for which a client is reported."""
_BACKLOG_SECONDS: Final = 7.0
"""Time for which a half-close waits for earlier batches, which the client's next ones could overtake."""
_MAX_TRACKED: Final = 10_000
_MAX_LISTED: Final = 10
_MAX_CLIENT_ID: Final = 200


@dataclass(frozen=True, slots=True)
class _DisconnectRule:
    after_move: float
    """Time in which the client can refresh its metadata by itself. kafka-go does so within 6 s."""
    min_gap: float
    """Minimum time between two requests, so that the client notices the disconnect before it sends the next one."""
    observation: float
    """Time for which all gaps must have had that length."""
    causes_refresh: bool
    """True if the client is known to refresh its metadata. Any other client is disconnected only once."""


_RESENDS_UNSENT: Final = _DisconnectRule(after_move=0.0, min_gap=0.0, observation=0.5, causes_refresh=True)
_JAVA_WITHOUT_ACKS: Final = _DisconnectRule(after_move=0.0, min_gap=0.02, observation=1.0, causes_refresh=True)
_UNKNOWN_WITHOUT_ACKS: Final = _DisconnectRule(after_move=7.0, min_gap=0.02, observation=2.0, causes_refresh=False)
_UNKNOWN: Final = _DisconnectRule(after_move=7.0, min_gap=0.25, observation=5.0, causes_refresh=False)


def retries_in_order(context: RequestContext, acks: int) -> bool:
    """Returns True if a non-idempotent client follows NOT_LEADER_OR_FOLLOWER without losing or reordering records.

    kafkajs does not: its retry skips the new leader if that broker has acknowledged another part of the same `send`.
    """
    if acks == 0:
        return False
    if context.software_name == JAVA_SOFTWARE:
        return False  # it reverses the order of rejected batches, and `retries=0` also turns idempotence off
    is_known = context.software_name.startswith((*_LIBRDKAFKA_SOFTWARE, "sarama")) or _is_aiokafka(context)
    return is_known or context.api_version >= PRODUCE_HINTS_SINCE


def _is_aiokafka(context: RequestContext) -> bool:
    """Recognizes aiokafka, which reports no software name, by its default client ID or by its request versions."""
    has_its_versions = context.connection.handshake_version == 0 and context.api_version == _AIOKAFKA_PRODUCE_VERSION
    return has_its_versions or context.client_id.startswith("aiokafka-")


def _disconnect_rule(context: RequestContext, acks: int) -> _DisconnectRule:
    if acks != 0:
        return _UNKNOWN
    if context.software_name.startswith(_LIBRDKAFKA_SOFTWARE):
        return _RESENDS_UNSENT
    if _is_aiokafka(context) and not context.connection.certificate_hash:
        return _RESENDS_UNSENT  # with TLS, asyncio silently drops writes before it reports the disconnect
    return _JAVA_WITHOUT_ACKS if context.software_name == JAVA_SOFTWARE else _UNKNOWN_WITHOUT_ACKS


@dataclass(slots=True)
class _ForwardedConnection:
    rule: _DisconnectRule
    first_forwarded_at: float
    last_request_at: float
    last_short_gap_at: float


@dataclass(slots=True)
class _ForwardedCounts:
    """All connections with one host and client ID."""

    first_at: float
    last_at: float
    batches: int = 0
    disconnected_at: float = inf


class ForwardedProducers:
    def __init__(self) -> None:
        self._connections: dict[int, _ForwardedConnection] = {}
        self._clients: dict[tuple[str, str], _ForwardedCounts] = {}
        """By host and client ID, least recently forwarded first."""

    def record_request(self, connection_id: int, now: float) -> None:
        """Records any produce request, because a disconnect would also hit those for unmoved partitions."""
        connection = self._connections.get(connection_id)
        if connection is not None:
            if now - connection.last_request_at < connection.rule.min_gap:
                connection.last_short_gap_at = now
            connection.last_request_at = now

    def record_forwarding(
        self, context: RequestContext, acks: int, batches: int, moved_at: float, now: float, *, has_backlog: bool
    ) -> bool:
        """Records forwarded batches. Returns True if the client should be disconnected after this request.

        `has_backlog` is True if the new leader has not yet answered all earlier batches of the connection.
        """
        client = self._client(context, now)
        client.batches += batches

        rule = _disconnect_rule(context, acks)
        connection = self._connections.get(context.connection_id)
        if connection is None:
            context.when_closed(partial(self._forget, context.connection_id))
        if connection is None or connection.rule is not rule or connection.first_forwarded_at < moved_at:
            connection = self._connections[context.connection_id] = _ForwardedConnection(rule, now, now, now)

        has_returned = not rule.causes_refresh and moved_at < client.disconnected_at < connection.first_forwarded_at
        due_at = moved_at + rule.after_move + (_BACKLOG_SECONDS if acks == 0 and has_backlog else 0.0)
        if has_returned or now < due_at or now < connection.last_short_gap_at + rule.observation:
            return False
        client.disconnected_at = now
        return True

    def _client(self, context: RequestContext, now: float) -> _ForwardedCounts:
        key = (context.client_host, context.client_id[:_MAX_CLIENT_ID])
        client = self._clients.pop(key, None)
        if client is None or now >= client.last_at + ACTIVE_SECONDS:
            client = _ForwardedCounts(now, now)
        client.last_at = now

        self._clients[key] = client
        if len(self._clients) > _MAX_TRACKED:
            del self._clients[next(iter(self._clients))]
        return client

    def _forget(self, connection_id: int) -> None:
        del self._connections[connection_id]

    def traffic(self, now: float) -> ForwardedTraffic:
        """Returns the clients that were forwarded in the last `ACTIVE_SECONDS`."""
        self._clients = {key: client for key, client in self._clients.items() if now < client.last_at + ACTIVE_SECONDS}
        rates = {key: client.batches / max(now - client.first_at, 1.0) for key, client in self._clients.items()}
        busiest = [
            ForwardedClient(client_id=client_id, host=host, batches_per_second=round(rates[host, client_id], 1))
            for host, client_id in nlargest(_MAX_LISTED, rates, key=rates.__getitem__)
        ]
        return ForwardedTraffic(batches_per_second=round(sum(rates.values()), 1), clients=busiest)
