"""Handles Produce with direct routing, and forwards batches for partitions that this broker has handed over.

An idempotent producer gets NOT_LEADER_OR_FOLLOWER, as from Kafka. For other producers, the batches that the handover
has held are forwarded. Later ones are rejected or forwarded, as `forwarded_producers.py` decides, until the client
refreshes its metadata or `sprawl.produce.forwarding.ms` has passed.

A forwarded batch waits for its leader as long as the client itself would: until the leader changes, or the request
times out. It counts as request memory meanwhile, and stops waiting once other requests need that memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from math import inf
from typing import Final

from sprawl.base.wire.dispatch import Later, Outcome, RequestContext, Settled
from sprawl.base.wire.memory import RequestMemory
from sprawl.base.wire.pacing import JAVA_SOFTWARE
from sprawl.base.wire.peers import PeerConnections
from sprawl.broker.any_node.forwarded_producers import ForwardedProducers, retries_in_order
from sprawl.broker.any_node.produce import NO_RETRY_SECONDS, AnyNodeProduce, includes_any
from sprawl.broker.any_node.relay import NodeRelays
from sprawl.broker.handlers.forwarder import NOBODY, Forwarder
from sprawl.broker.partitions.leader_moves import LeaderMoves, partition_key
from sprawl.broker.routing.leader_hints import LeaderHints
from sprawl_protocol.message import Request
from sprawl_protocol.messages import ProduceRequest, ProduceResponse, TopicProduceData

_RECONNECT_PAUSE_MS: Final = 300
"""The disconnect must fall into this pause, even if the broker or the client stalls briefly."""
_PROMPT_RESPONSE_SECONDS: Final = 0.1
"""After a slower response, too little of the client's pause is left for a disconnect."""


class FormerLeaderProduce(AnyNodeProduce):
    def __init__(
        self,
        own: Callable[[RequestContext, ProduceRequest, bool], Outcome],
        forwarder: Forwarder,
        peers: PeerConnections,
        hints: LeaderHints,
        moves: LeaderMoves,
        memory: RequestMemory,
        producers: ForwardedProducers,
    ) -> None:
        relays = NodeRelays(peers, forwarder, "relay-moved", self._keeps_waiting)
        bulk_relays = NodeRelays(peers, forwarder, "relay-moved-bulk", self._keeps_waiting)
        AnyNodeProduce.__init__(self, own, forwarder, relays, bulk_relays, hints, moves)
        self._memory = memory
        self._producers = producers

    def _route(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        connection = context.connection
        if connection.is_half_closed and request.acks != 0:
            return None  # the client cannot get a response, so its retry would duplicate the batches
        if connection.is_idempotent and request.acks != 0:
            return self._own(context, request, False)

        has_moved = False
        if self._moves.handed_over.added_at:
            self._producers.record_request(context.connection_id, asyncio.get_running_loop().time())
            has_moved = includes_any(request, self._moves.handed_over)

        if not self._needs_routing(context, request, has_moved):
            return self._own(context, request, False)
        if has_moved and not connection.is_internal and not retries_in_order(context, request.acks):
            return self._forward(context, request)
        return super()._route(context, request)

    def _forward(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        """Forwards a request, and disconnects its client if that safely makes it refresh its metadata."""
        connection = context.connection
        now = asyncio.get_running_loop().time()
        move_times = self._move_times(request, now)
        has_backlog = connection.routed_batches is not None and connection.routed_batches.unanswered_bytes > 0
        is_disconnect_due = self._producers.record_forwarding(
            context, request.acks, len(move_times), min(move_times, default=now), now, has_backlog=has_backlog
        )

        outcome = super()._route(context, request)
        if not isinstance(outcome, Later):
            return outcome
        connection.waits_for_store = True  # a paused leader must not fill this broker's produce window

        if request.acks == 0:
            if is_disconnect_due and connection.half_close is not None:
                connection.half_close()
        elif context.software_name == JAVA_SOFTWARE:
            outcome.through(partial(_pause_and_disconnect, context))
        elif is_disconnect_due:
            outcome.through(partial(_disconnect_if_prompt, context, now))
        return outcome

    def _move_times(self, request: ProduceRequest, now: float) -> list[float]:
        """Returns the time of the handover for each batch whose partition has moved."""
        handed_over = self._moves.handed_over
        times: list[float] = []
        for topic in request.topic_data:
            for data in topic.partition_data:
                key = partition_key(topic.name, topic.topic_id, data.index)
                if handed_over.contains(key, now):
                    times.append(handed_over.added_at[key])
        return times

    def _needs_routing(self, context: RequestContext, request: ProduceRequest, has_moved: bool) -> bool:
        if includes_any(request, self._moves.handing_over):
            return True
        if has_moved:
            return not retries_in_order(context, request.acks)

        producer = context.connection.routed_batches
        if producer is None or not producer.lines:
            return False
        producer.drop_idle_lines(asyncio.get_running_loop().time())
        return bool(producer.lines)

    def _destinations(self, topic: TopicProduceData, indexes: list[int]) -> list[int]:
        """Returns the leaders of partitions that were handed over, and this broker for all others."""
        now = asyncio.get_running_loop().time()
        brokers = super()._destinations(topic, indexes)
        for position, index in enumerate(indexes):
            key = partition_key(topic.name, topic.topic_id, index)
            if brokers[position] == NOBODY or not self._moves.handed_over.contains(key, now):
                brokers[position] = self._node_id
        return brokers

    def _leader_wait_seconds(self, key: object, node: int, acks: int, now: float) -> float:
        has_moved = self._moves.handed_over.contains(key, now)
        if has_moved and node != self._node_id and not self._memory.contended:
            return inf
        is_moving = has_moved or self._moves.elected.contains(key, now)
        return NO_RETRY_SECONDS if is_moving and self._moves.handed_over.seconds else 0.0

    def _keeps_waiting(self, node: int, request: Request) -> bool:
        """Returns True if a silent broker may still append the request."""
        assert isinstance(request, ProduceRequest), "these relays carry only batches"
        topic = request.topic_data[0]
        is_leader = self._forwarder.leader_of(topic.name, topic.topic_id, topic.partition_data[0].index) == node
        return is_leader and not self._memory.contended and not self._forwarder.isolation.is_isolated


def _disconnect_if_prompt(context: RequestContext, arrival: float, response: Settled) -> Settled:
    close_when_idle = context.connection.close_when_idle
    if close_when_idle is not None and asyncio.get_running_loop().time() < arrival + _PROMPT_RESPONSE_SECONDS:
        close_when_idle()
    return response


def _pause_and_disconnect(context: RequestContext, response: Settled) -> Settled:
    """Pauses a Java producer (KIP-219), and disconnects it during the pause, which makes it refresh its metadata."""
    close_when_idle = context.connection.close_when_idle
    if isinstance(response, ProduceResponse) and close_when_idle is not None:
        response.throttle_time_ms = max(response.throttle_time_ms, _RECONNECT_PAUSE_MS)
        close_when_idle()
    return response
