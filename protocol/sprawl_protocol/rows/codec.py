"""Parses and builds all versions of Produce and Fetch in a compiled build.

Generated from the declarations by `python -m tools.row_codec`. Do not edit.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final
from uuid import UUID

from sprawl_protocol.field_io import FieldReader, FieldWriter, unsupported
from sprawl_protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    PartitionData,
    ReplicaState,
)
from sprawl_protocol.messages.parts import (
    AbortedTransaction,
    BatchIndexAndErrorMessage,
    EpochEndOffset,
    LeaderIdAndEpoch,
    NodeEndpoint,
    SnapshotId,
)
from sprawl_protocol.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)
from sprawl_protocol.primitives import NULL, Buffer

_NO_TOPIC_ID: Final = TopicProduceData().topic_id
_NO_CURRENT_LEADER: Final = PartitionProduceResponse().current_leader
_NO_REPLICA_DIRECTORY_ID: Final = FetchPartition().replica_directory_id
_NO_REPLICA_STATE: Final = FetchRequest().replica_state
_NO_DIVERGING_EPOCH: Final = PartitionData().diverging_epoch
_NO_SNAPSHOT_ID: Final = PartitionData().snapshot_id


def _read_partition_produce_data(reader: FieldReader, version: int) -> PartitionProduceData:
    index = reader.int32()
    records = reader.nullable_records()
    reader.skip_tags()
    return PartitionProduceData(index=index, records=records)


def _write_partition_produce_data(writer: FieldWriter, version: int, part: PartitionProduceData) -> None:
    writer.int32(part.index)
    writer.nullable_records(part.records)
    writer.tag_count(0)


def _read_partition_produce_data_array(reader: FieldReader, version: int) -> list[PartitionProduceData]:
    count = reader.length()
    minimum = 8 if version <= 8 else 6
    cost = 288
    reader.admit_elements(count, minimum, cost)
    return [_read_partition_produce_data(reader, version) for _ in range(count)]


def _write_partition_produce_data_array(
    writer: FieldWriter, version: int, elements: list[PartitionProduceData]
) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_partition_produce_data(writer, version, element)


def _read_topic_produce_data(reader: FieldReader, version: int) -> TopicProduceData:
    name = reader.string() if version <= 12 else ""
    topic_id = reader.uuid() if version >= 13 else _NO_TOPIC_ID
    partition_data = _read_partition_produce_data_array(reader, version)
    reader.skip_tags()
    return TopicProduceData(name=name, topic_id=topic_id, partition_data=partition_data)


def _write_topic_produce_data(writer: FieldWriter, version: int, part: TopicProduceData) -> None:
    if version <= 12:
        writer.string(part.name)
    if version >= 13:
        writer.uuid(part.topic_id)
    _write_partition_produce_data_array(writer, version, part.partition_data)
    writer.tag_count(0)


def _read_topic_produce_data_array(reader: FieldReader, version: int) -> list[TopicProduceData]:
    count = reader.length()
    minimum = 6 if version <= 8 else 3 if version <= 12 else 18
    cost = 200 if version <= 12 else 244
    reader.admit_elements(count, minimum, cost)
    return [_read_topic_produce_data(reader, version) for _ in range(count)]


def _write_topic_produce_data_array(writer: FieldWriter, version: int, elements: list[TopicProduceData]) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_topic_produce_data(writer, version, element)


def _read_produce_request(reader: FieldReader, version: int) -> ProduceRequest:
    transactional_id = reader.nullable_string()
    acks = reader.int16()
    timeout_ms = reader.int32()
    topic_data = _read_topic_produce_data_array(reader, version)
    reader.skip_tags()
    return ProduceRequest(transactional_id=transactional_id, acks=acks, timeout_ms=timeout_ms, topic_data=topic_data)


def _write_produce_request(writer: FieldWriter, version: int, part: ProduceRequest) -> None:
    writer.nullable_string(part.transactional_id)
    writer.int16(part.acks)
    writer.int32(part.timeout_ms)
    _write_topic_produce_data_array(writer, version, part.topic_data)
    writer.tag_count(0)


def parse_produce_request(version: int, buffer: Buffer, offset: int, tail: int) -> ProduceRequest:
    reader = FieldReader(buffer, offset, flexible=version >= 9, free_allocation=4_194_304, max_elements=100_000)
    message = _read_produce_request(reader, version)
    reader.end_message(tail)
    return message


def build_produce_request(version: int, message: ProduceRequest) -> list[Buffer]:
    writer = FieldWriter(flexible=version >= 9)
    _write_produce_request(writer, version, message)
    return writer.buffers()


def _read_batch_index_and_error_message(reader: FieldReader, version: int) -> BatchIndexAndErrorMessage:
    batch_index = reader.int32()
    batch_index_error_message = reader.nullable_string()
    reader.skip_tags()
    return BatchIndexAndErrorMessage(batch_index=batch_index, batch_index_error_message=batch_index_error_message)


def _write_batch_index_and_error_message(writer: FieldWriter, version: int, part: BatchIndexAndErrorMessage) -> None:
    writer.int32(part.batch_index)
    writer.nullable_string(part.batch_index_error_message)
    writer.tag_count(0)


def _read_batch_index_and_error_message_array(reader: FieldReader, version: int) -> list[BatchIndexAndErrorMessage]:
    count = reader.length()
    minimum = 6
    cost = 160
    reader.admit_elements(count, minimum, cost)
    return [_read_batch_index_and_error_message(reader, version) for _ in range(count)]


def _write_batch_index_and_error_message_array(
    writer: FieldWriter, version: int, elements: list[BatchIndexAndErrorMessage]
) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_batch_index_and_error_message(writer, version, element)


def _read_leader_id_and_epoch(reader: FieldReader, version: int) -> LeaderIdAndEpoch:
    leader_id = reader.int32()
    leader_epoch = reader.int32()
    reader.skip_tags()
    return LeaderIdAndEpoch(leader_id=leader_id, leader_epoch=leader_epoch)


def _write_leader_id_and_epoch(writer: FieldWriter, version: int, part: LeaderIdAndEpoch) -> None:
    writer.int32(part.leader_id)
    writer.int32(part.leader_epoch)
    writer.tag_count(0)


def _read_partition_produce_response(reader: FieldReader, version: int) -> PartitionProduceResponse:
    index = reader.int32()
    error_code = reader.int16()
    base_offset = reader.int64()
    log_append_time_ms = reader.int64()
    log_start_offset = reader.int64() if version >= 5 else -1
    record_errors = _read_batch_index_and_error_message_array(reader, version) if version >= 8 else []
    error_message = reader.nullable_string() if version >= 8 else None
    current_leader: LeaderIdAndEpoch = _NO_CURRENT_LEADER
    tag = -1
    for _ in range(reader.tag_count()):
        tag, end = reader.begin_tag(tag)
        if version >= 10 and tag == 0:
            current_leader = _read_leader_id_and_epoch(reader, version)
        else:
            reader.skip_to(end)
        reader.end_tag(tag, end)
    return PartitionProduceResponse(
        index=index,
        error_code=error_code,
        base_offset=base_offset,
        log_append_time_ms=log_append_time_ms,
        log_start_offset=log_start_offset,
        record_errors=record_errors,
        error_message=error_message,
        current_leader=current_leader,
    )


def _write_partition_produce_response(writer: FieldWriter, version: int, part: PartitionProduceResponse) -> None:
    if version <= 9 and part.current_leader is not _NO_CURRENT_LEADER and part.current_leader != _NO_CURRENT_LEADER:
        unsupported("PartitionProduceResponse.current_leader")
    writer.int32(part.index)
    writer.int16(part.error_code)
    writer.int64(part.base_offset)
    writer.int64(part.log_append_time_ms)
    if version >= 5:
        writer.int64(part.log_start_offset)
    if version >= 8:
        _write_batch_index_and_error_message_array(writer, version, part.record_errors)
    if version >= 8:
        writer.nullable_string(part.error_message)
    has_current_leader = (
        version >= 10 and part.current_leader is not _NO_CURRENT_LEADER and part.current_leader != _NO_CURRENT_LEADER
    )
    writer.tag_count(int(has_current_leader))
    if has_current_leader:
        start = writer.begin_tag(0)
        _write_leader_id_and_epoch(writer, version, part.current_leader)
        writer.end_tag(start)


def _read_partition_produce_response_array(reader: FieldReader, version: int) -> list[PartitionProduceResponse]:
    count = reader.length()
    minimum = 22 if version <= 4 else 30 if version <= 7 else 36 if version <= 8 else 33
    cost = 248 if version <= 4 else 280 if version <= 7 else 400
    reader.admit_elements(count, minimum, cost)
    return [_read_partition_produce_response(reader, version) for _ in range(count)]


def _write_partition_produce_response_array(
    writer: FieldWriter, version: int, elements: list[PartitionProduceResponse]
) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_partition_produce_response(writer, version, element)


def _read_topic_produce_response(reader: FieldReader, version: int) -> TopicProduceResponse:
    name = reader.string() if version <= 12 else ""
    topic_id = reader.uuid() if version >= 13 else _NO_TOPIC_ID
    partition_responses = _read_partition_produce_response_array(reader, version)
    reader.skip_tags()
    return TopicProduceResponse(name=name, topic_id=topic_id, partition_responses=partition_responses)


def _write_topic_produce_response(writer: FieldWriter, version: int, part: TopicProduceResponse) -> None:
    if version <= 12:
        writer.string(part.name)
    if version >= 13:
        writer.uuid(part.topic_id)
    _write_partition_produce_response_array(writer, version, part.partition_responses)
    writer.tag_count(0)


def _read_topic_produce_response_array(reader: FieldReader, version: int) -> list[TopicProduceResponse]:
    count = reader.length()
    minimum = 6 if version <= 8 else 3 if version <= 12 else 18
    cost = 200 if version <= 12 else 244
    reader.admit_elements(count, minimum, cost)
    return [_read_topic_produce_response(reader, version) for _ in range(count)]


def _write_topic_produce_response_array(
    writer: FieldWriter, version: int, elements: list[TopicProduceResponse]
) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_topic_produce_response(writer, version, element)


def _read_node_endpoint(reader: FieldReader, version: int) -> NodeEndpoint:
    node_id = reader.int32()
    host = reader.string()
    port = reader.int32()
    rack = reader.nullable_string()
    reader.skip_tags()
    return NodeEndpoint(node_id=node_id, host=host, port=port, rack=rack)


def _write_node_endpoint(writer: FieldWriter, version: int, part: NodeEndpoint) -> None:
    writer.int32(part.node_id)
    writer.string(part.host)
    writer.int32(part.port)
    writer.nullable_string(part.rack)
    writer.tag_count(0)


def _read_node_endpoint_array(reader: FieldReader, version: int) -> list[NodeEndpoint]:
    count = reader.length()
    minimum = 11
    cost = 264
    reader.admit_elements(count, minimum, cost)
    return [_read_node_endpoint(reader, version) for _ in range(count)]


def _write_node_endpoint_array(writer: FieldWriter, version: int, elements: list[NodeEndpoint]) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_node_endpoint(writer, version, element)


def _read_produce_response(reader: FieldReader, version: int) -> ProduceResponse:
    responses = _read_topic_produce_response_array(reader, version)
    throttle_time_ms = reader.int32()
    node_endpoints: list[NodeEndpoint] = []
    tag = -1
    for _ in range(reader.tag_count()):
        tag, end = reader.begin_tag(tag)
        if version >= 10 and tag == 0:
            node_endpoints = _read_node_endpoint_array(reader, version)
        else:
            reader.skip_to(end)
        reader.end_tag(tag, end)
    return ProduceResponse(responses=responses, throttle_time_ms=throttle_time_ms, node_endpoints=node_endpoints)


def _write_produce_response(writer: FieldWriter, version: int, part: ProduceResponse) -> None:
    if version <= 9 and len(part.node_endpoints) > 0:
        unsupported("ProduceResponse.node_endpoints")
    _write_topic_produce_response_array(writer, version, part.responses)
    writer.int32(part.throttle_time_ms)
    has_node_endpoints = version >= 10 and len(part.node_endpoints) > 0
    writer.tag_count(int(has_node_endpoints))
    if has_node_endpoints:
        start = writer.begin_tag(0)
        _write_node_endpoint_array(writer, version, part.node_endpoints)
        writer.end_tag(start)


def parse_produce_response(version: int, buffer: Buffer, offset: int, tail: int) -> ProduceResponse:
    reader = FieldReader(buffer, offset, flexible=version >= 9, free_allocation=134_217_728, max_elements=2_147_483_647)
    message = _read_produce_response(reader, version)
    reader.end_message(tail)
    return message


def build_produce_response(version: int, message: ProduceResponse) -> list[Buffer]:
    writer = FieldWriter(flexible=version >= 9)
    _write_produce_response(writer, version, message)
    return writer.buffers()


def frame_produce_response(version: int, message: ProduceResponse, correlation_id: int) -> list[Buffer]:
    writer = FieldWriter(flexible=version >= 9)
    writer.begin_response(correlation_id)
    _write_produce_response(writer, version, message)
    return writer.frame()


def _read_fetch_partition(reader: FieldReader, version: int) -> FetchPartition:
    partition = reader.int32()
    current_leader_epoch = reader.int32() if version >= 9 else -1
    fetch_offset = reader.int64()
    last_fetched_epoch = reader.int32() if version >= 12 else -1
    log_start_offset = reader.int64() if version >= 5 else -1
    partition_max_bytes = reader.int32()
    replica_directory_id: UUID = _NO_REPLICA_DIRECTORY_ID
    high_watermark: int = 9223372036854775807
    tag = -1
    for _ in range(reader.tag_count()):
        tag, end = reader.begin_tag(tag)
        if version >= 17 and tag == 0:
            replica_directory_id = reader.uuid()
        elif version >= 18 and tag == 1:
            high_watermark = reader.int64()
        else:
            reader.skip_to(end)
        reader.end_tag(tag, end)
    return FetchPartition(
        partition=partition,
        current_leader_epoch=current_leader_epoch,
        fetch_offset=fetch_offset,
        last_fetched_epoch=last_fetched_epoch,
        log_start_offset=log_start_offset,
        partition_max_bytes=partition_max_bytes,
        replica_directory_id=replica_directory_id,
        high_watermark=high_watermark,
    )


def _write_fetch_partition(writer: FieldWriter, version: int, part: FetchPartition) -> None:
    if version <= 11 and part.last_fetched_epoch != -1:
        unsupported("FetchPartition.last_fetched_epoch")
    writer.int32(part.partition)
    if version >= 9:
        writer.int32(part.current_leader_epoch)
    writer.int64(part.fetch_offset)
    if version >= 12:
        writer.int32(part.last_fetched_epoch)
    if version >= 5:
        writer.int64(part.log_start_offset)
    writer.int32(part.partition_max_bytes)
    has_replica_directory_id = (
        version >= 17
        and part.replica_directory_id is not _NO_REPLICA_DIRECTORY_ID
        and part.replica_directory_id != _NO_REPLICA_DIRECTORY_ID
    )
    has_high_watermark = version >= 18 and part.high_watermark != 9223372036854775807
    writer.tag_count(int(has_replica_directory_id) + int(has_high_watermark))
    if has_replica_directory_id:
        start = writer.begin_tag(0)
        writer.uuid(part.replica_directory_id)
        writer.end_tag(start)
    if has_high_watermark:
        start = writer.begin_tag(1)
        writer.int64(part.high_watermark)
        writer.end_tag(start)


def _read_fetch_partition_array(reader: FieldReader, version: int) -> list[FetchPartition]:
    count = reader.length()
    minimum = 16 if version <= 4 else 24 if version <= 8 else 28 if version <= 11 else 33
    cost = 216 if version <= 4 else 248 if version <= 8 else 280 if version <= 11 else 312
    reader.admit_elements(count, minimum, cost)
    return [_read_fetch_partition(reader, version) for _ in range(count)]


def _write_fetch_partition_array(writer: FieldWriter, version: int, elements: list[FetchPartition]) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_fetch_partition(writer, version, element)


def _read_fetch_topic(reader: FieldReader, version: int) -> FetchTopic:
    topic = reader.string() if version <= 12 else ""
    topic_id = reader.uuid() if version >= 13 else _NO_TOPIC_ID
    partitions = _read_fetch_partition_array(reader, version)
    reader.skip_tags()
    return FetchTopic(topic=topic, topic_id=topic_id, partitions=partitions)


def _write_fetch_topic(writer: FieldWriter, version: int, part: FetchTopic) -> None:
    if version <= 12:
        writer.string(part.topic)
    if version >= 13:
        writer.uuid(part.topic_id)
    _write_fetch_partition_array(writer, version, part.partitions)
    writer.tag_count(0)


def _read_fetch_topic_array(reader: FieldReader, version: int) -> list[FetchTopic]:
    count = reader.length()
    minimum = 6 if version <= 11 else 3 if version <= 12 else 18
    cost = 200 if version <= 12 else 244
    reader.admit_elements(count, minimum, cost)
    return [_read_fetch_topic(reader, version) for _ in range(count)]


def _write_fetch_topic_array(writer: FieldWriter, version: int, elements: list[FetchTopic]) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_fetch_topic(writer, version, element)


def _read_int32_array(reader: FieldReader, version: int) -> list[int]:
    count = reader.length()
    minimum = 4
    cost = 48
    reader.admit_elements(count, minimum, cost)
    return [reader.int32() for _ in range(count)]


def _write_int32_array(writer: FieldWriter, version: int, elements: list[int]) -> None:
    writer.length(len(elements))
    for element in elements:
        writer.int32(element)


def _read_forgotten_topic(reader: FieldReader, version: int) -> ForgottenTopic:
    topic = reader.string() if version <= 12 else ""
    topic_id = reader.uuid() if version >= 13 else _NO_TOPIC_ID
    partitions = _read_int32_array(reader, version)
    reader.skip_tags()
    return ForgottenTopic(topic=topic, topic_id=topic_id, partitions=partitions)


def _write_forgotten_topic(writer: FieldWriter, version: int, part: ForgottenTopic) -> None:
    if version <= 12:
        writer.string(part.topic)
    if version >= 13:
        writer.uuid(part.topic_id)
    _write_int32_array(writer, version, part.partitions)
    writer.tag_count(0)


def _read_forgotten_topic_array(reader: FieldReader, version: int) -> list[ForgottenTopic]:
    count = reader.length()
    minimum = 6 if version <= 11 else 3 if version <= 12 else 18
    cost = 200 if version <= 12 else 244
    reader.admit_elements(count, minimum, cost)
    return [_read_forgotten_topic(reader, version) for _ in range(count)]


def _write_forgotten_topic_array(writer: FieldWriter, version: int, elements: list[ForgottenTopic]) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_forgotten_topic(writer, version, element)


def _read_replica_state(reader: FieldReader, version: int) -> ReplicaState:
    replica_id = reader.int32()
    replica_epoch = reader.int64()
    reader.skip_tags()
    return ReplicaState(replica_id=replica_id, replica_epoch=replica_epoch)


def _write_replica_state(writer: FieldWriter, version: int, part: ReplicaState) -> None:
    writer.int32(part.replica_id)
    writer.int64(part.replica_epoch)
    writer.tag_count(0)


def _read_fetch_request(reader: FieldReader, version: int) -> FetchRequest:
    cluster_id: str | None = None
    replica_id = reader.int32() if version <= 14 else -1
    replica_state: ReplicaState = _NO_REPLICA_STATE
    max_wait_ms = reader.int32()
    min_bytes = reader.int32()
    max_bytes = reader.int32()
    isolation_level = reader.int8()
    session_id = reader.int32() if version >= 7 else 0
    session_epoch = reader.int32() if version >= 7 else -1
    topics = _read_fetch_topic_array(reader, version)
    forgotten_topics_data = _read_forgotten_topic_array(reader, version) if version >= 7 else []
    rack_id = reader.string() if version >= 11 else ""
    tag = -1
    for _ in range(reader.tag_count()):
        tag, end = reader.begin_tag(tag)
        if version >= 12 and tag == 0:
            cluster_id = reader.nullable_string()
        elif version >= 15 and tag == 1:
            replica_state = _read_replica_state(reader, version)
        else:
            reader.skip_to(end)
        reader.end_tag(tag, end)
    return FetchRequest(
        cluster_id=cluster_id,
        replica_id=replica_id,
        replica_state=replica_state,
        max_wait_ms=max_wait_ms,
        min_bytes=min_bytes,
        max_bytes=max_bytes,
        isolation_level=isolation_level,
        session_id=session_id,
        session_epoch=session_epoch,
        topics=topics,
        forgotten_topics_data=forgotten_topics_data,
        rack_id=rack_id,
    )


def _write_fetch_request(writer: FieldWriter, version: int, part: FetchRequest) -> None:
    if version >= 15 and part.replica_id != -1:
        unsupported("FetchRequest.replica_id")
    if version <= 14 and part.replica_state is not _NO_REPLICA_STATE and part.replica_state != _NO_REPLICA_STATE:
        unsupported("FetchRequest.replica_state")
    if version <= 6 and len(part.forgotten_topics_data) > 0:
        unsupported("FetchRequest.forgotten_topics_data")
    if version <= 14:
        writer.int32(part.replica_id)
    writer.int32(part.max_wait_ms)
    writer.int32(part.min_bytes)
    writer.int32(part.max_bytes)
    writer.int8(part.isolation_level)
    if version >= 7:
        writer.int32(part.session_id)
    if version >= 7:
        writer.int32(part.session_epoch)
    _write_fetch_topic_array(writer, version, part.topics)
    if version >= 7:
        _write_forgotten_topic_array(writer, version, part.forgotten_topics_data)
    if version >= 11:
        writer.string(part.rack_id)
    has_cluster_id = version >= 12 and part.cluster_id is not None
    has_replica_state = (
        version >= 15 and part.replica_state is not _NO_REPLICA_STATE and part.replica_state != _NO_REPLICA_STATE
    )
    writer.tag_count(int(has_cluster_id) + int(has_replica_state))
    if has_cluster_id:
        start = writer.begin_tag(0)
        writer.nullable_string(part.cluster_id)
        writer.end_tag(start)
    if has_replica_state:
        start = writer.begin_tag(1)
        _write_replica_state(writer, version, part.replica_state)
        writer.end_tag(start)


def parse_fetch_request(version: int, buffer: Buffer, offset: int, tail: int) -> FetchRequest:
    reader = FieldReader(buffer, offset, flexible=version >= 12, free_allocation=4_194_304, max_elements=100_000)
    message = _read_fetch_request(reader, version)
    reader.end_message(tail)
    return message


def build_fetch_request(version: int, message: FetchRequest) -> list[Buffer]:
    writer = FieldWriter(flexible=version >= 12)
    _write_fetch_request(writer, version, message)
    return writer.buffers()


def _read_aborted_transaction(reader: FieldReader, version: int) -> AbortedTransaction:
    producer_id = reader.int64()
    first_offset = reader.int64()
    reader.skip_tags()
    return AbortedTransaction(producer_id=producer_id, first_offset=first_offset)


def _write_aborted_transaction(writer: FieldWriter, version: int, part: AbortedTransaction) -> None:
    writer.int64(part.producer_id)
    writer.int64(part.first_offset)
    writer.tag_count(0)


def _read_aborted_transaction_array(reader: FieldReader, version: int) -> list[AbortedTransaction] | None:
    count = reader.length()
    if count == NULL:
        return None
    minimum = 16 if version <= 11 else 17
    cost = 136
    reader.admit_elements(count, minimum, cost)
    return [_read_aborted_transaction(reader, version) for _ in range(count)]


def _write_aborted_transaction_array(
    writer: FieldWriter, version: int, elements: list[AbortedTransaction] | None
) -> None:
    if elements is None:
        writer.length(NULL)
        return
    writer.length(len(elements))
    for element in elements:
        _write_aborted_transaction(writer, version, element)


def _read_epoch_end_offset(reader: FieldReader, version: int) -> EpochEndOffset:
    epoch = reader.int32()
    end_offset = reader.int64()
    reader.skip_tags()
    return EpochEndOffset(epoch=epoch, end_offset=end_offset)


def _write_epoch_end_offset(writer: FieldWriter, version: int, part: EpochEndOffset) -> None:
    writer.int32(part.epoch)
    writer.int64(part.end_offset)
    writer.tag_count(0)


def _read_snapshot_id(reader: FieldReader, version: int) -> SnapshotId:
    end_offset = reader.int64()
    epoch = reader.int32()
    reader.skip_tags()
    return SnapshotId(end_offset=end_offset, epoch=epoch)


def _write_snapshot_id(writer: FieldWriter, version: int, part: SnapshotId) -> None:
    writer.int64(part.end_offset)
    writer.int32(part.epoch)
    writer.tag_count(0)


def _read_partition_data(reader: FieldReader, version: int) -> PartitionData:
    partition_index = reader.int32()
    error_code = reader.int16()
    high_watermark = reader.int64()
    last_stable_offset = reader.int64()
    log_start_offset = reader.int64() if version >= 5 else -1
    diverging_epoch: EpochEndOffset = _NO_DIVERGING_EPOCH
    current_leader: LeaderIdAndEpoch = _NO_CURRENT_LEADER
    snapshot_id: SnapshotId = _NO_SNAPSHOT_ID
    aborted_transactions = _read_aborted_transaction_array(reader, version)
    preferred_read_replica = reader.int32() if version >= 11 else -1
    records = reader.nullable_records()
    tag = -1
    for _ in range(reader.tag_count()):
        tag, end = reader.begin_tag(tag)
        if version >= 12 and tag == 0:
            diverging_epoch = _read_epoch_end_offset(reader, version)
        elif version >= 12 and tag == 1:
            current_leader = _read_leader_id_and_epoch(reader, version)
        elif version >= 12 and tag == 2:
            snapshot_id = _read_snapshot_id(reader, version)
        else:
            reader.skip_to(end)
        reader.end_tag(tag, end)
    return PartitionData(
        partition_index=partition_index,
        error_code=error_code,
        high_watermark=high_watermark,
        last_stable_offset=last_stable_offset,
        log_start_offset=log_start_offset,
        diverging_epoch=diverging_epoch,
        current_leader=current_leader,
        snapshot_id=snapshot_id,
        aborted_transactions=aborted_transactions,
        preferred_read_replica=preferred_read_replica,
        records=records,
    )


def _write_partition_data(writer: FieldWriter, version: int, part: PartitionData) -> None:
    if (
        version <= 11
        and part.diverging_epoch is not _NO_DIVERGING_EPOCH
        and part.diverging_epoch != _NO_DIVERGING_EPOCH
    ):
        unsupported("PartitionData.diverging_epoch")
    if version <= 11 and part.current_leader is not _NO_CURRENT_LEADER and part.current_leader != _NO_CURRENT_LEADER:
        unsupported("PartitionData.current_leader")
    if version <= 11 and part.snapshot_id is not _NO_SNAPSHOT_ID and part.snapshot_id != _NO_SNAPSHOT_ID:
        unsupported("PartitionData.snapshot_id")
    if version <= 10 and part.preferred_read_replica != -1:
        unsupported("PartitionData.preferred_read_replica")
    writer.int32(part.partition_index)
    writer.int16(part.error_code)
    writer.int64(part.high_watermark)
    writer.int64(part.last_stable_offset)
    if version >= 5:
        writer.int64(part.log_start_offset)
    _write_aborted_transaction_array(writer, version, part.aborted_transactions)
    if version >= 11:
        writer.int32(part.preferred_read_replica)
    writer.nullable_records(part.records)
    has_diverging_epoch = (
        version >= 12
        and part.diverging_epoch is not _NO_DIVERGING_EPOCH
        and part.diverging_epoch != _NO_DIVERGING_EPOCH
    )
    has_current_leader = (
        version >= 12 and part.current_leader is not _NO_CURRENT_LEADER and part.current_leader != _NO_CURRENT_LEADER
    )
    has_snapshot_id = version >= 12 and part.snapshot_id is not _NO_SNAPSHOT_ID and part.snapshot_id != _NO_SNAPSHOT_ID
    writer.tag_count(int(has_diverging_epoch) + int(has_current_leader) + int(has_snapshot_id))
    if has_diverging_epoch:
        start = writer.begin_tag(0)
        _write_epoch_end_offset(writer, version, part.diverging_epoch)
        writer.end_tag(start)
    if has_current_leader:
        start = writer.begin_tag(1)
        _write_leader_id_and_epoch(writer, version, part.current_leader)
        writer.end_tag(start)
    if has_snapshot_id:
        start = writer.begin_tag(2)
        _write_snapshot_id(writer, version, part.snapshot_id)
        writer.end_tag(start)


def _read_partition_data_array(reader: FieldReader, version: int) -> list[PartitionData]:
    count = reader.length()
    minimum = 30 if version <= 4 else 38 if version <= 10 else 42 if version <= 11 else 37
    cost = 520 if version <= 4 else 552 if version <= 10 else 584
    reader.admit_elements(count, minimum, cost)
    return [_read_partition_data(reader, version) for _ in range(count)]


def _write_partition_data_array(writer: FieldWriter, version: int, elements: list[PartitionData]) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_partition_data(writer, version, element)


def _read_fetchable_topic_response(reader: FieldReader, version: int) -> FetchableTopicResponse:
    topic = reader.string() if version <= 12 else ""
    topic_id = reader.uuid() if version >= 13 else _NO_TOPIC_ID
    partitions = _read_partition_data_array(reader, version)
    reader.skip_tags()
    return FetchableTopicResponse(topic=topic, topic_id=topic_id, partitions=partitions)


def _write_fetchable_topic_response(writer: FieldWriter, version: int, part: FetchableTopicResponse) -> None:
    if version <= 12:
        writer.string(part.topic)
    if version >= 13:
        writer.uuid(part.topic_id)
    _write_partition_data_array(writer, version, part.partitions)
    writer.tag_count(0)


def _read_fetchable_topic_response_array(reader: FieldReader, version: int) -> list[FetchableTopicResponse]:
    count = reader.length()
    minimum = 6 if version <= 11 else 3 if version <= 12 else 18
    cost = 200 if version <= 12 else 244
    reader.admit_elements(count, minimum, cost)
    return [_read_fetchable_topic_response(reader, version) for _ in range(count)]


def _write_fetchable_topic_response_array(
    writer: FieldWriter, version: int, elements: list[FetchableTopicResponse]
) -> None:
    writer.length(len(elements))
    for element in elements:
        _write_fetchable_topic_response(writer, version, element)


def _read_fetch_response(reader: FieldReader, version: int) -> FetchResponse:
    throttle_time_ms = reader.int32()
    error_code = reader.int16() if version >= 7 else 0
    session_id = reader.int32() if version >= 7 else 0
    responses = _read_fetchable_topic_response_array(reader, version)
    node_endpoints: list[NodeEndpoint] = []
    tag = -1
    for _ in range(reader.tag_count()):
        tag, end = reader.begin_tag(tag)
        if version >= 16 and tag == 0:
            node_endpoints = _read_node_endpoint_array(reader, version)
        else:
            reader.skip_to(end)
        reader.end_tag(tag, end)
    return FetchResponse(
        throttle_time_ms=throttle_time_ms,
        error_code=error_code,
        session_id=session_id,
        responses=responses,
        node_endpoints=node_endpoints,
    )


def _write_fetch_response(writer: FieldWriter, version: int, part: FetchResponse) -> None:
    if version <= 6 and part.session_id != 0:
        unsupported("FetchResponse.session_id")
    if version <= 15 and len(part.node_endpoints) > 0:
        unsupported("FetchResponse.node_endpoints")
    writer.int32(part.throttle_time_ms)
    if version >= 7:
        writer.int16(part.error_code)
    if version >= 7:
        writer.int32(part.session_id)
    _write_fetchable_topic_response_array(writer, version, part.responses)
    has_node_endpoints = version >= 16 and len(part.node_endpoints) > 0
    writer.tag_count(int(has_node_endpoints))
    if has_node_endpoints:
        start = writer.begin_tag(0)
        _write_node_endpoint_array(writer, version, part.node_endpoints)
        writer.end_tag(start)


def parse_fetch_response(version: int, buffer: Buffer, offset: int, tail: int) -> FetchResponse:
    reader = FieldReader(
        buffer, offset, flexible=version >= 12, free_allocation=134_217_728, max_elements=2_147_483_647
    )
    message = _read_fetch_response(reader, version)
    reader.end_message(tail)
    return message


def build_fetch_response(version: int, message: FetchResponse) -> list[Buffer]:
    writer = FieldWriter(flexible=version >= 12)
    _write_fetch_response(writer, version, message)
    return writer.buffers()


def frame_fetch_response(version: int, message: FetchResponse, correlation_id: int) -> list[Buffer]:
    writer = FieldWriter(flexible=version >= 12)
    writer.begin_response(correlation_id)
    _write_fetch_response(writer, version, message)
    return writer.frame()


FUNCTIONS: Final[dict[tuple[type, str], Callable[..., Any]]] = {
    (ProduceRequest, "parse"): parse_produce_request,
    (ProduceRequest, "build"): build_produce_request,
    (ProduceResponse, "parse"): parse_produce_response,
    (ProduceResponse, "build"): build_produce_response,
    (ProduceResponse, "frame"): frame_produce_response,
    (FetchRequest, "parse"): parse_fetch_request,
    (FetchRequest, "build"): build_fetch_request,
    (FetchResponse, "parse"): parse_fetch_response,
    (FetchResponse, "build"): build_fetch_response,
    (FetchResponse, "frame"): frame_fetch_response,
}
