"""Groups on real storage over a simulated disk that crashes: what was acknowledged is there afterwards."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.base.config.topics import TopicConfig
from sprawl.broker.groups.coordinator.coordinator_shard import Committer
from sprawl.broker.groups.offsets import CommittedOffset, TopicNamePartition
from sprawl.broker.groups.records import TOPIC
from sprawl.broker.groups.requests import JoinRequest, Strategy, SyncRequest
from sprawl.broker.groups.service import GroupService
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.broker.routing.isolation import Isolation
from sprawl.broker.routing.router import Router
from sprawl.cluster.metadata.image import MetadataImage, PartitionImage, TopicImage
from sprawl.storage.manager import LogManager, StorageSettings
from sprawl_protocol.errors import ApiError, ErrorCode
from tests import unguarded
from tests.broker.groups.fakes import FakeShareStates
from tests.broker.groups.script import subscription
from tests.broker.groups.settings import AT_ONCE, DEFAULTS
from tools.simulated_runtime import NodeDownError, SimulatedRuntime, Simulation

PARTITIONS = 2
GROUPS = ("orders", "stock", "search")
STORAGE = StorageSettings(
    memory_bytes=1 << 20, disk_reserve_bytes=0, retention_check_ms=300_000, producer_expiration_ms=86_400_000
)
SETTINGS = replace(DEFAULTS, limits=AT_ONCE, topic=replace(DEFAULTS.topic, snapshot_bytes=3_000, load_retry_ms=10))


def image(epoch: int) -> MetadataImage:
    partitions = tuple(PartitionImage(index, 1, epoch, 0, (1,), (1,)) for index in range(PARTITIONS))
    topic = TopicImage(TOPIC, UUID(int=77), partitions, internal=True)
    return MetadataImage("cluster", offset=epoch, topics={TOPIC: topic}, topics_by_id={topic.id: topic})


class Broker:
    """Has the parts of a node that groups need."""

    def __init__(self, runtime: SimulatedRuntime, epoch: int, *, power_failed: bool = False) -> None:
        self.image = image(epoch)
        self.logs = LogManager(runtime, "/data", STORAGE, power_failed=power_failed)
        config = TopicConfig.of({**SETTINGS.topic.config, "sprawl.durability": "fsync", "segment.bytes": "1048576"})
        self.partitions = unguarded.partition_manager(1, self.logs, runtime.clock, lambda *_: config, kept=frozenset())
        router = self.router = Router(1, self.partitions, lambda: self.image, may_lag=lambda: False)
        log = KeyedLog(TOPIC, router, runtime.clock)
        node = unguarded.coordinator_node(1, lambda: self.image, self.partitions.settled, self._no_topic, Isolation())
        self.groups = GroupService(runtime, SETTINGS, node, log, FakeShareStates())

    async def _no_topic(self, *_: object) -> None:
        raise AssertionError("the topic is there")

    async def start(self) -> None:
        await self.logs.start()
        await self.partitions.start(self.image)
        self.groups.topic.start()
        while (await self._any_offset()) is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS:
            await asyncio.sleep(0.001)

    async def _any_offset(self) -> ErrorCode:
        for group_id in GROUPS:
            try:
                await self.groups.coordinator.offsets(group_id, stable=False)
            except ApiError as refusal:
                return refusal.code
        return ErrorCode.NONE

    async def committed(self, group_id: str, partition: int) -> int:
        offsets = await self.groups.coordinator.offsets(group_id, stable=True)
        found = offsets.get("t", partition)
        return -1 if found is None else found.offset


class History:
    """Records the clients' view: the last offset tried and the last acknowledged, by group and partition."""

    def __init__(self) -> None:
        self.tried: dict[tuple[str, int], int] = {}
        self.acknowledged: dict[tuple[str, int], int] = {}
        self.members: dict[str, tuple[str, int, bytes]] = {}


async def commit_on_and_on(broker: Broker, history: History, group_id: str, partition: int) -> None:
    key = (group_id, partition)
    while True:
        offset = history.tried.get(key, -1) + 1
        history.tried[key] = offset
        committed = CommittedOffset(offset, -1, "", 0)
        at: Mapping[TopicNamePartition, CommittedOffset] = {TopicNamePartition("t", partition): committed}
        await broker.groups.coordinator.commit(group_id, Committer(), dict(at), ErrorCode.ILLEGAL_GENERATION)
        history.acknowledged[key] = offset


async def rebalance_on_and_on(broker: Broker, history: History, group_id: str) -> None:
    """One member that joins again and again; each generation has another assignment."""
    member_id, round_ = "", 0
    while True:
        request = JoinRequest(
            member_id, None, "c", "/h", 10_000, 10_000, "consumer", (Strategy("range", subscription(["t"])),), "c",
            requires_known_member_id=False,
        )  # fmt: skip
        joined = await broker.groups.coordinator.join(group_id, request)
        if joined.error is not ErrorCode.NONE:
            member_id = ""
            continue
        member_id, round_ = joined.member_id, round_ + 1
        assignment = f"{joined.generation}/{round_}".encode()
        sync = SyncRequest(member_id, None, joined.generation, None, None, ((member_id, assignment),))
        synced = await broker.groups.coordinator.sync(group_id, sync)
        if synced.error is ErrorCode.NONE:
            history.members[group_id] = (member_id, joined.generation, synced.assignment)


async def live(runtime: SimulatedRuntime, epoch: int, history: History) -> None:
    broker = Broker(runtime, epoch)
    await broker.start()
    async with asyncio.TaskGroup() as tasks:
        for group_id in GROUPS:
            for partition in range(3):
                tasks.create_task(commit_on_and_on(broker, history, group_id, partition))
        tasks.create_task(rebalance_on_and_on(broker, history, "members"))


async def check(runtime: SimulatedRuntime, epoch: int, history: History, *, power_failed: bool) -> int:
    broker = Broker(runtime, epoch, power_failed=power_failed)
    await broker.start()
    for (group_id, partition), acknowledged in history.acknowledged.items():
        found = await broker.committed(group_id, partition)
        tried = history.tried[(group_id, partition)]
        assert acknowledged <= found <= tried, f"{group_id}-{partition}: {found}, acknowledged {acknowledged}"
    for group_id, (member_id, generation, assignment) in history.members.items():
        described = broker.groups.coordinator.classic_group(group_id)
        if described.state == "Stable" and described.members[0].member_id == member_id:
            seen = described.members[0].assignment
            newer = int(seen.split(b"/")[0]) > generation
            assert seen == assignment or newer, f"{seen!r} is in the log, {assignment!r} was handed out"
        else:
            raise AssertionError(f"the stable member {member_id} is gone: {described}")
    return sum(history.acknowledged.values())


async def survive(world: Simulation, rounds: int) -> None:
    node = world.node("broker")
    node.runtime.files.make_dirs("/data")
    node.runtime.files.sync_dir("/")
    history = History()
    for epoch in range(rounds):
        runtime = node.runtime if epoch == 0 else node.boot()
        rest = world.driver.runtime.rng.uniform(0.05, 0.8)
        living = node.run(live(runtime, epoch, history))
        await asyncio.sleep(rest)
        power_failed = epoch % 2 == 0
        if power_failed:
            node.crash()
        else:
            node.kill()
        with suppress(NodeDownError):
            await living
        total = await node.run(check(node.boot(), epoch, history, power_failed=power_failed))
        assert total > 0, "nothing was committed at all"
        node.kill()


@pytest.mark.parametrize("seed", range(6))
def test_acknowledged_offset_commits_survive_crashes(seed: int) -> None:
    with Simulation(seed=seed) as world:
        world.run(survive(world, rounds=4))


def test_a_coordinator_refuses_as_soon_as_its_replica_follows() -> None:
    """The shard is dropped only after all partitions have taken the new image."""

    async def deposed(runtime: SimulatedRuntime) -> ErrorCode:
        broker = Broker(runtime, 1)
        await broker.start()
        for index in range(PARTITIONS):
            broker.router.leader(TOPIC, index).replica.follow(PartitionImage(index, 2, 2, 1, (1, 2), (1, 2)))
        with pytest.raises(ApiError) as refusal:
            broker.groups.topic.led.shard_of("orders")
        return refusal.value.code

    async def on(node) -> ErrorCode:
        return await node.run(deposed(node.runtime))

    with Simulation(1) as world:
        node = world.node("broker")
        node.runtime.files.make_dirs("/data")
        assert world.run(on(node)) is ErrorCode.NOT_COORDINATOR
