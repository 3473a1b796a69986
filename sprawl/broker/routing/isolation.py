"""Tracks what a broker cannot serve because it is cut off from other brokers, and redirects its clients.

`sprawl/node/wiring/network_feature.py` updates the state. An isolated broker has stale metadata, and clients prefer it
over all others, because their connection to it is open and idle. The broker therefore:

1. reports no leader for the partitions whose leader is uncertain;
2. closes the connection of a client that keeps requesting metadata;
3. rejects that client's new connections for a few seconds if it serves no partition, because librdkafka reconnects
   immediately.

The broker stays in its own broker list, because it may be the only survivor. librdkafka drops a broker that is missing
from the list, and might then retry the dead ones forever.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final
from uuid import UUID

from sprawl.base.wire.dispatch import Handler, Hangup, Outcome, RequestContext
from sprawl.cluster.metadata.image import TopicIdPartition, TopicImage
from sprawl.cluster.metadata.records import NO_LEADER
from sprawl_protocol.message import Request, Response

_ASKING_SECONDS: Final = 2.0
"""How long an isolated broker serves a connection's metadata requests. A tool's single query needs less."""
_AWAY_SECONDS: Final = 10.0
_ASK_ANOTHER_NODE: Final = "this broker is isolated from the cluster: use another broker"
_OWN_TOOL: Final = "sprawl-admin"
"""Client id of operators, who ask an isolated node on purpose."""


class Isolation:
    def __init__(self) -> None:
        self.is_isolated = False
        """True if this broker has had no lease for a long time, or cannot forward requests to a leader."""
        self.serves_nothing = False
        """True if this node is isolated, and doubts all its leaderships."""
        self.doubted: frozenset[TopicIdPartition] = frozenset()
        """Partitions that this node leads in doubt (`Replica.in_doubt`)."""
        self.unreachable: dict[int, float] = {}
        """Brokers that do not respond to this node's probes, each with the time of the first failure."""
        self._sent_on: dict[tuple[str, str], float] = {}
        """Redirected clients by host and ID, with the time until which they are rejected, earliest first."""
        self._subscribers: list[Callable[[UUID, int], None]] = []

    def on_doubt(self, subscriber: Callable[[UUID, int], None]) -> None:
        """Registers a callback for each partition whose leadership becomes uncertain."""
        self._subscribers.append(subscriber)

    def doubt_began(self, topic_id: UUID, index: int) -> None:
        for subscriber in self._subscribers:
            subscriber(topic_id, index)

    def leader_of(self, topic: TopicImage, index: int) -> int:
        """Returns the leader to which clients should go; NO_LEADER if this node knows none."""
        return NO_LEADER if self.doubted and (topic.id, index) in self.doubted else topic.partitions[index].leader

    def admit(self, handler: Handler, context: RequestContext, request: Request) -> Outcome:
        """Passes a connection's first request to `handler`. Raises `Hangup` for a client that was redirected."""
        if self.serves_nothing and context.peer is None:
            now = asyncio.get_running_loop().time()
            if now < self._sent_on.get((context.client_host, context.client_id), now):
                raise Hangup(_ASK_ANOTHER_NODE)
        return handler(context, request)

    def send_on[R: Response](self, context: RequestContext, answer: R) -> R:
        """Returns the response to a leader or coordinator lookup.

        Raises `Hangup` with the response if the client should switch to another broker.
        """
        connection = context.connection
        if connection.is_internal or connection.peer is not None or context.client_id == _OWN_TOOL:
            return answer
        now = asyncio.get_running_loop().time()
        if not self.is_isolated:
            connection.redirect_at = None
        elif connection.redirect_at is None:
            connection.redirect_at = now + _ASKING_SECONDS
        elif now >= connection.redirect_at:
            self._keep_away(context.client_host, context.client_id, now)
            raise Hangup(_ASK_ANOTHER_NODE, answer)
        return answer

    def _keep_away(self, host: str, client_id: str, now: float) -> None:
        sent_on = self._sent_on
        while sent_on and sent_on[earliest := next(iter(sent_on))] <= now:
            del sent_on[earliest]
        sent_on.setdefault((host, client_id), now + _AWAY_SECONDS)
