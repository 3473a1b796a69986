"""A Kafka client for a simulated or a real network. It retries until a deadline."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any, Final

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol import messages
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.records import check_crc, headers, records_of
from sprawl_protocol.transaction_markers import ReadCommitted
from tools.corruption.site import VICTIM, DamageSite

Records = dict[int, tuple[bytes, bytes]]
"""Keys and values by offset."""

WITNESS: Final = 2
"""The undamaged broker that serves metadata."""
_DEADLINE_SECONDS: Final = 60.0
_EARLIEST: Final = -2
_LATEST: Final = -1


class NotHealedError(Exception):
    """The cluster is unavailable or incomplete, which may still change."""


class WrongDataError(Exception):
    """The cluster has lost, changed or exposed data. It is never retried."""


async def retried[T](attempt: Callable[[], Awaitable[T]], seconds: float = _DEADLINE_SECONDS) -> T:
    """Repeats `attempt` until it succeeds. Raises its last error as a `NotHealedError` after `seconds`."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + seconds
    backoff = 0.05
    while True:
        try:
            return await attempt()
        except (NotHealedError, ClientError, OSError) as error:
            if clock() >= deadline:
                raise NotHealedError(str(error) or repr(error)) from error
        await asyncio.sleep(backoff)
        backoff = min(2 * backoff, 0.5)


def require_success(subject: str, *codes: int) -> None:
    for code in filter(None, codes):
        raise NotHealedError(f"{subject}: {ErrorCode(code).name}")


def split_name(name: str) -> tuple[str, int]:
    """Returns the topic and the partition number of a name such as `orders-0`."""
    topic, _, index = name.rpartition("-")
    return topic, int(index)


def is_internal(name: str) -> bool:
    """Returns True for the cluster's own topics and their partitions, which include `_schemas`."""
    return name.startswith("_")


def records_in(batches: bytes, position: int) -> Records:
    return {
        record.offset: (bytes(record.key or b""), bytes(record.value or b""))
        for record in records_of(batches, position)
    }


class MatrixClient:
    def __init__(self, site: DamageSite) -> None:
        self._site = site
        self._connections: dict[int, KafkaClient] = {}
        self._leaders: dict[str, int] = {}
        self.error_codes: set[int] = set()
        """All error codes that leaders have returned."""

    @property
    def witness(self) -> int:
        """The broker that serves metadata: `WITNESS`, or another one while that is down."""
        brokers = sorted(self._site.shape.brokers, key=lambda broker: broker != WITNESS)
        return next((broker for broker in brokers if self._site.exit_message(broker) is None), brokers[0])

    def close(self) -> None:
        for connection in self._connections.values():
            connection.abort()

    async def send(self, broker: int, request: Any, version: int | None = None) -> Any:
        connection = self._connections.get(broker)
        if connection is None or not connection.connected:
            connection = KafkaClient(self._site.runtime, timeout=10.0)
            self._connections[broker] = await connection.connect(*self._site.kafka_address(broker))
        response_type = getattr(messages, type(request).__name__.replace("Request", "Response"))
        return await connection.request(request, version=version, expect=response_type)

    async def http(self, method: str, path: str, body: object = None, broker: int | None = None) -> Any:
        return await retried(lambda: asyncio.wait_for(self._site.http(broker or self.witness, method, path, body), 30))

    async def partitions(self, broker: int | None = None) -> dict[str, messages.MetadataResponsePartition]:
        response = await self.send(broker or self.witness, messages.MetadataRequest(topics=None), 12)
        partitions = {
            f"{topic.name}-{partition.partition_index}": partition
            for topic in response.topics
            for partition in topic.partitions
        }
        self._leaders = {name: partition.leader_id for name, partition in partitions.items()}
        return partitions

    async def ask_leader[T](
        self, topic: str, request: Any, version: int, result_of: Callable[[Any], T], index: int = 0
    ) -> T:
        """Returns the part of the response that `result_of` selects, once its error code is 0."""
        name = f"{topic}-{index}"

        async def attempt() -> T:
            if name not in self._leaders:
                await self.partitions()
            leader = self._leaders.pop(name, -1)
            if leader < 0:
                raise NotHealedError(f"{name} has no leader")

            response = await self.send(leader, request, version)
            subject = f"{name}: {type(request).__name__} on broker {leader}"
            require_success(subject, getattr(response, "error_code", 0))
            for group in getattr(response, "groups", ()):
                require_success(subject, group.error_code)
            result = result_of(response)
            self.error_codes.add(result.error_code)
            if result.error_code != ErrorCode.OFFSET_OUT_OF_RANGE:
                require_success(subject, result.error_code)
            self._leaders[name] = leader
            return result

        return await retried(attempt)

    async def produce(self, topic: str, batch: bytes, transactional_id: str | None) -> int:
        data = messages.PartitionProduceData(index=0, records=batch)
        topics = [messages.TopicProduceData(name=topic, partition_data=[data])]
        request = messages.ProduceRequest(
            transactional_id=transactional_id, acks=-1, timeout_ms=5000, topic_data=topics
        )
        result = await self.ask_leader(topic, request, 12, lambda reply: reply.responses[0].partition_responses[0])
        return result.base_offset

    async def start_offset(self, topic: str, index: int = 0) -> int:
        return await self._list_offset(topic, index, _EARLIEST)

    async def end_offset(self, topic: str, index: int = 0) -> int:
        return await self._list_offset(topic, index, _LATEST)

    async def _list_offset(self, topic: str, index: int, timestamp: int) -> int:
        partition = messages.ListOffsetsPartition(partition_index=index, timestamp=timestamp)
        topics = [messages.ListOffsetsTopic(name=topic, partitions=[partition])]
        request = messages.ListOffsetsRequest(replica_id=-1, topics=topics)
        return (await self.ask_leader(topic, request, 7, lambda reply: reply.topics[0].partitions[0], index)).offset

    async def read(self, topic: str, index: int = 0, offset: int = 0) -> Records:
        """Reads up to the high watermark like a `read_committed` consumer that resets to the earliest offset."""
        end = await self.end_offset(topic, index)
        records: Records = {}
        while offset < end:
            offset = await retried(partial(self._fetch, topic, index, offset, records))
        return records

    async def _fetch(self, topic: str, index: int, offset: int, records: Records) -> int:
        partition = messages.FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20)
        topics = [messages.FetchTopic(topic=topic, partitions=[partition])]
        request = messages.FetchRequest(max_wait_ms=500, min_bytes=1, isolation_level=1, topics=topics)
        result = await self.ask_leader(topic, request, 12, lambda reply: reply.responses[0].partitions[0], index)

        next_offset = await self.start_offset(topic, index) if result.error_code else offset
        committed = ReadCommitted(result.aborted_transactions)
        batches = bytes(result.records or b"")
        for position, header in headers(batches):
            if not check_crc(batches, position, header):
                raise WrongDataError(f"{topic}-{index}: a consumer got a wrong checksum at offset {header.base_offset}")
            if committed.sees(batches, position, header):
                records |= records_in(batches, position)
            next_offset = header.next_offset

        if next_offset <= offset:
            is_open = 0 <= result.last_stable_offset <= offset < result.high_watermark
            problem = "a transaction remains open" if is_open else "fetches return nothing"
            raise NotHealedError(f"{topic}-{index}: {problem} at offset {offset}")
        return next_offset

    async def in_sync_partitions(self) -> dict[str, messages.MetadataResponsePartition]:
        """Returns all partitions. Raises `NotHealedError` unless each has a replica in sync on all its brokers."""
        partitions = await self.partitions()
        shape = self._site.shape
        for name, partition in partitions.items():
            if len(partition.isr_nodes) < len(shape.brokers if is_internal(name) else shape.replicas):
                raise NotHealedError(f"{name} has leader {partition.leader_id} and ISR {partition.isr_nodes}")
        return partitions

    async def elect_victim(self) -> None:
        """Takes one step toward the victim leading every partition with a full ISR. Raises until it does."""
        partitions = await self.in_sync_partitions()
        for name, partition in partitions.items():
            if partition.replica_nodes[0] != VICTIM:
                await self._prefer_victim(name, partition.replica_nodes)
        if any(partition.leader_id != VICTIM for partition in partitions.values()):
            await self.send(self.witness, messages.ElectLeadersRequest(topic_partitions=None, timeout_ms=5000))

        own_view = await self.partitions(VICTIM)
        for name in partitions:
            if name not in own_view or own_view[name].leader_id != VICTIM:
                raise NotHealedError(f"{name} is not led by broker {VICTIM}")

    async def _prefer_victim(self, name: str, replicas: Iterable[int]) -> None:
        topic, index = split_name(name)
        partition = messages.ReassignablePartition(partition_index=index, replicas=sorted(replicas))
        topics = [messages.ReassignableTopic(name=topic, partitions=[partition])]
        await self.send(self.witness, messages.AlterPartitionReassignmentsRequest(timeout_ms=5000, topics=topics))
