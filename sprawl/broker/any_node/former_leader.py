"""Handles Produce with direct routing, and forwards batches for partitions that this broker has handed over.

An idempotent producer gets NOT_LEADER_OR_FOLLOWER, as from Kafka. For other producers, the batches that the handover
has held are forwarded. A broker cannot see whether a client retries, so it rejects later batches only if the client is
known to retry in order. It forwards the rest until the client refreshes its metadata, or until
`sprawl.produce.forwarding.ms` has passed.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from sprawl.base.wire.dispatch import Later, Outcome, RequestContext, Settled
from sprawl.base.wire.pacing import JAVA_SOFTWARE
from sprawl.broker.any_node.produce import NO_RETRY_SECONDS, AnyNodeProduce, includes_any
from sprawl.broker.handlers.forwarder import NOBODY
from sprawl.broker.partitions.leader_moves import partition_key
from sprawl.broker.routing.leader_hints import PRODUCE_HINTS_SINCE
from sprawl_protocol.messages import ProduceRequest, ProduceResponse, TopicProduceData

_RETRYING_SOFTWARE: Final = ("librdkafka", "confluent-kafka-", "sarama")
"""Prefixes of the software names (KIP-511) of clients that retry in order, even without leader hints."""
_RECONNECT_PAUSE_MS: Final = 100


def _retries_in_order(context: RequestContext, request: ProduceRequest) -> bool:
    """Returns True if a non-idempotent client follows NOT_LEADER_OR_FOLLOWER without losing or reordering records."""
    if request.acks == 0:
        return False
    if context.software_name == JAVA_SOFTWARE:
        return False  # it reverses the order of rejected batches, and `retries=0` also turns idempotence off
    return context.api_version >= PRODUCE_HINTS_SINCE or context.software_name.startswith(_RETRYING_SOFTWARE)


class FormerLeaderProduce(AnyNodeProduce):
    def _route(self, context: RequestContext, request: ProduceRequest) -> Outcome:
        if context.connection.is_idempotent and request.acks != 0:
            return self._own(context, request, False)

        has_moved = includes_any(request, self._moves.handed_over)
        if not self._needs_routing(context, request, has_moved):
            return self._own(context, request, False)

        outcome = super()._route(context, request)
        if has_moved and context.software_name == JAVA_SOFTWARE and isinstance(outcome, Later):
            return outcome.through(partial(_prompt_metadata_refresh, context))
        return outcome

    def _needs_routing(self, context: RequestContext, request: ProduceRequest, has_moved: bool) -> bool:
        if includes_any(request, self._moves.handing_over):
            return True
        if has_moved:
            return not _retries_in_order(context, request)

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

    def _leader_wait_seconds(self, key: object, acks: int, now: float) -> float:
        is_moving = self._moves.handed_over.contains(key, now) or self._moves.elected.contains(key, now)
        return NO_RETRY_SECONDS if is_moving and self._moves.handed_over.seconds else 0.0


def _prompt_metadata_refresh(context: RequestContext, response: Settled) -> Settled:
    """Pauses a Java producer (KIP-219), and disconnects it during the pause, which makes it refresh its metadata."""
    close_when_idle = context.connection.close_when_idle
    if isinstance(response, ProduceResponse) and close_when_idle is not None:
        response.throttle_time_ms = max(response.throttle_time_ms, _RECONNECT_PAUSE_MS)
        close_when_idle()
    return response
