"""No request of a client reaches the groups and transactional ids in which nodes keep their progress."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.client import KafkaClient
from sprawl.testing import Cluster
from sprawl_protocol import messages
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Struct
from sprawl_protocol.records import Record, build_batch

DELAYS = "sprawl-delays-orders.later"
TABLE = "sprawl-table-orders"


def commit_in_transaction(transactional_id: str, group: str) -> Request:
    offset = messages.TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=100)
    topic = messages.TxnOffsetCommitRequestTopic(name="orders", partitions=[offset])
    return messages.TxnOffsetCommitRequest(transactional_id=transactional_id, group_id=group, topics=[topic])


def ways_into_group(group: str) -> Iterator[tuple[Request, int]]:
    """Yields requests with their versions."""
    strategies = [messages.JoinGroupRequestProtocol(name="range")]
    yield (
        messages.JoinGroupRequest(
            group_id=group, session_timeout_ms=10_000, protocol_type="consumer", protocols=strategies
        ),
        5,
    )
    joining: dict[str, Any] = {"group_id": group, "member_id": "member", "subscribed_topic_names": ["orders"]}
    yield messages.ConsumerGroupHeartbeatRequest(**joining, rebalance_timeout_ms=1000, topic_partitions=[]), 1
    yield messages.ShareGroupHeartbeatRequest(**joining), 1
    start = messages.AlterShareGroupOffsetsRequestPartition(partition_index=0, start_offset=0)
    topic = messages.AlterShareGroupOffsetsRequestTopic(topic_name="orders", partitions=[start])
    yield messages.AlterShareGroupOffsetsRequest(group_id=group, topics=[topic]), 0
    yield messages.AddOffsetsToTxnRequest(transactional_id="app", group_id=group), 3
    yield commit_in_transaction("app", group), 5


def ways_into_transaction(name: str) -> Iterator[tuple[Request, int]]:
    yield messages.InitProducerIdRequest(transactional_id=name, transaction_timeout_ms=1000), 4
    topics = [messages.AddPartitionsToTxnTopic(name="orders", partitions=[0])]
    yield messages.AddPartitionsToTxnRequest(v3_and_below_transactional_id=name, v3_and_below_topics=topics), 3
    yield messages.AddOffsetsToTxnRequest(transactional_id=name, group_id="billing"), 3
    yield commit_in_transaction(name, "billing"), 5
    batch = build_batch(
        [Record(0, 0, None, b"copy")], producer_id=0, producer_epoch=0, base_sequence=0, transactional=True
    )
    data = messages.TopicProduceData(
        name="orders", partition_data=[messages.PartitionProduceData(index=0, records=batch)]
    )
    yield messages.ProduceRequest(transactional_id=name, acks=-1, timeout_ms=1000, topic_data=[data]), 12
    yield messages.EndTxnRequest(transactional_id=name, committed=True), 5


def errors_in(answer: Any) -> set[ErrorCode]:
    if isinstance(answer, list):
        return set().union(*map(errors_in, answer))
    if not isinstance(answer, Struct):
        return set()
    values = {field.name: getattr(answer, field.name) for field in answer.FIELDS}
    codes = {ErrorCode(value) for name, value in values.items() if name.endswith("error_code") and value}
    return codes | errors_in(list(values.values()))


@pytest.mark.parametrize(
    ("requests", "error"),
    [
        (list(ways_into_group(DELAYS)), ErrorCode.INVALID_GROUP_ID),
        (list(ways_into_group(TABLE)), ErrorCode.INVALID_GROUP_ID),
        (list(ways_into_transaction("sprawl-delays-any-0")), ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
    ],
)
async def test_requests_for_reserved_group_and_transactional_ids_are_rejected(
    sprawl_cluster: Cluster, requests: list[tuple[Request, int]], error: ErrorCode
) -> None:
    sprawl_cluster.create_topic("orders", partitions=1)
    runtime = RealRuntime()
    client = KafkaClient(runtime)
    host, _, port = sprawl_cluster.bootstrap_servers.rpartition(":")
    await client.connect(host, int(port))
    for request, version in requests:
        answer = await client.request(request, version=version)
        assert errors_in(answer) == {error}, type(request).__name__
    await client.close()
    runtime.close()
