"""Measures producers and consumers of a diskless topic: latency, requests to the store, and CPU time.

    python -m tools.bench.diskless [--delay 50] [--rate 200] [--size 1000] [--seconds 20]

Starts MinIO and a broker without a volume. Each burst of bytes to MinIO arrives `--delay` milliseconds late, as in a
store behind a network. With `--hang 50`, each 50th burst takes two seconds more.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tools.bench.tier import CPU, metrics, percentile, store
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer

TOPIC, PARTITIONS = "measured", 6
_SAME_BURST = 0.02
"""Seconds without bytes after which the next ones are late again."""
_HANGS: Final = 2.0


@contextmanager
def delayed(endpoint: str, seconds: float, hang: int) -> Iterator[str]:
    """Forwards a port to the endpoint. Requests are late, and answers are not."""
    target, port, loop, bursts = urlsplit(endpoint), leased_port(), asyncio.new_event_loop(), count(1)

    async def pipe(source: asyncio.StreamReader, sink: asyncio.StreamWriter, delay: float) -> None:
        last = 0.0
        with contextlib.suppress(OSError), contextlib.closing(sink):
            while data := await source.read(1 << 20):
                if delay and loop.time() - last > _SAME_BURST:
                    await asyncio.sleep(delay + (_HANGS if hang and next(bursts) % hang == 0 else 0))
                last = loop.time()
                sink.write(data)
                await sink.drain()

    async def forward(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection(target.hostname, target.port)
        await asyncio.gather(pipe(source, requests, seconds), pipe(answers, sink, 0.0))

    loop.run_until_complete(asyncio.start_server(forward, "127.0.0.1", port))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()


def consume(bootstrap: str, until: threading.Event, found: list[float]) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "measured", "auto.offset.reset": "earliest"})
    consumer.assign([TopicPartition(TOPIC, index, 0) for index in range(PARTITIONS)])
    while not until.is_set():
        message = consumer.poll(0.2)
        if message is not None and message.error() is None:
            found.append(time.time() - float((message.value() or b"")[:20]))
    consumer.close()


def produce(bootstrap: str, seconds: float, rate: float, size: int) -> list[float]:
    """Returns the time until each record was acknowledged."""
    producer, found = Producer({"bootstrap.servers": bootstrap, "linger.ms": 5}), list[float]()
    began = time.time()
    for number in range(int(seconds * rate)):
        now = time.time()
        value = (b"%20.6f" % now).ljust(size, b"x")
        acknowledged = lambda error, _, now=now: found.append(time.time() - now) if error is None else None  # noqa: E731
        producer.produce(TOPIC, value, partition=number % PARTITIONS, on_delivery=acknowledged)
        while time.time() < began + (number + 1) / rate:
            producer.poll(0.001)
    producer.flush(30)
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--delay", type=float, default=50.0, help="milliseconds")
    parser.add_argument("--rate", type=float, default=200.0, help="records a second")
    parser.add_argument("--size", type=int, default=1000, help="bytes of a record")
    parser.add_argument("--seconds", type=float, default=20.0)
    parser.add_argument("--hang", type=int, default=0, help="one in so many requests hangs")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="diskless-") as directory, ExitStack() as stack:
        url = stack.enter_context(store(True, Path(directory)))
        os.environ["AWS_ENDPOINT_URL_S3"] = stack.enter_context(
            delayed(os.environ["AWS_ENDPOINT_URL_S3"], given.delay / 1000, given.hang)
        )
        settings = {"sprawl.diskless.node": "true", "sprawl.tier.url": url}
        broker = stack.enter_context(SprawlServer(Path(directory) / "broker", settings=settings))
        admin = AdminClient({"bootstrap.servers": broker.bootstrap})  # its answers come only while it is held
        admin.create_topics([NewTopic(TOPIC, PARTITIONS, 1)])[TOPIC].result()
        read, over = list[float](), threading.Event()
        reader = threading.Thread(target=consume, args=(broker.bootstrap, over, read))
        reader.start()
        before = metrics(broker)
        written = produce(broker.bootstrap, given.seconds, given.rate, given.size)
        after = metrics(broker)
        time.sleep(1)
        over.set()
        reader.join()
        gigabytes = len(written) * given.size / 1e9
        print(f"{len(written)} records, {gigabytes * 1000 / given.seconds:.1f} MB/s")
        for name, found in (("produced", written), ("consumed", read)):
            print(f"{name}: median {percentile(found, 0.5) * 1000:.0f} ms, p99 {percentile(found, 0.99) * 1000:.0f} ms")
        puts, cpu = (after[name] - before[name] for name in ("sprawl_journal_puts_total", CPU))
        print(f"{puts / given.seconds:.1f} objects/s, {cpu / gigabytes:.0f} CPU-s/GB with the store's client")


if __name__ == "__main__":
    main()
