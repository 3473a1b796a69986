"""The rows of Produce and Fetch as classes that mypyc compiles.

Generated from the declarations by `python -m tools.row_codec`. Do not edit.
"""

from __future__ import annotations

from typing import ClassVar, Final, final
from uuid import UUID

from mypy_extensions import mypyc_attr

from sprawl_protocol.message import Field
from sprawl_protocol.messages.parts import (
    AbortedTransaction,
    BatchIndexAndErrorMessage,
    EpochEndOffset,
    LeaderIdAndEpoch,
    SnapshotId,
)
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.rows import declared
from sprawl_protocol.rows.base import NEW_LIST, CompiledRow, fields_of

_NO_TOPIC_ID: Final = declared.TopicProduceData().topic_id
_NO_CURRENT_LEADER: Final = declared.PartitionProduceResponse().current_leader
_NO_REPLICA_DIRECTORY_ID: Final = declared.FetchPartition().replica_directory_id
_NO_DIVERGING_EPOCH: Final = declared.PartitionData().diverging_epoch
_NO_SNAPSHOT_ID: Final = declared.PartitionData().snapshot_id


@final
@mypyc_attr(acyclic=True)
class PartitionProduceData(CompiledRow):
    FIELDS: ClassVar[tuple[Field, ...]] = fields_of(declared.PartitionProduceData)

    def __init__(self, index: int = 0, records: Buffer | None = b"") -> None:
        self.index: int = index
        self.records: Buffer | None = records

    def __eq__(self, other: object) -> bool:
        return isinstance(other, PartitionProduceData) and self.index == other.index and self.records == other.records


@final
@mypyc_attr(acyclic=True)
class TopicProduceData(CompiledRow):
    FIELDS: ClassVar[tuple[Field, ...]] = fields_of(declared.TopicProduceData, partition_data=PartitionProduceData)

    def __init__(
        self, name: str = "", topic_id: UUID = _NO_TOPIC_ID, partition_data: list[PartitionProduceData] = NEW_LIST
    ) -> None:
        self.name: str = name
        self.topic_id: UUID = topic_id
        self.partition_data: list[PartitionProduceData] = [] if partition_data is NEW_LIST else partition_data

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, TopicProduceData)
            and self.name == other.name
            and (self.topic_id is other.topic_id or self.topic_id == other.topic_id)
            and self.partition_data == other.partition_data
        )


@final
@mypyc_attr(acyclic=True)
class PartitionProduceResponse(CompiledRow):
    FIELDS: ClassVar[tuple[Field, ...]] = fields_of(declared.PartitionProduceResponse)

    def __init__(
        self,
        index: int = 0,
        error_code: int = 0,
        base_offset: int = 0,
        log_append_time_ms: int = -1,
        log_start_offset: int = -1,
        record_errors: list[BatchIndexAndErrorMessage] = NEW_LIST,
        error_message: str | None = None,
        current_leader: LeaderIdAndEpoch = _NO_CURRENT_LEADER,
    ) -> None:
        self.index: int = index
        self.error_code: int = error_code
        self.base_offset: int = base_offset
        self.log_append_time_ms: int = log_append_time_ms
        self.log_start_offset: int = log_start_offset
        self.record_errors: list[BatchIndexAndErrorMessage] = [] if record_errors is NEW_LIST else record_errors
        self.error_message: str | None = error_message
        self.current_leader: LeaderIdAndEpoch = current_leader

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, PartitionProduceResponse)
            and self.index == other.index
            and self.error_code == other.error_code
            and self.base_offset == other.base_offset
            and self.log_append_time_ms == other.log_append_time_ms
            and self.log_start_offset == other.log_start_offset
            and self.record_errors == other.record_errors
            and self.error_message == other.error_message
            and (self.current_leader is other.current_leader or self.current_leader == other.current_leader)
        )


@final
@mypyc_attr(acyclic=True)
class TopicProduceResponse(CompiledRow):
    FIELDS: ClassVar[tuple[Field, ...]] = fields_of(
        declared.TopicProduceResponse, partition_responses=PartitionProduceResponse
    )

    def __init__(
        self,
        name: str = "",
        topic_id: UUID = _NO_TOPIC_ID,
        partition_responses: list[PartitionProduceResponse] = NEW_LIST,
    ) -> None:
        self.name: str = name
        self.topic_id: UUID = topic_id
        self.partition_responses: list[PartitionProduceResponse] = (
            [] if partition_responses is NEW_LIST else partition_responses
        )

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, TopicProduceResponse)
            and self.name == other.name
            and (self.topic_id is other.topic_id or self.topic_id == other.topic_id)
            and self.partition_responses == other.partition_responses
        )


@final
@mypyc_attr(acyclic=True)
class FetchPartition(CompiledRow):
    FIELDS: ClassVar[tuple[Field, ...]] = fields_of(declared.FetchPartition)

    def __init__(
        self,
        partition: int = 0,
        current_leader_epoch: int = -1,
        fetch_offset: int = 0,
        last_fetched_epoch: int = -1,
        log_start_offset: int = -1,
        partition_max_bytes: int = 0,
        replica_directory_id: UUID = _NO_REPLICA_DIRECTORY_ID,
        high_watermark: int = 9223372036854775807,
    ) -> None:
        self.partition: int = partition
        self.current_leader_epoch: int = current_leader_epoch
        self.fetch_offset: int = fetch_offset
        self.last_fetched_epoch: int = last_fetched_epoch
        self.log_start_offset: int = log_start_offset
        self.partition_max_bytes: int = partition_max_bytes
        self.replica_directory_id: UUID = replica_directory_id
        self.high_watermark: int = high_watermark

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, FetchPartition)
            and self.partition == other.partition
            and self.current_leader_epoch == other.current_leader_epoch
            and self.fetch_offset == other.fetch_offset
            and self.last_fetched_epoch == other.last_fetched_epoch
            and self.log_start_offset == other.log_start_offset
            and self.partition_max_bytes == other.partition_max_bytes
            and (
                self.replica_directory_id is other.replica_directory_id
                or self.replica_directory_id == other.replica_directory_id
            )
            and self.high_watermark == other.high_watermark
        )


@final
@mypyc_attr(acyclic=True)
class FetchTopic(CompiledRow):
    FIELDS: ClassVar[tuple[Field, ...]] = fields_of(declared.FetchTopic, partitions=FetchPartition)

    def __init__(
        self, topic: str = "", topic_id: UUID = _NO_TOPIC_ID, partitions: list[FetchPartition] = NEW_LIST
    ) -> None:
        self.topic: str = topic
        self.topic_id: UUID = topic_id
        self.partitions: list[FetchPartition] = [] if partitions is NEW_LIST else partitions

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, FetchTopic)
            and self.topic == other.topic
            and (self.topic_id is other.topic_id or self.topic_id == other.topic_id)
            and self.partitions == other.partitions
        )


@final
@mypyc_attr(acyclic=True)
class PartitionData(CompiledRow):
    FIELDS: ClassVar[tuple[Field, ...]] = fields_of(declared.PartitionData)

    def __init__(
        self,
        partition_index: int = 0,
        error_code: int = 0,
        high_watermark: int = 0,
        last_stable_offset: int = -1,
        log_start_offset: int = -1,
        diverging_epoch: EpochEndOffset = _NO_DIVERGING_EPOCH,
        current_leader: LeaderIdAndEpoch = _NO_CURRENT_LEADER,
        snapshot_id: SnapshotId = _NO_SNAPSHOT_ID,
        aborted_transactions: list[AbortedTransaction] | None = NEW_LIST,
        preferred_read_replica: int = -1,
        records: Buffer | None = b"",
    ) -> None:
        self.partition_index: int = partition_index
        self.error_code: int = error_code
        self.high_watermark: int = high_watermark
        self.last_stable_offset: int = last_stable_offset
        self.log_start_offset: int = log_start_offset
        self.diverging_epoch: EpochEndOffset = diverging_epoch
        self.current_leader: LeaderIdAndEpoch = current_leader
        self.snapshot_id: SnapshotId = snapshot_id
        self.aborted_transactions: list[AbortedTransaction] | None = (
            [] if aborted_transactions is NEW_LIST else aborted_transactions
        )
        self.preferred_read_replica: int = preferred_read_replica
        self.records: Buffer | None = records

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, PartitionData)
            and self.partition_index == other.partition_index
            and self.error_code == other.error_code
            and self.high_watermark == other.high_watermark
            and self.last_stable_offset == other.last_stable_offset
            and self.log_start_offset == other.log_start_offset
            and (self.diverging_epoch is other.diverging_epoch or self.diverging_epoch == other.diverging_epoch)
            and (self.current_leader is other.current_leader or self.current_leader == other.current_leader)
            and (self.snapshot_id is other.snapshot_id or self.snapshot_id == other.snapshot_id)
            and self.aborted_transactions == other.aborted_transactions
            and self.preferred_read_replica == other.preferred_read_replica
            and self.records == other.records
        )


@final
@mypyc_attr(acyclic=True)
class FetchableTopicResponse(CompiledRow):
    FIELDS: ClassVar[tuple[Field, ...]] = fields_of(declared.FetchableTopicResponse, partitions=PartitionData)

    def __init__(
        self, topic: str = "", topic_id: UUID = _NO_TOPIC_ID, partitions: list[PartitionData] = NEW_LIST
    ) -> None:
        self.topic: str = topic
        self.topic_id: UUID = topic_id
        self.partitions: list[PartitionData] = [] if partitions is NEW_LIST else partitions

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, FetchableTopicResponse)
            and self.topic == other.topic
            and (self.topic_id is other.topic_id or self.topic_id == other.topic_id)
            and self.partitions == other.partitions
        )
