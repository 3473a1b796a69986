"""Starts the brokers of a comparison alike, and measures their CPU time and memory."""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewPartitions, NewTopic

from tools.bench.kafka_cluster import KafkaCluster
from tools.bench.kafka_dist import KafkaUnavailableError, obtain
from tools.harness.server import Server, cpu_seconds, family, memory_bytes
from tools.harness.sprawl_server import NO_UNDELETE, SprawlServer

PARTITIONS = 4
_PARTITIONS_AT_ONCE = 5000
"""Kafka's controller writes at most 10,000 records for one request."""
_ADMIN_SECONDS = 300
"""librdkafka allows no more."""
_WAIT_LIMIT_SECONDS = 900.0
_numbers = itertools.count(1)


class Contender:
    """A running broker with a name."""

    def __init__(self, name: str, server: Server) -> None:
        self.name = name
        self.server = server

    def admin(self) -> AdminClient:
        return AdminClient(
            {"bootstrap.servers": self.server.bootstrap, "log_level": 2, "socket.timeout.ms": _ADMIN_SECONDS * 1000}
        )

    @contextmanager
    def topic(
        self, partitions: int = PARTITIONS, replicas: int = 1, config: dict[str, str] | None = None
    ) -> Iterator[str]:
        """A fresh topic, deleted afterwards so that the disk stays free and the page cache is not crowded."""
        name, admin = f"bench-{next(_numbers)}", self.admin()
        first, *more = *range(_PARTITIONS_AT_ONCE, partitions, _PARTITIONS_AT_ONCE), partitions
        created = admin.create_topics(
            [NewTopic(name, first, replicas, config=config or {})], request_timeout=_ADMIN_SECONDS
        )
        created[name].result()
        for count in more:
            admin.create_partitions([NewPartitions(name, count)], request_timeout=_ADMIN_SECONDS)[name].result()
        yield name
        admin.delete_topics([name], request_timeout=_ADMIN_SECONDS)[name].result()

    def cpu(self) -> float:
        return cpu_seconds(family(*self.server.pids))

    def memory(self) -> int:
        return memory_bytes(family(*self.server.pids))

    def wait_for_nodes(self, count: int) -> None:
        """Returns once clients are told of so many brokers. Raises `TimeoutError`."""
        deadline, admin = time.monotonic() + _WAIT_LIMIT_SECONDS, self.admin()
        while len(admin.list_topics(timeout=30).brokers) < count:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.name}: less than {count} nodes after {_WAIT_LIMIT_SECONDS:.0f} s")
            time.sleep(0.1)


def sprawl(directory: Path, settings: Mapping[str, str] | None = None, nodes: int = 1) -> Contender:
    wanted = {"sprawl.durability": "disk", "group.initial.rebalance.delay.ms": "0", **(settings or {})}
    server = SprawlServer(directory / "sprawl", settings=NO_UNDELETE | wanted, nodes=nodes)
    return Contender("Sprawl", server)


def kafka(directory: Path, nodes: int = 1) -> Contender:
    dist = obtain()
    return Contender(f"Kafka {dist.version}", KafkaCluster(dist, directory / "kafka", nodes))


def both(
    directory: Path, settings: Mapping[str, str] | None = None, *, nodes: int = 1, sprawl_only: bool = False
) -> list[Contender]:
    """Returns Kafka, unless it is not wanted, and Sprawl with `settings`. Ends the program if Kafka is not here."""
    try:
        others = [] if sprawl_only else [kafka(directory, nodes)]
    except KafkaUnavailableError as missing:
        raise SystemExit(f"No Apache Kafka to compare with: {missing}. Run with --sprawl-only.") from missing
    return [*others, sprawl(directory, settings, nodes)]
