"""Declares the rows of Produce and Fetch. After a change, run `python -m tools.row_codec`."""

from __future__ import annotations

from typing import Final
from uuid import UUID

from sprawl_protocol.message import Struct, array, field, int16, int32, int64, records, string, struct, uuid
from sprawl_protocol.messages.parts import (
    AbortedTransaction,
    BatchIndexAndErrorMessage,
    EpochEndOffset,
    LeaderIdAndEpoch,
    SnapshotId,
)
from sprawl_protocol.primitives import INT64_MAX, NO_ID, Buffer

_NO_DIVERGENCE: Final = EpochEndOffset()
_NO_LEADER: Final = LeaderIdAndEpoch()
_NO_SNAPSHOT: Final = SnapshotId()
"""Defaults that all responses share. Assign a new object instead of mutating them."""


class PartitionProduceData(Struct):
    index: int = field(int32, default=0)
    records: Buffer | None = field(records, default=b"", nullable="0+")


class TopicProduceData(Struct):
    name: str = field(string, "0-12", default="", ignorable=True)
    topic_id: UUID = field(uuid, "13+", default=NO_ID, ignorable=True)
    partition_data: list[PartitionProduceData] = field(array(PartitionProduceData), default_factory=list)


class PartitionProduceResponse(Struct):
    index: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    base_offset: int = field(int64, default=0)
    log_append_time_ms: int = field(int64, "2+", default=-1, ignorable=True)
    log_start_offset: int = field(int64, "5+", default=-1, ignorable=True)
    record_errors: list[BatchIndexAndErrorMessage] = field(
        array(BatchIndexAndErrorMessage), "8+", default_factory=list, ignorable=True
    )
    error_message: str | None = field(string, "8+", default=None, nullable="8+", ignorable=True)
    current_leader: LeaderIdAndEpoch = field(struct(LeaderIdAndEpoch), "10+", default=_NO_LEADER, tag=0, tagged="10+")


class TopicProduceResponse(Struct):
    name: str = field(string, "0-12", default="", ignorable=True)
    topic_id: UUID = field(uuid, "13+", default=NO_ID, ignorable=True)
    partition_responses: list[PartitionProduceResponse] = field(array(PartitionProduceResponse), default_factory=list)


class FetchPartition(Struct):
    partition: int = field(int32, default=0)
    current_leader_epoch: int = field(int32, "9+", default=-1, ignorable=True)
    fetch_offset: int = field(int64, default=0)
    last_fetched_epoch: int = field(int32, "12+", default=-1)
    log_start_offset: int = field(int64, "5+", default=-1, ignorable=True)
    partition_max_bytes: int = field(int32, default=0)
    replica_directory_id: UUID = field(uuid, "17+", default=NO_ID, tag=0, tagged="17+", ignorable=True)
    high_watermark: int = field(int64, "18+", default=INT64_MAX, tag=1, tagged="18+", ignorable=True)


class FetchTopic(Struct):
    topic: str = field(string, "0-12", default="", ignorable=True)
    topic_id: UUID = field(uuid, "13+", default=NO_ID, ignorable=True)
    partitions: list[FetchPartition] = field(array(FetchPartition), default_factory=list)


class PartitionData(Struct, flexible="12+"):
    partition_index: int = field(int32, default=0)
    error_code: int = field(int16, default=0)
    high_watermark: int = field(int64, default=0)
    last_stable_offset: int = field(int64, "4+", default=-1, ignorable=True)
    log_start_offset: int = field(int64, "5+", default=-1, ignorable=True)
    diverging_epoch: EpochEndOffset = field(struct(EpochEndOffset), "12+", default=_NO_DIVERGENCE, tag=0, tagged="12+")
    current_leader: LeaderIdAndEpoch = field(struct(LeaderIdAndEpoch), "12+", default=_NO_LEADER, tag=1, tagged="12+")
    snapshot_id: SnapshotId = field(struct(SnapshotId), "12+", default=_NO_SNAPSHOT, tag=2, tagged="12+")
    aborted_transactions: list[AbortedTransaction] | None = field(
        array(AbortedTransaction), "4+", default_factory=list, nullable="4+", ignorable=True
    )
    preferred_read_replica: int = field(int32, "11+", default=-1)
    records: Buffer | None = field(records, default=b"", nullable="0+")
    encoded: bytes = b""
    """Set by `keep_encoded`. Responses are then built from these bytes."""


class FetchableTopicResponse(Struct):
    topic: str = field(string, "0-12", default="", ignorable=True)
    topic_id: UUID = field(uuid, "13+", default=NO_ID, ignorable=True)
    partitions: list[PartitionData] = field(array(PartitionData), default_factory=list)
