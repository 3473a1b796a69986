"""Persistence of share group state, between brokers (KIP-932)."""

from __future__ import annotations

from uuid import UUID

from sprawl_protocol.api import ApiKey
from sprawl_protocol.items import Items
from sprawl_protocol.message import (
    OWN_TAG,
    Request,
    Response,
    Struct,
    array,
    binary,
    boolean,
    field,
    int8,
    int16,
    int32,
    int64,
    string,
    uuid,
)
from sprawl_protocol.primitives import NO_ID, Buffer


class PartitionResult(Struct):
    partition: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default=None, nullable="0+")


class StateResult(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[PartitionResult] = field(array(PartitionResult), default_factory=list)


class InitializeShareGroupStateResponse(
    Response, api_key=ApiKey.INITIALIZE_SHARE_GROUP_STATE, versions="0", flexible="0+"
):
    results: list[StateResult] = field(array(StateResult), default_factory=list)


class InitializeShareGroupStateRequestPartitionData(Struct):
    partition: int = field(int32, default=0)
    state_epoch: int = field(int32, default=0)
    start_offset: int = field(int64, default=0)


class InitializeStateData(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[InitializeShareGroupStateRequestPartitionData] = field(
        array(InitializeShareGroupStateRequestPartitionData), default_factory=list
    )


class InitializeShareGroupStateRequest(
    Request,
    response=InitializeShareGroupStateResponse,
    items=[Items("topics", "results", Items("partitions", "partitions"))],
):
    group_id: str = field(string, default="")
    topics: list[InitializeStateData] = field(array(InitializeStateData), default_factory=list)


class StateBatch(Struct):
    first_offset: int = field(int64, default=0)
    last_offset: int = field(int64, default=0)
    delivery_state: int = field(int8, default=0)
    delivery_count: int = field(int16, default=0)
    hold: Buffer = field(binary, default=b"", tagged="0+", tag=OWN_TAG, ignorable=True)
    """The lock or backoff of the records."""


class ReadShareGroupStateResponsePartitionResult(Struct):
    partition: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default=None, nullable="0+")
    state_epoch: int = field(int32, default=0)
    start_offset: int = field(int64, default=0)
    state_batches: list[StateBatch] = field(array(StateBatch), default_factory=list)
    has_more: bool = field(boolean, default=False, tagged="0+", tag=OWN_TAG, ignorable=True)
    """More batches may follow this page."""


class ReadStateResult(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[ReadShareGroupStateResponsePartitionResult] = field(
        array(ReadShareGroupStateResponsePartitionResult), default_factory=list
    )


class ReadShareGroupStateResponse(Response, api_key=ApiKey.READ_SHARE_GROUP_STATE, versions="0", flexible="0+"):
    results: list[ReadStateResult] = field(array(ReadStateResult), default_factory=list)


class ReadStatePartition(Struct):
    partition: int = field(int32, default=0)
    leader_epoch: int = field(int32, default=0)
    page_start: int = field(int64, default=-1, tagged="0+", tag=OWN_TAG, ignorable=True)
    """Asks for only the first batches that end after this offset."""


class ReadStateData(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[ReadStatePartition] = field(array(ReadStatePartition), default_factory=list)


class ReadShareGroupStateRequest(
    Request, response=ReadShareGroupStateResponse, items=[Items("topics", "results", Items("partitions", "partitions"))]
):
    group_id: str = field(string, default="")
    topics: list[ReadStateData] = field(array(ReadStateData), default_factory=list)


class WriteShareGroupStateResponse(Response, api_key=ApiKey.WRITE_SHARE_GROUP_STATE, versions="0-1", flexible="0+"):
    results: list[StateResult] = field(array(StateResult), default_factory=list)


class WriteShareGroupStateRequestPartitionData(Struct):
    partition: int = field(int32, default=0)
    state_epoch: int = field(int32, default=0)
    leader_epoch: int = field(int32, default=0)
    start_offset: int = field(int64, default=0)
    delivery_complete_count: int = field(int32, "1+", default=-1, ignorable=True)
    state_batches: list[StateBatch] = field(array(StateBatch), default_factory=list)


class WriteStateData(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[WriteShareGroupStateRequestPartitionData] = field(
        array(WriteShareGroupStateRequestPartitionData), default_factory=list
    )


class WriteShareGroupStateRequest(
    Request,
    response=WriteShareGroupStateResponse,
    items=[Items("topics", "results", Items("partitions", "partitions"))],
):
    group_id: str = field(string, default="")
    topics: list[WriteStateData] = field(array(WriteStateData), default_factory=list)


class DeleteShareGroupStateResponse(Response, api_key=ApiKey.DELETE_SHARE_GROUP_STATE, versions="0", flexible="0+"):
    results: list[StateResult] = field(array(StateResult), default_factory=list)


class DeleteShareGroupStateRequestPartitionData(Struct):
    partition: int = field(int32, default=0)


class DeleteStateData(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[DeleteShareGroupStateRequestPartitionData] = field(
        array(DeleteShareGroupStateRequestPartitionData), default_factory=list
    )


class DeleteShareGroupStateRequest(
    Request,
    response=DeleteShareGroupStateResponse,
    items=[Items("topics", "results", Items("partitions", "partitions"))],
):
    group_id: str = field(string, default="")
    topics: list[DeleteStateData] = field(array(DeleteStateData), default_factory=list)


class ReadShareGroupStateSummaryResponsePartitionResult(Struct):
    partition: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    error_message: str | None = field(string, default=None, nullable="0+")
    state_epoch: int = field(int32, default=0)
    leader_epoch: int = field(int32, default=0)
    start_offset: int = field(int64, default=0)
    delivery_complete_count: int = field(int32, "1+", default=-1, ignorable=True)


class ReadStateSummaryResult(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[ReadShareGroupStateSummaryResponsePartitionResult] = field(
        array(ReadShareGroupStateSummaryResponsePartitionResult), default_factory=list
    )


class ReadShareGroupStateSummaryResponse(
    Response, api_key=ApiKey.READ_SHARE_GROUP_STATE_SUMMARY, versions="0-1", flexible="0+"
):
    results: list[ReadStateSummaryResult] = field(array(ReadStateSummaryResult), default_factory=list)


class ReadShareGroupStateSummaryRequest(
    Request,
    response=ReadShareGroupStateSummaryResponse,
    items=[Items("topics", "results", Items("partitions", "partitions"))],
):
    group_id: str = field(string, default="")
    topics: list[ReadStateData] = field(array(ReadStateData), default_factory=list)
