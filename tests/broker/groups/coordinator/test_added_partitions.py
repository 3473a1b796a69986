"""A group that consumes a topic gets an initial offset at the start of each added partition."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from sprawl.broker.groups.coordinator import added_partitions
from sprawl_protocol.messages import (
    CreatePartitionsRequest,
    CreatePartitionsResponse,
    CreatePartitionsTopic,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
)
from tests.scenarios.group_scene import GROUP, SETTINGS, Consumer
from tests.scenarios.operating import Operator
from tests.server.api.asked import Asked, asked
from tests.server.api.group_members import ClassicMember, ConsumerMember, StreamsMember
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, create
from tools.simulate.cluster import SimulatedCluster

NONE = -1
KINDS = [ClassicMember, ConsumerMember, StreamsMember]


def growth(topic: str, count: int) -> CreatePartitionsRequest:
    topics = [CreatePartitionsTopic(name=topic, count=count, assignments=None)]
    return CreatePartitionsRequest(topics=topics, timeout_ms=30_000)


def commit(group: str, topic: str, *indexes: int) -> OffsetCommitRequest:
    partitions = [OffsetCommitRequestPartition(partition_index=index, committed_offset=7) for index in indexes]
    return OffsetCommitRequest(group_id=group, topics=[OffsetCommitRequestTopic(name=topic, partitions=partitions)])


def fetch(group: str, topic: str) -> OffsetFetchRequest:
    topics = [OffsetFetchRequestTopics(name=topic, partition_indexes=[0, 1, 2, 3])]
    return OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=topics)])


def offsets_in(answer: OffsetFetchResponse) -> list[int]:
    return [partition.committed_offset for partition in answer.groups[0].topics[0].partitions]


async def prepare(api: Asked, *committed: int) -> None:
    await api.world.create("orders", 2)
    await api.world.coordinated("billing")
    while (
        (await api.world.client.request(fetch("billing", "orders"), expect=OffsetFetchResponse, version=9))
        .groups[0]
        .error_code
    ):
        await asyncio.sleep(0.01)
    if committed:
        await api.world.client.request(commit("billing", "orders", *committed), expect=OffsetCommitResponse, version=9)


async def grow(api: Asked, count: int = 4) -> None:
    answer = await api.world.client.request(growth("orders", count), expect=CreatePartitionsResponse)
    assert not answer.results[0].error_code


async def positions(api: Asked) -> list[int]:
    return offsets_in(await api.world.client.request(fetch("billing", "orders"), expect=OffsetFetchResponse, version=9))


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("runs", [True, False])
async def test_committing_group_starts_added_partitions_at_offset_zero(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: type[ClassicMember], runs: bool
) -> None:
    async with asked(tmp_path, group_initial_rebalance_delay_ms="0") as api:
        await prepare(api, 0)
        member = kind(api)
        await member.join()
        if not runs:
            await member.leave()
        await grow(api, 3)
        await grow(api, 4)
        assert await positions(api) == [7, NONE, 0, 0]
        monkeypatch.setattr(added_partitions, "ADDITION_RETENTION_MS", 0)
        assert await positions(api) == [7, NONE, 0, 0]


async def test_offsets_for_added_partitions_expire_if_the_group_never_commits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with asked(tmp_path) as api:
        await prepare(api)
        await ConsumerMember(api).join()
        await grow(api)
        assert await positions(api) == [NONE, NONE, 0, 0]
        monkeypatch.setattr(added_partitions, "ADDITION_RETENTION_MS", 0)
        assert await positions(api) == [NONE] * 4


@pytest.mark.parametrize("kind", KINDS)
async def test_offsets_for_added_partitions_are_dropped_when_a_group_without_commits_empties(
    tmp_path: Path, kind: type[ClassicMember]
) -> None:
    async with asked(tmp_path, group_initial_rebalance_delay_ms="0") as api:
        await prepare(api)
        member = kind(api)
        await member.join()
        await grow(api)
        assert [await positions(api), await positions(api)] == [[NONE, NONE, 0, 0]] * 2
        await member.leave()
        assert await positions(api) == [NONE] * 4


async def test_group_created_after_partitions_were_added_gets_no_offsets(tmp_path: Path) -> None:
    async with asked(tmp_path) as api:
        await prepare(api)
        await grow(api)
        await ConsumerMember(api).join()
        assert await positions(api) == [NONE] * 4


@pytest.mark.parametrize(("committed", "expected"), [((0, 1), [7, 7, 0, 0]), ((1,), [NONE, 7, NONE, NONE])])
async def test_manual_assignment_gets_offsets_for_added_partitions_only_if_it_covered_the_topic(
    tmp_path: Path, committed: tuple[int, ...], expected: list[int]
) -> None:
    async with asked(tmp_path) as api:
        await prepare(api, *committed)
        await grow(api)
        assert await positions(api) == expected


def test_added_partitions_get_offsets_after_coordinator_failover() -> None:
    async def scene(cluster: SimulatedCluster) -> None:
        world = cluster.world
        operator, consumer = Operator(world, cluster), Consumer(world, cluster)
        await create(operator.links, partitions=2, replicas=2, min_isr=1)
        while await operator.voters() != [1, 2, 3]:
            await asyncio.sleep(0.1)
        await consumer.ask(commit(GROUP, TOPIC, 0, 1), OffsetCommitResponse, 8)
        await asyncio.sleep(5)
        cluster.members[cluster.members[1].node.services.groups.service.topic.leader_of(GROUP)].kill()
        while (await operator.ask(growth(TOPIC, 4), CreatePartitionsResponse)).results[0].error_code:
            await asyncio.sleep(0.1)
        assert offsets_in(await consumer.ask(fetch(GROUP, TOPIC), OffsetFetchResponse, 8)) == [7, 7, 0, 0]

    run_cluster(scene, 3, SETTINGS, limit=120, strict=True)
