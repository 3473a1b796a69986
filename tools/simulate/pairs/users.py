"""A client that authenticates, discovers leaders with Metadata requests, and keeps one connection per address."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Sequence
from math import inf
from typing import Any, Final

from sprawl.base.runtime import Runtime
from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.base.wire.sasl import Credentials, prove
from sprawl_protocol import messages
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.message import Request
from sprawl_protocol.records import Record, build_batch, headers
from tools.simulate.cluster import PORT

PASSWORD: Final = "simulated"
VERSION: Final = 12
_BACKOFF_SECONDS: Final = 0.2
_REQUEST_SECONDS: Final = 30.0

TopicPartition = tuple[str, int]


def produce_request(partition: TopicPartition, size: int, **producer: Any) -> messages.ProduceRequest:
    batch = build_batch([Record(0, 0, b"key", bytes(size))], **producer)
    data = messages.PartitionProduceData(index=partition[1], records=batch)
    topic = messages.TopicProduceData(name=partition[0], partition_data=[data])
    return messages.ProduceRequest(acks=-1, timeout_ms=int(_REQUEST_SECONDS * 1000), topic_data=[topic])


def fetch_request(positions: dict[TopicPartition, int]) -> messages.FetchRequest:
    """Returns a request with the default limits of clients."""
    places = defaultdict(list)
    for (name, index), offset in positions.items():
        places[name].append(messages.FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20))
    topics = [messages.FetchTopic(topic=name, partitions=partitions) for name, partitions in places.items()]
    return messages.FetchRequest(max_wait_ms=500, min_bytes=1, max_bytes=50 << 20, session_epoch=-1, topics=topics)


class PairedUser:
    def __init__(self, runtime: Runtime, name: str, bootstrap: str) -> None:
        self.leaders: dict[TopicPartition, str] = {}
        """Hosts by partition. No scene moves a partition."""
        self.batches: dict[TopicPartition, list[int]] = defaultdict(list)
        """Checksums of the batches that were read, in the order of their offsets. Each batch has one record."""
        self.errors: set[ErrorCode] = set()
        self.lost_connections = 0
        self.was_throttled = False
        self.on_record: Callable[[TopicPartition, int], None] = lambda *_: None
        self._runtime = runtime
        self._login = Credentials("SCRAM-SHA-256", name, PASSWORD)
        self._bootstrap = bootstrap
        self._connections: dict[str, KafkaClient] = {}
        self._connecting: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def connection(self, host: str) -> KafkaClient:
        """Returns an authenticated connection to `host`. Raises `ClientError`."""
        async with self._connecting[host]:
            if host not in self._connections or not self._connections[host].connected:
                client = KafkaClient(self._runtime, client_id=self._login.username, timeout=_REQUEST_SECONDS)
                await client.connect(host, PORT, lambda: prove(client, self._login, self._runtime.token_bytes(24)))
                self._connections[host] = client
            return self._connections[host]

    def leave(self) -> None:
        for client in self._connections.values():
            client.abort()

    async def ask(self, request: Request, version: int | None = None, host: str = "") -> Any:
        """Sends a request to `host`, or to the bootstrap server. Raises `ClientError`."""
        answer: Any = await (await self.connection(host or self._bootstrap)).request(request, version)
        self.was_throttled |= answer.throttle_time_ms > 0
        return answer

    async def find_leaders(self) -> None:
        metadata = await self.ask(messages.MetadataRequest(topics=None))
        hosts = {broker.node_id: broker.host for broker in metadata.brokers}
        for topic in metadata.topics:
            for partition in topic.partitions:
                if partition.leader_id >= 0:
                    self.leaders[topic.name, partition.partition_index] = hosts[partition.leader_id]

    async def write(self, partition: TopicPartition, size: int, **producer: Any) -> int:
        """Produces one record with retries. Returns its offset, or -1 after an error that is not retriable."""
        request = produce_request(partition, size, **producer)
        while True:
            try:
                answer = await self.ask(request, VERSION, self.leaders[partition])
            except ClientError:
                self.lost_connections += 1
            else:
                row: messages.PartitionProduceResponse = answer.responses[0].partition_responses[0]
                if row.error_code:
                    self.errors.add(ErrorCode(row.error_code))
                if not ErrorCode(row.error_code).retriable:
                    return row.base_offset
            await asyncio.sleep(_BACKOFF_SECONDS)

    async def read(self, partitions: Sequence[TopicPartition], end: float = inf, *, in_session: bool) -> None:
        """Reads each partition up to the offset `end`."""
        by_host = defaultdict(list)
        for partition in partitions:
            by_host[self.leaders[partition]].append(partition)
        await asyncio.gather(*(self._fetch_from(host, led, end, in_session) for host, led in by_host.items()))

    async def _fetch_from(self, host: str, partitions: list[TopicPartition], end: float, in_session: bool) -> None:
        now = self._runtime.clock.monotonic
        paused_until = dict.fromkeys(partitions, 0.0)
        named: dict[TopicPartition, int] = {}
        session_id = epoch = 0
        while any(len(self.batches[partition]) < end for partition in partitions):
            positions = {at: len(self.batches[at]) for at in partitions if paused_until[at] <= now()}
            if not positions:
                await asyncio.sleep(_BACKOFF_SECONDS)
                continue
            request = fetch_request({at: offset for at, offset in positions.items() if named.get(at) != offset})
            request.forgotten_topics_data = [
                messages.ForgottenTopic(topic=at[0], partitions=[at[1]]) for at in named if at not in positions
            ]
            request.session_id, request.session_epoch = session_id, epoch if in_session else -1
            try:
                answer = await self.ask(request, VERSION, host)
            except ClientError:
                self.lost_connections += 1
                answer = messages.FetchResponse()
                await asyncio.sleep(_BACKOFF_SECONDS)
            session_id = answer.session_id
            epoch, named = (epoch + 1, positions) if session_id else (0, {})
            for partition in self._record_response(answer):
                paused_until[partition] = now() + _BACKOFF_SECONDS

    def _record_response(self, answer: messages.FetchResponse) -> list[TopicPartition]:
        """Records the batches and errors of a fetch response, and returns the partitions that had an error."""
        refused = []
        for topic in answer.responses:
            for row in topic.partitions:
                partition = topic.topic, row.partition_index
                if row.error_code:
                    self.errors.add(ErrorCode(row.error_code))
                    refused.append(partition)
                for _, header in headers(row.records or b""):
                    assert header.base_offset == len(self.batches[partition]), f"{partition}: a batch is out of order"
                    self.batches[partition].append(header.crc)
                    self.on_record(partition, header.base_offset)
        return refused
