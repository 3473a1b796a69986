"""A fetch that continues the previous one gets the same response as an initial fetch."""

from __future__ import annotations

import random
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import AllowAll, Principal
from sprawl.base.wire.dispatch import ConnectionState, close_unstarted_coroutine, response_of
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from sprawl_protocol.records import headers
from tests.broker.partitions.building import partition, send
from tests.unguarded import fetch_handlers


class Router:
    def __init__(self, partitions):
        self._partitions = partitions

    def name_to_authorize(self, name, topic_id):
        return name

    def replica(self, name, topic_id, index, **_):
        self._partitions[index].replica.reject_if_closed()
        return self._partitions[index]


class Reader:
    """One connection. In a session, it names only the partitions whose offsets have changed."""

    def __init__(self, partitions, *, in_session):
        sessions = FetchSessions(10, 60.0, random.Random(1))
        self.handlers = fetch_handlers(Router(partitions), sessions, AllowAll(), RealRuntime().clock, 1 << 20)
        self.connection = ConnectionState("", Principal("User", "one"), "PLAINTEXT", 0)
        self._session_id = 0
        self._epoch = 0 if in_session else -1
        self._named = {}

    async def fetch(self, offsets, leader_epoch=-1):
        """Returns the answers by partition."""
        named = [
            FetchPartition(
                partition=index, fetch_offset=offset, current_leader_epoch=leader_epoch, partition_max_bytes=1 << 20
            )
            for index, offset in offsets.items()
            if self._epoch <= 0 or self._named.get(index) != offset
        ]
        self._named = dict(offsets)
        request = FetchRequest(
            min_bytes=1,
            max_bytes=1 << 20,
            session_id=self._session_id,
            session_epoch=self._epoch,
            topics=[FetchTopic(topic="orders", partitions=named)],
        )
        answer = await response_of(self.handlers.fetch(self.connection.of_request(12, "test"), request))
        if self._epoch >= 0:
            self._session_id = answer.session_id
            self._epoch += 1
        return {data.partition_index: data for topic in answer.responses for data in topic.partitions}


def offsets_in(answer):
    batches = [] if answer is None else headers(answer.records)
    return [offset for _, header in batches for offset in range(header.base_offset, header.next_offset)]


@asynccontextmanager
async def three_partitions(tmp_path):
    async with AsyncExitStack() as stack:
        yield [await stack.enter_async_context(partition(tmp_path / str(index))) for index in range(3)]


@pytest.mark.parametrize("in_session", [True, False])
async def test_consecutive_fetches_return_all_records_from_any_fetch_offset(tmp_path, in_session):
    async with three_partitions(tmp_path) as partitions:
        reader, chance = Reader(partitions, in_session=in_session), random.Random(1)
        offsets = dict.fromkeys(range(3), 0)
        for _ in range(120):
            if chance.random() < 0.6:
                await send(chance.choice(partitions)).wait()
            wanted = offsets if in_session else dict(chance.sample(sorted(offsets.items()), chance.randint(1, 3)))
            answers = await reader.fetch(wanted)
            assert in_session or list(answers) == list(wanted)
            for index, offset in list(wanted.items()):
                end = partitions[index].high_watermark
                assert offsets_in(answers.get(index)) == list(range(offset, end))
                offsets[index] = chance.choice([end, end, end, offset, max(end - 2, 0)])


@pytest.mark.parametrize("in_session", [True, False])
async def test_caught_up_consumer_gets_leader_epoch_and_deleted_topic_errors(tmp_path, in_session):
    async with three_partitions(tmp_path) as partitions:
        reader = Reader(partitions, in_session=in_session)
        for led in partitions:
            await send(led).wait()
        await reader.fetch({0: 0, 1: 0})
        answers = await reader.fetch({0: 1, 1: 0}, leader_epoch=99)
        assert answers[0].error_code == ErrorCode.UNKNOWN_LEADER_EPOCH

        reader = Reader(partitions, in_session=in_session)
        await reader.fetch({2: 0})
        partitions[2].close(ApiError(ErrorCode.UNKNOWN_TOPIC_ID, "deleted"))
        assert (await reader.fetch({2: 1}))[2].error_code == ErrorCode.UNKNOWN_TOPIC_ID


async def test_sessionless_fetch_stops_watching_partitions_when_dropped_or_disconnected(tmp_path):
    async with three_partitions(tmp_path) as partitions:
        reader = Reader(partitions, in_session=False)
        await reader.fetch({0: 0, 1: 0})
        await reader.fetch({1: 0, 2: 0})
        assert [len(led.watchers) for led in partitions] == [0, 1, 1]
        for callback in reader.connection.at_close:
            callback()
        assert [len(led.watchers) for led in partitions] == [0, 0, 0]


def request_of(offsets, **fields):
    named = [FetchPartition(partition=at, fetch_offset=offset, partition_max_bytes=1 << 20) for at, offset in offsets]
    return FetchRequest(topics=[FetchTopic(topic="orders", partitions=named)], **fields)


async def test_idle_partition_response_is_cached_until_the_partition_or_version_changes(tmp_path):
    async with three_partitions(tmp_path) as partitions:
        reader = Reader(partitions, in_session=False)
        await send(partitions[0]).wait()
        await reader.fetch({0: 0, 1: 0})
        first, second = await reader.fetch({0: 1, 1: 0}), await reader.fetch({1: 0, 0: 1})
        assert first[0] is second[0]
        assert first[1] is second[1]
        partitions[0].delete_records(1)
        for version in (12, 12, 11, 11):
            context = reader.connection.of_request(version, "test")
            answer = await response_of(reader.handlers.fetch(context, request_of([(0, 1), (1, 0)])))
            rows = FetchResponse.parse(answer.encode(version), version).responses[0].partitions
            assert [(row.high_watermark, row.log_start_offset) for row in rows] == [(1, 1), (0, 0)]


@pytest.mark.parametrize("ending", ["superseded", "cancelled"])
async def test_records_of_an_abandoned_fetch_are_returned_by_the_next_fetch(tmp_path, ending):
    async with three_partitions(tmp_path) as partitions:
        reader = Reader(partitions, in_session=True)
        context = reader.connection.of_request(12, "test")
        session = reader.handlers.fetch(context, request_of([(0, 0), (1, 0)], session_epoch=0)).session_id
        await send(partitions[0]).wait()
        greedy = request_of([], session_id=session, session_epoch=1, min_bytes=1 << 20, max_wait_ms=20)
        unanswered = reader.handlers.fetch(context, greedy)
        if ending == "cancelled":
            unanswered.cancel()
        answer = await response_of(reader.handlers.fetch(context, request_of([], session_id=session, session_epoch=2)))
        assert [offsets_in(row) for row in answer.responses[0].partitions if row.records] == [[0]]
        if ending == "superseded":
            assert not (await response_of(unanswered)).responses


async def test_a_first_batch_beyond_its_limit_is_not_starved_by_a_busy_partition(tmp_path):
    async with three_partitions(tmp_path) as partitions:
        reader = Reader(partitions, in_session=True)
        context = reader.connection.of_request(12, "test")
        for led in partitions[:2]:
            await send(led).wait()
        request = request_of([(0, 0), (1, 0)], session_epoch=0, max_bytes=1)
        first = await response_of(reader.handlers.fetch(context, request))
        assert [offsets_in(row) for row in first.responses[0].partitions] == [[0], []]
        await send(partitions[0]).wait()
        request = request_of([(0, 1)], session_id=first.session_id, session_epoch=1, max_bytes=1)
        second = await response_of(reader.handlers.fetch(context, request))
        assert [row.partition_index for row in second.responses[0].partitions if row.records] == [1]


async def test_append_to_a_dropped_partition_does_not_wake_the_fetch(tmp_path):
    async with three_partitions(tmp_path) as partitions:
        reader = Reader(partitions, in_session=False)
        await reader.fetch({0: 0, 1: 0})
        await send(partitions[0]).wait()
        context = reader.connection.of_request(12, "test")
        waiting = reader.handlers.fetch(context, request_of([(1, 0)], min_bytes=1, max_wait_ms=60_000))
        assert not waiting.session.has_changes
        await send(partitions[1]).wait()
        assert offsets_in((await response_of(waiting)).responses[0].partitions[0]) == [0]


async def test_a_fetch_that_is_woken_while_its_client_disconnects_releases_its_memory(tmp_path):
    async with three_partitions(tmp_path) as partitions:
        reader = Reader(partitions, in_session=True)
        memory = reader.handlers.services.memory
        await send(partitions[0]).wait()
        request = request_of([(0, 0)], session_epoch=0, min_bytes=1 << 20, max_wait_ms=60_000)
        fetch = reader.handlers.fetch(reader.connection.of_request(12, "test"), request)
        assert not memory.is_idle

        # A closed connection discards further work immediately, but cancels its requests in the next iteration.
        fetch.when_settled(close_unstarted_coroutine)
        await send(partitions[0]).wait()
        assert fetch.settled
        fetch.cancel()

        assert memory.is_idle
        assert fetch.session.resume is None
