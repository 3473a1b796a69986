"""Checks that every partition accepts writes, and every group coordinator accepts commits, while a fault lasts.

Each probe is a client with a short timeout that asks all brokers for the newest leader, so a stall is the cluster's,
and not that of a client with stale metadata.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final

from sprawl.base.runtime import Runtime
from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol.message import Request
from sprawl_protocol.messages import (
    FindCoordinatorRequest,
    MetadataRequest,
    MetadataRequestTopic,
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.history.availability import Availability

TOPIC: Final = "availability"
COORDINATORS: Final = 3
"""The number of partitions that the offsets topic must have."""
_OFFSETS_TOPIC: Final = "__consumer_offsets"
_RECORD_BYTES: Final = 2000
"""Needs more than one packet."""
_PORT: Final = 9092
_INTERVAL_SECONDS: Final = 1.0
_TIMEOUT_SECONDS: Final = 3.0


class BrokerConnections:
    """One connection to each broker, which is reopened after a failure."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._clients: dict[str, KafkaClient] = {}

    async def request(self, host: str, request: Request, version: int, seconds: float = _TIMEOUT_SECONDS) -> Any:
        """Returns the response, or None if there is none within `seconds`."""
        with suppress(ClientError, TimeoutError):
            async with asyncio.timeout(seconds):
                if host not in self._clients or not self._clients[host].connected:
                    self._clients[host] = await KafkaClient(self._runtime, timeout=seconds).connect(host, _PORT)
                return await self._clients[host].request(request, version, timeout=seconds)
        return None

    def close(self) -> None:
        for client in self._clients.values():
            client.abort()


class AvailabilityProbes:
    def __init__(self, runtime: Runtime, hosts: Sequence[str], partitions: int) -> None:
        """Prepares the probes. The caller must create `TOPIC` with this number of partitions."""
        self._runtime = runtime
        self._hosts = hosts
        self._partitions = partitions
        self._leaders: dict[tuple[str, int], tuple[int, str]] = {}
        """The highest known leader epoch of each partition, with its leader's host."""
        self.record_bytes: dict[int, int] = {}
        """The size of the records of each partition, if it differs from the default."""
        self.availability = Availability()

    async def create_offsets_topic(self) -> None:
        request = FindCoordinatorRequest(coordinator_keys=["any"])
        with closing(BrokerConnections(self._runtime)) as brokers:
            while True:
                response = await brokers.request(self._hosts[0], request, 4)
                if response is not None and not response.coordinators[0].error_code:
                    return
                await asyncio.sleep(_INTERVAL_SECONDS)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as probes:
            for index in range(self._partitions):
                probes.create_task(self._probe(TOPIC, index, partial(self._produce, index)))
            for index in range(COORDINATORS):
                probes.create_task(self._probe(_OFFSETS_TOPIC, index, partial(_commit, index)))

    async def _probe(self, topic: str, index: int, build_request: Callable[[], Request]) -> None:
        name = f"{topic}-{index}"
        self.availability.expect(name)
        with closing(BrokerConnections(self._runtime)) as brokers:
            while True:
                _, leader = self._leaders.get((topic, index), (-1, None))
                if leader is not None and _is_success(await brokers.request(leader, build_request(), 8)):
                    self.availability.record_success(name, self._runtime.clock.monotonic())
                else:
                    await asyncio.gather(*(self._refresh_leaders(brokers, host) for host in self._hosts))
                await asyncio.sleep(_INTERVAL_SECONDS)

    async def _refresh_leaders(self, brokers: BrokerConnections, host: str) -> None:
        request = MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in (TOPIC, _OFFSETS_TOPIC)])
        response = await brokers.request(host, request, 12, _INTERVAL_SECONDS)
        if response is None:
            return
        hosts = {broker.node_id: broker.host for broker in response.brokers}
        for topic in response.topics:
            for partition in topic.partitions:
                key = topic.name, partition.partition_index
                if partition.leader_id in hosts and partition.leader_epoch >= self._leaders.get(key, (-1,))[0]:
                    self._leaders[key] = partition.leader_epoch, hosts[partition.leader_id]

    def _produce(self, index: int) -> ProduceRequest:
        batch = build_batch(
            [Record(0, self._runtime.clock.wall_ms(), None, bytes(self.record_bytes.get(index, _RECORD_BYTES)))]
        )
        data = TopicProduceData(name=TOPIC, partition_data=[PartitionProduceData(index=index, records=bytes(batch))])
        return ProduceRequest(acks=-1, timeout_ms=int(1000 * _TIMEOUT_SECONDS), topic_data=[data])


def _is_success(response: ProduceResponse | OffsetCommitResponse | None) -> bool:
    if isinstance(response, ProduceResponse):
        return not response.responses[0].partition_responses[0].error_code
    return response is not None and not response.topics[0].partitions[0].error_code


def _commit(coordinator: int) -> OffsetCommitRequest:
    """Returns a commit for a group that maps to this partition of the offsets topic.

    The group ID is one character, whose code point is its hash.
    """
    group = next(chr(code) for code in itertools.count(ord("a")) if code % COORDINATORS == coordinator)
    offset = OffsetCommitRequestPartition(partition_index=0, committed_offset=1)
    return OffsetCommitRequest(group_id=group, topics=[OffsetCommitRequestTopic(name=TOPIC, partitions=[offset])])
