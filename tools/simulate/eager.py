"""A producer that does not wait: up to five batches of one partition are under way on one connection, as clients do.

In: a partition. Out: its journal, for `tools.history`. What is not acknowledged is sent again, the same bytes in the
same order; a batch that could not be taken because one before it was not is no mistake, a gap before the first is.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    InitProducerIdRequest,
    InitProducerIdResponse,
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.simulate.clients import PATIENCES_MS, PAUSE, TOPIC, ClientLinks, Seen, key_of
from tools.simulated_runtime import SimulatedRuntime

_UNDER_WAY: Final = 5
_MAX_RECORDS: Final = 4
_MOST_KEY_BYTES: Final = 400
_LONGEST_PAUSE: Final = 60.0
"""Seconds. A world that is well again must see an acknowledgement within two minutes."""


@dataclass(frozen=True, slots=True)
class _Batch:
    number: int
    """Batches before this one. All batches behind an unanswered one count as under way, as in real clients."""
    first: int
    """First value, which is also the first sequence number."""
    count: int
    data: bytes


class EagerProducer:
    """Sends 0, 1, 2, ... to one partition."""

    patiences_ms: tuple[int, ...] = PATIENCES_MS

    def __init__(
        self,
        runtime: SimulatedRuntime,
        names: list[str],
        partition: int,
        seen: Seen,
        *,
        topic: str = TOPIC,
        pause: float = 0.0,
        keys: int = 0,
    ) -> None:
        """`pause`: seconds between two records. `keys`: number of different keys; 0 for the usual ones."""
        self._runtime = runtime
        self._topic = topic
        self._wait = pause
        self._links = ClientLinks(runtime, names)
        self._partition = partition
        self._seen = seen
        self._keys = keys
        self._producer_id = -1
        self._leader = ""
        self._epoch = -1
        self._waiting: list[_Batch] = []
        """Not acknowledged yet, in their order."""
        self._next_value = 0
        self._made = 0

    async def run(self) -> None:
        while True:
            try:
                await self._step()
            except (ClientError, OSError):
                self._leader = ""
                await asyncio.sleep(PAUSE)
            if self._wait:
                await asyncio.sleep(self._wait * (0.5 + self._runtime.rng.random()))

    async def _step(self) -> None:
        if self._producer_id < 0:
            client = await self._links.any()
            given = await client.request(InitProducerIdRequest(transactional_id=None), expect=InitProducerIdResponse)
            if given.error_code:
                await asyncio.sleep(PAUSE)
                return
            self._producer_id = given.producer_id
        if not self._leader:
            name, epoch = (await self._links.leadership(self._topic)).get(self._partition, ("", -1))
            if not name or epoch < self._epoch:  # as clients do: what is older than what is known is not believed
                await asyncio.sleep(PAUSE)
                return
            self._leader, self._epoch = name, epoch
        client = await self._links.to(self._leader)
        under_way = self._made - self._waiting[0].number if self._waiting else 0
        new = max(0, self._runtime.rng.randint(1, _UNDER_WAY) - under_way)
        self._waiting += [self._batch() for _ in range(new)]
        await self._send(client)
        if not self._waiting:
            await asyncio.sleep(min(self._wait * new, _LONGEST_PAUSE))

    def _batch(self) -> _Batch:
        rng, first = self._runtime.rng, self._next_value
        count = rng.randint(1, _MAX_RECORDS)
        now = self._runtime.clock.wall_ms()
        key = rng.randbytes(rng.randrange(_MOST_KEY_BYTES)) if rng.random() < 0.2 else None
        keys = [key_of(value, self._keys) if self._keys else key for value in range(first, first + count)]
        data = build_batch(
            [Record(number, now, key, b"%d" % (first + number)) for number, key in enumerate(keys)],
            producer_id=self._producer_id,
            producer_epoch=0,
            base_sequence=first,
        )
        self._next_value += count
        for value in range(first, first + count):
            self._seen.journal.append(["send", self._runtime.clock.monotonic(), self._partition, value])
        self._made += 1
        return _Batch(self._made - 1, first, count, bytes(data))

    async def _send(self, client: KafkaClient) -> None:
        """All at once; then whatever became of them."""
        tasks = [asyncio.create_task(self._ask(client, batch)) for batch in self._waiting]
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        refused = False
        waiting = []
        for batch, outcome in zip(self._waiting, outcomes, strict=True):
            if isinstance(outcome, BaseException):
                if not isinstance(outcome, ClientError | OSError):
                    raise outcome
                refused = True
                waiting.append(batch)
            elif outcome is not ErrorCode.NONE:
                if not outcome.retriable and not (refused and outcome is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER):
                    raise AssertionError(f"partition {self._partition}: {batch.first}: {outcome.name}")
                refused = True
                waiting.append(batch)
        self._waiting = waiting
        if refused:
            self._leader = ""
            await asyncio.sleep(PAUSE)

    async def _ask(self, client: KafkaClient, batch: _Batch) -> ErrorCode:
        data = PartitionProduceData(index=self._partition, records=batch.data)
        request = ProduceRequest(
            acks=-1,
            timeout_ms=self._runtime.rng.choice(self.patiences_ms),
            topic_data=[TopicProduceData(name=self._topic, partition_data=[data])],
        )
        response = await client.request(request, version=12, expect=ProduceResponse)
        answer = response.responses[0].partition_responses[0]
        error = ErrorCode(answer.error_code)
        if error is ErrorCode.NONE:
            now = self._seen.last_ack = self._runtime.clock.monotonic()
            for number in range(batch.count):
                offset = answer.base_offset + number
                self._seen.journal.append(["ack", now, self._partition, batch.first + number, offset])
                self._seen.acknowledged[batch.first + number] = offset
            self._seen.check_ack(answer.base_offset)
        return error
