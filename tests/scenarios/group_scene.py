"""A consumer group on a simulated cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from sprawl.base.wire.client import ClientError
from sprawl.broker.coordinators.led_partitions import partition_of
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    JoinGroupRequest,
    JoinGroupRequestProtocol,
    JoinGroupResponse,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    SyncGroupRequest,
    SyncGroupRequestAssignment,
    SyncGroupResponse,
    TopicRequest,
)
from tests.scenarios.operating import Operator
from tests.simulated_cluster import run_cluster
from tools.simulate.clients import TOPIC, ClientLinks
from tools.simulate.cluster import SimulatedCluster
from tools.simulate.cluster import SimulatedMember as Machine
from tools.simulate.group_link import error_of
from tools.simulated_runtime import Simulation

GROUP = "readers"
OFFSETS = "__consumer_offsets"
OFFSETS_PARTITIONS = 3
SETTINGS = {
    "group.initial.rebalance.delay.ms": "200",
    "offsets.topic.num.partitions": str(OFFSETS_PARTITIONS),
    "leader.imbalance.check.interval.seconds": "3600",
}
_ELSEWHERE = {
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.REQUEST_TIMED_OUT,
}
_JOIN_AGAIN = {ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.ILLEGAL_GENERATION, ErrorCode.UNKNOWN_MEMBER_ID}
_WAIT_LIMIT_SECONDS = 0.5


class Consumer:
    """A member of the group, as Kafka's clients behave."""

    def __init__(self, world: Simulation, cluster: SimulatedCluster, instance: str | None = None) -> None:
        names = [each.name for each in cluster.members.values()]
        self.links = ClientLinks(world.driver.runtime, names)
        self.instance = instance
        self.member_id = ""
        self.generation = -1
        self.assignment = b""
        self.joins = 0

    async def ask[R: Response](self, request: Request, expect: type[R], version: int) -> R:
        """Sends a request to the present coordinator."""
        while True:
            try:
                async with asyncio.timeout(
                    _WAIT_LIMIT_SECONDS
                ):  # a node that sleeps takes what it is sent, and says nothing
                    client = await self.links.any()
                    found = await client.request(
                        FindCoordinatorRequest(key=GROUP), version=3, expect=FindCoordinatorResponse
                    )
                    coordinator = await self.links.to(found.host) if not found.error_code else None
                if coordinator is not None:
                    answer = await coordinator.request(request, version=version, expect=expect)
                    if error_of(answer) not in _ELSEWHERE:
                        return answer
            except ClientError, OSError, TimeoutError:
                pass
            await asyncio.sleep(0.1)

    async def live(self) -> None:
        """Join, and beat; join again whenever the group asks for it. Ends with an error when it is fenced."""
        await self.join()
        while True:
            await asyncio.sleep(0.5)
            error = await self.beat()
            if error in _JOIN_AGAIN:
                await self.join()
            else:
                assert error is ErrorCode.NONE

    async def beat(self) -> ErrorCode:
        request = HeartbeatRequest(
            group_id=GROUP, generation_id=self.generation, member_id=self.member_id, group_instance_id=self.instance
        )
        return error_of(await self.ask(request, HeartbeatResponse, 3))

    async def join(self) -> None:
        self.assignment = b""
        while not self.assignment:
            joined = await self.ask(self._join_request(), JoinGroupResponse, 7)
            error = error_of(joined)
            if error is ErrorCode.MEMBER_ID_REQUIRED:
                self.member_id = joined.member_id
            elif error is ErrorCode.UNKNOWN_MEMBER_ID:
                self.member_id = ""
            elif error is ErrorCode.NONE:
                self.member_id, self.generation = joined.member_id, joined.generation_id
                await self._sync(joined)
        self.joins += 1

    def _join_request(self) -> JoinGroupRequest:
        return JoinGroupRequest(
            group_id=GROUP,
            session_timeout_ms=10_000,
            rebalance_timeout_ms=2_500,
            member_id=self.member_id,
            group_instance_id=self.instance,
            protocol_type="consumer",
            protocols=[JoinGroupRequestProtocol(name="range", metadata=b"")],
        )

    async def _sync(self, joined: JoinGroupResponse) -> None:
        shares = [
            SyncGroupRequestAssignment(member_id=each.member_id, assignment=b"share %d" % number)
            for number, each in enumerate(joined.members)
        ]
        request = SyncGroupRequest(
            group_id=GROUP,
            generation_id=self.generation,
            member_id=self.member_id,
            group_instance_id=self.instance,
            protocol_type="consumer",
            protocol_name="range",
            assignments=shares,
        )
        synced = await self.ask(request, SyncGroupResponse, 5)
        if error_of(synced) is ErrorCode.NONE:
            self.assignment = bytes(synced.assignment)

    def commit_request(self, offset: int, generation: int | None = None) -> OffsetCommitRequest:
        partition = OffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
        return OffsetCommitRequest(
            group_id=GROUP,
            generation_id_or_member_epoch=self.generation if generation is None else generation,
            member_id=self.member_id,
            group_instance_id=self.instance,
            topics=[OffsetCommitRequestTopic(name=TOPIC, partitions=[partition])],
        )

    async def commit(self, offset: int, generation: int | None = None) -> ErrorCode:
        return error_of(await self.ask(self.commit_request(offset, generation), OffsetCommitResponse, 8))

    async def told_by(self, host: str) -> ErrorCode:
        """Returns the error code of one node's OffsetFetch answer."""
        answer = await (await self.links.to(host)).request(fetch_request(), version=8, expect=OffsetFetchResponse)
        return error_of(answer)

    async def committed(self) -> int:
        answer = await self.ask(fetch_request(), OffsetFetchResponse, 8)
        assert error_of(answer) is ErrorCode.NONE
        return answer.groups[0].topics[0].partitions[0].committed_offset


def fetch_request() -> OffsetFetchRequest:
    topics = [OffsetFetchRequestTopics(name=TOPIC, partition_indexes=[0])]
    return OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=GROUP, topics=topics)])


class Scene:
    """Two dynamic and two static members that have found to each other."""

    def __init__(self, world: Simulation, cluster: SimulatedCluster) -> None:
        self.world = world
        self.cluster = cluster
        self.operator = Operator(world, cluster)
        self.members = [Consumer(world, cluster, instance) for instance in (None, None, "left", "right")]
        self.lives: list[asyncio.Task[None]] = []

    async def begin(self) -> None:
        self.cluster.start()
        await self.operator.make_topic(1, 2, 3)
        await self.operator.until(lambda now: len(now.isr_nodes) == 3)
        while await self.operator.voters() != [1, 2, 3]:
            await asyncio.sleep(0.1)
        self.lives = [asyncio.create_task(each.live()) for each in self.members]
        await self.stable()
        while len((await self._offsets_partition()).isr_nodes) < 3:
            await asyncio.sleep(0.1)

    async def stable(self, since: int = 0) -> int:
        """The generation, later than `since`, that all are in, each with a share of its own."""
        while True:
            for life in self.lives:
                if life.done():
                    life.result()
            generations = {each.generation for each in self.members}
            shares = {each.assignment for each in self.members}
            if len(generations) == 1 and len(shares) == len(self.members) and b"" not in shares:
                (generation,) = generations
                if generation > since:
                    return generation
            await asyncio.sleep(0.1)

    async def _offsets_partition(self) -> Any:
        request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=OFFSETS)])
        answer = await self.operator.ask(request, DescribeTopicPartitionsResponse)
        index = partition_of(GROUP, OFFSETS_PARTITIONS)
        return next(each for each in answer.topics[0].partitions if each.partition_index == index)

    async def coordinator(self) -> Machine:
        """The true one, with `routing=any` too."""
        while (leader := (await self._offsets_partition()).leader_id) < 0:
            await asyncio.sleep(0.1)
        return self.cluster.members[leader]

    async def another_coordinator(self, than: Machine) -> Machine:
        while (now := await self.coordinator()) is than:
            await asyncio.sleep(0.1)
        return now

    async def end(self) -> None:
        for life in self.lives:
            if life.done():
                life.result()
            life.cancel()
        await asyncio.gather(*self.lives, return_exceptions=True)
        self.cluster.stop()


def run_group_scene(
    story: Callable[[Scene], Coroutine[None, None, None]], seed: int = 3, routing: str = "direct"
) -> None:
    async def scenario(cluster: SimulatedCluster) -> None:
        scene = Scene(cluster.world, cluster)
        await scene.begin()
        await story(scene)
        await scene.end()

    run_cluster(scenario, 3, {**SETTINGS, "sprawl.routing": routing}, seed=seed, limit=300, start=False)
