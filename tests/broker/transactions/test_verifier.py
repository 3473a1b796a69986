"""Partition leaders verify transactions with their coordinators."""

from __future__ import annotations

import asyncio
from uuid import UUID

import pytest

from sprawl.base.wire.client import ConnectionLostError
from sprawl.broker.transactions.verifier import CoordinatorClient
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
)
from tests.api_errors import raises_code
from tests.broker.groups.fakes import on_virtual_time
from tests.broker.transactions.fakes import image_of

COORDINATORS = {"one": 1, "two": 2, "three": 2, "none": -1}
T0, T1 = ("t", 0, UUID(int=1)), ("t", 1, UUID(int=1))


class Coordinators:
    """Refuses partition 1 of every transaction."""

    def __init__(self) -> None:
        self.requests: list[tuple[int, AddPartitionsToTxnRequest]] = []
        self.error: ErrorCode | None = None
        self.away = False

    async def __call__(
        self, node_id: int, request: AddPartitionsToTxnRequest, channel: str
    ) -> AddPartitionsToTxnResponse:
        self.requests.append((node_id, request))
        await asyncio.sleep(0.01)
        if self.away:
            raise ConnectionLostError("node is away")
        if self.error is not None:
            return AddPartitionsToTxnResponse(error_code=int(self.error))
        return AddPartitionsToTxnResponse(
            results_by_transaction=[
                AddPartitionsToTxnResult(
                    transactional_id=each.transactional_id,
                    topic_results=[
                        AddPartitionsToTxnTopicResult(
                            name=topic.name,
                            results_by_partition=[
                                AddPartitionsToTxnPartitionResult(
                                    partition_index=index,
                                    partition_error_code=int(index == 1) * int(ErrorCode.TRANSACTION_ABORTABLE),
                                )
                                for index in topic.partitions
                            ],
                        )
                        for topic in each.topics
                    ],
                )
                for each in request.transactions
            ]
        )


@on_virtual_time
async def test_batched_verifications_each_get_their_own_result() -> None:
    coordinators = Coordinators()
    client = CoordinatorClient(COORDINATORS.get, coordinators, image_of)
    answers = await asyncio.gather(
        *(client.verify(name, 7, 0, [T0, T1], add=name == "two") for name in ("one", "two", "three") for _ in range(10))
    )
    assert answers == [{T1: ErrorCode.TRANSACTION_ABORTABLE}] * 30
    asked = [(node, each) for node, request in coordinators.requests for each in request.transactions]
    assert len(asked) == 30
    assert all(node == COORDINATORS[each.transactional_id] for node, each in asked)
    assert all(each.verify_only is (each.transactional_id != "two") for _, each in asked)
    assert len(coordinators.requests) < 10, "questions for one node travel together"


@on_virtual_time
async def test_verification_fails_if_the_coordinator_is_unavailable() -> None:
    coordinators = Coordinators()
    client = CoordinatorClient(COORDINATORS.get, coordinators, image_of)

    async def code(name: str) -> ErrorCode:
        with pytest.raises(ApiError) as refusal:
            await client.verify(name, 7, 0, [T0], add=True)
        return refusal.value.code

    assert await code("none") is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert await code("unknown") is ErrorCode.COORDINATOR_NOT_AVAILABLE
    coordinators.error = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert await code("one") is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    coordinators.away = True
    assert await code("one") is ErrorCode.NETWORK_EXCEPTION


@on_virtual_time
async def test_verification_fails_if_the_response_omits_the_transaction() -> None:
    coordinators = Coordinators()
    coordinators.error = ErrorCode.NONE  # a successful response without results
    client = CoordinatorClient(COORDINATORS.get, coordinators, image_of)
    with raises_code(ErrorCode.COORDINATOR_NOT_AVAILABLE):
        await asyncio.wait_for(client.verify("one", 7, 0, [T0], add=True), 60)


@on_virtual_time
async def test_verifications_beyond_the_batch_limit_all_get_a_result() -> None:
    coordinators = Coordinators()
    client = CoordinatorClient(COORDINATORS.get, coordinators, image_of)
    async with asyncio.timeout(60):
        results = await asyncio.gather(*(client.verify("one", 7, 0, [T0], add=True) for _ in range(500)))
    assert results == [{}] * 500
    assert len(coordinators.requests) > 1
