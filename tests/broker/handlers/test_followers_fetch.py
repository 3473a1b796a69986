"""Incremental follower fetches, in which few partitions have changed."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast
from uuid import UUID

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import AllowAll, Principal
from sprawl.base.security.peers import PeerIdentity
from sprawl.base.wire.dispatch import Later, RequestContext, response_of
from sprawl.broker.handlers.fetch import FetchHandlers, FollowerFetch
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl.broker.partitions.partition import Partition
from sprawl.storage.files.segment import DamagedError
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import (
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    ForgottenTopic,
    ReplicaState,
)
from tests.broker.partitions.building import TestClock, image, partition, send
from tests.unguarded import fetch_handlers

FOLLOWER = 2
TOPICS = [UUID(int=number) for number in (1, 2, 3)]


class Router:
    def __init__(self, partitions: list[Partition]) -> None:
        self._partitions = dict(zip(TOPICS, partitions, strict=False))

    def find(self, _: str, topic_id: UUID, index: int) -> Partition:
        found = self._partitions[topic_id]
        found.replica.reject_unless_leading()
        return found


class Looks:
    count = 0


@pytest.fixture
def polls(monkeypatch: pytest.MonkeyPatch) -> Looks:
    """Counts how often a fetch looks at its partitions."""
    polls, examine = Looks(), FollowerFetch.examine

    def counted(fetch: FollowerFetch, wanted: Any) -> Any:
        polls.count += 1
        return examine(fetch, wanted)

    monkeypatch.setattr(FollowerFetch, "examine", counted)
    return polls


class Follower:
    """A follower with a fetch session, which sends each change once."""

    def __init__(self, handlers: FetchHandlers) -> None:
        self._handlers = handlers
        self._session = (0, 0)
        self.leader_epoch = self.last_epoch = -1
        self.high_watermark = -1
        self.broker_epoch = 7
        self.errors: list[int] = []

    def begin(self, offsets: dict[UUID, int], max_wait_ms: int, forgotten: list[ForgottenTopic] | None = None) -> Any:
        """Returns what the handler does."""
        session_id, epoch = self._session
        request = FetchRequest(
            replica_state=ReplicaState(replica_id=FOLLOWER, replica_epoch=self.broker_epoch),
            max_wait_ms=max_wait_ms,
            min_bytes=1,
            max_bytes=1 << 20,
            session_id=session_id,
            session_epoch=epoch,
            forgotten_topics_data=forgotten or [],
            topics=[
                FetchTopic(
                    topic_id=topic,
                    partitions=[
                        FetchPartition(
                            partition=0,
                            fetch_offset=at,
                            partition_max_bytes=1000,
                            current_leader_epoch=self.leader_epoch,
                            last_fetched_epoch=self.last_epoch,
                        )
                    ],
                )
                for topic, at in offsets.items()
            ],
        )
        context = RequestContext(
            17,
            "test",
            "",
            Principal("User", "node-2"),
            "PLAINTEXT",
            0,
            peer=PeerIdentity(FOLLOWER, "directory", "cluster"),
        )
        return self._handlers.fetch(context, request)

    async def fetch(self, offsets: dict[UUID, int], max_wait_ms: int = 0) -> dict[UUID, int]:
        """The size of the records of each topic that is named in the answer."""
        return await self.take(self.begin(offsets, max_wait_ms))

    async def take(self, fetch: Any) -> dict[UUID, int]:
        answer = await response_of(fetch)
        assert isinstance(answer, FetchResponse)
        self._session = (answer.session_id, self._session[1] + 1)
        self.errors = [each.error_code for topic in answer.responses for each in topic.partitions]
        for topic in answer.responses:
            self.high_watermark = topic.partitions[0].high_watermark
        return {topic.topic_id: len(topic.partitions[0].records or b"") for topic in answer.responses}


async def test_follower_fetch_polls_only_changed_partitions(tmp_path: Path, polls: Looks) -> None:
    async with (
        partition(tmp_path / "a", (1, 2), (1, 2)) as a,
        partition(tmp_path / "b", (1, 2), (1, 2)) as b,
        partition(tmp_path / "c", (1, 2), (1, 2)) as c,
    ):
        router = Router([a, b, c])
        sessions = FetchSessions(10, 60.0, random.Random(1))
        handlers = fetch_handlers(cast(Any, router), sessions, AllowAll(), RealRuntime().clock, 1 << 20)
        follower = Follower(handlers)
        assert await follower.fetch(dict.fromkeys(TOPICS, 0)) == dict.fromkeys(TOPICS, 0)
        assert await follower.fetch({}) == {}
        polls.count = 0

        waiting = asyncio.ensure_future(follower.fetch({}, max_wait_ms=60_000))
        while not b.watchers:
            await asyncio.sleep(0)
        assert polls.count == 0, "it has all there is"
        commit = send(b)
        (found,) = (await waiting).items()
        assert found[0] == TOPICS[1]
        assert found[1] > 0
        assert polls.count == 1

        assert TOPICS[1] in await follower.fetch({TOPICS[1]: 1}), "the new high watermark"
        await commit.wait()
        assert polls.count == 2
        for _ in range(5):
            assert await follower.fetch({}) == {}
        assert polls.count == 2


async def test_caught_up_follower_fetch_waits_without_an_asyncio_task(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        sessions = FetchSessions(10, 60.0, random.Random(1))
        router = cast(Any, Router([found] * len(TOPICS)))
        follower = Follower(fetch_handlers(router, sessions, AllowAll(), RealRuntime().clock, 1 << 20))
        await follower.fetch({TOPICS[0]: 0})
        for _ in range(2):
            poll = follower.begin({}, max_wait_ms=1)
            assert isinstance(poll, Later)
            assert await follower.take(poll) == {}

        poll = follower.begin({}, max_wait_ms=60_000)
        assert isinstance(poll, Later)
        send(found)
        assert (await follower.take(poll))[TOPICS[0]] > 0, "it gets records that are not committed yet"

        follower.leader_epoch, follower.last_epoch = 3, 3
        poll = follower.begin({TOPICS[0]: 1}, max_wait_ms=1)
        assert isinstance(poll, Later)
        assert await follower.take(poll) == {TOPICS[0]: 0}, "it hears of the high watermark"
        assert follower.high_watermark == 1
        assert await follower.take(follower.begin({}, max_wait_ms=1)) == {}


async def test_unknown_last_fetched_epoch_returns_an_error_on_every_fetch(tmp_path: Path) -> None:
    """An empty answer at once would make the follower ask again without a pause."""
    async with partition(tmp_path, (1, 2), (1, 2)) as found:
        send(found)
        sessions = FetchSessions(10, 60.0, random.Random(1))
        router = cast(Any, Router([found] * len(TOPICS)))
        follower = Follower(fetch_handlers(router, sessions, AllowAll(), RealRuntime().clock, 1 << 20))
        follower.last_epoch = 1 << 23
        for offsets in ({TOPICS[0]: 1}, {}):
            await follower.fetch(offsets, max_wait_ms=60_000)
            assert follower.errors == [ErrorCode.OFFSET_OUT_OF_RANGE]


async def test_empty_incremental_fetches_keep_the_follower_in_the_isr(tmp_path: Path) -> None:
    now = 100.0
    async with partition(tmp_path, (1, 2), (1, 2), lambda: now) as led:
        follower = await up_to_date(led, lambda: now)
        now = 500.0
        await follower.fetch({})
        send(led)
        now = 509.0
        assert led.replica.proposed_isr(10.0, lambda *_: True) is None, "it had everything nine seconds ago"
        now = 511.0
        assert led.replica.proposed_isr(10.0, lambda *_: True) == (1,)


async def test_follower_leaves_the_isr_of_a_partition_it_stops_fetching(tmp_path: Path) -> None:
    now = 100.0
    async with partition(tmp_path, (1, 2), (1, 2), lambda: now) as led:
        follower = await up_to_date(led, lambda: now)
        await follower.take(follower.begin({}, 0, forgotten=[ForgottenTopic(topic_id=TOPICS[0], partitions=[0])]))
        send(led)
        now = 111.0
        await follower.fetch({})
        assert led.replica.proposed_isr(10.0, lambda *_: True) == (1,)


def lead(epoch: int = 3, replicas: tuple[int, ...] = (1, 2), isr: tuple[int, ...] = (1, 2)) -> Callable[..., None]:
    return lambda led: led.lead(image(epoch, replicas, isr, epoch=1))


@pytest.mark.parametrize(
    "happens",
    [
        lead(epoch=4),
        lead(isr=(1,)),
        lead(replicas=(1, 3), isr=(1,)),
        lambda led: led.delete_records(-1),
        lambda led: led.log.damage.observe(DamagedError(led.log.segments.active, 0, "a wrong checksum")),
        lambda led: led.log.mark_full(),
        lambda led: led.close(ApiError(ErrorCode.UNKNOWN_TOPIC_ID, "deleted")),
        send,
    ],
    ids=["new epoch", "not in sync", "no replica", "deleted", "damaged", "full", "closed", "appended"],
)
async def test_partition_is_polled_after_each_change(
    happens: Callable[..., None], tmp_path: Path, polls: Looks
) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        follower = await up_to_date(led)
        before = polls.count
        await follower.fetch({})
        assert polls.count == before
        happens(led)
        led.log.write_pending()
        await follower.fetch({})
        assert polls.count > before or follower.errors


async def test_caught_up_follower_outside_the_isr_causes_no_extra_polls(tmp_path: Path, polls: Looks) -> None:
    """A broker that restarts with thousands of partitions has all their records long before it is unfenced."""
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        follower = await up_to_date(led)
        lead(isr=(1,))(led)
        await follower.fetch({})
        before = polls.count
        await follower.fetch({})
        assert polls.count == before
        assert led.replica.proposed_isr(10.0, lambda *_: True) == (1, FOLLOWER)


async def test_new_broker_epoch_of_a_follower_is_applied_to_idle_partitions(tmp_path: Path) -> None:
    async with partition(tmp_path, (1, 2), (1, 2)) as led:
        follower = await up_to_date(led)
        follower.broker_epoch += 1
        await follower.fetch({})
        assert led.replica.insync is not None
        assert led.replica.insync.followers[FOLLOWER].broker_epoch == follower.broker_epoch


async def up_to_date(led: Partition, now: Callable[[], float] = lambda: 0.0) -> Follower:
    """Returns a follower that has the one record that there is, and knows that it is committed."""
    commit = send(led)
    await led.replica.until_durable()
    router = Router([led] * len(TOPICS))
    sessions = FetchSessions(10, 60.0, random.Random(1))
    follower = Follower(fetch_handlers(cast(Any, router), sessions, AllowAll(), cast(Any, TestClock(now)), 1 << 20))
    await follower.fetch({TOPICS[0]: 1})
    await follower.fetch({})
    await commit.wait()
    return follower
