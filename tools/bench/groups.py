"""Groups on Sprawl beside Apache Kafka, in alternation: `python -m tools.bench.groups`.

- The time from the first subscription of 10 consumers (KIP-848) until each has its share of 900 new partitions.
- The records per second of a share group with 1, 4 and 16 consumers on 4 partitions, by Kafka's
  `ShareConsumerPerformance`. The time to join the group is part of it.
- The same on Sprawl with `share.key.order.mode=strict` and 10,000 keys, or 100,000, or a single one.
"""

from __future__ import annotations

import argparse
import random
import subprocess
import tempfile
import time
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from confluent_kafka.cimpl import NewTopic

from tools.bench.kafka_dist import KafkaDist, KafkaUnavailableError, obtain
from tools.bench.versus_kafka import contenders
from tools.bench.versus_kafka.contenders import Contender
from tools.bench.versus_kafka.report import Figures

_MEMBERS: Final = 10
_PARTITIONS: Final = 900
_SHARERS: Final = (1, 4, 16)
_KEYS: Final = (10_000, 100_000, 1)
_MOST_OF_A_KEY: Final = 5000
_RECORD_BYTES: Final = 100
_PATIENCE: Final = 120.0


def main() -> None:
    given = _arguments()
    with tempfile.TemporaryDirectory(prefix="groups-", dir=given.directory) as directory, ExitStack() as stack:
        try:
            dist = obtain()
            brokers = [contenders.kafka(Path(directory))] if not given.sprawl_only else []
        except KafkaUnavailableError as missing:
            raise SystemExit(f"No Apache Kafka to compare with, nor its tools: {missing}") from missing
        brokers.append(contenders.sprawl(Path(directory)))
        for broker in brokers:
            stack.enter_context(broker.server)
        figures = Figures()
        for number in range(1, given.rounds + 1):
            for broker in brokers if number % 2 else brokers[::-1]:
                if not given.by_key_only:
                    _round(broker, dist, figures, number, given.records)
                if broker.name == "Sprawl":
                    _round_by_key(broker, dist, figures, number, given.records)
            print(f"round {number} of {given.rounds}", flush=True)
        figures.show(given.rounds)


def _round(broker: Contender, dist: KafkaDist, figures: Figures, number: int, records: int) -> None:
    before = broker.cpu()
    figures.add("time to a stable assignment, s", broker.name, _seconds_to_stable(broker, f"assigned-{number}"))
    figures.add("time to a stable assignment, broker CPU-s", broker.name, broker.cpu() - before)
    with broker.topic() as topic:
        broker.run("produce", topic, _RECORD_BYTES, records)
        for sharers in _SHARERS:
            group = f"sharers-{number}-{sharers}"
            _configure(broker, group, {"share.auto.offset.reset": "earliest"})
            before = broker.cpu()
            rate = _records_per_second(broker, dist, topic, group, sharers, records)
            figures.add(f"share group, {sharers} consumers, records/s", broker.name, rate)
            used = (broker.cpu() - before) / records * 1e6
            figures.add(f"share group, {sharers} consumers, broker CPU-s per million", broker.name, used)


def _round_by_key(broker: Contender, dist: KafkaDist, figures: Figures, number: int, most: int) -> None:
    sharers = _SHARERS[-1]
    for keys in _KEYS:
        records = min(most, keys * _MOST_OF_A_KEY)
        with broker.topic() as topic:
            _produce_with_keys(broker, topic, records, keys)
            group = f"ordered-{number}-{keys}"
            _configure(broker, group, {"share.auto.offset.reset": "earliest", "share.key.order.mode": "strict"})
            before = broker.cpu()
            rate = _records_per_second(broker, dist, topic, group, sharers, records)
            used = (broker.cpu() - before) / records * 1e6
            figures.add(f"{keys:,} keys in order, {sharers} consumers, records/s", broker.name, rate)
            figures.add(f"{keys:,} keys in order, broker CPU-s per million", broker.name, used)


def _produce_with_keys(broker: Contender, topic: str, records: int, keys: int) -> None:
    rng = random.Random(keys)
    producer = Producer({"bootstrap.servers": broker.server.bootstrap, "linger.ms": 20, "batch.size": 16_384})
    for _ in range(records):
        while True:
            try:
                producer.produce(topic, b"x" * _RECORD_BYTES, str(rng.randrange(keys)))
                break
            except BufferError:
                producer.poll(0.1)
    assert producer.flush(120) == 0


def _seconds_to_stable(broker: Contender, name: str) -> float:
    """Raises `TimeoutError`."""
    admin = broker.admin()
    admin.create_topics([NewTopic(name, _PARTITIONS, 1)])[name].result(60)
    settings = {"bootstrap.servers": broker.server.bootstrap, "group.id": name, "group.protocol": "consumer"}
    consumers = [Consumer({**settings, "log_level": 2}) for _ in range(_MEMBERS)]
    try:
        began = time.perf_counter()
        for each in consumers:
            each.subscribe([name])
        while time.perf_counter() - began < _PATIENCE:
            for each in consumers:
                each.poll(0.002)
            if all(len(each.assignment()) == _PARTITIONS // _MEMBERS for each in consumers):
                return time.perf_counter() - began
    finally:
        for each in consumers:
            each.close()
        admin.delete_topics([name])[name].result(60)
    raise TimeoutError(f"{broker.name}: group {name} has no stable assignment after {_PATIENCE:.0f} s")


def _configure(broker: Contender, group: str, settings: Mapping[str, str]) -> None:
    entries = [ConfigEntry(*each, incremental_operation=AlterConfigOpType.SET) for each in settings.items()]
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=entries)
    admin = broker.admin()  # must outlive the request
    admin.incremental_alter_configs([resource])[resource].result(30)


def _records_per_second(
    broker: Contender, dist: KafkaDist, topic: str, group: str, sharers: int, records: int
) -> float:
    """Raises `RuntimeError`."""
    command = dist.command(
        "org.apache.kafka.tools.ShareConsumerPerformance",
        *("--bootstrap-server", broker.server.bootstrap, "--topic", topic, "--group", group),
        *("--num-records", str(records), "--threads", str(sharers), "--timeout", "600000", "--hide-header"),
        heap="512M",
    )
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode or "WARNING" in done.stdout:
        raise RuntimeError(f"{broker.name}, {sharers} consumers: {done.stdout[-1000:]}{done.stderr[-1000:]}")
    return float(done.stdout.split(",")[4])


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="groups", description="Groups on Sprawl beside Apache Kafka.")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--records", type=int, default=300_000, help="records for each share group")
    parser.add_argument("--directory", type=Path, help="where the brokers keep their data (default: the system's)")
    parser.add_argument("--sprawl-only", action="store_true", help="no Kafka: to profile Sprawl under the same loads")
    parser.add_argument("--by-key-only", action="store_true", help="only the share groups with an order by key")
    return parser.parse_args()


if __name__ == "__main__":
    main()
