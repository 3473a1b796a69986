"""Transactional produce requests: errors, and ordering during verification with the coordinator."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.security.access import ANONYMOUS, Operation
from sprawl.base.wire.dispatch import ConnectionState, Hangup, RequestContext, response_of
from sprawl.broker.partitions.open_partitions import OpenPartitions
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests import unguarded
from tests.broker.handlers.wired import Denying
from tests.broker.partitions.building import partition
from tests.broker.partitions.transactional import Coordinator, guard_of

NOW = 1_700_000_000_000


class Node:
    """One partition behind a produce handler, all requests on one connection."""

    def __init__(self, led: Partition, coordinator: Coordinator, authorizer: Denying | None = None) -> None:
        self._led = led
        self.open_partitions = OpenPartitions()
        self.open_partitions.add(led)
        self._connection = ConnectionState("", ANONYMOUS, "PLAINTEXT", 1)
        self._handlers = unguarded.produce_handlers(
            cast(Any, self), authorizer or Denying(), lambda: NOW, guard=guard_of(coordinator)
        )

    def topic_name(self, name: str, topic_id: UUID) -> str:
        return name

    name_to_authorize = topic_name

    def find(self, name: str, topic_id: UUID, index: int) -> Partition:
        return self._led

    def send(self, *batches: bytearray, name: str | None = "pay", acks: int = 1) -> Any:
        """Returns the outcome as the connection gets it."""
        data = [PartitionProduceData(index=at, records=each) for at, each in enumerate(batches)]
        topic_data = [TopicProduceData("orders", partition_data=data)]
        request = ProduceRequest(transactional_id=name, acks=acks, timeout_ms=1000, topic_data=topic_data)
        context = RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 1, connection=self._connection)
        return self._handlers.produce(context, request)


def batch(producer: int = 7, sequence: int = 0, *, transactional: bool = True) -> bytearray:
    record = Record(0, NOW, b"key", b"value")
    return build_batch(
        [record], producer_id=producer, producer_epoch=0, base_sequence=sequence, transactional=transactional
    )


async def outcome(answer: Any) -> tuple[ErrorCode, int]:
    (found,) = (await response_of(answer)).responses[0].partition_responses
    return ErrorCode(found.error_code), found.base_offset


async def test_batches_stay_in_order_during_transaction_verification(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        coordinator = Coordinator()
        coordinator.may_answer.clear()
        node = Node(led, coordinator)
        answers = [asyncio.ensure_future(response_of(node.send(batch(sequence=n)))) for n in range(3)]
        while not coordinator.asked:
            await asyncio.sleep(0)
        assert await outcome(node.send(batch(9, transactional=False), name=None)) == (ErrorCode.NONE, 0), "others pass"
        coordinator.may_answer.set()
        assert [await outcome(answer) for answer in answers] == [(ErrorCode.NONE, offset) for offset in (1, 2, 3)]
        assert coordinator.asked == [(7, 0, True)]
        assert await outcome(node.send(batch(sequence=3))) == (ErrorCode.NONE, 4)


async def test_partition_that_opens_during_the_verification_of_another_gets_a_retriable_error(tmp_path: Path) -> None:
    async with partition(tmp_path / "old") as old, partition(tmp_path / "new") as new:
        coordinator = Coordinator()
        coordinator.may_answer.clear()
        node = Node(old, coordinator)
        opened = [old]

        def find(name, topic_id, index):
            if index >= len(opened):
                raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            return opened[index]

        node.find = find
        answer = asyncio.ensure_future(response_of(node.send(batch(), batch())))
        while not coordinator.asked:
            await asyncio.sleep(0)
        opened.append(new)
        coordinator.may_answer.set()
        errors = [ErrorCode(each.error_code) for each in (await answer).responses[0].partition_responses]
        assert errors == [ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]


async def test_produce_with_acks_0_is_also_verified_with_the_coordinator(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        coordinator = Coordinator()
        coordinator.may_answer.clear()
        node = Node(led, coordinator)
        answer = asyncio.ensure_future(node.send(batch(), acks=0))
        while not coordinator.asked:
            await asyncio.sleep(0)
        answer.cancel()
        coordinator.may_answer.set()
        while led.log.log_end_offset == 0:
            await asyncio.sleep(0)
        refusing = Node(led, Coordinator(ErrorCode.TRANSACTION_ABORTABLE))
        with pytest.raises(Hangup, match="TRANSACTION_ABORTABLE"):
            await response_of(refusing.send(batch(8), acks=0))


async def test_request_with_several_producer_ids_is_rejected(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        node = Node(led, Coordinator())
        with pytest.raises(ApiError) as refused:
            node.send(batch(7), batch(8))
        assert refused.value.code is ErrorCode.INVALID_PRODUCER_ID_MAPPING
        with pytest.raises(Hangup, match="INVALID_PRODUCER_ID_MAPPING"):
            node.send(batch(7), batch(8), acks=0)
        assert led.log.log_end_offset == 0


async def test_non_transactional_batch_in_an_open_transaction_is_rejected(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        node = Node(led, Coordinator())
        assert await outcome(node.send(batch())) == (ErrorCode.NONE, 0)
        plain = batch(sequence=1, transactional=False)
        assert await outcome(node.send(plain, name=None)) == (ErrorCode.INVALID_TXN_STATE, -1)


async def test_clients_cannot_produce_control_batches(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        control = build_batch([Record(0, NOW, b"", b"")], producer_id=7, producer_epoch=0, control=True)
        assert await outcome(Node(led, Coordinator()).send(control)) == (ErrorCode.INVALID_RECORD, -1)


async def test_a_transactional_batch_needs_a_transactional_id_that_the_client_may_use(tmp_path: Path) -> None:
    async with partition(tmp_path) as led:
        refusal = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        coordinator = Coordinator()
        assert await outcome(Node(led, coordinator).send(batch(), name=None)) == (refusal, -1)
        with pytest.raises(ApiError) as refused:
            Node(led, coordinator, Denying({(Operation.WRITE, "pay")})).send(batch())
        assert refused.value.code is refusal
        denied = Node(led, coordinator, Denying({(Operation.WRITE, "orders")})).send(batch())
        assert await outcome(denied) == (ErrorCode.TOPIC_AUTHORIZATION_FAILED, -1)
        assert coordinator.asked == [], "no partition is added for it"
