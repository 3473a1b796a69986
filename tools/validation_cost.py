"""Measures the CPU time that checking schema ids costs a node: `python -m tools.validation_cost`.

librdkafka writes the same records to a plain and a guarded topic in turns. The figures are medians of the node's whole
CPU time for each record.
"""

from __future__ import annotations

import json
import os
import random
import statistics
import tempfile
import time
import urllib.request
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

import psutil
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from tools.harness.sprawl_server import SprawlServer

_ROUNDS: Final = 8
_PARTITIONS: Final = 12
_FRAME: Final = b"\0\0\0\0\1"


class ProducedLoad(NamedTuple):
    record_bytes: int
    records: int
    settings: Mapping[str, int | str]
    per_second: int = 0
    """0: as fast as possible, to one partition. Otherwise the keys choose the partitions."""


_LOADS: Final = {
    "keyed, 10,000 records/s, 12 partitions": ProducedLoad(100, 1000, {"linger.ms": 5}, 10_000),
    "16 KB batches": ProducedLoad(100, 8000, {"batch.size": 16_384}),
    "1 MB batches of 1 KB records": ProducedLoad(1000, 10_000, {}),
    "1 MB batches": ProducedLoad(100, 80_000, {}),
    "1 MB batches, lz4": ProducedLoad(100, 80_000, {"compression.type": "lz4"}),
}


def cpu_seconds(node: psutil.Process) -> float:
    """Reads the scheduler's counters, because those of `cpu_times` advance only every 10 ms."""
    counters = Path(f"/proc/{node.pid}/task").glob("*/schedstat")
    return sum(int(path.read_text().split()[0]) for path in counters) / 1e9


def produce(producer: Producer, topic: str, load: ProducedLoad, values: list[bytes]) -> None:
    began = time.monotonic()
    for number in range(load.records):
        key = b"customer-%d" % number
        producer.produce(topic, values[number % len(values)], key, partition=-1 if load.per_second else 0)
        if load.per_second and number % 10 == 0:
            time.sleep(max(0, began + number / load.per_second - time.monotonic()))
    producer.flush()


def measure(bootstrap: str, node: psutil.Process, load: ProducedLoad) -> tuple[float, float]:
    """Returns the microseconds for a record of the plain topic, and for one of the guarded topic."""
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "linger.ms": 200, **load.settings})
    half = load.record_bytes // 2
    values = [_FRAME + os.urandom(half + random.randrange(-half // 5, half // 5)) + b"x" * half for _ in range(1000)]
    costs: dict[str, list[float]] = {"plain": [], "guarded": []}
    for topic in ("guarded", "plain", "plain", "guarded") * _ROUNDS:
        before = cpu_seconds(node)
        produce(producer, topic, load, values)
        costs[topic].append((cpu_seconds(node) - before) / load.records * 1e6)
    return statistics.median(costs["plain"]), statistics.median(costs["guarded"])


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, SprawlServer(Path(directory)) as server:
        guarded = NewTopic("guarded", _PARTITIONS, 1, config={"confluent.value.schema.validation": "true"})
        admin = AdminClient({"bootstrap.servers": server.bootstrap})
        for creation in admin.create_topics([NewTopic("plain", _PARTITIONS, 1), guarded]).values():
            creation.result(60)
        url = f"http://127.0.0.1:{server.http_port}/subjects/guarded-value/versions"
        schema = json.dumps({"schema": '"bytes"'}).encode()
        urllib.request.urlopen(urllib.request.Request(url, schema, {"Content-Type": "application/json"})).close()
        (node,) = psutil.Process().children()
        for name, load in _LOADS.items():
            plain, checked = measure(server.bootstrap, node, load)
            print(f"{name}: plain {plain:.2f} us, guarded {checked:.2f} us, {checked / plain - 1:+.0%}", flush=True)


if __name__ == "__main__":
    main()
