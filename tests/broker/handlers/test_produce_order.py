"""Records from one connection are appended in arrival order, even if some are validated in a thread."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.wire.dispatch import ConnectionState, Hangup, RequestContext, response_of
from sprawl.broker.partitions.open_partitions import OpenPartitions
from sprawl.broker.partitions.waiting import Appended
from sprawl_protocol.compression import Codec
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tests import unguarded

NOW = 1_700_000_000_000
LARGE, SMALL = 1000, 1


class Node:
    """A compacted partition, its router, and the thread in which its batches are looked at."""

    replica = SimpleNamespace(accepting=True, hold=None, write_if_uncontended=lambda: None)
    open_partitions = OpenPartitions()
    topic = "states"
    latest_producer = 0
    tally = None

    def __init__(self) -> None:
        self.config = TopicConfig.of({"cleanup.policy": "compact"})
        self.rules = self.config.append_rules
        self.flusher = SimpleNamespace(durability=self.config.durability)
        self.log = self
        self.taken: list[int] = []
        """Numbers of records, batch by batch."""
        self.may_work = asyncio.Event()
        self.handlers = unguarded.produce_handlers(cast(Any, self), AllowAll(), lambda: NOW, in_thread=self.in_thread)

    def topic_name(self, name: str, topic_id: UUID) -> str:
        return name

    name_to_authorize = topic_name

    def find(self, name: str, topic_id: UUID, index: int) -> Node:
        return self

    def append(self, batch: memoryview, header: Any, **_: Any) -> Appended:
        self.taken.append(header.record_count)
        appended = Appended(sum(self.taken[:-1]), sum(self.taken) - 1, -1, 0)
        appended.settle(None)
        return appended

    async def in_thread(self, work: Any) -> Any:
        await self.may_work.wait()
        return work()

    def send(
        self,
        connection: ConnectionState,
        *counts: int,
        key: bytes | None = b"k",
        acks: int = 1,
        codec: Codec = Codec.NONE,
    ) -> Any:
        data = [
            PartitionProduceData(index=at, records=build_batch([Record(0, NOW, key, b"v")] * count, compression=codec))
            for at, count in enumerate(counts)
        ]
        topic = TopicProduceData(name="states", partition_data=data)
        context = RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 1, connection=connection)
        return self.handlers.produce(context, ProduceRequest(acks=acks, timeout_ms=1000, topic_data=[topic]))


def connection() -> ConnectionState:
    return ConnectionState("", ANONYMOUS, "PLAINTEXT", 1)


async def test_produce_requests_of_one_connection_are_handled_in_order() -> None:
    node, one, other = Node(), connection(), connection()
    answers = [asyncio.ensure_future(response_of(node.send(one, count))) for count in (LARGE, 2, LARGE + 1, 3)]
    await asyncio.sleep(0)
    node.send(other, 7)
    assert node.taken == [7]
    node.may_work.set()
    responses = [await answer for answer in answers]
    assert node.taken == [7, LARGE, 2, LARGE + 1, 3]
    assert [each.responses[0].partition_responses[0].base_offset for each in responses] == [7, 1007, 1009, 2010]
    node.send(one, 4)
    assert node.taken[-1] == 4, "at once again"


async def test_produce_returns_a_result_per_partition() -> None:
    node = Node()
    node.may_work.set()
    refused = (await response_of(node.send(connection(), LARGE, SMALL, LARGE, key=None))).responses[0]
    assert [each.error_code for each in refused.partition_responses] == [ErrorCode.INVALID_RECORD] * 3
    assert len(refused.partition_responses[0].record_errors) == LARGE
    taken = (await response_of(node.send(connection(), SMALL, LARGE, SMALL))).responses[0]
    assert [(each.index, each.base_offset) for each in taken.partition_responses] == [(0, 0), (1, 1), (2, 1001)]


async def test_other_tasks_run_between_the_batches_of_a_long_request() -> None:
    node = Node()
    answer = node.send(connection(), *[200] * 50)
    assert 0 < len(node.taken) < 50
    await response_of(answer)
    assert node.taken == [200] * 50


async def test_queued_records_of_disconnected_producer_are_appended_only_with_acks_0() -> None:
    node = Node()
    answers = [asyncio.ensure_future(response_of(node.send(connection(), LARGE + acks, acks=acks))) for acks in (1, 0)]
    await asyncio.sleep(0)
    for answer in answers:
        answer.cancel()
    await asyncio.gather(*answers, return_exceptions=True)
    node.may_work.set()
    async with asyncio.timeout(10):
        while not node.taken:
            await asyncio.sleep(0)
    assert node.taken == [LARGE]


async def test_rejected_produce_with_acks_0_closes_the_connection() -> None:
    node = Node()
    node.may_work.set()
    with pytest.raises(Hangup, match="has no key"):
        await response_of(node.send(connection(), LARGE, key=None, acks=0))


async def test_client_is_muted_after_a_batch_exceeds_the_decompression_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    node, client = Node(), connection()
    monkeypatch.setattr("sprawl_protocol.produced.MAX_DECOMPRESSED", 4 << 20)
    node.may_work.set()
    refused = (await response_of(node.send(client, 1, key=bytes(5 << 20), codec=Codec.ZSTD))).responses[0]
    assert refused.partition_responses[0].error_code == ErrorCode.MESSAGE_TOO_LARGE
    assert client.mute_seconds > 0


async def test_cancelled_produce_is_skipped_without_reordering_the_others() -> None:
    node, client = Node(), connection()
    answers = [asyncio.ensure_future(response_of(node.send(client, count))) for count in (LARGE, 2, 3)]
    await asyncio.sleep(0)
    answers[1].cancel()
    await asyncio.gather(answers[1], return_exceptions=True)
    node.may_work.set()
    await asyncio.gather(answers[0], answers[2])
    assert node.taken == [LARGE, 3]


async def test_queued_produce_requests_are_appended_over_several_loop_iterations() -> None:
    node, client = Node(), connection()
    answers = [asyncio.ensure_future(response_of(node.send(client, count))) for count in (LARGE, *range(1, 30))]
    await asyncio.sleep(0)
    node.may_work.set()
    async with asyncio.timeout(60):
        while len(node.taken) < 2:
            await asyncio.sleep(0)
        assert len(node.taken) < 30
        await asyncio.gather(*answers)
    assert node.taken == [LARGE, *range(1, 30)]
