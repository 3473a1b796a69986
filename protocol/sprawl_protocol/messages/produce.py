"""The Produce API."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sprawl_protocol.api import ApiKey
from sprawl_protocol.field_io import IS_COMPILED
from sprawl_protocol.items import Items
from sprawl_protocol.message import (
    Request,
    Response,
    array,
    field,
    int16,
    int32,
    string,
)
from sprawl_protocol.messages.parts import NodeEndpoint

if TYPE_CHECKING or IS_COMPILED:
    from sprawl_protocol.rows.classes import (
        PartitionProduceData,
        PartitionProduceResponse,
        TopicProduceData,
        TopicProduceResponse,
    )
else:
    from sprawl_protocol.rows.declared import (
        PartitionProduceData,
        PartitionProduceResponse,
        TopicProduceData,
        TopicProduceResponse,
    )

__all__ = [
    "PartitionProduceData",
    "PartitionProduceResponse",
    "ProduceRequest",
    "ProduceResponse",
    "TopicProduceData",
    "TopicProduceResponse",
]


class ProduceResponse(Response, api_key=ApiKey.PRODUCE, versions="3-13", flexible="9+"):
    responses: list[TopicProduceResponse] = field(array(TopicProduceResponse), default_factory=list)
    throttle_time_ms: int = field(int32, "1+", default=0, ignorable=True)
    node_endpoints: list[NodeEndpoint] = field(array(NodeEndpoint), "10+", default_factory=list, tag=0, tagged="10+")


class ProduceRequest(
    Request,
    response=ProduceResponse,
    items=[
        Items("topic_data", "responses", Items("partition_data", "partition_responses", refused={"base_offset": -1}))
    ],
):
    transactional_id: str | None = field(string, "3+", default=None, nullable="3+")
    acks: int = field(int16, default=0)
    timeout_ms: int = field(int32, default=0)
    topic_data: list[TopicProduceData] = field(array(TopicProduceData), default_factory=list)

    def error_response(self, version: int, code: int, message: str | None = None) -> Response | None:
        """Returns an error response, or None with acks=0, where closing the connection signals the error."""
        return super().error_response(version, code, message) if self.acks else None
