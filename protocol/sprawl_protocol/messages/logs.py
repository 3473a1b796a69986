"""APIs for the offsets of logs, and for their log directories."""

from __future__ import annotations

from uuid import UUID

from sprawl_protocol.api import ApiKey
from sprawl_protocol.items import Items
from sprawl_protocol.message import (
    Request,
    Response,
    Struct,
    array,
    boolean,
    field,
    int8,
    int16,
    int32,
    int64,
    string,
    uuid,
)
from sprawl_protocol.messages.parts import PartitionErrorCode, PartitionIndex, TopicPartition
from sprawl_protocol.primitives import NO_ID


class ListOffsetsPartitionResponse(Struct):
    partition_index: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    timestamp: int = field(int64, "1+", default=-1)
    offset: int = field(int64, "1+", default=-1)
    leader_epoch: int = field(int32, "4+", default=-1)


class ListOffsetsTopicResponse(Struct):
    name: str = field(string, default="")
    partitions: list[ListOffsetsPartitionResponse] = field(array(ListOffsetsPartitionResponse), default_factory=list)


class ListOffsetsResponse(Response, api_key=ApiKey.LIST_OFFSETS, versions="1-11", flexible="6+"):
    throttle_time_ms: int = field(int32, "2+", default=0, ignorable=True)
    topics: list[ListOffsetsTopicResponse] = field(array(ListOffsetsTopicResponse), default_factory=list)


class ListOffsetsPartition(Struct):
    partition_index: int = field(int32, default=0)
    current_leader_epoch: int = field(int32, "4+", default=-1, ignorable=True)
    timestamp: int = field(int64, default=0)


class ListOffsetsTopic(Struct):
    name: str = field(string, default="")
    partitions: list[ListOffsetsPartition] = field(array(ListOffsetsPartition), default_factory=list)


class ListOffsetsRequest(
    Request, response=ListOffsetsResponse, items=[Items("topics", "topics", Items("partitions", "partitions"))]
):
    replica_id: int = field(int32, default=0)
    isolation_level: int = field(int8, "2+", default=0)
    topics: list[ListOffsetsTopic] = field(array(ListOffsetsTopic), default_factory=list)
    timeout_ms: int = field(int32, "10+", default=0, ignorable=True)


class OffsetForLeaderEpochResponseEpochEndOffset(Struct):
    error_code: int = field(int16, default=0)
    partition: int = field(int32, default=0)
    leader_epoch: int = field(int32, "1+", default=-1, ignorable=True)
    end_offset: int = field(int64, default=-1)


class OffsetForLeaderTopicResult(Struct):
    topic: str = field(string, default="")
    partitions: list[OffsetForLeaderEpochResponseEpochEndOffset] = field(
        array(OffsetForLeaderEpochResponseEpochEndOffset), default_factory=list
    )


class OffsetForLeaderEpochResponse(Response, api_key=ApiKey.OFFSET_FOR_LEADER_EPOCH, versions="2-4", flexible="4+"):
    throttle_time_ms: int = field(int32, "2+", default=0, ignorable=True)
    topics: list[OffsetForLeaderTopicResult] = field(array(OffsetForLeaderTopicResult), default_factory=list)


class OffsetForLeaderPartition(Struct):
    partition: int = field(int32, default=0)
    current_leader_epoch: int = field(int32, "2+", default=-1, ignorable=True)
    leader_epoch: int = field(int32, default=0)


class OffsetForLeaderTopic(Struct):
    topic: str = field(string, default="")
    partitions: list[OffsetForLeaderPartition] = field(array(OffsetForLeaderPartition), default_factory=list)


class OffsetForLeaderEpochRequest(
    Request,
    response=OffsetForLeaderEpochResponse,
    items=[
        Items("topics", "topics", Items("partitions", "partitions", refused={"leader_epoch": -1, "end_offset": -1}))
    ],
):
    replica_id: int = field(int32, "3+", default=-2, ignorable=True)
    topics: list[OffsetForLeaderTopic] = field(array(OffsetForLeaderTopic), default_factory=list)


class DeleteRecordsPartitionResult(Struct):
    partition_index: int = field(int32, default=0)
    low_watermark: int = field(int64, default=0)
    error_code: int = field(int16, default=0)


class DeleteRecordsTopicResult(Struct):
    name: str = field(string, default="")
    partitions: list[DeleteRecordsPartitionResult] = field(array(DeleteRecordsPartitionResult), default_factory=list)


class DeleteRecordsResponse(Response, api_key=ApiKey.DELETE_RECORDS, versions="0-2", flexible="2+"):
    throttle_time_ms: int = field(int32, default=0)
    topics: list[DeleteRecordsTopicResult] = field(array(DeleteRecordsTopicResult), default_factory=list)


class DeleteRecordsPartition(Struct):
    partition_index: int = field(int32, default=0)
    offset: int = field(int64, default=0)


class DeleteRecordsTopic(Struct):
    name: str = field(string, default="")
    partitions: list[DeleteRecordsPartition] = field(array(DeleteRecordsPartition), default_factory=list)


class DeleteRecordsRequest(
    Request,
    response=DeleteRecordsResponse,
    items=[Items("topics", "topics", Items("partitions", "partitions", refused={"low_watermark": -1}))],
):
    topics: list[DeleteRecordsTopic] = field(array(DeleteRecordsTopic), default_factory=list)
    timeout_ms: int = field(int32, default=0)


class DescribeLogDirsPartition(Struct):
    partition_index: int = field(int32, default=0)
    partition_size: int = field(int64, default=0)
    offset_lag: int = field(int64, default=0)
    is_future_key: bool = field(boolean, default=False)


class DescribeLogDirsTopic(Struct):
    name: str = field(string, default="")
    partitions: list[DescribeLogDirsPartition] = field(array(DescribeLogDirsPartition), default_factory=list)


class DescribeLogDirsResult(Struct):
    error_code: int = field(int16, default=0)
    log_dir: str = field(string, default="")
    topics: list[DescribeLogDirsTopic] = field(array(DescribeLogDirsTopic), default_factory=list)
    total_bytes: int = field(int64, "4+", default=-1, ignorable=True)
    usable_bytes: int = field(int64, "4+", default=-1, ignorable=True)
    is_cordoned: bool = field(boolean, "5+", default=False, ignorable=True)


class DescribeLogDirsResponse(Response, api_key=ApiKey.DESCRIBE_LOG_DIRS, versions="1-5", flexible="2+"):
    throttle_time_ms: int = field(int32, default=0)
    error_code: int = field(int16, "3+", default=0, ignorable=True)
    results: list[DescribeLogDirsResult] = field(array(DescribeLogDirsResult), default_factory=list)


class DescribeLogDirsRequest(Request, response=DescribeLogDirsResponse):
    topics: list[TopicPartition] | None = field(array(TopicPartition), default_factory=list, nullable="0+")


class AlterReplicaLogDirTopicResult(Struct):
    topic_name: str = field(string, default="")
    partitions: list[PartitionErrorCode] = field(array(PartitionErrorCode), default_factory=list)


class AlterReplicaLogDirsResponse(Response, api_key=ApiKey.ALTER_REPLICA_LOG_DIRS, versions="1-2", flexible="2+"):
    throttle_time_ms: int = field(int32, default=0)
    results: list[AlterReplicaLogDirTopicResult] = field(array(AlterReplicaLogDirTopicResult), default_factory=list)


class AlterReplicaLogDirTopic(Struct):
    name: str = field(string, default="")
    partitions: list[int] = field(array(int32), default_factory=list)


class AlterReplicaLogDir(Struct):
    path: str = field(string, default="")
    topics: list[AlterReplicaLogDirTopic] = field(array(AlterReplicaLogDirTopic), default_factory=list)


class AlterReplicaLogDirsRequest(
    Request,
    response=AlterReplicaLogDirsResponse,
    items=[Items("dirs.topics", "results", Items("partitions", "partitions"), renamed={"name": "topic_name"})],
):
    dirs: list[AlterReplicaLogDir] = field(array(AlterReplicaLogDir), default_factory=list)


class AssignReplicasToDirsResponseTopicData(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[PartitionErrorCode] = field(array(PartitionErrorCode), default_factory=list)


class DirectoryData(Struct):
    id: UUID = field(uuid, default=NO_ID)
    topics: list[AssignReplicasToDirsResponseTopicData] = field(
        array(AssignReplicasToDirsResponseTopicData), default_factory=list
    )


class AssignReplicasToDirsResponse(Response, api_key=ApiKey.ASSIGN_REPLICAS_TO_DIRS, versions="0", flexible="0+"):
    throttle_time_ms: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    directories: list[DirectoryData] = field(array(DirectoryData), default_factory=list)


class AssignReplicasToDirsRequestTopicData(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[PartitionIndex] = field(array(PartitionIndex), default_factory=list)


class AssignReplicasToDirsRequestDirectoryData(Struct):
    id: UUID = field(uuid, default=NO_ID)
    topics: list[AssignReplicasToDirsRequestTopicData] = field(
        array(AssignReplicasToDirsRequestTopicData), default_factory=list
    )


class AssignReplicasToDirsRequest(Request, response=AssignReplicasToDirsResponse):
    broker_id: int = field(int32, default=0)
    broker_epoch: int = field(int64, default=-1)
    directories: list[AssignReplicasToDirsRequestDirectoryData] = field(
        array(AssignReplicasToDirsRequestDirectoryData), default_factory=list
    )
