"""Starts a cluster of Sprawl or Apache Kafka as if it had one or three machines."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import psutil
from confluent_kafka.cimpl import NewTopic

from tools.bench.kafka_dist import KafkaDist
from tools.bench.versus_kafka.contenders import Contender
from tools.bench.versus_kafka.kafka_cluster import KafkaCluster
from tools.harness.cluster import RealCluster, RealNode
from tools.harness.server import call, family
from tools.harness.sprawl_server import NO_UNDELETE

TOPIC: Final = "capacity"
_SYNTAX: Final = re.compile(r"(alone|[1-9])(?::(any|kafka))?")
_START_SECONDS: Final = 300


@dataclass(frozen=True, slots=True)
class ClusterLayout:
    machines: int
    """Each machine has a replica of each partition."""
    cores: int
    """Cores of a machine. Sprawl runs a node for each core, Kafka one broker with all of them."""
    is_any: bool = False
    is_kafka: bool = False

    @classmethod
    def parse(cls, text: str) -> ClusterLayout:
        """Raises `ValueError`."""
        match = _SYNTAX.fullmatch(text)
        if match is None:
            raise ValueError(
                f"{text!r} is not a layout: use `alone` or a core count, optionally with `:any` or `:kafka`"
            )
        size, kind = match.groups()
        machines, cores = (1, 1) if size == "alone" else (3, int(size))
        return cls(machines, cores, is_any=kind == "any", is_kafka=kind == "kafka")

    def __str__(self) -> str:
        size = "1 broker" if self.machines == 1 else f"3 hosts, {self.cores} core{'s' * (self.cores > 1)} each"
        return size + ", routing=any" * self.is_any + ", Kafka" * self.is_kafka


@dataclass(frozen=True, slots=True)
class RunningLayout:
    layout: ClusterLayout
    bootstrap: str
    """All brokers. With `sprawl.routing=any`, each client stays with the node that it picks."""
    brokers: Sequence[psutil.Process]
    http_ports: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class NodesEstimate:
    """Sprawl's own view of its load."""

    full: Sequence[float | None]
    """For each node; None if it has not told."""
    has_alert: bool

    @classmethod
    def of(cls, cluster: RunningLayout) -> NodesEstimate:
        port = cluster.http_ports[0]
        full = [load.get("full") for load in call(port, "GET", "/v1/load")]
        alerts = call(port, "GET", "/v1/alerts?of=cluster")
        return cls(full, any(alert["name"] == "SprawlNodeOverloaded" for alert in alerts))


def _broker_processes(host: RealNode) -> list[psutil.Process]:
    """Returns the processes that serve clients, without the supervisor and the workers."""
    ports = range(host.port, host.port + host.node_count)
    return [process for process in family(host.pid) if _listens(process, ports)]


def _listens(process: psutil.Process, ports: range) -> bool:
    with suppress(psutil.NoSuchProcess):
        sockets = process.net_connections("tcp")
        return any(socket.status == psutil.CONN_LISTEN and socket.laddr[1] in ports for socket in sockets)
    return False


@contextmanager
def running(
    layout: ClusterLayout, directory: Path, dist: KafkaDist, settings: Mapping[str, str], partitions: int
) -> Iterator[RunningLayout]:
    """Starts the cluster, creates `TOPIC`, and kills the cluster in the end. `settings` are for Sprawl."""
    directory.mkdir()
    with ExitStack() as stack:
        if layout.is_kafka:
            cluster, first = _start_kafka(layout, directory, dist, stack)
        else:
            cluster, first = _start_sprawl(layout, directory, settings, stack)
        config = {"min.insync.replicas": str(min(2, layout.machines))}
        admin = first.admin()
        topic = NewTopic(TOPIC, partitions, layout.machines, config=config)
        admin.create_topics([topic], request_timeout=_START_SECONDS)[TOPIC].result()
        del admin  # its threads would go on asking the cluster
        yield cluster


def _start_kafka(
    layout: ClusterLayout, directory: Path, dist: KafkaDist, stack: ExitStack
) -> tuple[RunningLayout, Contender]:
    kafka = KafkaCluster(dist, directory, layout.machines)
    stack.callback(kafka.kill)
    kafka.start()
    first = Contender(str(layout), kafka)
    first.wait_for_nodes(layout.machines)
    bootstrap = ",".join(member.bootstrap for member in kafka.members)
    return RunningLayout(layout, bootstrap, [psutil.Process(pid) for pid in kafka.pids]), first


def _start_sprawl(
    layout: ClusterLayout, directory: Path, settings: Mapping[str, str], stack: ExitStack
) -> tuple[RunningLayout, Contender]:
    routing = {"sprawl.routing": "any"} if layout.is_any else {}
    cluster = RealCluster(directory, {**NO_UNDELETE, **routing, **settings}, nodes=0, separate_hosts=True)
    stack.callback(cluster.kill)
    for number in range(layout.machines):
        options = ["--node-id", str(1 + 100 * number)]
        cluster.join(f"machine-{number + 1}", brokers=layout.cores, options=options).wait_ready(_START_SECONDS)

    hosts = cluster.nodes
    http_ports = [host.http_port + core for host in hosts for core in range(layout.cores)]
    bootstrap = ",".join(f"127.0.0.1:{host.port + core}" for host in hosts for core in range(layout.cores))
    brokers = [process for host in hosts for process in _broker_processes(host)]
    assert len(brokers) == len(http_ports), "each ready broker listens"
    return RunningLayout(layout, bootstrap, brokers, http_ports), Contender(str(layout), hosts[0])
