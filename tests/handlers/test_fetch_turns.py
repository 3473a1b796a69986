"""A large fetch gives other requests their turns on the event loop."""

from __future__ import annotations

import asyncio
import random
from collections import defaultdict
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.handlers.fetch import FetchHandlers
from sprawl.partitions.fetch_sessions import FetchSessions
from sprawl.partitions.watchers import Watchers
from sprawl.runtime.real import RealRuntime
from sprawl.security.access import AllowAll, Principal
from sprawl.storage.reading import LogRead
from sprawl.wire.dispatch import RequestContext, answer_of
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic


class Full:
    """Stands in for a partition and its log, with more records than any fetch may take."""

    log_start_offset = local_start_offset = 0
    log_end_offset = high_watermark = 1000
    established = True
    looks = 0

    def __init__(self) -> None:
        self.watchers = Watchers()

    @property
    def log(self) -> Full:
        return self

    @property
    def reader(self) -> Full:
        return self

    @property
    def replica(self) -> Full:
        return self

    insync = readers = replica

    def began(self, *_: Any) -> None: ...

    def last_stable_offset(self, high_watermark: int) -> int:
        return high_watermark

    def read_newest(self, *_: Any) -> None: ...

    def check_epoch(self, epoch: int) -> None: ...

    def gave(self, size: int, replica: int | None) -> None: ...

    def readable_until(self, isolation: int) -> int:
        self.looks += 1
        return self.high_watermark

    def in_memory(self, offset: int) -> bool:
        return True

    def read_now(self, offset: int, room: int, until: int, *_: bool) -> LogRead:
        return LogRead([bytes(room)], room, until)


class Router:
    """All of whose partitions are full."""

    def __init__(self) -> None:
        self.partitions: defaultdict[int, Full] = defaultdict(Full)

    def topic_name(self, name: str, topic_id: UUID) -> str:
        return name

    def find(self, name: str, topic_id: UUID, index: int, **_: Any) -> Any:
        return self.partitions[index]

    replica = find


def fetch(router: Router, partitions: int, offset: int, max_wait_ms: int = 0) -> asyncio.Future[Any]:
    """Fetches without a session, as librdkafka does."""
    handlers = FetchHandlers(
        cast(Any, router), FetchSessions(10, 60.0, random.Random(1)), AllowAll(), RealRuntime().clock, 100 << 20
    )
    wanted = [FetchPartition(partition=n, fetch_offset=offset, partition_max_bytes=1 << 20) for n in range(partitions)]
    request = FetchRequest(
        max_wait_ms=max_wait_ms,
        min_bytes=1,
        max_bytes=100 << 20,
        session_epoch=-1,
        topics=[FetchTopic(topic="orders", partitions=wanted)],
    )
    context = RequestContext(11, "test", "", Principal("User", "one"), "PLAINTEXT", 0)
    return asyncio.ensure_future(answer_of(handlers.fetch(context, request)))


async def test_fetch_of_many_partitions_yields_to_other_requests() -> None:
    fetching = fetch(Router(), 20, 0)
    turns = 0
    while not fetching.done():
        await asyncio.sleep(0)
        turns += 1
    answer = await fetching
    assert isinstance(answer, FetchResponse)
    answers = answer.responses[0].partitions
    assert [len(answer.records or b"") for answer in answers] == [1 << 20] * 20
    assert turns >= 20


@pytest.mark.parametrize("max_wait_ms", [0, 50])
async def test_a_fetch_of_many_partitions_without_news_ends_in_time(max_wait_ms: int) -> None:
    router = Router()
    answer = await fetch(router, 1000, 1000, max_wait_ms)
    assert len(answer.responses[0].partitions) == 1000
    assert all(each.looks <= 3 and not each.watchers for each in router.partitions.values())


async def test_news_of_any_partition_ends_a_fetch_of_many() -> None:
    router = Router()
    fetching = fetch(router, 1000, 1000, 60_000)
    while not (router.partitions and router.partitions[0].watchers):
        await asyncio.sleep(0)
    grown = router.partitions[0]
    grown.high_watermark = 1001
    grown.watchers.committed()
    answer = await fetching
    assert sum(bool(each.records) for each in answer.responses[0].partitions) == 1
    assert not any(each.watchers for each in router.partitions.values())
