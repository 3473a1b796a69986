"""Measures the influence of cold readers: produce latency beside them, their throughput, and requests and CPU per
GB.

    python -m tools.bench.tier --minio [--megabytes 400] [--readers 10] [--rounds 10] [--apart]

Starts a broker with a temporary directory and fills a tiered topic, of which a tenth stays on the disk. Then it
produces at a steady pace, in rounds. The readers read the topic again and again; they are stopped in the first half
of each round. So other work on the machine affects both halves. The broker's cache is smaller than the topic, so
readers reach the store. With `--keep` the whole topic stays on the disk too, which shows the influence of warm
readers.

In production, readers and the store run on other machines. With `--apart` (as root) the broker and its producer take
precedence over all other processes. Then the result shows the readers' influence on the broker, not on the machine.
`TMPDIR=/dev/shm` excludes the time of disk syncs.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import random
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from itertools import chain
from pathlib import Path

import psutil
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from tools.bench.versus_kafka.loads import SingleProducer
from tools.harness.server import cpu_seconds, family
from tools.harness.sprawl_server import SprawlServer

MIB = 1024 * 1024
RECORD = 20_000
SEGMENT = 8 * MIB
CPU, MEMORY = "cpu seconds", "resident bytes"
_SETTLING = 1.0
"""Seconds after the readers were halted, or let go on, that do not count."""


@contextmanager
def store(minio: bool, directory: Path) -> Iterator[str]:
    """A URL, with the AWS variables set for it."""
    if not minio:
        yield f"file://{directory}/tier"
        return
    from tools.minio import SECRET, USER, make_bucket
    from tools.minio import minio as started

    with started(directory / "minio") as running:
        given = {"AWS_ENDPOINT_URL_S3": running.endpoint, "AWS_ACCESS_KEY_ID": USER, "AWS_SECRET_ACCESS_KEY": SECRET}
        os.environ.update({**given, "AWS_REGION": "us-east-1", "AWS_DEFAULT_REGION": "us-east-1"})
        asyncio.run(make_bucket("bench"))
        yield "s3://bench/sprawl"


def fill(bootstrap: str, megabytes: int, local: int) -> int:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    cold = {
        "remote.storage.enable": "true",
        "segment.bytes": str(SEGMENT),
        "local.retention.bytes": str(local),
        "file.delete.delay.ms": "0",
    }
    topics = [NewTopic("cold", 1, 1, config=cold), NewTopic("hot", 1, 1)]
    for made in admin.create_topics(topics).values():
        made.result(30)
    producer, rng = Producer({"bootstrap.servers": bootstrap, "linger.ms": 20, "batch.size": 500_000}), random.Random(5)
    count = megabytes * MIB // RECORD
    for _ in range(count):
        while producer.produce("cold", rng.randbytes(RECORD)) if len(producer) < 5000 else True:
            producer.poll(0.05)
        producer.poll(0)
    producer.flush()
    return count


def metrics(broker: SprawlServer) -> dict[str, float]:
    """Returns the broker's metrics, and the resources that it and its child processes use."""
    text = urllib.request.urlopen(f"http://127.0.0.1:{broker.http_port}/metrics").read().decode()
    rows = [line.rsplit(" ", 1) for line in text.splitlines() if line and not line.startswith("#")]
    used = family(broker.pid)
    own = {CPU: cpu_seconds(used), MEMORY: float(sum(each.memory_info().rss for each in used))}
    return {name: float(value) for name, value in rows} | own


def latencies(producer: SingleProducer, seconds: float, rate: float = 100.0) -> list[float]:
    """Milliseconds from request to acknowledgement, of records sent at a steady pace."""
    found = []
    due = time.monotonic()
    end = due + seconds
    while due < end:
        time.sleep(max(0.0, due - time.monotonic()))
        sent = time.monotonic()
        producer.produce()
        found.append((time.monotonic() - sent) * 1000)
        due += 1 / rate
    return found


def read(bootstrap: str, count: int, rate: float) -> None:
    """Reads until it is killed. Prints a line at the beginning."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "bench", "queued.max.messages.kbytes": 4096})
    begun = False
    while True:
        consumer.assign([TopicPartition("cold", 0, 0)])
        found = 0
        while found < count:
            news = sum(not message.error() for message in consumer.consume(min(25, count - found), 1.0))
            found += news
            if found and not begun:
                begun = True
                print("reading", flush=True)
            if rate:  # never two readers in step, and nothing made up for after a halt
                time.sleep(news * RECORD / MIB / rate * random.uniform(0.5, 1.5))


def take_precedence() -> None:
    """This process, and those that it starts from now on."""
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:
        raise SystemExit("--apart: only root may give processes precedence") from None


def give_way(pid: int) -> None:
    """A process takes what others leave, with all its threads, and those that it starts later."""
    for thread in psutil.Process(pid).threads():
        os.sched_setscheduler(thread.id, os.SCHED_OTHER, os.sched_param(0))


@contextmanager
def reading(number: int, command: list[str]) -> Iterator[list[subprocess.Popen[bytes]]]:
    """All of them have begun."""
    readers = [subprocess.Popen(command, stdout=subprocess.PIPE) for _ in range(number)]
    for reader in readers:
        give_way(reader.pid)
    try:
        for reader in readers:
            assert reader.stdout is not None
            if not reader.stdout.readline():
                raise SystemExit("a reader ended before it had read anything")
        yield readers
    finally:
        for reader in readers:
            reader.kill()
            reader.wait()


def percentile(found: list[float], share: float) -> float:
    return sorted(found)[min(int(len(found) * share), len(found) - 1)]


def told(name: str, found: list[float]) -> str:
    at = [percentile(found, share) for share in (0.5, 0.99, 0.999)]
    return f"{name:<24} p50 {at[0]:7.2f} ms   p99 {at[1]:7.2f} ms   p99.9 {at[2]:7.2f} ms   of {len(found)} records"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minio", action="store_true", help="in MinIO; otherwise in a directory")
    parser.add_argument("--megabytes", type=int, default=400)
    parser.add_argument("--readers", type=int, default=10)
    parser.add_argument("--keep", action="store_true", help="for comparison: nothing leaves the disk")
    parser.add_argument(
        "--rate", type=float, default=0.0, help="megabytes a second that each reader reads; 0: all it can"
    )
    parser.add_argument("--apart", action="store_true", help="readers and store take nothing from the broker's CPU")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--seconds", type=float, default=5.0, help="of each half of a round")
    parser.add_argument("--read", nargs=2, metavar=("BOOTSTRAP", "COUNT"), help=argparse.SUPPRESS)
    wanted = parser.parse_args()
    if wanted.read:
        read(wanted.read[0], int(wanted.read[1]), wanted.rate)
        return
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        settings = {
            "remote.log.storage.system.enable": "true",
            "sprawl.tier.url": stack.enter_context(store(wanted.minio, directory)),
            "sprawl.tier.cache.bytes": str(wanted.megabytes * MIB // 4),
            "log.retention.check.interval.ms": "500",
        }
        if wanted.apart:
            take_precedence()
        broker = SprawlServer(directory / "broker", settings=settings)
        stack.enter_context(broker)
        local = (2 if wanted.keep else 0.1) * wanted.megabytes * MIB
        count = fill(broker.bootstrap, wanted.megabytes, int(local))
        lag = 'kafka_server_brokertopicmetrics_remotecopylagsegments{topic="cold",partition="0"}'
        size = 'kafka_log_log_size{topic="cold",partition="0"}'
        while metrics(broker)[lag] or metrics(broker)[size] > local + 2 * SEGMENT:
            time.sleep(0.5)
        for helper in psutil.Process(broker.pid).children():
            give_way(helper.pid)
        command = [sys.executable, "-m", "tools.bench.tier", "--read", broker.bootstrap, str(count)]
        command += ["--rate", str(wanted.rate)]
        with reading(wanted.readers, command) as readers:
            report(wanted, *rounds(broker, readers, wanted.rounds, wanted.seconds))


def rounds(
    broker: SprawlServer, readers: list[subprocess.Popen[bytes]], number: int, seconds: float
) -> tuple[list[list[float]], list[list[float]], dict[str, float]]:
    """Latencies of each round, alone and beside the readers, and what was spent meanwhile beside them."""
    alone, beside, spent = [], [], defaultdict[str, float](float)
    producer = SingleProducer({"bootstrap.servers": broker.bootstrap}, "hot", 500)
    for _ in range(number):
        for reader in readers:
            reader.send_signal(signal.SIGSTOP)
        time.sleep(_SETTLING)
        alone.append(latencies(producer, seconds))
        for reader in readers:
            reader.send_signal(signal.SIGCONT)
        time.sleep(_SETTLING)
        before, began = metrics(broker), time.monotonic()
        beside.append(latencies(producer, seconds))
        spent["seconds"] += time.monotonic() - began
        for name, value in metrics(broker).items():
            spent[name] += value - before.get(name, 0.0)
    producer.close()
    return alone, beside, spent


def report(
    wanted: argparse.Namespace, alone: list[list[float]], beside: list[list[float]], spent: dict[str, float]
) -> None:
    all_alone, all_beside = list(chain(*alone)), list(chain(*beside))
    print(told("alone", all_alone))
    print(told(f"beside {wanted.readers} {'hot' if wanted.keep else 'cold'} readers", all_beside))
    print(f"p99 beside them / alone: {percentile(all_beside, 0.99) / percentile(all_alone, 0.99):.2f}")
    ratios = [percentile(b, 0.99) / percentile(a, 0.99) for a, b in zip(alone, beside, strict=True)]
    print(f"round by round: {' '.join(f'{each:.2f}' for each in sorted(ratios))}")
    print(f"median {statistics.median(ratios):.2f}")
    kafka = "kafka_server_brokertopicmetrics_"
    given = spent[f'{kafka}bytesout_total{{topic="cold"}}'] / MIB / 1024
    fetched = spent[f"{kafka}remotefetchbytes_total"] / MIB / 1024
    print(f"read {given:.2f} GB in {spent['seconds']:.1f} s: {given * 1024 / spent['seconds']:.0f} MB/s, all together")
    print(f"from the store {fetched:.2f} GB in {spent[f'{kafka}remotefetchrequests_total']:.0f} requests")
    print(f"CPU of the broker: {spent[CPU] / max(given, 0.001):.1f} s for each GB read")


if __name__ == "__main__":
    main()
