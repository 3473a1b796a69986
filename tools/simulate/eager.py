"""A pipelining producer, which has up to five batches of one partition in flight on one connection.

It records its history for `tools.history`, and retries unacknowledged batches with the same bytes in the same order.
OUT_OF_ORDER_SEQUENCE_NUMBER is allowed only after an earlier batch has failed.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Any, Final

from sprawl.base.wire.client import ClientError, KafkaClient
from sprawl_protocol.errors import ErrorCode
from sprawl_protocol.messages import (
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from sprawl_protocol.records import Record, build_batch
from tools.simulate.clients import PAUSE, ProducerHistory, SimulatedProducer
from tools.simulated_runtime import SimulatedRuntime

_MAX_IN_FLIGHT: Final = 5
_MAX_RECORDS: Final = 4
_MAX_KEY_BYTES: Final = 400
_MAX_IDLE_SECONDS: Final = 60.0
"""In seconds, because a recovered cluster must acknowledge a record within two minutes."""


@dataclass(frozen=True, slots=True)
class _Batch:
    number: int
    """The batch's index. All batches after an unacknowledged one count as in flight, as in real clients."""
    first: int
    """First value, which is also the first sequence number."""
    count: int
    data: bytes


class EagerProducer(SimulatedProducer):
    """Sends batches of several records. If `keys` is 0, some batches have a random key."""

    def __init__(
        self, runtime: SimulatedRuntime, names: list[str], partition: int, seen: ProducerHistory, **options: Any
    ) -> None:
        super().__init__(runtime, names, partition, seen, **options)
        self._unacknowledged: list[_Batch] = []
        """The unacknowledged batches, in send order."""
        self._batch_count = 0

    async def _send_next(self, client: KafkaClient) -> None:
        in_flight = self._batch_count - self._unacknowledged[0].number if self._unacknowledged else 0
        new = max(0, self._runtime.rng.randint(1, _MAX_IN_FLIGHT) - in_flight)
        self._unacknowledged += [self._next_batch() for _ in range(new)]
        await self._send(client)
        if not self._unacknowledged:
            await asyncio.sleep(min(self._interval * new, _MAX_IDLE_SECONDS))

    def _next_batch(self) -> _Batch:
        rng, first = self._runtime.rng, self.next_value
        count = rng.randint(1, _MAX_RECORDS)
        now = self._runtime.clock.wall_ms()
        key = rng.randbytes(rng.randrange(_MAX_KEY_BYTES)) if rng.random() < 0.2 else None
        keys = [self.key_of(value) if self._keys else key for value in range(first, first + count)]
        data = build_batch(
            [Record(number, now, key, b"%d" % (first + number)) for number, key in enumerate(keys)],
            producer_id=self._producer_id,
            producer_epoch=0,
            base_sequence=first,
        )
        self.next_value += count
        for value in range(first, first + count):
            self._seen.journal.append(["send", self._runtime.clock.monotonic(), self._partition, value])
        self._batch_count += 1
        return _Batch(self._batch_count - 1, first, count, bytes(data))

    async def _send(self, client: KafkaClient) -> None:
        """Sends all unacknowledged batches at once, and keeps those that must be retried."""
        tasks = [asyncio.create_task(self._produce(client, batch)) for batch in self._unacknowledged]
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        has_failed = False
        waiting = []
        for batch, outcome in zip(self._unacknowledged, outcomes, strict=True):
            if isinstance(outcome, BaseException):
                if not isinstance(outcome, ClientError | OSError):
                    raise outcome
                has_failed = True
                waiting.append(batch)
            elif outcome is not ErrorCode.NONE:
                if not outcome.retriable and not (has_failed and outcome is ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER):
                    raise AssertionError(f"partition {self._partition}: {batch.first}: {outcome.name}")
                has_failed = True
                waiting.append(batch)
        self._unacknowledged = waiting
        if has_failed:
            self._leader = ""
            await asyncio.sleep(PAUSE)

    async def _produce(self, client: KafkaClient, batch: _Batch) -> ErrorCode:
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
