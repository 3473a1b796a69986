"""Administrative changes during a simulation: new nodes, reassignments, elections and min.insync.replicas."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable
from typing import Final

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.cluster.metadata.own_settings import topic_settings
from sprawl_protocol.messages import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestAlterConfigsResource,
    IncrementalAlterConfigsResponse,
    MetadataRequest,
    MetadataResponse,
    ReassignablePartition,
    ReassignableTopic,
)
from tools.simulate.cluster import PORT, SimulatedCluster, SimulatedMember
from tools.simulated_runtime import Simulation

_MAX_NODES: Final = 8
_WAIT_LIMIT_SECONDS: Final = 3.0
_TIMEOUT_MS: Final = 2000
_HANDOVER_MS: Final = 20_000
"""Long enough for an election to wait until the lease of an unreachable leader expires."""
_TOPIC: Final = 2
_SET: Final = 0
_REASSIGNMENT_SECONDS: Final = 0.05
"""Seconds that the reassignment of a small partition takes."""
_COORDINATOR_TOPICS: Final = ("__consumer_offsets", "__transaction_state", "__share_group_state")


class VoterMembership:
    def __init__(self, world: Simulation, cluster: SimulatedCluster) -> None:
        self._world = world
        self._cluster = cluster

    async def join(self, rng: random.Random, length: float) -> bool:
        """Starts a new node with an empty disk."""
        if len(self._cluster.members) >= _MAX_NODES:
            return False
        await asyncio.sleep(0)
        self._cluster.join().start()
        return True

    async def move(self, rng: random.Random, length: float) -> bool:
        """Reassigns one partition to random nodes."""
        async with _Operator(self._world, self._cluster, rng) as operator:
            return await operator.move()
        return False

    async def move_often(self, rng: random.Random, length: float) -> bool:
        """Reassigns a diskless partition and elects the preferred leaders, once per second."""
        moved = False
        for _ in range(1 + int(length)):
            async with _Operator(self._world, self._cluster, rng) as operator:
                moved |= await operator.move(diskless=True) and await operator.elect()
            await asyncio.sleep(1)
        return moved

    async def move_coordinators(self, rng: random.Random, moving: Callable[[int], None]) -> bool:
        """Moves all coordinators off one node, and calls `moving` with its ID just after the reassignments
        have begun.
        """
        async with _Operator(self._world, self._cluster, rng) as operator:
            return await operator.move_coordinators(moving)
        return False

    async def elect(self, rng: random.Random, length: float) -> bool:
        """Elects the preferred leaders."""
        async with _Operator(self._world, self._cluster, rng) as operator:
            return await operator.elect()
        return False

    async def demand(self, rng: random.Random, length: float) -> bool:
        """Sets a topic's min.insync.replicas to 2 or 3, but never to 1, because that one disk may be wiped."""
        async with _Operator(self._world, self._cluster, rng) as operator:
            return await operator.demand()
        return False


class _Operator:
    """An admin client of one node. A connection error or timeout abandons the operation, and is suppressed."""

    def __init__(self, world: Simulation, cluster: SimulatedCluster, rng: random.Random) -> None:
        self._client = KafkaClient(world.driver.runtime, timeout=_WAIT_LIMIT_SECONDS)
        self._members: list[SimulatedMember] = list(cluster.members.values())
        self._rng = rng

    async def __aenter__(self) -> _Operator:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: object, traceback: object) -> bool:
        self._client.abort()
        return kind is not None and issubclass(kind, ClientError | OSError | TimeoutError)

    async def _fetch_metadata(self) -> MetadataResponse:
        await self._client.connect(self._rng.choice(self._members).name, PORT)
        return await self._client.request(MetadataRequest(topics=None), version=12, expect=MetadataResponse)

    async def move(self, *, diskless: bool = False) -> bool:
        """Reassigns a random partition, which belongs to a diskless topic if `diskless` is set."""
        metadata = await self._fetch_metadata()
        nodes = [member.node_id for member in self._members]
        topics = [topic for topic in metadata.topics if topic.partitions]
        if diskless:
            topics = [topic for topic in topics if self._is_diskless(topic.name or "")]
        if not topics:
            return False
        topic = self._rng.choice(topics)
        partition = self._rng.choice(topic.partitions)
        replicas = self._rng.sample(nodes, min(3, len(nodes)))
        wanted = ReassignablePartition(partition_index=partition.partition_index, replicas=replicas)
        answer = await self._client.request(
            AlterPartitionReassignmentsRequest(
                timeout_ms=_TIMEOUT_MS, topics=[ReassignableTopic(name=topic.name or "", partitions=[wanted])]
            ),
            expect=AlterPartitionReassignmentsResponse,
        )
        return not answer.error_code and not answer.responses[0].partitions[0].error_code

    async def move_coordinators(self, moving: Callable[[int], None]) -> bool:
        """Removes the node's replicas if enough others exist. Otherwise another replica becomes the preferred one."""
        await self._fetch_metadata()  # with sprawl.routing=any, this answer hides the leaders
        images = (member.node.image for member in self._members if member.up and member.node is not None)
        image = max(filter(None, images), key=lambda image: image.offset, default=None)
        internal = [image.topics[name] for name in _COORDINATOR_TOPICS if image and name in image.topics]
        leaders = [partition.leader for topic in internal for partition in topic.partitions]
        if not leaders or (node := self._rng.choice(leaders)) < 0:
            return False
        spare = [member.node_id for member in self._members if member.node_id != node]
        topics = []
        for topic in internal:
            moved = []
            for partition in topic.partitions:
                if partition.leader == node:
                    replicas = dict.fromkeys([*(each for each in partition.replicas if each != node), *spare, node])
                    wanted = list(replicas)[: min(len(partition.replicas), 3)]  # a move shows old and new ones
                    moved.append(ReassignablePartition(partition_index=partition.index, replicas=wanted))
            if moved:
                topics.append(ReassignableTopic(name=topic.name, partitions=moved))
        request = AlterPartitionReassignmentsRequest(timeout_ms=_TIMEOUT_MS, topics=topics)
        await self._client.request(request, expect=AlterPartitionReassignmentsResponse)
        await asyncio.sleep(self._rng.random() * _REASSIGNMENT_SECONDS)
        moving(node)
        await self._client.request(
            ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=_HANDOVER_MS),
            timeout=_HANDOVER_MS / 1000,
            expect=ElectLeadersResponse,
        )
        return True

    def _is_diskless(self, topic: str) -> bool:
        nodes = [member.node for member in self._members if member.up]
        return any(
            node and node.services and topic_settings(node.services.quorum.image, topic).is_diskless for node in nodes
        )

    async def elect(self) -> bool:
        await self._fetch_metadata()
        answer = await self._client.request(
            ElectLeadersRequest(election_type=0, topic_partitions=None, timeout_ms=_TIMEOUT_MS),
            expect=ElectLeadersResponse,
        )
        return not answer.error_code

    async def demand(self) -> bool:
        metadata = await self._fetch_metadata()
        names = [topic.name for topic in metadata.topics if topic.name and not topic.is_internal]
        if not names:
            return False
        wanted = IncrementalAlterConfigsRequestAlterableConfig(
            name="min.insync.replicas", value=self._rng.choice(["2", "3"]), config_operation=_SET
        )
        resource = IncrementalAlterConfigsRequestAlterConfigsResource(
            resource_type=_TOPIC, resource_name=self._rng.choice(names), configs=[wanted]
        )
        answer = await self._client.request(
            IncrementalAlterConfigsRequest(resources=[resource]), expect=IncrementalAlterConfigsResponse
        )
        return not answer.responses[0].error_code
