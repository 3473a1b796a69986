"""Producers at a fixed rate, and consumers that measure the end-to-end latency of every record.

Latency counts from the time at which a record was due, so a blocked producer does not hide an overload.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import random
import struct
import threading
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

from aiokafka import AIOKafkaProducer
from confluent_kafka import Consumer, Producer, TopicPartition

_DUE_AT: Final = struct.Struct(">d")
_KEYS: Final = 2000
_TICK_SECONDS: Final = 0.005
_DRAIN_SECONDS: Final = 15.0


@dataclass(frozen=True, slots=True)
class TopicWorkload:
    topic: str
    partitions: int
    records_per_second: float
    record_bytes: int
    zipf_exponent: float = 0.0
    """Skew of the keys; 0 makes all keys equally frequent."""


class LatencyClients:
    """Runs one producer per topic, and `groups` consumer groups that each read all topics.

    A group has one consumer per partition, or with `single_consumer`, one consumer for all partitions.
    """

    def __init__(
        self,
        bootstrap: str,
        topics: Sequence[TopicWorkload],
        level: float,
        *,
        groups: int,
        single_consumer: bool,
        uses_aiokafka: bool = False,
    ) -> None:
        self.level = level
        """Multiplies the rates of all topics, and may change at any time."""
        self.nominal_rate = sum(traffic.records_per_second for traffic in topics)
        self._settings = {"bootstrap.servers": bootstrap, "log_level": 0}
        self._topics = topics
        self._groups = groups
        self._sent: list[tuple[float, float]] = []
        """Due time of each record, and the delay with which this process produced it."""
        self._received: list[tuple[float, float]] = []
        """Due time and latency, once per record and group."""
        self._stopping = threading.Event()
        partitions = [(traffic.topic, index) for traffic in topics for index in range(traffic.partitions)]
        assignments = [partitions] if single_consumer else [[partition] for partition in partitions]
        self._threads = ThreadPoolExecutor(groups * len(assignments) + 1)
        self._tasks: list[Future[None]] = [
            self._threads.submit(self._consume, f"group-{group}", assignment)
            for group in range(groups)
            for assignment in assignments
        ]
        self._tasks.append(self._threads.submit(self._produce_with_aiokafka if uses_aiokafka else self._produce))

    @property
    def sent_records(self) -> int:
        return len(self._sent)

    def drain(self) -> None:
        """Stops producing, and waits a limited time for the consumers to catch up."""
        self.level = 0.0
        deadline = time.monotonic() + _DRAIN_SECONDS
        while len(self._received) < self._groups * len(self._sent) and time.monotonic() < deadline:
            time.sleep(0.1)

    def close(self) -> None:
        """Raises the exception of a client that has failed."""
        self._stopping.set()
        self._threads.shutdown()
        for task in self._tasks:
            task.result()

    def percentile_ms(self, percent: int, start: float, end: float) -> float:
        """Returns the latency of the records that were due in this period. Undelivered records count as infinite."""
        latencies = sorted(latency for due_at, latency in self._received if start <= due_at < end)
        rank = self._groups * sum(start <= due_at < end for due_at, _ in self._sent) * percent // 100
        return 1000 * latencies[rank] if rank < len(latencies) else math.inf

    def longest_stall_ms(self, start: float, end: float) -> float:
        """Returns the longest time for which the host kept this process from producing a record that was due."""
        return 1000 * max((delay for due_at, delay in self._sent if start <= due_at < end), default=0.0)

    def _produce(self) -> None:
        settings = {**self._settings, "acks": "all", "enable.idempotence": True, "linger.ms": 20}
        producers = [Producer({**settings, "client.id": f"{traffic.topic}-app"}) for traffic in self._topics]
        keys = [itertools.cycle(zipf_keys(traffic.zipf_exponent)) for traffic in self._topics]
        arrivals = random.Random(1)
        due = [time.time()] * len(self._topics)
        while not self._stopping.wait(_TICK_SECONDS):
            for index, (traffic, producer) in enumerate(zip(self._topics, producers, strict=True)):
                while (level := self.level) and due[index] <= time.time():
                    value = _DUE_AT.pack(due[index]).ljust(traffic.record_bytes)
                    producer.produce(traffic.topic, value, next(keys[index]))
                    self._sent.append((due[index], time.time() - due[index]))
                    due[index] += arrivals.expovariate(level * traffic.records_per_second)
                producer.poll(0)
        for producer in producers:
            producer.purge()

    def _produce_with_aiokafka(self) -> None:
        async def produce_all() -> None:
            await asyncio.gather(*map(self._aiokafka_producer, self._topics))

        asyncio.run(produce_all())

    async def _aiokafka_producer(self, traffic: TopicWorkload) -> None:
        """Produces with aiokafka's defaults, which do not include idempotence."""
        keys = itertools.cycle(zipf_keys(traffic.zipf_exponent))
        arrivals = random.Random(traffic.topic)
        bootstrap = self._settings["bootstrap.servers"]
        async with AIOKafkaProducer(bootstrap_servers=bootstrap, client_id=f"{traffic.topic}-app") as producer:
            due = time.time()
            while (level := self.level) and not self._stopping.is_set():
                self._sent.append((due, time.time() - due))
                await producer.send(traffic.topic, _DUE_AT.pack(due).ljust(traffic.record_bytes), next(keys))
                due += arrivals.expovariate(level * traffic.records_per_second)
                await asyncio.sleep(due - time.time())

    def _consume(self, group: str, assignment: Sequence[tuple[str, int]]) -> None:
        # With the default wait of 500 ms, the empty fetches of 200 consumers would use half of a broker's share.
        settings = {**self._settings, "enable.auto.commit": False, "fetch.wait.max.ms": 5000}
        consumer = Consumer({**settings, "group.id": group, "client.id": group})
        consumer.assign([TopicPartition(topic, index, 0) for topic, index in assignment])
        while not self._stopping.is_set():
            first = consumer.poll(0.5)
            messages = [] if first is None else [first, *consumer.consume(1000, 0)]
            now = time.time()
            for message in messages:
                if message.error() is None:  # otherwise the client retries, and a missing record counts as late
                    (due_at,) = _DUE_AT.unpack_from(message.value() or b"")
                    self._received.append((due_at, now - due_at))
        consumer.close()


def zipf_keys(exponent: float) -> list[bytes]:
    """Returns the same sequence of keys in every run."""
    weights = [rank**-exponent for rank in range(1, _KEYS + 1)]
    return [b"user-%d" % key for key in random.Random(1).choices(range(_KEYS), weights, k=9973)]
