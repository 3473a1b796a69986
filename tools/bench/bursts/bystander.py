"""An application that produces and consumes 100 records/s, and sends 100 heartbeats/s, on its own connections."""

from __future__ import annotations

import asyncio
import threading
import time
from collections import deque
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from random import Random
from typing import Final

from sprawl_protocol import messages as m
from tools.bench.bursts.requests import (
    LIST_OFFSETS_VERSION,
    PRODUCE_VERSION,
    latest_offsets_request,
    partitions_by_port,
    produce_request,
)
from tools.bench.production.clusters import PREFIX, BenchmarkCluster
from tools.bench.raw_client import RawClient, encoded, require_success

TOPIC: Final = f"{PREFIX}bystander"
_GROUP: Final = f"{PREFIX}bystander"
_MEAN_INTERVAL_SECONDS: Final = 0.01
_TIMEOUT_SECONDS: Final = 120.0


@dataclass(slots=True)
class BystanderLatencies:
    """Latencies in seconds."""

    records: list[float] = field(default_factory=list)
    heartbeats: list[float] = field(default_factory=list)


class Bystander:
    def __init__(self, cluster: BenchmarkCluster) -> None:
        """Joins its group, whose session outlasts the benchmark."""
        self._cluster = cluster
        self._random = Random(1)
        self._coordinator_port = 0
        self._heartbeat = asyncio.run(asyncio.wait_for(self._join(), _TIMEOUT_SECONDS))

    @contextmanager
    def measuring(self, latencies: BystanderLatencies) -> Iterator[None]:
        """Adds the latencies of the `with` block. Raises `RuntimeError` if a request fails."""
        started = threading.Event()
        stopping = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            running = thread.submit(asyncio.run, self._run(latencies, started, stopping))
            running.add_done_callback(lambda _: started.set())
            started.wait()
            try:
                yield
            finally:
                stopping.set()
            running.result()

    async def _connect(self, port: int) -> RawClient:
        return await RawClient.connect(port, self._cluster.authority_file, "bystander")

    async def _join(self) -> m.HeartbeatRequest:
        protocols = [m.JoinGroupRequestProtocol(name="any", metadata=b"")]
        join = m.JoinGroupRequest(
            group_id=_GROUP,
            session_timeout_ms=1_800_000,
            rebalance_timeout_ms=60_000,
            protocol_type="bench",
            protocols=protocols,
        )
        client = await self._connect(self._cluster.server.port)
        while (coordinator := await client.ask(m.FindCoordinatorRequest(key=_GROUP), 2)).error_code:
            await asyncio.sleep(0.2)
        client.close()

        self._coordinator_port = coordinator.port
        member = await self._connect(coordinator.port)
        while (joined := await member.ask(join, 3)).error_code:  # the coordinator is loading
            await asyncio.sleep(0.2)
        generation, member_id = joined.generation_id, joined.member_id
        require_success(
            await member.ask(m.SyncGroupRequest(group_id=_GROUP, generation_id=generation, member_id=member_id), 2)
        )
        member.close()
        return m.HeartbeatRequest(group_id=_GROUP, generation_id=generation, member_id=member_id)

    async def find_leader(self) -> int:
        """Returns the port of the broker that leads the bystander's partition."""
        client = await self._connect(self._cluster.server.port)
        (port,) = await partitions_by_port(client, [TOPIC])
        client.close()
        return port

    async def _run(self, latencies: BystanderLatencies, started: threading.Event, stopping: threading.Event) -> None:
        port = await self.find_leader()
        producer = await self._connect(port)
        consumer = await self._connect(port)
        member = await self._connect(self._coordinator_port)
        ends = await consumer.ask(latest_offsets_request({TOPIC: [0]}), LIST_OFFSETS_VERSION)
        offset = require_success(ends.topics[0].partitions[0]).offset
        records: deque[float] = deque()
        heartbeats: deque[float] = deque()
        started.set()

        async with asyncio.TaskGroup() as tasks:
            readers = [
                tasks.create_task(_consume(consumer, offset, records, latencies.records)),
                tasks.create_task(_read_heartbeats(member, heartbeats, latencies.heartbeats)),
                tasks.create_task(_read_acknowledgments(producer)),
            ]
            await asyncio.gather(
                self._send(producer, encoded(produce_request(TOPIC, [0], 300), PRODUCE_VERSION), records, stopping),
                self._send(member, encoded(self._heartbeat, 2), heartbeats, stopping),
            )
            async with asyncio.timeout(_TIMEOUT_SECONDS):
                while records or heartbeats:
                    await asyncio.sleep(0.02)
            for reader in readers:
                reader.cancel()

        for client in producer, consumer, member:
            client.close()

    async def _send(self, client: RawClient, frame: bytes, sent_at: deque[float], stopping: threading.Event) -> None:
        """Sends without waiting for responses, so that a slow broker does not reduce the number of slow samples."""
        while not stopping.is_set():
            await asyncio.sleep(_MEAN_INTERVAL_SECONDS * self._random.uniform(0.5, 1.5))
            sent_at.append(time.monotonic())
            client.send(frame)


async def _consume(client: RawClient, offset: int, sent_at: deque[float], latencies: list[float]) -> None:
    while True:
        wanted = m.FetchPartition(partition=0, fetch_offset=offset, partition_max_bytes=1 << 20)
        topics = [m.FetchTopic(topic=TOPIC, partitions=[wanted])]
        fetch = m.FetchRequest(replica_id=-1, max_wait_ms=500, min_bytes=1, max_bytes=1 << 20, topics=topics)
        partition = require_success((await client.ask(fetch, 11)).responses[0].partitions[0])
        while partition.records and offset < partition.high_watermark:
            latencies.append(time.monotonic() - sent_at.popleft())
            offset += 1


async def _read_heartbeats(client: RawClient, sent_at: deque[float], latencies: list[float]) -> None:
    while True:
        require_success(await client.response(m.HeartbeatRequest, 2))
        latencies.append(time.monotonic() - sent_at.popleft())


async def _read_acknowledgments(client: RawClient) -> None:
    while True:
        require_success((await client.response(m.ProduceRequest, PRODUCE_VERSION)).responses[0].partition_responses[0])
