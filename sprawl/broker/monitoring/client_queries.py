"""Provides group coordinators with this broker's client history, and with consumers' fetch positions.

Positions are read from the fetch sessions on demand, so that they add no work to a fetch.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from sprawl.base.contract.client_facts import ClientFactsQuery, ClientName, FetchPosition, NodeClientFacts
from sprawl.base.reporting.client_counters import ClientCounters
from sprawl.base.reporting.history import NodeHistory
from sprawl.base.reporting.node_load import is_overloaded
from sprawl.base.runtime import Clock
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl.broker.partitions.fetch_sessions import FetchSession, FetchSessions
from sprawl.broker.routing.router import Router

_MAX_POSITIONS: Final = 20_000
_REPEATED: Final = 3
_RETRY_SECONDS: Final = 90.0


class ClientQueries:
    def __init__(
        self,
        authorizer: Authorizer,
        counters: ClientCounters,
        sessions: FetchSessions,
        router: Router,
        history: NodeHistory,
        clock: Clock,
    ) -> None:
        self._authorizer = authorizer
        self._counters = counters
        self._sessions = sessions
        self._router = router
        self._history = history
        self._clock = clock

    async def facts(self, requester: Requester, query: ClientFactsQuery) -> NodeClientFacts:
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        clients = set(query.positions_of)
        positions = (
            position
            for session in self._sessions.kept()
            if session.consumer is not None and session.consumer in clients
            for position in self._positions(session.consumer, session)
        )
        load = self._history.load
        return NodeClientFacts(
            self._counters.facts(),
            [position async for position in cooperatively(islice(positions, _MAX_POSITIONS))],
            load is not None and is_overloaded(load),
        )

    def _positions(self, client: ClientName, session: FetchSession) -> Iterator[FetchPosition]:
        now = self._clock.monotonic()
        idle_seconds = now - session.latest_fetch.at
        for wanted in tuple(session.partitions):
            topic, index = wanted.topic, wanted.position.partition
            name = self._router.topic_name(topic.name, topic.id)
            restarts = session.restarts.get((topic.name, topic.id, index))
            if restarts is not None and restarts.count >= _REPEATED and now - restarts.at < _RETRY_SECONDS:
                yield FetchPosition(client, name, index, restarts.offset, idle_seconds, is_repeated=True)
            else:
                yield FetchPosition(client, name, index, wanted.position.fetch_offset, idle_seconds)
