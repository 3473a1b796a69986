"""A replica fetcher and a scripted leader."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.wire.produce_window import ProduceWindow
from sprawl.broker.partitions.fetch_requests import ReplicaFetchSettings
from sprawl.broker.partitions.fetcher import ReplicaFetcher
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.throttle import ReplicationThrottle
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import FetchableTopicResponse, FetchRequest, FetchResponse, PartitionData
from sprawl_protocol.records import Record, build_batch, stamp
from tests.storage.conftest import TOPIC_ID


class Leader:
    """Notes from which offset it is fetched, and never answers."""

    def __init__(self) -> None:
        self.asked: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self.when_prepared: Callable[[], None] = lambda: None

    def prepare(self, node_id: int, request: FetchRequest, **_: Any) -> None:
        self.when_prepared()

    async def request(self, node_id: int, request: FetchRequest, **_: Any) -> Any:
        self.asked.set_result(request.topics[0].partitions[0].fetch_offset)
        await asyncio.Event().wait()


class Sender(Leader):
    """Answers once, with these records."""

    def __init__(
        self,
        records: bytes = b"",
        high_watermark: int = 0,
        log_start_offset: int = 0,
        error: ErrorCode = ErrorCode.NONE,
    ) -> None:
        super().__init__()
        answer = PartitionData(
            partition_index=0,
            error_code=int(error),
            records=records,
            high_watermark=high_watermark,
            log_start_offset=log_start_offset,
        )
        self.answers = [[answer]]

    async def request(self, node_id: int, request: FetchRequest, **more: Any) -> Any:
        if not self.answers:
            return await super().request(node_id, request, **more)
        return FetchResponse(responses=[FetchableTopicResponse(topic_id=TOPIC_ID, partitions=self.answers.pop())])


def single_records(*base_offsets):
    batches = [build_batch([Record(0, 1_000, None, b"x")]) for _ in base_offsets]
    for batch, offset in zip(batches, base_offsets, strict=True):
        stamp(batch, 0, offset, 3)
    return b"".join(batches)


@asynccontextmanager
async def following(
    found: Partition, leader: Leader, throttle: ReplicationThrottle | None = None, others=()
) -> AsyncIterator[Leader]:
    clock = RealRuntime().clock
    throttle = throttle or ReplicationThrottle(1, lambda: 1 << 30, clock.monotonic)
    fetcher = ReplicaFetcher(1, 2, leader, clock, lambda: 7, throttle, ReplicaFetchSettings(), ProduceWindow())  # type: ignore[arg-type]
    for follower in (found, *others):
        fetcher.add(follower)
    running = asyncio.create_task(fetcher.run())
    yield leader
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
