"""The transaction APIs in every version, over real bytes."""

from __future__ import annotations

from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.reporting.client_harm import ClientHarm, HarmKind
from sprawl.base.security.access import Operation
from sprawl.base.security.peers import PeerIdentity
from sprawl.broker.handlers.producers import ProducerHandlers
from sprawl.broker.handlers.transactions import TransactionHandlers
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    AddOffsetsToTxnRequest,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTransaction,
    DescribeTransactionsRequest,
    EndTxnRequest,
    InitProducerIdRequest,
    ListTransactionsRequest,
)
from tests.api_errors import raises_code
from tests.broker.groups.fakes import on_virtual_time
from tests.broker.handlers.wired import Denying, call_handler, versions_of
from tests.broker.transactions.fakes import ID, TransactionCoordinating

NODE = PeerIdentity(2, UUID(int=2), "cluster")


class FakeOffsets:
    async def partition_for(self, key: str) -> int:
        return 1


class Handlers:
    """The requests of one producer."""

    def __init__(self, it: TransactionCoordinating, denying: Denying | None = None) -> None:
        access = denying or Denying()
        self.harm = ClientHarm()
        self.transactions = TransactionHandlers(it.coordinator, FakeOffsets(), lambda: it.image, access, self.harm)
        self.producers = ProducerHandlers(
            cast(Any, None), it.coordinator, cast(Any, None), access, lambda: 0, self.harm
        )
        self.producer_id = self.epoch = -1

    async def init(self, version: int = 5, **fields: Any) -> ErrorCode:
        request = InitProducerIdRequest(
            transactional_id=fields.pop("transactional_id", ID), transaction_timeout_ms=60_000, **fields
        )
        try:
            answer = await call_handler(self.producers.init_producer_id, request, version)
        except ApiError as refusal:
            return refusal.code
        self.producer_id, self.epoch = answer.producer_id, answer.producer_epoch
        return ErrorCode(answer.error_code)

    async def add(self, version: int, *partitions: tuple[str, int]) -> dict[tuple[str, int], ErrorCode]:
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=ID,
            v3_and_below_producer_id=self.producer_id,
            v3_and_below_producer_epoch=self.epoch,
            v3_and_below_topics=[AddPartitionsToTxnTopic(name=name, partitions=[n]) for name, n in partitions],
        )
        answer = await call_handler(self.transactions.add_partitions_to_txn, request, version)
        return results(answer.results_by_topic_v3_and_below)

    async def end(self, version: int, *, commit: bool = True) -> Any:
        request = EndTxnRequest(
            transactional_id=ID, producer_id=self.producer_id, producer_epoch=self.epoch, committed=commit
        )
        return await call_handler(self.transactions.end_txn, request, version)


def results(topics: Any) -> dict[tuple[str, int], ErrorCode]:
    return {
        (topic.name, each.partition_index): ErrorCode(each.partition_error_code)
        for topic in topics
        for each in topic.results_by_partition
    }


@pytest.mark.parametrize("version", versions_of(EndTxnRequest))
@on_virtual_time
async def test_transaction_commits_in_every_api_version(version: int) -> None:
    async with TransactionCoordinating() as it:
        handlers = Handlers(it)
        assert await handlers.init(min(version, 5)) is ErrorCode.NONE
        assert await handlers.add(min(version, 3), ("t", 0), ("t", 2)) == dict.fromkeys(
            [("t", 0), ("t", 2)], ErrorCode.NONE
        )
        ended = await handlers.end(version)
        assert ended.error_code == ErrorCode.NONE
        expected = (handlers.producer_id, 1) if version >= 5 else (-1, -1)
        assert (ended.producer_id, ended.producer_epoch) == expected
        await it.until_state("CompleteCommit")


@on_virtual_time
async def test_init_producer_id_requires_both_id_and_epoch_or_neither() -> None:
    async with TransactionCoordinating() as it:
        handlers = Handlers(it)
        assert await handlers.init(producer_id=1) is ErrorCode.INVALID_REQUEST
        assert await handlers.init(producer_epoch=1) is ErrorCode.INVALID_REQUEST
        assert await handlers.init(transactional_id="") is ErrorCode.INVALID_REQUEST


@on_virtual_time
async def test_old_versions_get_invalid_producer_epoch_instead_of_producer_fenced() -> None:
    async with TransactionCoordinating() as it:
        handlers = Handlers(it)
        await handlers.init()
        await handlers.init()
        old = {"producer_id": handlers.producer_id, "producer_epoch": 0}
        await handlers.init()
        assert await handlers.init(3, **old) is ErrorCode.INVALID_PRODUCER_EPOCH
        assert await handlers.init(4, **old) is ErrorCode.PRODUCER_FENCED
        handlers.epoch = 0
        for version, code in ((1, ErrorCode.INVALID_PRODUCER_EPOCH), (2, ErrorCode.PRODUCER_FENCED)):
            assert (await handlers.end(version)).error_code == code
            assert await handlers.add(version, ("t", 0)) == {("t", 0): code}


@on_virtual_time
async def test_add_partitions_to_txn_is_atomic() -> None:
    async with TransactionCoordinating() as it:
        handlers = Handlers(it, Denying({(Operation.WRITE, "secret")}))
        await handlers.init()
        asked = [("t", 0), ("t", 3), ("missing", 0), ("secret", 0), ("__consumer_offsets", 0)]
        assert await handlers.add(3, *asked) == {
            ("t", 0): ErrorCode.OPERATION_NOT_ATTEMPTED,
            ("t", 3): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ("missing", 0): ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
            ("secret", 0): ErrorCode.TOPIC_AUTHORIZATION_FAILED,
            ("__consumer_offsets", 0): ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        }
        assert it.now.status.label == "Empty"


@on_virtual_time
async def test_nodes_verify_and_add_partitions_of_many_transactions_at_once() -> None:
    async with TransactionCoordinating() as it:
        first, second = await it.init(), await it.init(transactional_id="other")
        await it.add(first, 0)
        handlers = Handlers(it, Denying({(Operation.CLUSTER_ACTION, "kafka-cluster")}))
        topics = [AddPartitionsToTxnTopic(name="t", partitions=[0, 1])]
        request = AddPartitionsToTxnRequest(
            transactions=[
                AddPartitionsToTxnTransaction(
                    transactional_id=name,
                    producer_id=identity.producer_id,
                    producer_epoch=epoch,
                    verify_only=verify,
                    topics=topics,
                )
                for name, identity, epoch, verify in (
                    (ID, first, 0, True),
                    ("other", second, 0, False),
                    ("other", second, 7, False),
                    ("nobody", second, 0, True),
                )
            ]
        )
        for version in (4, 5):
            answer = await call_handler(handlers.transactions.add_partitions_to_txn, request, version, peer=NODE)
            verified, added, fenced, unknown = (results(each.topic_results) for each in answer.results_by_transaction)
            assert verified == {("t", 0): ErrorCode.NONE, ("t", 1): ErrorCode.TRANSACTION_ABORTABLE}
            assert set(added.values()) == {ErrorCode.NONE}
            assert set(fenced.values()) == {ErrorCode.PRODUCER_FENCED}
            assert set(unknown.values()) == {ErrorCode.INVALID_PRODUCER_ID_MAPPING}
        refused = await call_handler(handlers.transactions.add_partitions_to_txn, request, 4)
        assert refused.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED


@on_virtual_time
async def test_add_offsets_to_txn_adds_the_groups_offsets_partition() -> None:
    async with TransactionCoordinating() as it:
        handlers = Handlers(it)
        await handlers.init()
        request = AddOffsetsToTxnRequest(
            transactional_id=ID, producer_id=handlers.producer_id, producer_epoch=0, group_id="g"
        )
        answer = await call_handler(handlers.transactions.add_offsets_to_txn, request, 3)
        assert answer.error_code == ErrorCode.NONE
        assert {str(each) for each in it.now.partitions} == {"__consumer_offsets-1"}


@on_virtual_time
async def test_transactions_are_described_and_listed_only_with_describe_acl() -> None:
    async with TransactionCoordinating() as it:
        await it.add(await it.init(), 0, 2)
        await it.init(transactional_id="hidden")
        handlers = Handlers(it, Denying({(Operation.DESCRIBE, "hidden")})).transactions
        request = DescribeTransactionsRequest(transactional_ids=[ID, "hidden", "nobody"])
        found, hidden, unknown = (await call_handler(handlers.describe_transactions, request, 0)).transaction_states
        assert (found.transaction_state, found.transaction_timeout_ms) == ("Ongoing", 60_000)
        assert [(each.topic, each.partitions) for each in found.topics] == [("t", [0, 2])]
        assert hidden.error_code == ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        assert unknown.error_code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND
        for version in versions_of(ListTransactionsRequest):
            request = ListTransactionsRequest(state_filters=["Ongoing", "Odd"])
            listed = await call_handler(handlers.list_transactions, request, version)
            assert [each.transactional_id for each in listed.transaction_states] == [ID]
            assert listed.unknown_state_filters == ["Odd"]
        by_pattern = ListTransactionsRequest(transactional_id_pattern="i.")
        assert len((await call_handler(handlers.list_transactions, by_pattern, 2)).transaction_states) == 1
        with raises_code(ErrorCode.INVALID_REGULAR_EXPRESSION, "'('", "RE2"):
            await call_handler(handlers.list_transactions, ListTransactionsRequest(transactional_id_pattern="("), 2)


@on_virtual_time
async def test_init_producer_id_rejects_two_phase_commit() -> None:
    async with TransactionCoordinating() as it:
        handlers = Handlers(it)
        assert await handlers.init(6, enable2_pc=True) is ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        assert await handlers.init(6, keep_prepared_txn=True) is ErrorCode.UNSUPPORTED_VERSION


@pytest.mark.parametrize(("restarts", "count"), [(1, 0), (3, 1)])
@pytest.mark.parametrize("step", ["add", "end", "init"])
@on_virtual_time
async def test_repeatedly_fenced_producer_is_reported(step: str, restarts: int, count: int) -> None:
    async with TransactionCoordinating() as it:
        handlers, rival = Handlers(it), Handlers(it)
        for poll in range(6):
            if poll < restarts:
                await handlers.init()
                await rival.init()
                if step == "add":
                    await handlers.add(3, ("t", 0))
                elif step == "end":
                    await handlers.end(1)
                else:
                    await handlers.init(producer_id=handlers.producer_id, producer_epoch=handlers.epoch)
            named = handlers.harm.poll(poll * 10, 0)[HarmKind.REFUSED]
        assert [condition.command for condition in named] == [f"sprawl-admin txn describe {ID}"] * count
