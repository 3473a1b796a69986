"""Clients that reach a simulated cluster through a single broker."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any

from sprawl.base.wire.client import KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    CreateTopicsRequest,
    CreateTopicsResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch, headers
from tests.broker.handlers.access_world import filled
from tests.scenarios.operating import Operator
from tools.simulate.clients import TOPIC
from tools.simulate.cluster import SimulatedCluster
from tools.simulated_runtime import Simulation

MUCH = 1 << 20


class ThroughOneAddress:
    def __init__(self, world: Simulation, cluster: SimulatedCluster) -> None:
        self.world = world
        self.cluster = cluster
        self.operator = Operator(world, cluster)

    async def start(self, first: tuple[int, ...] = (1,)) -> None:
        """Starts the cluster and creates the topic. `first` has the replicas of partition 0."""
        self.cluster.start()
        replicas = [
            {"partition_index": at, "broker_ids": list(ids)} for at, ids in enumerate([first, (2, 1)[: len(first)]])
        ]
        topic = {"name": TOPIC, "num_partitions": -1, "replication_factor": -1, "assignments": replicas}
        creation = filled(CreateTopicsRequest, {"topics": [topic], "timeout_ms": 2000})
        created = (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)
        while (await self.operator.ask(creation, CreateTopicsResponse)).topics[0].error_code not in created:
            await asyncio.sleep(0.1)
        await asyncio.sleep(1)

    async def connect(self, name: str = "n3", client_id: str = "test") -> KafkaClient:
        return await KafkaClient(self.world.driver.runtime, client_id=client_id).connect(name, 9092)

    async def send(
        self, client: KafkaClient, *partitions: int, acks: int = -1, size: int = 100, key: bytes | None = None
    ) -> ProduceResponse:
        batch = build_batch([Record(0, 0, key, bytes(size))])
        topic = TopicProduceData(name=TOPIC)
        topic.partition_data = [PartitionProduceData(index=index, records=batch) for index in partitions]
        request = ProduceRequest(acks=acks, timeout_ms=5000, topic_data=[topic])
        return await client.request(request, 12, expect=ProduceResponse)

    async def produce(self, *partitions: int, size: int = 100) -> None:
        answer = await self.send(await self.connect(), *partitions, size=size)
        rows = answer.responses[0].partition_responses
        assert [(row.index, row.error_code) for row in rows] == [(index, 0) for index in partitions]

    def sessions_at(self, node_id: int) -> int:
        node = self.cluster.members[node_id].node
        assert node is not None and node.services is not None
        return len(node.services.records.fetch_sessions)


class SessionConsumer:
    """Fetches in a session, as Java's consumer does, or else without one, as librdkafka does."""

    def __init__(self, client: KafkaClient, *, has_session: bool = True) -> None:
        self.client = client
        self.answer = FetchResponse()
        self._epoch = 0 if has_session else -1

    async def fetch(self, offsets: Mapping[int, int], maximum: int = MUCH, **fields: Any) -> dict[int, PartitionData]:
        places = [
            FetchPartition(partition=at, fetch_offset=to, partition_max_bytes=maximum) for at, to in offsets.items()
        ]
        request = FetchRequest(
            **{"max_wait_ms": 10_000, "min_bytes": 1, "max_bytes": MUCH, **fields},
            session_id=self.answer.session_id,
            session_epoch=self._epoch,
            topics=[FetchTopic(topic=TOPIC, partitions=places)],
        )
        self.answer = await self.client.request(request, 12, expect=FetchResponse)
        assert not self.answer.error_code
        self._epoch += self._epoch >= 0
        return {row.partition_index: row for topic in self.answer.responses for row in topic.partitions}


def offsets_in(rows: Mapping[int, PartitionData]) -> dict[int, list[int]]:
    return {at: [header.base_offset for _, header in headers(row.records)] for at, row in rows.items() if row.records}
