"""Delay topics on one node: `python -m tools.bench.delays`.

Sends records that are due next week, and measures their memory and disk space, and the time until a restarted node has
read them. While they wait, it sends records that are due within seconds, and measures how late a `read_committed`
consumer gets them. At last, it has all waiting records delivered at once.
"""

from __future__ import annotations

import argparse
import json
import random
import tempfile
import time
from pathlib import Path
from typing import Any, Final
from urllib.request import ProxyHandler, Request, build_opener

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from tools.bench.server import cpu_seconds, family, memory_bytes
from tools.bench.sprawl_server import SprawlServer
from tools.bench.tier import percentile

_PARTITIONS: Final = 4
_WEEK_MS: Final = 7 * 86_400_000
_RECORD_BYTES: Final = 100
_PER_SECOND: Final = 1000
_MB: Final = 1e6


def main() -> None:
    parser = argparse.ArgumentParser(prog="delays", description="Memory, lateness and speed of delay topics.")
    parser.add_argument("--records", type=int, default=1_000_000, help="records that are due next week")
    parser.add_argument("--seconds", type=int, default=15, help="time in which lateness is measured")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="delays-") as directory, SprawlServer(Path(directory)) as server:
        _ask(server, "/v1/topics", {"name": "orders", "partitions": _PARTITIONS})
        _ask(server, "/v1/topics", {"name": "later", "configs": {"sprawl.deliver.to": "orders"}})
        _restart(server, 0)
        without = memory_bytes(family(server.pid))
        _send_for_next_week(server, given.records)
        _until_waiting(server, given.records)
        print(f"restart until all are read: {_restart(server, given.records):.1f} s")
        print(f"memory of {given.records:,} records: {(memory_bytes(family(server.pid)) - without) / _MB:.0f} MB")
        for name, pattern in (("log", "later-*/*"), ("index", "delays.rocksdb/*")):
            size = sum(each.stat().st_size for each in server.data_directory.rglob(pattern))
            print(f"{name} on the disk: {size / _MB:.0f} MB")
        late = _lateness(server, given.seconds)
        print("ms late:", ", ".join(f"{share:.0%}: {percentile(late, share):.0f}" for share in (0, 0.5, 0.99, 1)))
        began, before = time.monotonic(), cpu_seconds(family(server.pid))
        _ask(server, "/v1/topics/later/due", {})
        _until_waiting(server, 0)
        took, used = time.monotonic() - began, cpu_seconds(family(server.pid)) - before
        print(f"copies: {given.records / took:,.0f} a second, {given.records / used:,.0f} per CPU-s")


def _ask(server: SprawlServer, path: str, body: object = None) -> Any:
    """Posts `body` if there is one."""
    data = None if body is None else json.dumps(body).encode() if body else b""
    request = Request(f"http://127.0.0.1:{server.http_port}{path}", data, {"Content-Type": "application/json"})
    with build_opener(ProxyHandler({})).open(request, timeout=60) as answer:
        return json.load(answer)


def _until_waiting(server: SprawlServer, records: int) -> None:
    while (found := _ask(server, "/v1/topics/later/due"))["problems"] or found["records"] != records:
        time.sleep(0.1)


def _restart(server: SprawlServer, records: int) -> float:
    """Returns the seconds from the node's readiness until it has read the records. The producer's bytes have left its
    memory then."""
    server.stop()
    server.start()
    began = time.monotonic()
    _until_waiting(server, records)
    return time.monotonic() - began


def _send_for_next_week(server: SprawlServer, records: int) -> None:
    producer, rng = Producer({"bootstrap.servers": server.bootstrap, "linger.ms": 20}), random.Random(1)
    first_ms = int(time.time() * 1000) + _WEEK_MS
    for number in range(records):
        while len(producer) > 50_000:
            producer.poll(0.01)
        headers = {"deliverAt": str(first_ms + rng.randrange(_WEEK_MS))}
        producer.produce("later", rng.randbytes(_RECORD_BYTES), str(number), headers=headers)
    assert producer.flush(120) == 0


def _lateness(server: SprawlServer, seconds: int) -> list[float]:
    """Returns the milliseconds between the due time of each record and its arrival."""
    producer = Producer({"bootstrap.servers": server.bootstrap})
    consumer = Consumer({"bootstrap.servers": server.bootstrap, "group.id": "bench", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", index, OFFSET_BEGINNING) for index in range(_PARTITIONS)])
    late: list[float] = []
    sent, began = 0, time.monotonic()
    while len(late) < seconds * _PER_SECOND:
        while sent < min(time.monotonic() - began, seconds) * _PER_SECOND:
            headers = {"deliverAfter": str(random.randrange(2000, 4000))}
            producer.produce("later", bytes(_RECORD_BYTES), str(sent), headers=headers)
            sent += 1
        producer.poll(0)
        late += [time.time() * 1000 - each.timestamp()[1] for each in consumer.consume(1000, 0.005)]
    consumer.close()
    return late


if __name__ == "__main__":
    main()
