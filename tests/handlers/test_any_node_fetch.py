"""One answer from several leaders."""

from __future__ import annotations

import asyncio
import copy
import random
from typing import Any, cast
from uuid import UUID

from sprawl.handlers.any_node_fetch import AnyNodeFetch
from sprawl.handlers.forwarder import NOBODY
from sprawl.partitions.fetch_sessions import FetchSession, FetchSessions
from sprawl.partitions.topic_traffic import TrafficByTopic
from sprawl.quorum.image import MetadataImage
from sprawl.runtime.real import RealRuntime
from sprawl.security.access import ANONYMOUS
from sprawl.wire.dispatch import RequestContext
from sprawl_protocol.batches import stamp
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from sprawl_protocol.records import Record, build_batch

TRAFFIC = TrafficByTopic(lambda: MetadataImage("cluster"))


class Leaders:
    """Partition n is led by node n, which gives the first of `committed` records."""

    node_id = 0
    clock = RealRuntime().clock

    def __init__(self, committed: int) -> None:
        batch = bytearray(build_batch([Record(0, 1_000, None, b"value")]))
        stamp(batch, 0, 0, 0)
        self._data = PartitionData(partition_index=1, high_watermark=committed, records=bytes(batch))

    def leader_of(self, name: str, topic_id: UUID, index: int) -> int:
        return index

    async def ask(self, *_: Any) -> FetchResponse:
        return FetchResponse(responses=[FetchableTopicResponse(topic="orders", partitions=[self._data])])


def session_of(context: RequestContext, request: FetchRequest) -> FetchSession:
    return FetchSessions(1, 60.0, random.Random(1)).of(request, by_topic_id=False, now=0.0)


async def fetched_from(leaders: Leaders) -> PartitionData:
    fetch = AnyNodeFetch(cast(Any, None), session_of, cast(Any, leaders), TRAFFIC)
    partitions = [FetchPartition(partition=1, fetch_offset=0, partition_max_bytes=1 << 20)]
    request = FetchRequest(
        max_wait_ms=60_000, min_bytes=1 << 20, topics=[FetchTopic(topic="orders", partitions=partitions)]
    )
    context = RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 0)
    answer: FetchResponse = await asyncio.wait_for(fetch.handle(context, request), 60)
    return answer.responses[0].partitions[0]


async def test_a_backlog_is_answered_at_once_though_a_leader_gives_less_than_the_minimum() -> None:
    assert (await fetched_from(Leaders(committed=2))).records


async def test_the_answers_of_all_leaders_together_keep_the_limit_of_the_request() -> None:
    """A consumer with a quota would never get an answer that is larger."""

    class EachItsOwn(Leaders):
        async def ask(self, node: int, *_: Any) -> FetchResponse:
            data = copy.copy(self._data)
            data.partition_index = node
            return FetchResponse(responses=[FetchableTopicResponse(topic="orders", partitions=[data])])

    fetch = AnyNodeFetch(cast(Any, None), session_of, cast(Any, EachItsOwn(committed=1)), TRAFFIC)
    both = [FetchPartition(partition=index, partition_max_bytes=1 << 20) for index in (1, 2)]
    context = RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 0)
    sizes = []
    for max_bytes in (1, 1 << 20):
        answer: FetchResponse = await fetch.handle(
            context,
            FetchRequest(min_bytes=1, max_bytes=max_bytes, topics=[FetchTopic(topic="orders", partitions=both)]),
        )
        sizes.append([bool(data.records) for data in answer.responses[0].partitions])
    assert sizes == [[True, False], [True, True]]
    small = [FetchPartition(partition=index, partition_max_bytes=1) for index in (1, 2)]
    request = FetchRequest(min_bytes=1, max_bytes=1 << 20, topics=[FetchTopic(topic="orders", partitions=small)])
    answer = await fetch.handle(context, request)
    assert [bool(data.records) for data in answer.responses[0].partitions] == [True, False]


class NoLeaders(Leaders):
    def leader_of(self, name: str, topic_id: UUID, index: int) -> int:
        return NOBODY


async def test_a_partition_without_leader_has_an_error_that_consumers_know() -> None:
    """Java's `poll` fails for good with LEADER_NOT_AVAILABLE."""
    assert (await fetched_from(NoLeaders(committed=0))).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


async def test_records_of_several_nodes_are_no_parts_of_files() -> None:
    connection = RequestContext(0, "", "", ANONYMOUS, "PLAINTEXT", 0, takes_files=lambda: True)
    context = RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 0, connection=connection)
    fetch = AnyNodeFetch(cast(Any, None), session_of, cast(Any, Leaders(committed=2)), TRAFFIC)
    partitions = [FetchPartition(partition=1, fetch_offset=0, partition_max_bytes=1 << 20)]
    await fetch.handle(context, FetchRequest(topics=[FetchTopic(topic="orders", partitions=partitions)]))
    assert connection.takes_files is None


async def test_a_fetch_can_end_while_it_waits_for_leaders() -> None:
    """A coroutine that waits while it is closed raises a RuntimeError."""
    asked = asyncio.Event()

    class Silent(Leaders):
        async def ask(self, *_: Any) -> FetchResponse:
            asked.set()
            await asyncio.Event().wait()
            raise AssertionError("cancelled before")

    fetch = AnyNodeFetch(cast(Any, None), session_of, cast(Any, Silent(committed=0)), TRAFFIC)
    partitions = [FetchPartition(partition=1, partition_max_bytes=1 << 20)]
    request = FetchRequest(max_wait_ms=60_000, topics=[FetchTopic(topic="orders", partitions=partitions)])
    waiting = fetch.handle(RequestContext(12, "test", "", ANONYMOUS, "PLAINTEXT", 0), request)
    waiting.send(None)
    await asked.wait()
    waiting.close()
