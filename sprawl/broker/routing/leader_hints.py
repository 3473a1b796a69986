"""Adds the new leader to Produce and Fetch responses with NOT_LEADER_OR_FOLLOWER (KIP-951), so that clients need not
ask for metadata first.

The response gets leaders, epochs and addresses like a Metadata response to the same client.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final
from uuid import UUID

from sprawl.base.wire.dispatch import RequestContext
from sprawl.broker.routing.endpoints import Endpoints, Routes
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
    ProduceResponse,
    ShareAcknowledgeResponse,
    ShareFetchResponse,
)

PRODUCE_HINTS_SINCE: Final = 10
_FETCH_SINCE: Final = 16
_WRONG_LEADER: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH})

AnsweredTopic = tuple[str, UUID, Iterable[Any]]
"""Name and id of a topic, and the results for its partitions."""


class LeaderHints:
    def __init__(self, image: Callable[[], MetadataImage], endpoints: Endpoints) -> None:
        self._image = image
        self._endpoints = endpoints

    def add_to_produce(self, context: RequestContext, response: ProduceResponse) -> None:
        if context.api_version >= PRODUCE_HINTS_SINCE:
            topics = ((topic.name, topic.topic_id, topic.partition_responses) for topic in response.responses)
            response.node_endpoints = self._add(context, topics, "index")

    def add_to_fetch(self, context: RequestContext, response: FetchResponse) -> None:
        if context.api_version >= _FETCH_SINCE:
            topics = ((topic.topic, topic.topic_id, topic.partitions) for topic in response.responses)
            response.node_endpoints = self._add(context, topics, "partition_index")

    def add_to_share(self, context: RequestContext, response: ShareFetchResponse | ShareAcknowledgeResponse) -> None:
        topics = (("", topic.topic_id, topic.partitions) for topic in response.responses)
        response.node_endpoints = self._add(context, topics, "partition_index")

    def _add(self, context: RequestContext, topics: Iterable[AnsweredTopic], index: str) -> list[NodeEndpoint]:
        """Adds the current leaders to the results of misrouted partitions, and returns their addresses.

        `index` is the name of a result's partition index field.
        """
        endpoints: dict[int, NodeEndpoint] = {}
        for name, topic_id, answers in topics:
            for answer in answers:
                if answer.error_code not in _WRONG_LEADER:
                    continue
                leader, epoch, routes = self._leader(context, name, topic_id, getattr(answer, index))
                answer.current_leader = LeaderIdAndEpoch(leader_id=leader, leader_epoch=epoch)
                if leader in routes.shown:
                    at, rack = routes.shown[leader], routes.rack_of(leader, self._image())
                    endpoints[leader] = NodeEndpoint(node_id=leader, host=at.host, port=at.port, rack=rack)
        return list(endpoints.values())

    def _leader(self, context: RequestContext, name: str, topic_id: UUID, index: int) -> tuple[int, int, Routes]:
        """Returns a partition's leader and epoch, or -1 for both if the client can reach no leader.

        Only the node that the client is connected to knows the client's listener.
        """
        image, routes = self._image(), self._endpoints.routes(context)
        topic = image.topics.get(name) if name else image.topics_by_id.get(topic_id)
        if context.is_forwarded or topic is None or not 0 <= index < len(topic.partitions):
            return -1, -1, routes
        partition = topic.partitions[index]
        shown = routes.shown_as(self._endpoints.isolation.leader_of(topic, index))
        return (-1, -1, routes) if shown is None else (shown, partition.leader_epoch, routes)
