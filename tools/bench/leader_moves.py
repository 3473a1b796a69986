"""Measures how planned leader moves delay acks=all producers, on Sprawl and on Apache Kafka.

Both run three brokers, and their rounds are interleaved. Each round moves a topic to the broker that leads a second,
unmoved topic. The producers are librdkafka with its default settings.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final

from confluent_kafka import Message, Producer
from kafka import KafkaAdminClient, TopicPartition

from tools.bench.contenders import Contender, both

_PARTITION_COUNTS: Final = (1, 100)
_INTERVAL: Final = 0.02
_PARTITIONS_PER_INTERVAL: Final = 10
_PHASE_SECONDS: Final = 2.0


@dataclass(frozen=True, slots=True)
class ProducerImpact:
    calm_seconds: float
    move_seconds: float
    """Highest latencies before the move, and from its start on."""
    duplicates: int
    reordered: int


def _produce(
    bootstrap: str, topic: str, partitions: int, moving: threading.Event, stop: threading.Event
) -> ProducerImpact:
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 2})
    producer.list_topics(topic, 30)
    latencies: dict[bool, list[float]] = {False: [], True: []}
    offsets: defaultdict[int, dict[int, int]] = defaultdict(dict)
    warm_at = time.monotonic() + _PHASE_SECONDS

    def delivered(error: object, message: Message) -> None:
        if error is not None:
            raise RuntimeError(f"{topic}: {error}")
        offsets[message.partition()][message.offset()] = int(message.value())
        if time.monotonic() > warm_at:
            latencies[moving.is_set()].append(message.latency())

    number = 0
    while not stop.is_set():
        for _ in range(min(partitions, _PARTITIONS_PER_INTERVAL)):
            producer.produce(topic, str(number), partition=number % partitions, on_delivery=delivered)
            number += 1
        next_at = time.monotonic() + _INTERVAL
        while (remaining := next_at - time.monotonic()) > 0.001:
            producer.poll(remaining)
    producer.flush()

    return ProducerImpact(
        calm_seconds=max(latencies[False]),
        move_seconds=max(latencies[True]),
        duplicates=sum(max(log) - min(log) + 1 - len(log) for log in offsets.values()),
        reordered=sum(log[first] > log[second] for log in offsets.values() for first, second in pairwise(sorted(log))),
    )


def _move(admin: KafkaAdminClient, topic: str, partitions: int, replicas: list[int]) -> None:
    admin.alter_partition_reassignments({TopicPartition(topic, index): replicas for index in range(partitions)})
    admin.elect_leaders(0, {topic: list(range(partitions))})


def _round(contender: Contender, partitions: int, number: int) -> tuple[ProducerImpact, ProducerImpact]:
    """Returns the impact on the moved topic and on the unmoved one."""
    bootstrap = contender.server.bootstrap
    brokers = sorted(contender.admin().list_topics(timeout=30).brokers)
    replicas = brokers[number % 3 :] + brokers[: number % 3]
    moving = threading.Event()
    stop = threading.Event()

    with closing(KafkaAdminClient(bootstrap_servers=bootstrap)) as admin, ThreadPoolExecutor() as threads:
        _move(admin, "unmoved", 1, replicas)
        moved = threads.submit(_produce, bootstrap, f"moved-{partitions}", partitions, moving, stop)
        unmoved = threads.submit(_produce, bootstrap, "unmoved", 1, moving, stop)
        try:
            time.sleep(2 * _PHASE_SECONDS)
            moving.set()
            _move(admin, f"moved-{partitions}", partitions, replicas)
            time.sleep(_PHASE_SECONDS)
        finally:
            stop.set()
    return moved.result(), unmoved.result()


def _create_topics(contender: Contender) -> None:
    contender.wait_for_nodes(3)
    brokers = sorted(contender.admin().list_topics(timeout=30).brokers)
    counts = {"unmoved": 1} | {f"moved-{count}": count for count in _PARTITION_COUNTS}
    with closing(KafkaAdminClient(bootstrap_servers=contender.server.bootstrap)) as admin:
        admin.create_topics(
            {name: {"assignments": dict.fromkeys(range(count), brokers)} for name, count in counts.items()}
        )


def _milliseconds(seconds: list[float]) -> str:
    return f"{statistics.median(seconds) * 1000:.0f} ({max(seconds) * 1000:.0f})"


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.leader_moves", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--sprawl-only", action="store_true")
    options = parser.parse_args()
    results: defaultdict[tuple[int, str], list[tuple[ProducerImpact, ProducerImpact]]] = defaultdict(list)

    with tempfile.TemporaryDirectory(prefix="sprawl-moves-") as directory, ExitStack() as running:
        settings = {"sprawl.durability": "fsync", "sprawl.balancer.mode": "off"}
        contenders = both(Path(directory), settings, nodes=3, sprawl_only=options.sprawl_only)
        for contender in contenders:
            running.enter_context(contender.server)
            _create_topics(contender)

        for partitions in _PARTITION_COUNTS:
            for number in range(1, options.rounds + 2):
                for contender in contenders:
                    results[partitions, contender.name].append(_round(contender, partitions, number))

    print("Highest latency of a round in ms, as median (maximum), after one warm-up round.\n")
    print("| partitions moved | broker | moved topic | unmoved topic | without a move | duplicated | reordered |")
    print("|---|---|---|---|---|---|---|")
    for (partitions, name), rounds in results.items():
        moved, unmoved = zip(*rounds[1:], strict=True)
        cells = [
            partitions,
            name,
            _milliseconds([impact.move_seconds for impact in moved]),
            _milliseconds([impact.move_seconds for impact in unmoved]),
            _milliseconds([impact.calm_seconds for impact in unmoved]),
            sum(impact.duplicates for impact in moved),
            sum(impact.reordered for impact in moved),
        ]
        print(f"| {' | '.join(map(str, cells))} |")


if __name__ == "__main__":
    main()
