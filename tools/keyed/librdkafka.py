"""Times loads with librdkafka, which sends one request for each batch. Reads and prints the lines of `load.py`."""

from __future__ import annotations

import math
import random
import struct
import sys
import threading
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

_DUE: Final = struct.Struct(">d")
_HEADERS: Final = {"traceparent": b"00-0123456789abcdef0123456789abcdef-0123456789abcdef-01"}
_KEYS: Final = 100_000
_PAUSE_SECONDS: Final = 0.0005
_CONNECT_SECONDS: Final = 30.0


class TimedLoad:
    def __init__(self, order: Mapping[str, str]) -> None:
        self._order = order
        self._topic = order["topic"]
        self._rate = int(order["rate"])
        self._settings = {name: value for name, value in order.items() if "." in name}
        self._filling = random.randbytes(int(order["size"]) - _DUE.size)
        self._producers = [Producer(self._settings) for _ in range(int(order["producers"]))]
        self._acknowledgements: list[float] = []
        self._deliveries: list[float] = []
        self._ended = threading.Event()
        self._counts_from = math.inf
        self._began = math.inf
        self._sent = 0

    def run(self) -> None:
        uncounted = int(self._order["uncounted"])
        counted = int(self._order["counted"])
        consumers = self._consumers()
        for producer in self._producers:
            producer.list_topics(self._topic, _CONNECT_SECONDS)
        with ThreadPoolExecutor(len(consumers)) as pool:
            readings = [pool.submit(self._consume, consumer) for consumer in consumers]
            try:
                self._began = time.monotonic()
                self._counts_from = self._due(uncounted)
                deadline = self._due(uncounted + counted) + int(self._order["grace_ms"]) / 1000
                while self._sent < uncounted and time.monotonic() < deadline:
                    self._step(uncounted)
                print("begin", flush=True)
                while min(len(self._acknowledgements), len(self._deliveries)) < counted and time.monotonic() < deadline:
                    self._step(uncounted + counted)
                print("end", flush=True)
            finally:
                self._ended.set()
        for reading in readings:
            reading.result()
        figures = (*_percentiles(self._acknowledgements, counted), *_percentiles(self._deliveries, counted))
        self._close_producers()
        print("result", len(self._acknowledgements), *figures, flush=True)

    def _close_producers(self) -> None:
        """Drops the waiting records, whose callbacks would keep their producers sending during later loads."""
        while self._producers:
            producer = self._producers.pop()
            producer.purge()
            producer.flush(_CONNECT_SECONDS)

    def _due(self, number: int) -> float:
        return self._began + number / self._rate

    def _consumers(self) -> list[Consumer]:
        """Returns consumers that share the partitions, and start at their ends."""
        ends = end_offsets(AdminClient(self._settings), self._topic, int(self._order["partitions"]))
        starts = [TopicPartition(self._topic, index, end) for index, end in enumerate(ends)]
        settings = {**self._settings, "group.id": "unused", "enable.auto.commit": "false"}
        del settings["compression.type"]  # a consumer would warn of it
        consumers = [Consumer(settings) for _ in range(int(self._order["consumers"]))]
        for first, consumer in enumerate(consumers):
            consumer.assign(starts[first :: len(consumers)])
        return consumers

    def _step(self, limit: int) -> None:
        """Sends the records that are due, up to number `limit`, and takes the acknowledgements that have come."""
        now = time.monotonic()
        while self._sent < limit and (due := self._due(self._sent)) <= now:
            producer = self._producers[self._sent % len(self._producers)]
            key = b"customer-%d" % random.randrange(_KEYS)
            value = _DUE.pack(due) + self._filling
            try:
                producer.produce(self._topic, value, key, on_delivery=self._acknowledged, headers=_HEADERS)
            except BufferError:
                break
            self._sent += 1
        for producer in self._producers:
            producer.poll(0)
        time.sleep(_PAUSE_SECONDS)

    def _acknowledged(self, error: KafkaError | None, message: Message) -> None:
        if self._ended.is_set():
            return
        if error is not None:
            raise KafkaException(error)
        self._observe(self._acknowledgements, message)

    def _consume(self, consumer: Consumer) -> None:
        while not self._ended.is_set():
            if (first := consumer.poll(0.1)) is not None:
                for message in (first, *consumer.consume(500, 0)):
                    if message.error() is not None:
                        raise KafkaException(message.error())
                    self._observe(self._deliveries, message)
        consumer.close()

    def _observe(self, times: list[float], message: Message) -> None:
        (due,) = _DUE.unpack_from(message.value() or b"")
        if due >= self._counts_from:
            times.append((time.monotonic() - due) * 1000)


def end_offsets(admin: AdminClient, topic: str, partitions: int) -> list[int]:
    """Returns the high watermarks. Waits for the leaders of a new topic. Raises `KafkaException`."""
    latest = {TopicPartition(topic, index): OffsetSpec.latest() for index in range(partitions)}
    deadline = time.monotonic() + _CONNECT_SECONDS
    while True:
        answers = admin.list_offsets(latest, request_timeout=_CONNECT_SECONDS)
        try:
            return [answers[partition].result().offset for partition in latest]
        except KafkaException:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def _percentiles(times: list[float], expected: int) -> tuple[float, float]:
    """Returns the median and the 99th percentile. A record that never arrived took infinitely long."""
    ascending = sorted(times) + [math.inf] * (expected - len(times))
    return ascending[expected // 2], ascending[expected * 99 // 100]


def main() -> None:
    for line in sys.stdin:
        TimedLoad(dict(word.split("=", 1) for word in line.rstrip("\n").split("\t"))).run()


if __name__ == "__main__":
    main()
