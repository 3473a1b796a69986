"""The two brokers of a comparison: started alike, loaded alike, and what each used of CPU and memory meanwhile."""

from __future__ import annotations

import itertools
import json
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewPartitions, NewTopic

from tools.bench.kafka_dist import KafkaUnavailableError, obtain
from tools.bench.versus_kafka.kafka_cluster import KafkaCluster
from tools.bench.versus_kafka.loads import SingleProducer
from tools.bench.versus_kafka.report import FLOOR
from tools.harness.server import Server, cpu_seconds, family, memory_bytes
from tools.harness.sprawl_server import NO_UNDELETE, SPRAWL, SprawlServer

PARTITIONS = 4
_PARTITIONS_AT_ONCE = 5000
"""Kafka's controller writes at most 10,000 records for one request."""
_ADMIN_SECONDS = 300
"""librdkafka allows no more."""
_WAIT_LIMIT_SECONDS = 900.0
_LOAD_SECONDS = 900.0
_numbers = itertools.count(1)


@dataclass(frozen=True, slots=True)
class Sample:
    """One load on one broker."""

    seconds: float
    records: float
    bytes: float
    broker_cpu: float
    client_cpu: float
    p50_ms: float = 0.0
    p99_ms: float = 0.0
    broker_memory: float = 0.0


class Contender:
    """A running broker with a name."""

    is_broker = True

    def __init__(self, name: str, server: Server, client: Mapping[str, str] | None = None) -> None:
        """`client`: settings of librdkafka for the loads. The rest uses the plain listener of `server`."""
        self.name = name
        self.server = server
        self._client = {"bootstrap.servers": server.bootstrap, **(client or {})}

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

    def run(self, load: str, topic: str, size: int, count: int, **more: float) -> Sample:
        """Runs one load in a child process. `more`: further fields of `Work`."""
        work = {"topic": topic, "partitions": PARTITIONS, "size": size, "count": count, **more}
        command = [sys.executable, "-m", "tools.bench.versus_kafka.loads", load]
        command += ["--pids", json.dumps(self.server.pids), "--client", json.dumps(self._client)]
        command += ["--work", json.dumps(work)]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=_LOAD_SECONDS)
        if done.returncode != 0:
            raise RuntimeError(f"{self.name}, {load}: {done.stderr[-2000:]}")
        return Sample(**json.loads(done.stdout.splitlines()[-1]))

    def cpu(self) -> float:
        return cpu_seconds(family(*self.server.pids))

    def memory(self) -> int:
        return memory_bytes(family(*self.server.pids))

    def restart(self, topic: str, *, crash: bool = False) -> float:
        """Ends the broker, and starts it again over the same data.

        Returns the seconds from the command to the first acknowledged record. `crash` ends it by SIGKILL.
        """
        if crash:
            self.server.kill()
        else:
            self.server.stop()
        started = time.perf_counter()
        self.server.start(wait=False)
        while time.perf_counter() - started < _WAIT_LIMIT_SECONDS:
            try:
                with SingleProducer(self._client, topic, 100) as producer:
                    producer.produce()
                return time.perf_counter() - started
            except (OSError, RuntimeError):
                time.sleep(0.005)
        raise RuntimeError(f"{self.name} took no record within {_WAIT_LIMIT_SECONDS:.0f} s of its start")

    def wait_for_nodes(self, count: int) -> None:
        """Returns once clients are told of so many brokers. Raises `TimeoutError`."""
        deadline, admin = time.monotonic() + _WAIT_LIMIT_SECONDS, self.admin()
        while len(admin.list_topics(timeout=30).brokers) < count:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.name}: less than {count} nodes after {_WAIT_LIMIT_SECONDS:.0f} s")
            time.sleep(0.1)


class SinkServer(Server):
    """The bare sink (`sink.py`) as a process."""

    def command(self) -> list[str]:
        module = "tools.bench.versus_kafka.sink"
        self.data_directory.mkdir(exist_ok=True)
        given = ["--port", str(self.port), "--directory", str(self.data_directory), "--partitions", str(PARTITIONS)]
        return [sys.executable, "-m", module, *given]

    def ready(self) -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.port), timeout=1):
            return True
        return False


class Floor(Contender):
    """The bare sink (`sink.py`): stores produce requests for any topic, and checks only their checksums."""

    is_broker = False

    @contextmanager
    def topic(
        self, partitions: int = PARTITIONS, replicas: int = 1, config: dict[str, str] | None = None
    ) -> Iterator[str]:
        yield f"bench-{next(_numbers)}"


def floor(directory: Path) -> Floor:
    return Floor(FLOOR, SinkServer(directory / "sink", None))


def sprawl(
    directory: Path, settings: Mapping[str, str] | None = None, nodes: int = 1, program: Path = SPRAWL
) -> Contender:
    wanted = {"sprawl.durability": "disk", "group.initial.rebalance.delay.ms": "0", **(settings or {})}
    server = SprawlServer(directory / "sprawl", settings=NO_UNDELETE | wanted, nodes=nodes, program=program)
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
