"""Group members follow a coordinator that moves, however much history it has."""

import asyncio
from unittest.mock import patch

import pytest

from sprawl.base.wire.client import KafkaClient
from sprawl.broker.coordinators.led_partitions import LOAD_HOLD_SECONDS
from sprawl.broker.groups.coordinator.shard import Shard
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import ApiVersionsRequest, HeartbeatRequest
from tests.scenarios.group_scene import GROUP, run_group_scene
from tools.simulate.cluster import PORT
from tools.simulate.group_link import error_of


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

    run_group_scene(story)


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

    run_group_scene(story)


@pytest.mark.long
def test_successor_loads_a_short_log_after_many_commits():
    async def story(scene):
        member = scene.members[0]
        client = await member.links.to((await scene.coordinator()).name)
        for offset in range(1200):
            await client.request(member.commit_request(offset), 8)
        await asyncio.sleep(3)

        with patch.object(Shard, "replay", autospec=True, side_effect=Shard.replay) as replay:
            await successor_after_failover(scene)
            assert await member.committed() == 1199
        assert 0 < replay.call_count < 500

    run_group_scene(story)


async def connected_member(scene, broker, software):
    """Returns a connection on which a member has sent a heartbeat, and that heartbeat."""
    member = scene.members[0]
    client = await KafkaClient(scene.world.driver.runtime).connect(broker.name, PORT)
    handshake = ApiVersionsRequest(client_software_name=software, client_software_version="1")
    await client.request(handshake, 3 if software else 0)
    heartbeat = HeartbeatRequest(group_id=GROUP, generation_id=member.generation, member_id=member.member_id)
    assert error_of(await client.request(heartbeat, 3)) is ErrorCode.NONE
    return client, heartbeat


def test_stopping_coordinator_forwards_commits_until_it_has_redirected_the_member():
    async def story(scene):
        member = scene.members[0]
        former = await scene.coordinator()
        client, heartbeat = await connected_member(scene, former, software="")
        began = scene.world.now
        stopping = asyncio.create_task(former.stop())

        offset = 0
        while scene.world.now < began + 2:
            offset += 1
            assert error_of(await client.request(member.commit_request(offset), 8)) is ErrorCode.NONE
        stale = member.commit_request(0, member.generation - 1)
        assert error_of(await client.request(stale, 8)) is ErrorCode.ILLEGAL_GENERATION
        assert error_of(await client.request(heartbeat, 3)) is ErrorCode.NOT_COORDINATOR
        for _ in range(3):  # a slow client's last commits
            await asyncio.sleep(0.8)
            assert error_of(await client.request(member.commit_request(offset), 8)) is ErrorCode.NONE

        await stopping
        assert scene.world.now - began < 6.5
        assert await member.committed() == offset

    run_group_scene(story)


@pytest.mark.parametrize(("software", "min_stop", "max_stop"), [("apache-kafka-java", 0, 2), ("sarama", 6, 9)])
def test_stop_waits_a_bounded_time_and_only_for_members_that_need_a_redirect(software, min_stop, max_stop):
    async def story(scene):
        former = await scene.coordinator()
        await connected_member(scene, former, software)
        began = scene.world.now
        await former.stop()
        assert min_stop <= scene.world.now - began < max_stop

    run_group_scene(story)
