"""Group members follow a coordinator that moves, however much history it has."""

import asyncio

from sprawl.broker.coordinators.led_partitions import LOAD_HOLD_SECONDS
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl_protocol.errors import ErrorCode
from tests.scenarios.test_groups_failover_simulated import error_of, tell


def slow_loads(monkeypatch, seconds):
    established = KeyedLog.established

    async def delayed(log, partition):
        await asyncio.sleep(seconds)
        return await established(log, partition)

    monkeypatch.setattr(KeyedLog, "established", delayed)


async def successor_after_failover(scene):
    former = await scene.coordinator()
    former.kill()
    successor = await scene.another_coordinator(former)
    await asyncio.sleep(0.1)
    return await scene.members[0].links.to(successor.name)


def test_commit_waits_for_a_short_load(monkeypatch):
    async def story(scene):
        slow_loads(monkeypatch, 2)
        client = await successor_after_failover(scene)
        began = scene.world.now
        assert error_of(await client.request(scene.members[0].commit_request(7), 8)) is ErrorCode.NONE
        assert 1 < scene.world.now - began < 2.1

    tell(story)


def test_long_load_holds_requests_only_at_its_start(monkeypatch):
    async def story(scene):
        slow_loads(monkeypatch, 8)
        client = await successor_after_failover(scene)
        began = scene.world.now
        for _ in range(3):
            response = await client.request(scene.members[0].commit_request(7), 8)
            assert error_of(response) is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        assert scene.world.now - began < LOAD_HOLD_SECONDS + 0.1
        assert await scene.members[0].commit(7) is ErrorCode.NONE

    tell(story)
