"""Measures how a clean stop delays offset commits and transactions on a cluster with history, on Sprawl and on Kafka.

Each cluster has three brokers, and gets a day's history (`tools/harness/coordinator_history.py`). Each round then stops
another broker while librdkafka clients with default settings keep committing.
"""

from __future__ import annotations

import argparse
import random
import resource
import signal
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from confluent_kafka import KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from tools.bench.kafka_dist import KafkaServer, obtain
from tools.harness import coordinator_history as history
from tools.harness.cluster import RealCluster
from tools.harness.server import Server
from tools.harness.waiting import until

_BROKERS: Final = (1, 2, 3)
_OFFSETS_PARTITIONS: Final = 50
_SETTINGS: Final = {
    "offsets.topic.num.partitions": str(_OFFSETS_PARTITIONS),
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.num.partitions": "50",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
}
_TRANSACTIONAL_IDS: Final = tuple(f"payments-{number}" for number in range(10))
_INTERVAL: Final = 1.0
_PHASE_SECONDS: Final = 4.0
_TIMEOUT: Final = 180.0


@dataclass(slots=True)
class CommitImpact:
    """One client's longest times until a commit succeeded, before the stop and from its start on."""

    calm_seconds: float = 0.0
    stop_seconds: float = 0.0
    errors: int = 0


def _sprawl_brokers(directory: Path) -> Sequence[Server]:
    cluster = RealCluster(directory, _SETTINGS, nodes=len(_BROKERS), separate_hosts=True)
    cluster.format()
    return cluster.nodes


def _kafka_brokers(directory: Path) -> Sequence[Server]:
    servers = {broker: KafkaServer(obtain(), directory / f"broker-{broker}") for broker in _BROKERS}
    voters = ",".join(f"{broker}@127.0.0.1:{server.controller_port}" for broker, server in servers.items())
    for broker, server in servers.items():
        server.settings |= _SETTINGS | {"node.id": str(broker), "controller.quorum.voters": voters}
    return list(servers.values())


def _is_in_sync(admin: AdminClient) -> bool:
    cluster = admin.list_topics(timeout=_TIMEOUT)
    partitions = [partition for topic in cluster.topics.values() for partition in topic.partitions.values()]
    has_all_replicas = all(len(partition.isrs) == len(partition.replicas) for partition in partitions)
    return len(cluster.brokers) == len(_BROKERS) and has_all_replicas


def _written_records(admin: AdminClient) -> int:
    ends = {TopicPartition("__consumer_offsets", index): OffsetSpec.latest() for index in range(_OFFSETS_PARTITIONS)}
    return sum(end.result().offset for end in admin.list_offsets(ends).values())


def _try_transaction(producer: Producer) -> bool:
    try:
        history.commit_transaction(producer)
    except KafkaException:
        producer.abort_transaction(_TIMEOUT)
        return False
    return True


def _keep_committing(
    commit: Callable[[], bool], seed: int, stopping: threading.Event, done: threading.Event
) -> CommitImpact:
    impact = CommitImpact()
    pauses = random.Random(seed)
    while not done.wait(pauses.uniform(0, 2 * _INTERVAL)):
        began = time.monotonic()
        while not commit():
            impact.errors += 1

        if stopping.is_set():
            impact.stop_seconds = max(impact.stop_seconds, time.monotonic() - began)
        else:
            impact.calm_seconds = max(impact.calm_seconds, time.monotonic() - began)
    return impact


def _stop_round(server: Server, clients: Sequence[Callable[[], bool]]) -> list[CommitImpact]:
    stopping = threading.Event()
    done = threading.Event()
    with ThreadPoolExecutor(len(clients)) as threads:
        list(threads.map(lambda commit: until("a first commit", commit, _TIMEOUT), clients))
        tasks = [threads.submit(_keep_committing, commit, seed, stopping, done) for seed, commit in enumerate(clients)]
        try:
            time.sleep(_PHASE_SECONDS)
            stopping.set()
            server.stop()
            time.sleep(_PHASE_SECONDS)
        finally:
            done.set()
    return [task.result() for task in tasks]


def _longest_ms(rounds: Sequence[Sequence[CommitImpact]], seconds: Callable[[CommitImpact], float]) -> str:
    longest = [1000 * max(map(seconds, impacts)) for impacts in rounds]
    return f"{statistics.median(longest):,.0f} ({max(longest):,.0f})"


def _measure(servers: Sequence[Server], group_count: int, minutes: int, round_count: int) -> list[str]:
    """Returns the cells of one cluster's row."""
    bootstrap = ",".join(server.bootstrap for server in servers)
    groups = [f"billing-{number}" for number in range(group_count)]
    with ExitStack() as running:
        for server in servers:
            running.callback(server.kill)
            server.start(wait=False)
        admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
        until_in_sync = partial(until, "all replicas are in sync", partial(_is_in_sync, admin), _TIMEOUT, pause=1.0)
        until_in_sync()
        history.write_history(bootstrap, groups, _TRANSACTIONAL_IDS, minutes)
        extra_writes = _written_records(admin) / (group_count * minutes * history.HISTORY_PARTITIONS) - 1

        consumers = [running.enter_context(closing(history.committer(bootstrap, group))) for group in groups]
        producers = [history.transactional_producer(bootstrap, name) for name in _TRANSACTIONAL_IDS]
        clients = [partial(history.try_commit, consumer, minutes) for consumer in consumers]
        clients += [partial(_try_transaction, producer) for producer in producers]

        rounds = []
        for server in servers[::-1][:round_count]:
            until_in_sync()
            rounds.append(_stop_round(server, clients))
            server.start()

    return [
        _longest_ms([impacts[:group_count] for impacts in rounds], lambda impact: impact.stop_seconds),
        _longest_ms([impacts[group_count:] for impacts in rounds], lambda impact: impact.stop_seconds),
        _longest_ms(rounds, lambda impact: impact.calm_seconds),
        str(sum(impact.errors for impacts in rounds for impact in impacts)),
        f"{extra_writes:.1%}",
    ]


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tools.bench.coordinator_moves", description=__doc__)
    parser.add_argument("--groups", type=int, default=100)
    parser.add_argument("--minutes", type=int, default=history.MINUTES_PER_DAY, help="length of the history")
    parser.add_argument("--rounds", type=int, choices=_BROKERS, default=len(_BROKERS))
    parser.add_argument("--sprawl-only", action="store_true")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stops the brokers
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))

    print("Highest latency of a round in ms, as median (maximum).\n")
    print("| broker | offset commit | transaction | either, before the stop | errors | snapshot and retry records |")
    print("|---|---|---|---|---|---|")
    clusters = {"Sprawl": _sprawl_brokers} | ({} if options.sprawl_only else {"Kafka": _kafka_brokers})
    for name, brokers in clusters.items():
        with tempfile.TemporaryDirectory(prefix="sprawl-coordinators-") as directory:
            cells = _measure(brokers(Path(directory)), options.groups, options.minutes, options.rounds)
        print(f"| {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
