"""The loads, each run in a child process: `python -m tools.bench.versus_kafka.loads produce ...` prints
one line of JSON.

Connections and first metadata are not timed: each load first exchanges a few records. The broker's CPU time is read
(by its process id)
where the clock is, so that it covers the same work.
"""

from __future__ import annotations

import argparse
import itertools
import json
import math
import resource
import struct
import time
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any

from kafka.protocol.producer import ProduceRequest, ProduceResponse
from kafka.record.default_records import DefaultRecordBatchBuilder

from tools.bench.versus_kafka import small_requests, transactions
from tools.bench.versus_kafka.clients import SETTINGS
from tools.bench.versus_kafka.exchange import PipelinedClient
from tools.bench.versus_kafka.meter import Meter, percentiles
from tools.bench.versus_kafka.rdkafka import BatchConsumer, BatchProducer
from tools.bench.versus_kafka.work import Work, turns

_PRODUCE = {"acks": "all", "linger.ms": 5, "queue.buffering.max.messages": 1_000_000}
_QUEUE_KB, _SHORT_QUEUE_KB = 1_000_000, 32_000
"""The short one is for loads that end after some time, which would go on until it is empty."""
#: A queue that is never full: librdkafka rests for a second (fetch.queue.backoff.ms) when it is.
_FETCH = {
    "group.id": "bench",
    "fetch.message.max.bytes": 1 << 20,
    "queued.min.messages": 10_000_000,
    "queued.max.messages.kbytes": 2_000_000,
    "check.crcs": "false",
}
_SINGLE_VERSION = 9
_IN_FLIGHT = 24


def produce(meter: Meter, client: Mapping[str, str], work: Work) -> dict[str, float]:
    """Records as fast as librdkafka can send them, acks=all; until the last acknowledgement."""
    settings = {
        **client,
        **SETTINGS,
        **_PRODUCE,
        "queue.buffering.max.kbytes": _QUEUE_KB if math.isinf(work.seconds) else _SHORT_QUEUE_KB,
        "message.max.bytes": max(1_000_000, work.size + 1000),
    }
    with BatchProducer(work.topic, work.partitions, work.size, settings) as producer:
        producer.produce(producer.chunk)
        producer.flush()
        meter.start()
        sent = 0
        for _ in turns(math.ceil(work.count / producer.chunk), work.seconds):
            sent += producer.produce(min(producer.chunk, work.count - sent))
        producer.flush()
        return meter.stop(sent, work.size)


def fetch(meter: Meter, client: Mapping[str, str], work: Work) -> dict[str, float]:
    """Everything in the topic, until enough records have come; the clock starts with the first."""
    settings = {**client, **SETTINGS, **_FETCH}
    with BatchConsumer(work.topic, work.partitions, settings) as consumer:
        got, deadline = 0, time.perf_counter() + 120
        while got == 0:
            got = consumer.take()
            _in_time(deadline, got, work.count)
        meter.start()
        first = got
        while got < work.count:
            got += consumer.take()
            _in_time(deadline, got, work.count)
        return meter.stop(got - first, work.size)


def _in_time(deadline: float, got: int, count: int) -> None:
    if time.perf_counter() > deadline:
        raise TimeoutError(f"only {got} of {count} records came within two minutes")


def single(meter: Meter, client: Mapping[str, str], work: Work) -> dict[str, float]:
    """One record per request, one request in flight, over a plain socket; the median and the 99th percentile too."""
    with SingleProducer(client, work.topic, work.size) as producer:
        for _ in turns(200, work.seconds / 4):
            producer.produce()
        times = []
        meter.start()
        for _ in turns(work.count, work.seconds):
            before = time.perf_counter()
            producer.produce()
            times.append(time.perf_counter() - before)
        found = meter.stop(len(times), work.size)
    return {**found, **percentiles(times)}


def single_together(meter: Meter, client: Mapping[str, str], work: Work) -> dict[str, float]:
    """As `single`, over many connections in turn, of which up to 24 have a request in flight."""
    with ExitStack() as stack:
        producers = [
            stack.enter_context(SingleProducer(client, work.topic, work.size)) for _ in range(work.connections)
        ]
        batches = [producers[first : first + _IN_FLIGHT] for first in range(0, len(producers), _IN_FLIGHT)]
        times: list[float] = []

        def send(batch: list[SingleProducer]) -> None:
            began = []
            for each in batch:
                began.append(time.perf_counter())
                each.begin()
            for each, before in zip(batch, began, strict=True):
                each.finish()
                times.append(time.perf_counter() - before)

        for batch in batches * math.ceil(10 / len(batches)):
            send(batch)
        times.clear()
        meter.start()
        order = itertools.cycle(batches)
        for _ in turns(math.ceil(work.count / len(batches[0])), work.seconds):
            send(next(order))
        return {**meter.stop(len(times), work.size), **percentiles(times)}


class SingleProducer(PipelinedClient):
    """Sends the same request again and again over one connection, and checks each answer's error."""

    def __init__(self, client: Mapping[str, str], topic: str, size: int) -> None:
        super().__init__(client)
        builder = DefaultRecordBatchBuilder(
            magic=2, compression_type=0, is_transactional=False, producer_id=-1, producer_epoch=-1, base_sequence=-1,
            batch_size=1 << 20,
        )  # fmt: skip
        builder.append(0, timestamp=int(time.time() * 1000), key=None, value=b"x" * size, headers=[])
        part = ProduceRequest.TopicProduceData.PartitionProduceData(index=0, records=bytes(builder.build()))
        data = ProduceRequest.TopicProduceData(name=topic, partition_data=[part])
        request: Any = ProduceRequest(
            transactional_id=None, acks=-1, timeout_ms=10_000, topic_data=[data], version=_SINGLE_VERSION
        )
        request.with_header(correlation_id=1, client_id="bench")
        self._frame = bytes(request.encode(version=_SINGLE_VERSION, header=True, framed=True))

    def produce(self) -> None:
        """One record, acknowledged; raises if it is refused."""
        self.begin()
        self.finish()

    def begin(self) -> None:
        self.send(self._frame)

    def finish(self) -> None:
        answer = self.receive()
        told: Any = (
            ProduceResponse.decode(answer[4:], version=_SINGLE_VERSION, header=True) if self._odd(answer) else None
        )
        if told is not None:
            raise RuntimeError(f"refused: {told}")

    def _odd(self, answer: bytes) -> bool:
        """Returns True if the response contains an error. Its position is the same in all responses to this request."""
        topic_end = 4 + 4 + 1 + 1 + 1 + answer[10] - 1
        (error,) = struct.unpack_from(">h", answer, topic_end + 1 + 4)
        return bool(error != 0)


LOADS = {
    "produce": produce,
    "fetch": fetch,
    "single": single,
    "single-together": single_together,
    "heartbeat": small_requests.heartbeat,
    "commit": small_requests.commit,
    "poll": small_requests.poll,
    "small-transactions": transactions.small,
    "transactional-stream": transactions.stream,
    "transactional-copy": transactions.copy,
}


def main() -> None:
    parser = argparse.ArgumentParser(description="One load against one broker.")
    parser.add_argument("load", choices=LOADS)
    parser.add_argument("--pids", type=json.loads, required=True, help="the broker's processes, as a list in JSON")
    parser.add_argument("--client", type=json.loads, required=True, help="settings of librdkafka as JSON")
    parser.add_argument("--work", type=json.loads, required=True, help="fields of `Work` as JSON")
    given = parser.parse_args()
    found = LOADS[given.load](Meter(given.pids), given.client, Work(**given.work))
    used = resource.getrusage(resource.RUSAGE_SELF)
    print(json.dumps({**found, "client_cpu": used.ru_utime + used.ru_stime}))


if __name__ == "__main__":
    main()
