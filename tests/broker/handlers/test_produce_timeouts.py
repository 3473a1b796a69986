"""The produce timeout applies only to the wait for replication, as in Kafka."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.base.security.access import ANONYMOUS, AllowAll
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.broker.handlers import produce
from sprawl.broker.partitions.open_partitions import OpenPartitions
from sprawl.broker.partitions.waiting import Appended, Commit
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import PartitionProduceData, ProduceRequest, TopicProduceData
from sprawl_protocol.records import read_header
from tests import unguarded
from tests.broker.handlers.sample_batch import BATCH
from tests.broker.partitions.building import partition, send


class Node:
    """Partition 1 waits for other replicas, the others for this node alone."""

    replica = SimpleNamespace(accepting=True, hold=None, write_if_uncontended=lambda: None)
    log = SimpleNamespace(
        rules=TopicConfig().append_rules, flusher=SimpleNamespace(durability=TopicConfig().durability)
    )
    open_partitions = OpenPartitions()
    topic = "orders"
    latest_producer = 0
    tally = None

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        def unchecked(*_: Any) -> Any:
            return memoryview(BATCH), read_header(BATCH)

        monkeypatch.setattr(produce, "check_produce", unchecked)
        self.commits: list[Commit] = []
        self.handlers = unguarded.produce_handlers(cast(Any, self), AllowAll(), lambda: 0)

    def topic_name(self, name: str, topic_id: UUID) -> str:
        return name

    name_to_authorize = topic_name

    def find(self, name: str, topic_id: UUID, index: int) -> Node:
        self._by_replicas = index == 1
        return self

    def append(self, *_: Any, **__: Any) -> Appended:
        commit = Appended(7, 7, -1, 0)
        commit.by_replicas = self._by_replicas
        self.commits.append(commit)
        return commit

    async def produce(self, *partitions: int) -> list[int]:
        """Error codes."""
        data = [PartitionProduceData(index=index, records=b"") for index in partitions]
        request = ProduceRequest(
            acks=-1, timeout_ms=0, topic_data=[TopicProduceData(name="orders", partition_data=data)]
        )
        context = RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 0)
        answer: Any = await response_of(self.handlers.produce(context, request))
        return [each.error_code for each in answer.responses[0].partition_responses]


async def test_produce_times_out_only_while_waiting_for_replicas(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node(monkeypatch)
    alone, both = asyncio.ensure_future(node.produce(0)), asyncio.ensure_future(node.produce(0, 1))
    assert await node.produce(1) == [ErrorCode.REQUEST_TIMED_OUT]
    assert not alone.done()
    assert not both.done()
    for commit in node.commits:
        if not commit.by_replicas:
            commit.settle(None)
    assert await alone == [ErrorCode.NONE]
    assert await both == [ErrorCode.NONE, ErrorCode.REQUEST_TIMED_OUT]


@pytest.mark.parametrize(
    ("isr", "all_replicas", "by_replicas"), [((1,), True, False), ((1, 2), True, True), ((1, 2), False, False)]
)
async def test_pending_commit_reports_whether_it_waits_for_followers(
    isr: tuple[int, ...], all_replicas: bool, by_replicas: bool, tmp_path: Path
) -> None:
    async with partition(tmp_path, isr, isr, sprawl_durability="fsync") as led:
        assert send(led, all_replicas=all_replicas).by_replicas is by_replicas
