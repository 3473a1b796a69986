"""A consumer that sends Fetch requests directly to the handler."""

from __future__ import annotations

import random
from typing import Any, cast
from uuid import UUID

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import AllowAll, Principal
from sprawl.base.wire.dispatch import ConnectionState, RequestContext, response_of
from sprawl.base.wire.memory import ResponseMemory
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl.broker.partitions.open_partitions import OpenPartitions
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from tests.unguarded import fetch_handlers

LONG_MS = 60_000
"""Longer than a test may take: a fetch that waits for it fails the test."""


class Router:
    def __init__(self, partitions: list[Partition]) -> None:
        self._partitions = partitions
        self.open_partitions = OpenPartitions()
        for led in partitions:
            self.open_partitions.add(led)

    def name_to_authorize(self, name: str, topic_id: UUID) -> str:
        return name

    def find(self, name: str, topic_id: UUID, index: int, **_: Any) -> Partition:
        return self._partitions[index]

    replica = find

    async def find_once_open(self, name: str, topic_id: UUID, index: int, *_: float) -> Partition:
        return self._partitions[index]


class Consumer:
    supports_file_regions: bool | None = None
    """True if the connection can send parts of files; None if it is known that it cannot."""

    def __init__(self, *partitions: Partition, memory: ResponseMemory | None = None, max_bytes: int = 1 << 20) -> None:
        sessions = FetchSessions(10, 60.0, random.Random(1))
        self._partitions = partitions
        self.open_partitions = OpenPartitions()
        for led in partitions:
            self.open_partitions.add(led)
        self._handlers = fetch_handlers(
            cast(Any, Router(list(partitions))), sessions, AllowAll(), RealRuntime().clock, max_bytes, memory=memory
        )

    async def fetch(self, *, min_bytes: int, max_bytes: int = 1 << 20, of_each: int = 1 << 20) -> list[int]:
        """The size of what each partition gives."""
        wanted = [
            FetchPartition(partition=index, fetch_offset=0, partition_max_bytes=of_each)
            for index in range(len(self._partitions))
        ]
        request = FetchRequest(
            max_wait_ms=LONG_MS,
            min_bytes=min_bytes,
            max_bytes=max_bytes,
            session_epoch=-1,
            topics=[FetchTopic(topic="orders", partitions=wanted)] if wanted else [],
        )
        context = RequestContext(12, "test", "", Principal("User", "one"), "PLAINTEXT", 0)
        connection = ConnectionState("", Principal("User", "one"), "PLAINTEXT", 0)
        connection.supports_file_regions = (
            None if self.supports_file_regions is None else lambda: self.supports_file_regions is True
        )
        context.connection = connection
        answer = await response_of(self._handlers.fetch(context, request))
        assert isinstance(answer, FetchResponse)
        self.records = [each.records for topic in answer.responses for each in topic.partitions]
        return [len(each or b"") for each in self.records]
