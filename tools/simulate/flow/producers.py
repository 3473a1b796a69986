"""Producers that batch and pipeline their records as librdkafka and the Java client do.

A batch travels as one record of the same size, which saves CPU time. The producers do not retry, so an unexpected error
or a lost connection fails the world.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from math import inf
from typing import Final

from sprawl.base.wire.client import KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    ApiVersionsRequest,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.simulate.flow.client import API_VERSION, FlowPeriod, LoadClient
from tools.simulate.flow.comparison import ClientMeasurement

MAX_REQUEST_BYTES: Final = 1_000_000
_LINGER_SECONDS: Final = 0.005
_TIMEOUT_MS: Final = 30_000
DELETED_TOPIC: Final = "deleted"


@dataclass(frozen=True, slots=True, kw_only=True)
class ProducerLibrary:
    software_name: str
    software_version: str
    max_in_flight: float
    batches_per_request: float
    honors_throttle_time: bool


LIBRDKAFKA: Final = ProducerLibrary(
    software_name="librdkafka",
    software_version="2.6.0",
    max_in_flight=inf,
    batches_per_request=1,
    honors_throttle_time=False,
)
JAVA: Final = ProducerLibrary(
    software_name="apache-kafka-java",
    software_version="4.3.0",
    max_in_flight=5,
    batches_per_request=inf,
    honors_throttle_time=True,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedRecord:
    wanted_at: float
    partition: int
    size: int


@dataclass
class ScheduledProducer(LoadClient):
    """Sends each record at its planned time, however long the earlier ones take."""

    library: ProducerLibrary
    records: Sequence[PlannedRecord]
    is_rejected: bool = False
    """True if it writes to a deleted topic, so that the broker responds immediately."""

    async def run(self, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        client = await _connect(self, self.library, period)
        topic = DELETED_TOPIC if self.is_rejected else self.topic

        async with asyncio.TaskGroup() as tasks:
            sender = _RecordSender(client, self.library, topic, period, measurement, tasks)
            for record in self.records:
                await period.sleep_until(record.wanted_at)
                sender.append(record)


@dataclass
class ImportProducer(LoadClient):
    """Keeps its buffer full of large batches."""

    library: ProducerLibrary
    partitions: int
    batch_bytes: int
    buffer_bytes: int
    starts_at: float

    async def run(self, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        await period.sleep_until(self.starts_at)
        client = await _connect(self, self.library, period)

        async with asyncio.TaskGroup() as tasks:
            sender = _RecordSender(client, self.library, self.topic, period, measurement, tasks)
            partition = 0
            while not period.is_over:
                sender.append(PlannedRecord(wanted_at=period.elapsed, partition=partition, size=self.batch_bytes))
                partition = (partition + 1) % self.partitions
                while sender.unacknowledged_bytes >= self.buffer_bytes:
                    await sender.next_response()


@dataclass
class DisconnectingProducer(LoadClient):
    """Repeatedly connects, writes one small record, and disconnects while further requests are in flight."""

    times: Sequence[float]
    abandoned_sizes: Sequence[int]
    wait_seconds: float

    async def run(self, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        async with asyncio.TaskGroup() as tasks:
            for wanted_at in self.times:
                await period.sleep_until(wanted_at)
                tasks.create_task(self._write_and_disconnect(wanted_at, period, measurement))

    async def _write_and_disconnect(self, wanted_at: float, period: FlowPeriod, measurement: ClientMeasurement) -> None:
        client = await period.connect(self.topic, self.name)
        await produce(client, self.topic, {0: 1})
        measurement.record(wanted_at=wanted_at, now=period.elapsed, volume=1)

        async with asyncio.TaskGroup() as tasks:
            requests = [tasks.create_task(produce(client, self.topic, {0: size})) for size in self.abandoned_sizes]
            await asyncio.sleep(self.wait_seconds)
            for request in requests:
                request.cancel()
        client.abort()


class _RecordSender:
    """Accumulates records while the connection cannot take a request, and then sends them in batches."""

    def __init__(
        self,
        client: KafkaClient,
        library: ProducerLibrary,
        topic: str,
        period: FlowPeriod,
        measurement: ClientMeasurement,
        tasks: asyncio.TaskGroup,
    ) -> None:
        self.unacknowledged_bytes = 0
        self._client = client
        self._library = library
        self._topic = topic
        self._period = period
        self._measurement = measurement
        self._tasks = tasks
        self._unsent: dict[int, deque[PlannedRecord]] = {}
        """Records by partition, in the order in which the partitions are served."""
        self._sending: asyncio.Task[None] | None = None
        self._in_flight = 0
        self._throttled_until = 0.0
        self._responded = asyncio.Event()

    def append(self, record: PlannedRecord) -> None:
        assert record.size <= MAX_REQUEST_BYTES, "a record must fit into a request"
        self.unacknowledged_bytes += record.size
        self._unsent.setdefault(record.partition, deque()).append(record)
        if self._sending is None or self._sending.done():
            self._sending = self._tasks.create_task(self._send_all())

    async def next_response(self) -> None:
        self._responded.clear()
        await self._responded.wait()

    async def _send_all(self) -> None:
        await asyncio.sleep(_LINGER_SECONDS)
        while self._unsent:
            while self._in_flight >= self._library.max_in_flight:
                await self.next_response()
            await self._period.sleep_until(self._throttled_until)
            await self._client.until_writable()

            self._in_flight += 1
            self._tasks.create_task(self._send(self._take_batches()))
            await asyncio.sleep(0)  # lets the request fill the socket

    def _take_batches(self) -> dict[int, list[PlannedRecord]]:
        batches: dict[int, list[PlannedRecord]] = {}
        room = MAX_REQUEST_BYTES
        for partition, queue in list(self._unsent.items()):
            if len(batches) >= self._library.batches_per_request or queue[0].size > room:
                break

            while queue and queue[0].size <= room:
                room -= queue[0].size
                batches.setdefault(partition, []).append(queue.popleft())

            del self._unsent[partition]
            if queue:
                self._unsent[partition] = queue
        return batches

    async def _send(self, batches: Mapping[int, Iterable[PlannedRecord]]) -> None:
        sizes = {partition: sum(record.size for record in batch) for partition, batch in batches.items()}
        response = await produce(self._client, self._topic, sizes)

        now = self._period.elapsed
        for batch in batches.values():
            for record in batch:
                self._measurement.record(wanted_at=record.wanted_at, now=now, volume=record.size)
        if self._library.honors_throttle_time:
            self._throttled_until = max(self._throttled_until, now + response.throttle_time_ms / 1000)

        self._in_flight -= 1
        self.unacknowledged_bytes -= sum(sizes.values())
        self._responded.set()


async def produce(client: KafkaClient, topic: str, sizes: Mapping[int, int]) -> ProduceResponse:
    """Writes one batch of the given size to each partition, with acks=all."""
    batches = [PartitionProduceData(index=partition, records=_batch_of(size)) for partition, size in sizes.items()]
    topic_data = [TopicProduceData(name=topic, partition_data=batches)]
    request = ProduceRequest(acks=-1, timeout_ms=_TIMEOUT_MS, topic_data=topic_data)
    response = await client.request(request, API_VERSION, expect=ProduceResponse)

    expected = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if topic == DELETED_TOPIC else ErrorCode.NONE
    for row in response.responses[0].partition_responses:
        assert row.error_code == expected, f"a write to {topic} got {ErrorCode(row.error_code).name}"
    return response


async def _connect(producer: LoadClient, library: ProducerLibrary, period: FlowPeriod) -> KafkaClient:
    """Connects, and identifies the library, because the broker paces only some."""
    client = await period.connect(producer.topic, producer.name)
    await client.request(
        ApiVersionsRequest(client_software_name=library.software_name, client_software_version=library.software_version)
    )
    return client


@lru_cache(maxsize=32)
def _batch_of(size: int) -> bytes:
    return bytes(build_batch([Record(0, 0, None, b"x" * size)]))
