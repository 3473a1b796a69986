"""A large fetch yields the event loop to other requests."""

from __future__ import annotations

import asyncio
import random

import pytest

from sprawl.base.runtime.cooperative import ITEMS_PER_ITERATION
from sprawl.base.runtime.real import RealRuntime
from sprawl.base.security.access import AllowAll, Principal
from sprawl.base.wire.dispatch import RequestContext, response_of
from sprawl.base.wire.scheduler import WorkScheduler
from sprawl.broker.partitions.fetch_sessions import FetchSessions
from sprawl_protocol.messages import FetchPartition, FetchRequest, FetchTopic
from sprawl_protocol.records import Record, build_batch, read_header
from tests.broker.handlers.fetching import Router
from tests.broker.partitions.building import partition, send
from tests.unguarded import fetch_handlers


def fetch(partitions, max_wait_ms=0, scheduler=None):
    """Fetches without a session, as librdkafka does. One partition may stand for many."""
    sessions = FetchSessions(10, 60.0, random.Random(1))
    handlers = fetch_handlers(Router(partitions), sessions, AllowAll(), RealRuntime().clock, 100 << 20)
    wanted = [FetchPartition(partition=index, partition_max_bytes=1 << 20) for index in range(len(partitions))]
    request = FetchRequest(
        max_wait_ms=max_wait_ms,
        min_bytes=1,
        max_bytes=100 << 20,
        session_epoch=-1,
        topics=[FetchTopic(topic="orders", partitions=wanted)],
    )
    context = RequestContext(11, "test", "", Principal("User", "one"), "PLAINTEXT", 0)
    context.connection.scheduler = scheduler
    return asyncio.ensure_future(response_of(handlers.fetch(context, request)))


async def turns_of(fetching):
    turns = 0
    while not fetching.done():
        await asyncio.sleep(0)
        turns += 1
    return turns


@pytest.mark.parametrize(("size", "count", "least_turns"), [(900_000, 20, 20), (60_000, 200, 20)])
async def test_fetch_of_many_partitions_yields_to_other_requests(tmp_path, size, count, least_turns):
    async with partition(tmp_path) as led:
        batch = memoryview(build_batch([Record(0, 1_000, None, bytes(size))]))
        await led.append(batch, read_header(batch), all_replicas=True).wait()
        fetching = fetch([led] * count)
        assert await turns_of(fetching) >= least_turns
        answers = (await fetching).responses[0].partitions
        assert [len(answer.records) for answer in answers] == [len(batch)] * count


@pytest.mark.parametrize("max_wait_ms", [0, 50])
async def test_fetch_of_many_idle_partitions_completes_at_max_wait(tmp_path, max_wait_ms):
    async with partition(tmp_path) as led:
        fetching = fetch([led] * 2000, max_wait_ms)
        assert await turns_of(fetching) >= 2000 // ITEMS_PER_ITERATION
        assert len((await fetching).responses[0].partitions) == 2000
        assert not led.watchers


async def test_append_to_any_partition_completes_a_large_fetch(tmp_path):
    async with partition(tmp_path / "a") as grown, partition(tmp_path / "b") as idle:
        fetching = fetch([grown, *[idle] * 999], 60_000)
        while not grown.watchers:
            await asyncio.sleep(0)
        send(grown)
        answer = await fetching
        assert sum(bool(row.records) for row in answer.responses[0].partitions) == 1
        assert not grown.watchers
        assert not idle.watchers


@pytest.mark.parametrize("has_record", [True, False], ids=["record", "timeout"])
async def test_waiting_fetch_resumes_only_in_its_turn(tmp_path, has_record):
    async with partition(tmp_path) as led:
        scheduler = WorkScheduler(float, float)
        scheduler.is_open = False  # until the test runs a turn
        fetching = fetch([led], 60_000 if has_record else 1, scheduler)
        if has_record:
            batch = memoryview(build_batch([Record(0, 1_000, None, b"x")]))
            await led.append(batch, read_header(batch), all_replicas=True).wait()
        while not scheduler.queued:
            assert not fetching.done()
            await asyncio.sleep(0.001)

        scheduler._run_turn()
        assert bool((await fetching).responses[0].partitions[0].records) == has_record
