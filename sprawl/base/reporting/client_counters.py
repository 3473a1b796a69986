"""Counts what a broker has done to consumers: denials, throttling, rejected commits, fencing and released records.

A request that is served normally costs nothing here. Lag diagnoses read the counters of all brokers.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.client_facts import LONGEST_NAME, ClientFact, ClientFactKind, ClientName, CountedFact
from sprawl.base.reporting.producer_traffic import ProducingClient
from sprawl_protocol.errors import ErrorCode

MAX_CLIENTS: Final = 500
MAX_FACTS: Final = 8
"""Limit for each client, so that one client cannot displace the facts of the others."""
_KEPT_SECONDS: Final = 86_400.0
_SERIES_SECONDS: Final = 600.0
"""Idle time after which a fact's count restarts."""
_FENCING: Final = (ErrorCode.FENCED_INSTANCE_ID, ErrorCode.UNRELEASED_INSTANCE_ID)
_RETRIABLE: Final = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)


@dataclass(slots=True)
class _FactSeries:
    first_at: float
    last_at: float
    count: int = 0


class ClientCounters:
    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._clients: dict[ClientName | str, dict[ClientFact, _FactSeries]] = {}
        """Facts by client, or by share group. The latest comes last, in both dictionaries."""

    def observe(self, fact: ClientFact, count: int = 1) -> None:
        now, owner = self._now(), fact.client or fact.group
        facts = self._clients[owner] = self._clients.pop(owner, {})
        series = facts.pop(fact, None)
        if series is None or now - series.last_at > _SERIES_SECONDS:
            series = _FactSeries(now, now)
        series.last_at = now
        series.count += count
        facts[fact] = series
        if len(facts) > MAX_FACTS:
            del facts[next(iter(facts))]
        if len(self._clients) > MAX_CLIENTS:
            del self._clients[next(iter(self._clients))]

    def record_request(
        self, kind: ClientFactKind, client: ProducingClient, *, group: str = "", topic: str = "", error: str = ""
    ) -> None:
        name = ClientName.of(client.client_id, client.client_host)
        self.observe(ClientFact(kind, name, group[:LONGEST_NAME], topic[:LONGEST_NAME], error))

    def member_refused(self, client: ProducingClient, group: str, error: ErrorCode) -> None:
        """Records a join or heartbeat error that fences the member. Most others are part of an ordinary rebalance."""
        if error in _FENCING:
            self.record_request(ClientFactKind.FENCED, client, group=group)

    def commit_refused(self, client: ProducingClient, group: str, error: ErrorCode) -> None:
        if error in _FENCING:
            self.member_refused(client, group, error)
        elif error not in _RETRIABLE:
            self.record_request(ClientFactKind.COMMIT_REFUSED, client, group=group, error=error.name)

    def facts(self) -> list[CountedFact]:
        now = self._now()
        return [
            CountedFact(fact, series.count, now - series.first_at, now - series.last_at)
            for facts in self._clients.values()
            for fact, series in facts.items()
            if now - series.last_at < _KEPT_SECONDS
        ]
