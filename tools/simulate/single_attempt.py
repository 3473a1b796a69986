"""A producer without idempotence that sends each record once, like kafka-python 2.0 and kafka-go."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Final

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import ApiVersionsRequest, PartitionProduceData, ProduceRequest, TopicProduceData
from sprawl_protocol.records import Record, build_batch
from tools.simulate.clients import PAUSE
from tools.simulate.cluster import PORT
from tools.simulate.workload import ClientStage

_VERSION_WITHOUT_HINTS: Final = 7
_TIMEOUT_SECONDS: Final = 30


@dataclass(slots=True)
class SendAttempt:
    sent_at: float
    latency: float = inf
    error: str = ""


class SingleAttemptProducer:
    """Writes consecutive numbers to partition 0, and looks up the leader only after an error or a disconnect."""

    def __init__(self, stage: ClientStage, topic: str, *, acks: int, interval: float, software: str = "") -> None:
        self.topic = topic
        self.acks = acks
        self.interval = interval
        self.attempts: list[SendAttempt] = []
        """All attempts, indexed by the number that the record contains."""
        self.is_stopping = False
        self.broker = ""
        """The broker of the current connection."""
        self._software = software
        self._runtime = stage.runtime
        self._links = stage.links()
        self._has_stale_leader = False

    async def run(self) -> None:
        """Runs until `is_stopping` is set and all requests have completed."""
        while not self.is_stopping:
            client = await self._connect_to_leader()
            self._has_stale_leader = False
            async with asyncio.TaskGroup() as requests:
                while client.connected and not (self._has_stale_leader or self.is_stopping):
                    requests.create_task(self._send(client))
                    await asyncio.sleep(self.interval)
            await client.close()

    async def _connect_to_leader(self) -> KafkaClient:
        while True:
            with suppress(ClientError, OSError, LookupError):
                leader = (await self._links.leaders(self.topic))[0]
                client = KafkaClient(self._runtime, timeout=_TIMEOUT_SECONDS, max_in_flight=10_000)
                await client.connect(leader, PORT)
                if self._software:
                    await client.request(
                        ApiVersionsRequest(client_software_name=self._software, client_software_version="1")
                    )
                self.broker = leader
                return client
            await asyncio.sleep(PAUSE)

    async def _send(self, client: KafkaClient) -> None:
        clock = self._runtime.clock
        batch = build_batch([Record(0, clock.wall_ms(), None, b"%d" % len(self.attempts))])
        topic = TopicProduceData(name=self.topic, partition_data=[PartitionProduceData(records=bytes(batch))])
        request = ProduceRequest(acks=self.acks, timeout_ms=_TIMEOUT_SECONDS * 1000, topic_data=[topic])
        attempt = SendAttempt(clock.monotonic())
        self.attempts.append(attempt)

        try:
            response = await (client.request if self.acks else client.send)(request, _VERSION_WITHOUT_HINTS)
        except ClientError as problem:
            attempt.error = repr(problem)
        else:
            if self.acks and (code := response.responses[0].partition_responses[0].error_code):
                attempt.error = ErrorCode(code).name

        attempt.latency = clock.monotonic() - attempt.sent_at
        self._has_stale_leader |= bool(attempt.error)
