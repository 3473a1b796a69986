"""Parts that messages of several families have in common, and parts of the rows of Produce and Fetch."""

from __future__ import annotations

from uuid import UUID

from sprawl_protocol.message import Struct, array, field, int16, int32, int64, string, uint16, uuid
from sprawl_protocol.primitives import NO_ID


class TopicPartition(Struct):
    topic: str = field(string, default="")
    partitions: list[int] = field(array(int32), default_factory=list)


class Listener(Struct):
    name: str = field(string, default="")
    host: str = field(string, default="")
    port: int = field(uint16, default=0)


class KRaftVersionFeature(Struct):
    min_supported_version: int = field(int16, default=0)
    max_supported_version: int = field(int16, default=0)


class LeaderIdAndEpoch(Struct, frozen=True):
    leader_id: int = field(int32, default=-1)
    leader_epoch: int = field(int32, default=-1)


class BatchIndexAndErrorMessage(Struct):
    batch_index: int = field(int32, "8+", default=0)
    batch_index_error_message: str | None = field(string, "8+", default=None, nullable="8+")


class EpochEndOffset(Struct, frozen=True):
    epoch: int = field(int32, "12+", default=-1)
    end_offset: int = field(int64, "12+", default=-1)


class SnapshotId(Struct, frozen=True):
    end_offset: int = field(int64, default=-1)
    epoch: int = field(int32, default=-1)


class AbortedTransaction(Struct):
    producer_id: int = field(int64, "4+", default=0)
    first_offset: int = field(int64, "4+", default=0)


class NodeEndpoint(Struct):
    node_id: int = field(int32, default=0)
    host: str = field(string, default="")
    port: int = field(int32, default=0)
    rack: str | None = field(string, default=None, nullable="0+")


class TopicPartitions(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    partitions: list[int] = field(array(int32), default_factory=list)


class DescribedTopicPartitions(Struct):
    topic_id: UUID = field(uuid, default=NO_ID)
    topic_name: str = field(string, default="")
    partitions: list[int] = field(array(int32), default_factory=list)


class PartitionErrorCode(Struct):
    partition_index: int = field(int32, default=0)
    error_code: int = field(int16, default=0)


class PartitionIndex(Struct):
    partition_index: int = field(int32, default=0)


class TopicPartitionIndexes(Struct):
    name: str = field(string, default="")
    partition_indexes: list[int] = field(array(int32), default_factory=list)


class Assignment(Struct):
    topic_partitions: list[TopicPartitions] = field(array(TopicPartitions), default_factory=list)


class DescribedAssignment(Struct):
    topic_partitions: list[DescribedTopicPartitions] = field(array(DescribedTopicPartitions), default_factory=list)


class TopicErrorCodes(Struct):
    name: str = field(string, default="")
    partitions: list[PartitionErrorCode] = field(array(PartitionErrorCode), default_factory=list)
