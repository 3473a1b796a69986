"""Checks that every partition accepts writes, and every group coordinator accepts commits, while a fault lasts.

Each probe is a client with a short timeout that asks all brokers for the newest leader, so a stall is the cluster's,
and not that of a client with stale metadata.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from sprawl.base.wire.client import ClientError
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    FindCoordinatorRequest,
    MetadataRequest,
    MetadataRequestTopic,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.history.availability import Availability
from tools.simulate.clients import CLIENT_TIMEOUT, ClientLinks
from tools.simulate.workload import ClientStage, run_all

TOPIC: Final = "availability"
_OFFSETS_TOPIC: Final = "__consumer_offsets"
_COORDINATORS: Final = 3
_INTERVAL_SECONDS: Final = 1.0


class AvailabilityProbes:
    def __init__(self, stage: ClientStage, partitions: int) -> None:
        self._stage = stage
        self._partitions = partitions
        self._leaders: dict[tuple[str, int], tuple[int, str]] = {}
        """The highest known leader epoch of each partition, with its leader's host."""
        self.record_bytes = 2000
        """Records of this size need more than one packet."""
        self.availability = Availability()

    async def begin(self) -> None:
        """Creates the probes' topic, and the topic of the coordinators."""
        await self._stage.create(TOPIC, self._partitions, settings={})
        links = self._stage.links()
        request = FindCoordinatorRequest(coordinator_keys=["any"])
        while (await (await links.any()).request(request)).coordinators[0].error_code:
            await asyncio.sleep(_INTERVAL_SECONDS)

    async def run(self) -> None:
        writers = (self._probe(TOPIC, index, partial(self._produce, index)) for index in range(self._partitions))
        committers = (self._probe(_OFFSETS_TOPIC, index, partial(_commit, index)) for index in range(_COORDINATORS))
        await run_all([*writers, *committers])

    async def _probe(self, topic: str, index: int, build_request: Callable[[], Request]) -> None:
        links, clock = self._stage.links(), self._stage.runtime.clock
        name = f"{topic}-{index}"
        self.availability.expect(name)
        while True:
            if await self._succeeds(links, (topic, index), build_request()):
                self.availability.record_success(name, clock.monotonic())
            else:
                await run_all(self._refresh_leaders(links, broker) for broker in self._stage.names)
            await asyncio.sleep(_INTERVAL_SECONDS)

    async def _succeeds(self, links: ClientLinks, partition: tuple[str, int], request: Request) -> bool:
        if partition not in self._leaders:
            return False
        try:
            client = await links.to(self._leaders[partition][1])
            response: Any = await client.request(request, version=8)
        except ClientError:
            return False
        if isinstance(request, ProduceRequest):
            return not response.responses[0].partition_responses[0].error_code
        return not response.topics[0].partitions[0].error_code

    async def _refresh_leaders(self, links: ClientLinks, broker: str) -> None:
        request = MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in (TOPIC, _OFFSETS_TOPIC)])
        with suppress(ClientError, TimeoutError):
            async with asyncio.timeout(_INTERVAL_SECONDS):
                response = await (await links.to(broker)).request(request, version=12)
            hosts = {known.node_id: known.host for known in response.brokers}
            for topic in response.topics:
                for partition in topic.partitions:
                    key = topic.name, partition.partition_index
                    if partition.leader_id in hosts and partition.leader_epoch >= self._leaders.get(key, (-1,))[0]:
                        self._leaders[key] = partition.leader_epoch, hosts[partition.leader_id]

    def _produce(self, index: int) -> ProduceRequest:
        batch = build_batch([Record(0, self._stage.runtime.clock.wall_ms(), None, bytes(self.record_bytes))])
        data = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=index, records=bytes(batch))])
        return ProduceRequest(acks=-1, timeout_ms=int(1000 * CLIENT_TIMEOUT), topic_data=[data])


def _commit(coordinator: int) -> OffsetCommitRequest:
    """Returns a commit for a group in this partition of the offsets topic. A one-character ID is its own hash."""
    group = next(chr(code) for code in itertools.count(ord("a")) if code % _COORDINATORS == coordinator)
    offset = OffsetCommitRequestPartition(partition_index=0, committed_offset=1)
    return OffsetCommitRequest(group_id=group, topics=[OffsetCommitRequestTopic(name=TOPIC, partitions=[offset])])
