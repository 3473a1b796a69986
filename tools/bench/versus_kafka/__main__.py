"""The comparison as a command; see the package's docstring."""

from __future__ import annotations

import argparse
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from tools.bench.versus_kafka import contenders
from tools.bench.versus_kafka.contenders import Contender, Sample
from tools.bench.versus_kafka.report import Figures

#: Records per load: (size, count, count of a quick run).
THROUGHPUT = (("1 KB", 1000, 300_000, 100_000), ("100 B", 100, 2_000_000, 500_000))
SINGLE = (10_000, 3000)
SMALL_REQUESTS = (5000, 1000)
#: One-record requests before anything counts, and of a quick run. Kafka's virtual machine needs so many.
WARM = (50_000, 5000)
COLD = 2000
#: Transactions per load, and of a quick run.
TRANSACTIONS, STREAM, COPIES = (2000, 300), (300_000, 60_000), (400, 60)


def main() -> None:
    given = _arguments()
    with tempfile.TemporaryDirectory(prefix="versus-", dir=given.directory) as directory, ExitStack() as stack:
        brokers = _brokers(given, Path(directory))
        for broker in brokers:
            stack.enter_context(broker.server)
            print(f"{broker.name} on {broker.server.bootstrap}, pids {broker.server.pids}", flush=True)
        for broker in brokers:
            if broker.is_broker and not given.transactions:
                _warm(broker, WARM[given.quick])
        figures = Figures()
        for number in range(given.rounds + 1):
            for place, load in enumerate(_TRANSACTIONAL if given.transactions else _LOADS):
                # In turn, because the first one has an advantage: the system still frees the records of the one before.
                first = (number + place) % len(brokers)
                for broker in brokers[first:] + brokers[:first]:
                    load(broker, figures if number else Figures(), quick=given.quick or number == 0)
            print(f"round {number} of {given.rounds}" + ("" if number else " (warm-up, not counted)"), flush=True)
        brokers = [broker for broker in brokers if broker.is_broker]
        for broker in brokers:
            figures.add("memory after the load, MB", broker.name, broker.memory() / 1e6)
        for _ in range(0 if given.transactions else min(given.rounds, 3)):
            for broker in brokers:
                _start(broker, figures)
        figures.show(given.rounds)
        if given.json:
            given.json.write_text(figures.json() + "\n")


def _bulk(broker: Contender, figures: Figures, *, quick: bool, load: tuple[str, int, int, int]) -> None:
    title, size, count, few = load
    count = few if quick else count
    with broker.topic() as topic:
        _throughput(figures, broker, "produce", title, broker.run("produce", topic, size, count))
        if broker.is_broker:
            _throughput(figures, broker, "fetch", title, broker.run("fetch", topic, size, count))


def _one_connection(broker: Contender, figures: Figures, *, quick: bool) -> None:
    with broker.topic() as topic:
        sample = broker.run("single", topic, 100, SINGLE[quick])
    figures.add("one-record requests/s", broker.name, sample.records / sample.seconds)
    figures.add("one-record request, median ms", broker.name, sample.p50_ms)
    figures.add("one-record request, 99th percentile ms", broker.name, sample.p99_ms)
    figures.add("broker CPU-s per 1,000 one-record requests", broker.name, sample.broker_cpu / sample.records * 1000)


def _many_connections(broker: Contender, figures: Figures, *, quick: bool) -> None:
    with broker.topic() as topic:
        sample = broker.run("single-together", topic, 100, SINGLE[quick])
    figures.add("one-record requests/s, 24 connections", broker.name, sample.records / sample.seconds)
    figures.add("broker CPU-s per 1,000, 24 connections", broker.name, sample.broker_cpu / sample.records * 1000)


def _small_requests(broker: Contender, figures: Figures, *, quick: bool) -> None:
    for load, title in (("poll", "idle polls"), ("commit", "offset commits"), ("heartbeat", "heartbeats")):
        if broker.is_broker:
            with broker.topic() as topic:
                sample = broker.run(load, topic, 0, SMALL_REQUESTS[quick])
            figures.add(f"broker CPU-s per 1,000 {title}", broker.name, sample.broker_cpu / sample.records * 1000)


def _warm(broker: Contender, requests: int) -> None:
    with broker.topic() as topic:
        broker.run("single", topic, 100, requests)
        for load in ("poll", "commit", "heartbeat"):
            broker.run(load, topic, 0, requests // 10)


def _transactions(broker: Contender, figures: Figures, *, quick: bool) -> None:
    with broker.topic() as topic:
        small = broker.run("small-transactions", topic, 100, TRANSACTIONS[quick])
    figures.add("transactions/s, one record each", broker.name, small.records / small.seconds)
    figures.add("transaction of one record, median ms", broker.name, small.p50_ms)
    figures.add("broker CPU-s per 1,000 transactions", broker.name, small.broker_cpu / small.records * 1000)
    with broker.topic() as topic:
        _throughput(
            figures,
            broker,
            "commit every 100 ms,",
            "1 KB",
            broker.run("transactional-stream", topic, 1000, STREAM[quick]),
        )
    with broker.topic() as topic:
        copied = broker.run("transactional-copy", topic, 100, COPIES[quick])
    figures.add("transactional copy, median ms", broker.name, copied.p50_ms)
    figures.add("transactional copy, 99th percentile ms", broker.name, copied.p99_ms)


def _start(broker: Contender, figures: Figures) -> None:
    with broker.topic() as topic:
        figures.add("start to first record, s", broker.name, broker.restart(topic))
        cold = broker.run("single", topic, 100, COLD)
    figures.add("one-record requests/s, just started", broker.name, cold.records / cold.seconds)
    figures.add("broker CPU-s per 1,000, just started", broker.name, cold.broker_cpu / cold.records * 1000)


def _throughput(figures: Figures, broker: Contender, load: str, title: str, sample: Sample) -> None:
    figures.add(f"{load} {title}, MB/s", broker.name, sample.bytes / sample.seconds / 1e6)
    figures.add(f"{load} {title}, records/s", broker.name, sample.records / sample.seconds)
    figures.add(f"{load} {title}, broker CPU-s/GB", broker.name, sample.broker_cpu / sample.bytes * 1e9)


def _brokers(given: argparse.Namespace, directory: Path) -> list[Contender]:
    settings = dict(item.split("=", 1) for item in given.set)
    if given.beside:
        other = contenders.sprawl(directory / "beside", settings, program=given.beside)
        return [Contender("the other version", other.server), contenders.sprawl(directory, settings)]
    brokers = contenders.both(directory, settings, sprawl_only=given.sprawl_only)
    if given.kafka_only:
        brokers.pop()
    if not given.transactions:
        brokers.append(contenders.floor(directory))
    return brokers


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="versus_kafka", description="Sprawl beside Apache Kafka: ratios.")
    parser.add_argument("--rounds", type=int, help="counted rounds after one warm-up (default: 3, or 2 with --quick)")
    parser.add_argument("--quick", action="store_true", help="small loads: less than a minute, and less exact")
    parser.add_argument("--transactions", action="store_true", help="loads of transactions instead of plain ones")
    parser.add_argument("--json", type=Path, help="write the figures to this file too")
    parser.add_argument("--directory", type=Path, help="where the brokers keep their data (default: the system's)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for Sprawl")
    only = parser.add_mutually_exclusive_group()
    only.add_argument("--sprawl-only", action="store_true", help="no Kafka: to profile Sprawl under the same loads")
    only.add_argument("--kafka-only", action="store_true", help="no Sprawl")
    only.add_argument("--beside", type=Path, metavar="PROGRAM", help="another version's `sprawl`, in place of Kafka")
    given = parser.parse_args()
    if given.rounds is None:
        given.rounds = 2 if given.quick else 3
    return given


_LOADS = (*(partial(_bulk, load=load) for load in THROUGHPUT), _one_connection, _many_connections, _small_requests)
"""Each runs on all servers before the next one begins, because the machine's speed changes within minutes."""
_TRANSACTIONAL = (_transactions,)


if __name__ == "__main__":
    main()
