"""A fetch session polls only changed partitions, and returns the same response as a full scan."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, cast

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import ANONYMOUS, Operation
from sprawl.base.wire.dispatch import Later, RequestContext, response_of
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl.broker.partitions.partition import Partition
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from tests.broker.handlers.fetching import LONG_MS, Router
from tests.broker.handlers.wired import Denying
from tests.broker.partitions.building import image, partition, send
from tests.unguarded import fetch_handlers

VERSION = 12


class Consumer:
    """Has a session with all partitions."""

    def __init__(self, partitions: list[Partition], *, thorough: bool = False) -> None:
        """`thorough`: the node looks all partitions up again for each answer."""
        self.access = Denying()
        self.polls = 0
        """Partitions that were due, or named, at the arrival of requests."""
        self._thorough = thorough
        self._sessions = FetchSessions(10, 60.0, random.Random(1))
        self._handlers = fetch_handlers(
            cast(Any, Router(partitions)), self._sessions, self.access, RealRuntime().clock, 1 << 20
        )
        self._offsets = dict.fromkeys(range(len(partitions)), 0)
        self._changed = set(self._offsets)
        self._session = self._epoch = 0

    def begin(self, max_wait_ms: int, isolation_level: int = 0) -> Any:
        """Returns what the handler does."""
        wanted = [
            FetchPartition(partition=each, fetch_offset=self._offsets[each], partition_max_bytes=1 << 20)
            for each in sorted(self._changed)
        ]
        request = FetchRequest(
            max_wait_ms=max_wait_ms,
            min_bytes=1,
            max_bytes=1 << 20,
            isolation_level=isolation_level,
            session_id=self._session,
            session_epoch=self._epoch,
            topics=[FetchTopic(topic="orders", partitions=wanted)] if wanted else [],
        )
        session = self._sessions._sessions.get(self._session)
        if session is not None:
            if self._thorough:
                session.set_parameters(None)
            self.polls += len({*(due.position.partition for due in session.due), *self._changed})
        return self._handlers.fetch(RequestContext(VERSION, "test", "", ANONYMOUS, "PLAINTEXT", 0), request)

    async def poll(self, max_wait_ms: int = 1, isolation_level: int = 0) -> FetchResponse:
        return self.take(await asyncio.wait_for(response_of(self.begin(max_wait_ms, isolation_level)), 60))

    def take(self, response: Any) -> FetchResponse:
        """Continues behind the records of a response."""
        assert isinstance(response, FetchResponse)
        self._session, self._epoch = response.session_id, self._epoch + 1
        self._changed.clear()
        for data in response.responses[0].partitions if response.responses else ():
            if data.records and not data.error_code:
                self._offsets[data.partition_index] = data.high_watermark
                self._changed.add(data.partition_index)
        return response


@asynccontextmanager
async def two(tmp_path: Path) -> AsyncIterator[list[Partition]]:
    async with partition(tmp_path / "a") as a, partition(tmp_path / "b") as b:
        yield [a, b]


def sorted_encoding(response: FetchResponse) -> bytes:
    """A session names its partitions in the order of their news, which depends on the time of a sync."""
    for topic in response.responses:
        topic.partitions.sort(key=lambda row: row.partition_index)
    return bytes(response.encode(VERSION))


@pytest.mark.parametrize("seed", [1, 4, 5])
async def test_idle_fetch_returns_the_same_as_full_check(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    async with two(tmp_path) as partitions:
        short, thorough = Consumer(partitions), Consumer(partitions, thorough=True)
        for step in range(150):
            led = rng.choice(partitions)
            match rng.randrange(12):
                case 0 | 1:
                    await send(led).wait()
                case 2:
                    led.delete_records(-1)
                case 3:
                    led.lead(image(led.leader_epoch + 1))
                case 4:
                    for each in (short, thorough):
                        each.access.forbidden ^= {(Operation.READ, "orders")}
            isolation_level = rng.randrange(2)
            response = await short.poll(isolation_level=isolation_level)
            expected = await thorough.poll(isolation_level=isolation_level)
            assert sorted_encoding(response) == sorted_encoding(expected), f"step {step}"
        assert short.polls < thorough.polls


async def test_incremental_fetch_does_not_poll_unchanged_partitions(tmp_path: Path) -> None:
    async with two(tmp_path) as partitions:
        consumer = Consumer(partitions)
        for _ in range(3):
            await consumer.poll()
        before = consumer.polls
        for _ in range(5):
            await consumer.poll()
        assert consumer.polls == before


@pytest.mark.parametrize("at", [0, 1])
async def test_append_completes_a_long_poll(tmp_path: Path, at: int) -> None:
    async with two(tmp_path) as partitions:
        consumer = Consumer(partitions)
        for _ in range(2):
            await consumer.poll()
        poll = consumer.begin(LONG_MS)
        assert isinstance(poll, Later)
        await send(partitions[at]).wait()
        response = consumer.take(await asyncio.wait_for(response_of(poll), 60))
        assert [each.partition_index for each in response.responses[0].partitions] == [at]


async def test_cancelled_fetch_stops_watching_its_partitions(tmp_path: Path) -> None:
    async with two(tmp_path) as partitions:
        consumer = Consumer(partitions)
        for _ in range(3):
            await consumer.poll()
        poll = consumer.begin(LONG_MS)
        assert all(each.watchers for each in partitions)
        poll.cancel()
        for each in partitions:
            await send(each).wait()
            await send(each).wait()
        assert not poll.settled
        assert not any(each.watchers for each in partitions)
