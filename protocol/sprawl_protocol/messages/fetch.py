"""The Fetch API, which consumers and followers use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from uuid import UUID

from sprawl_protocol.api import ApiKey
from sprawl_protocol.field_io import IS_COMPILED
from sprawl_protocol.items import Items
from sprawl_protocol.message import (
    Request,
    Response,
    Struct,
    array,
    field,
    int8,
    int16,
    int32,
    int64,
    string,
    struct,
    uuid,
)
from sprawl_protocol.messages.parts import NodeEndpoint
from sprawl_protocol.primitives import INT32_MAX, NO_ID

if TYPE_CHECKING or IS_COMPILED:
    from sprawl_protocol.rows.classes import FetchableTopicResponse, FetchPartition, FetchTopic, PartitionData
else:
    from sprawl_protocol.rows.declared import FetchableTopicResponse, FetchPartition, FetchTopic, PartitionData

__all__ = [
    "FetchPartition",
    "FetchRequest",
    "FetchResponse",
    "FetchTopic",
    "FetchableTopicResponse",
    "ForgottenTopic",
    "PartitionData",
    "ReplicaState",
]


class FetchResponse(Response, api_key=ApiKey.FETCH, versions="4-18", flexible="12+"):
    throttle_time_ms: int = field(int32, "1+", default=0, ignorable=True)
    error_code: int = field(int16, "7+", default=0, ignorable=True)
    session_id: int = field(int32, "7+", default=0)
    responses: list[FetchableTopicResponse] = field(array(FetchableTopicResponse), default_factory=list)
    node_endpoints: list[NodeEndpoint] = field(array(NodeEndpoint), "16+", default_factory=list, tag=0, tagged="16+")


class ReplicaState(Struct, frozen=True):
    replica_id: int = field(int32, "15+", default=-1)
    replica_epoch: int = field(int64, "15+", default=-1)


_NO_REPLICA: Final = ReplicaState()
"""Shared by all requests of consumers."""


class ForgottenTopic(Struct):
    topic: str = field(string, "7-12", default="", ignorable=True)
    topic_id: UUID = field(uuid, "13+", default=NO_ID, ignorable=True)
    partitions: list[int] = field(array(int32), "7+", default_factory=list)


class FetchRequest(
    Request,
    response=FetchResponse,
    items=[
        Items(
            "topics",
            "responses",
            Items(
                "partitions",
                "partitions",
                renamed={"partition": "partition_index"},
                refused={"high_watermark": -1, "records": b""},
            ),
            until=6,
        )
    ],
):
    cluster_id: str | None = field(string, "12+", default=None, nullable="12+", tag=0, tagged="12+", ignorable=True)
    replica_id: int = field(int32, "0-14", default=-1)
    replica_state: ReplicaState = field(struct(ReplicaState), "15+", default=_NO_REPLICA, tag=1, tagged="15+")
    max_wait_ms: int = field(int32, default=0)
    min_bytes: int = field(int32, default=0)
    max_bytes: int = field(int32, "3+", default=INT32_MAX, ignorable=True)
    isolation_level: int = field(int8, "4+", default=0, ignorable=True)
    session_id: int = field(int32, "7+", default=0, ignorable=True)
    session_epoch: int = field(int32, "7+", default=-1, ignorable=True)
    topics: list[FetchTopic] = field(array(FetchTopic), default_factory=list)
    forgotten_topics_data: list[ForgottenTopic] = field(array(ForgottenTopic), "7+", default_factory=list)
    rack_id: str = field(string, "11+", default="", ignorable=True)
