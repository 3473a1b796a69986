"""An operator's requests to a simulated cluster, and a checked load that runs meanwhile."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from sprawl.base.wire.client import ClientError
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request, Response
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
    CreateTopicsResponse,
    DescribeClusterRequest,
    DescribeClusterResponse,
    DescribeLogDirsRequest,
    DescribeLogDirsResponse,
    DescribeQuorumRequest,
    DescribeQuorumRequestTopicData,
    DescribeQuorumResponse,
    DescribeQuorumResponsePartitionData,
    DescribeTopicPartitionsRequest,
    DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
    ElectLeadersRequest,
    ElectLeadersResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse,
    PartitionIndex,
    ReassignablePartition,
    ReassignableTopic,
    TopicRequest,
)
from tests.scenarios.cluster_state import until_whole
from tools.simulate.clients import TOPIC, ClientLinks, ProducerHistory, SimulatedProducer, check, read_whole
from tools.simulate.cluster import SimulatedCluster
from tools.simulated_runtime import Simulation


class Operator:
    """Asks any node, again if it goes away."""

    def __init__(self, world: Simulation, cluster: SimulatedCluster) -> None:
        self.names = [member.name for member in cluster.members.values()]
        self.links = ClientLinks(world.driver.runtime, self.names)
        self.rng = world.driver.runtime.rng
        self._clock = world.driver.runtime.clock

    async def ask[R: Response](self, request: Request, expect: type[R], version: int | None = None) -> R:
        while True:
            try:
                client = await self.links.any()
                return await client.request(request, expect=expect, version=version)
            except ClientError, OSError:
                await asyncio.sleep(0.05)

    async def ask_of[R: Response](self, name: str, request: Request, expect: type[R]) -> R:
        return await (await self.links.to(name)).request(request, expect=expect)

    async def make_topic(self, *replicas: int) -> None:
        assignment = [CreatableReplicaAssignment(partition_index=0, broker_ids=list(replicas))]
        topic = CreatableTopic(name=TOPIC, num_partitions=-1, replication_factor=-1, assignments=assignment)
        while True:
            answer = await self.ask(CreateTopicsRequest(topics=[topic], timeout_ms=2000), CreateTopicsResponse)
            if answer.topics[0].error_code in (0, ErrorCode.TOPIC_ALREADY_EXISTS):
                return
            await asyncio.sleep(0.1)

    async def move(self, target: list[int] | None) -> ErrorCode:
        part = ReassignablePartition(partition_index=0, replicas=target)
        request = AlterPartitionReassignmentsRequest(topics=[ReassignableTopic(name=TOPIC, partitions=[part])])
        answer = await self.ask(request, AlterPartitionReassignmentsResponse)
        if answer.error_code == ErrorCode.REQUEST_TIMED_OUT:  # the controller died with the request in its hands
            return ErrorCode.REQUEST_TIMED_OUT
        assert answer.error_code == 0
        return ErrorCode(answer.responses[0].partitions[0].error_code)

    async def moving(self) -> bool:
        answer = await self.ask(ListPartitionReassignmentsRequest(), ListPartitionReassignmentsResponse)
        assert answer.error_code in (0, ErrorCode.REQUEST_TIMED_OUT)
        return bool(answer.topics or answer.error_code)

    async def moved(self) -> None:
        while await self.moving():
            await asyncio.sleep(0.1)

    async def elect(self) -> int:
        answer = await self.ask(ElectLeadersRequest(topic_partitions=None), ElectLeadersResponse)
        assert answer.error_code == 0
        assert not any(each.error_code for topic in answer.replica_election_results for each in topic.partition_result)
        return sum(len(topic.partition_result) for topic in answer.replica_election_results)

    async def partition(self) -> DescribeTopicPartitionsResponsePartition:
        """Describes the partition for operators: the true leader, also with `routing=any`."""
        while not (found := (await self.topic()).partitions):
            await asyncio.sleep(0.1)  # the node that was asked has not heard of the topic yet
        return found[0]

    async def topic(self) -> DescribeTopicPartitionsResponseTopic:
        request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=TOPIC)])
        return (await self.ask(request, DescribeTopicPartitionsResponse)).topics[0]

    async def until(self, holds: Callable[[DescribeTopicPartitionsResponsePartition], bool]) -> None:
        while not holds(await self.partition()):
            await asyncio.sleep(0.1)

    def now(self) -> float:
        return self._clock.monotonic()

    async def set(self, kind: int, resource: str, key: str, value: str | None) -> None:
        deletes = int(value is None)
        config = IncrementalAlterConfigsRequestAlterableConfig(name=key, value=value, config_operation=deletes)
        changed = IncrementalAlterConfigsRequestAlterConfigsResource(
            resource_type=kind, resource_name=resource, configs=[config]
        )
        request = IncrementalAlterConfigsRequest(resources=[changed])
        answer = await self.ask(request, IncrementalAlterConfigsResponse)
        assert answer.responses[0].error_code == 0, answer.responses[0].error_message

    async def has_log(self, name: str) -> bool:
        answer = await self.ask_of(name, DescribeLogDirsRequest(topics=None), DescribeLogDirsResponse)
        return any(topic.name == TOPIC for topic in answer.results[0].topics)

    async def quorum(self) -> DescribeQuorumResponsePartitionData:
        part = [PartitionIndex(partition_index=0)]
        request = DescribeQuorumRequest(
            topics=[DescribeQuorumRequestTopicData(topic_name="__cluster_metadata", partitions=part)]
        )
        while not (answer := await self.ask(request, DescribeQuorumResponse)).topics:
            await asyncio.sleep(0.1)  # nobody is the controller at present
        return answer.topics[0].partitions[0]

    async def voters(self) -> list[int]:
        return sorted(each.replica_id for each in (await self.quorum()).current_voters)


_PAUSE = 0.01
"""Seconds between records: a copy must have enough to do."""


Deed = Callable[[Operator, SimulatedCluster], Coroutine[Any, Any, None]]


async def under_load(cluster: SimulatedCluster, replicas: list[int], deed: Deed) -> None:
    """Produces during and after `deed`, and then checks all records."""
    world = cluster.world
    operator = Operator(world, cluster)
    runtime, seen = world.driver.runtime, ProducerHistory()
    while len((await operator.ask(DescribeClusterRequest(), DescribeClusterResponse)).brokers) < len(cluster.members):
        await asyncio.sleep(0.1)
    await operator.make_topic(*replicas)
    producing = asyncio.create_task(SimulatedProducer(runtime, operator.names, 0, seen, pause=_PAUSE).run())
    await asyncio.sleep(2)
    await deed(operator, cluster)
    await until_whole(world, cluster, [seen])
    if producing.done():
        producing.result()
    producing.cancel()
    await asyncio.gather(producing, return_exceptions=True)
    check(0, seen, await read_whole(operator.links, 0, max(seen.acknowledged.values()) + 1))
