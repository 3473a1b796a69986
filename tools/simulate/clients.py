"""Clients of a simulated cluster, and the histories that they record.

Like librdkafka and the Java client, the producer is idempotent, discovers leaders with Metadata requests, and retries
until it gets an acknowledgment. It has one batch per partition in flight, and records its history for `tools.history`.
The final check reads each partition in full from its leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl.base.wire.sasl import Credentials, prove
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    CreateTopicsResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    InitProducerIdRequest,
    InitProducerIdResponse,
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.records import Record, build_batch, headers, records_of
from tools.history.entries import Entry
from tools.history.judge import judge
from tools.simulate.cluster import PORT
from tools.simulated_runtime import SimulatedRuntime

TOPIC = "orders"
CLIENT_TIMEOUT = 3.0
PAUSE = 0.05
PATIENCES_MS = (100, 500, 2000)
"""Timeouts of produce requests. A retry after a timeout must not be acknowledged before the record is committed."""


@dataclass
class ProducerHistory:
    """The history of one partition's producer, in the format of `tools.history`."""

    journal: list[Entry] = field(default_factory=lambda: [["client", "producer", {"kind": "idempotent producer"}]])
    acknowledged: dict[int, int] = field(default_factory=dict)
    """The offset of each acknowledged value, or -1 if the response had no offset."""
    last_ack: float = 0.0
    check_ack: Callable[[int], None] = lambda _: None
    """Called with the offset of each acknowledgment when it arrives."""


class NamesWithLogin(list[str]):
    """Bootstrap servers that require authentication, with the credentials for them."""

    def __init__(self, names: list[str], login: Credentials) -> None:
        super().__init__(names)
        self.login = login


class ClientLinks:
    """A pool with one client connection per node, which reconnects on demand."""

    def __init__(self, runtime: SimulatedRuntime, names: list[str], client_id: str = "sprawl") -> None:
        """Creates a pool for the nodes in `names`. The caller may add to that list later."""
        self._client_id = client_id
        self._runtime = runtime
        self._names = names
        self._clients: dict[str, KafkaClient] = {}

    async def to(self, name: str) -> KafkaClient:
        """Returns a connection to the named node. Raises `ClientError`."""
        client = self._clients.get(name)
        if client is None or not client.connected:
            client = KafkaClient(self._runtime, client_id=self._client_id, timeout=CLIENT_TIMEOUT)
            log_in = None
            if isinstance(self._names, NamesWithLogin):
                log_in = partial(prove, client, self._names.login, self._runtime.token_bytes(24))
            await client.connect(name, PORT, log_in)
            self._clients[name] = client
        return client

    async def any(self) -> KafkaClient:
        while True:
            for name in self._runtime.rng.sample(self._names, len(self._names)):
                try:
                    return await self.to(name)
                except ClientError, OSError:
                    await asyncio.sleep(PAUSE)

    async def leaders(self, topic: str) -> dict[int, str]:
        """Returns the name of each partition's leader, according to the metadata of a random node."""
        return {index: name for index, (name, _) in (await self.leadership(topic)).items()}

    async def leadership(self, topic: str) -> dict[int, tuple[str, int]]:
        """Returns the name and epoch of each partition's leader, according to the metadata of a random node."""
        client = await self.any()
        answer = await client.request(
            MetadataRequest(topics=[MetadataRequestTopic(name=topic)]), version=12, expect=MetadataResponse
        )
        hosts = {broker.node_id: broker.host for broker in answer.brokers}
        return {
            each.partition_index: (hosts[each.leader_id], each.leader_epoch)
            for each in answer.topics[0].partitions
            if each.leader_id in hosts
        }


def min_isr_setting(min_isr: int | None) -> dict[str, str]:
    """Returns a topic's `min.insync.replicas`. None leaves it to the brokers."""
    return {} if min_isr is None else {"min.insync.replicas": str(min_isr)}


async def create(
    links: ClientLinks,
    *,
    partitions: int,
    replicas: int,
    min_isr: int | None,
    topic: str = TOPIC,
    settings: Mapping[str, str] | None = None,
) -> None:
    wanted = {**min_isr_setting(min_isr), **(settings or {})}
    configs = [CreatableTopicConfig(name=name, value=value) for name, value in wanted.items()]
    while True:
        try:
            client = await links.any()
            answer = await client.request(
                CreateTopicsRequest(
                    topics=[
                        CreatableTopic(
                            name=topic, num_partitions=partitions, replication_factor=replicas, configs=configs
                        )
                    ],
                    timeout_ms=2000,
                ),
                expect=CreateTopicsResponse,
            )
            if answer.topics[0].error_code in (0, int(ErrorCode.TOPIC_ALREADY_EXISTS)):
                return
        except ClientError, OSError:
            pass
        await asyncio.sleep(PAUSE)


class SimulatedProducer:
    """Produces 0, 1, 2, ... to one partition, and retries each record until it is acknowledged."""

    patiences_ms: tuple[int, ...] = PATIENCES_MS

    def __init__(
        self,
        runtime: SimulatedRuntime,
        names: list[str],
        partition: int,
        seen: ProducerHistory,
        *,
        topic: str = TOPIC,
        pause: float = 0.0,
        keys: int = 0,
        headers_of: Callable[[int], list[tuple[str, Buffer | None]]] = lambda value: [],
    ) -> None:
        """Creates a producer that sends a record every `pause` seconds.

        `keys` is the number of distinct keys, or 0 for records without a key. `headers_of` must always return the same
        headers for a value.
        """
        self._runtime = runtime
        self._topic = topic
        self._interval = pause
        self._links = ClientLinks(runtime, names)
        self._partition = partition
        self._seen = seen
        self._keys = keys
        self._headers_of = headers_of
        self._producer_id = -1
        self._leader = ""
        self._epoch = -1
        self._last_sent = -1
        self.next_value = 0

    async def run(self) -> None:
        while True:
            try:
                await self._step()
            except ClientError, OSError:
                self._leader = ""
                await asyncio.sleep(PAUSE)
            if self._interval:
                await asyncio.sleep(self._interval * (0.5 + self._runtime.rng.random()))

    def key_of(self, value: int) -> bytes | None:
        return key_of(value, self._keys)

    def record_of(self, value: int) -> Record:
        return Record(0, self._runtime.clock.wall_ms(), self.key_of(value), b"%d" % value, self._headers_of(value))

    async def _step(self) -> None:
        if self._producer_id < 0:
            client = await self._links.any()
            init_response = await client.request(
                InitProducerIdRequest(transactional_id=None), expect=InitProducerIdResponse
            )
            if init_response.error_code:
                await asyncio.sleep(PAUSE)
                return
            self._producer_id = init_response.producer_id
        if not self._leader:
            name, epoch = (await self._links.leadership(self._topic)).get(self._partition, ("", -1))
            if not name or epoch < self._epoch:  # like real clients, ignore metadata with an older leader epoch
                await asyncio.sleep(PAUSE)
                return
            self._leader, self._epoch = name, epoch
        await self._send_next(await self._links.to(self._leader))

    async def _send_next(self, client: KafkaClient) -> None:
        value = self.next_value
        batch = build_batch(
            [self.record_of(value)], producer_id=self._producer_id, producer_epoch=0, base_sequence=value
        )
        data = PartitionProduceData(index=self._partition, records=bytes(batch))
        request = ProduceRequest(
            acks=-1,
            timeout_ms=self._runtime.rng.choice(self.patiences_ms),
            topic_data=[TopicProduceData(name=self._topic, partition_data=[data])],
        )
        if value > self._last_sent:
            self._last_sent = value
            self._seen.journal.append(["send", self._runtime.clock.monotonic(), self._partition, value])
        response = await client.request(request, version=12, expect=ProduceResponse)
        answer = response.responses[0].partition_responses[0]
        error = ErrorCode(answer.error_code)
        if error is ErrorCode.NONE:
            now = self._seen.last_ack = self._runtime.clock.monotonic()
            self._seen.journal.append(["ack", now, self._partition, value, answer.base_offset])
            self._seen.acknowledged[value] = answer.base_offset
            self._seen.check_ack(answer.base_offset)
            self.next_value += 1
            return
        if not error.retriable:
            raise AssertionError(f"partition {self._partition}: {error.name}: {answer.error_message}")
        self._leader = ""
        await asyncio.sleep(PAUSE)


def key_of(value: int, keys: int) -> bytes | None:
    """Returns one of `keys` distinct keys for a value, or None if `keys` is 0."""
    return b"%d" % (value % keys) if keys else None


async def read_whole(links: ClientLinks, partition: int, until: int, *, topic: str = TOPIC) -> list[tuple[int, int]]:
    """Returns the offset and value of every record, reading at least up to offset `until`."""
    found: list[tuple[int, int]] = []
    offset = 0
    while offset < until:
        try:
            leader = (await links.leaders(topic)).get(partition)
            if leader is None:
                await asyncio.sleep(PAUSE)
                continue
            wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=1 << 20)
            request = FetchRequest(max_wait_ms=500, min_bytes=1, topics=[FetchTopic(topic=topic, partitions=[wanted])])
            client = await links.to(leader)
            answer = await client.request(request, version=12, expect=FetchResponse)
        except ClientError, OSError:
            await asyncio.sleep(PAUSE)
            continue
        if answer.error_code:
            await asyncio.sleep(PAUSE)
            continue
        data = answer.responses[0].partitions[0]
        if data.error_code:
            assert ErrorCode(data.error_code) is not ErrorCode.OFFSET_OUT_OF_RANGE, f"offset {offset} is gone"
            await asyncio.sleep(PAUSE)
            continue
        records = bytes(data.records or b"")
        for position, header in headers(records):
            found += [
                (each.offset, int(bytes(each.value or b"")))
                for each in records_of(records, position)
                if each.offset >= offset
            ]
            offset = max(offset, header.next_offset)  # compaction leaves batches without records
    return found


def last_reading(time: float, found: dict[int, list[tuple[int, int]]]) -> list[Entry]:
    """Builds the history of a final consumer from the offsets and values that it has `found`."""
    journal: list[Entry] = [["client", "reader", {"kind": "reader"}]]
    for index, places in found.items():
        journal.append(["poll", time, [(index, *place) for place in places]])
        journal.append(["end", time, index, places[-1][0] + 1 if places else 0])
    return journal


def check(partition: int, seen: ProducerHistory, found: list[tuple[int, int]]) -> None:
    """Checks that no acknowledged record is lost, duplicated or reordered, and that no offset is used twice."""
    reader = last_reading(seen.last_ack, {partition: found})
    problems = judge({"producer": seen.journal, "reader": reader}).problems
    assert not problems, "; ".join(problems)
