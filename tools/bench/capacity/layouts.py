"""Starts a cluster of Sprawl or Apache Kafka as if it had one or three machines."""

from __future__ import annotations

import re
import secrets
import time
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
from tools.harness.server import call, family
from tools.harness.sprawl_server import NO_UNDELETE, SprawlServer, is_ready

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


class _PretendedMachine(SprawlServer):
    def __init__(self, directory: Path, settings: Mapping[str, str], nodes: int) -> None:
        super().__init__(directory, settings={**NO_UNDELETE, **settings, "sprawl.host": directory.name}, nodes=nodes)
        self.ports = range(self.port, self.port + nodes)
        self.http_ports = range(self.http_port, self.http_port + nodes)

    def nodes(self) -> list[psutil.Process]:
        """Returns the processes that serve clients, without the supervisor and the workers."""
        return [process for process in family(self.pid) if self._listens(process)]

    def _listens(self, process: psutil.Process) -> bool:
        with suppress(psutil.NoSuchProcess):
            sockets = process.net_connections("tcp")
            return any(socket.status == psutil.CONN_LISTEN and socket.laddr[1] in self.ports for socket in sockets)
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
    secret = directory / "secret"
    secret.touch(0o600)
    secret.write_text(secrets.token_hex(24))
    routing = {"sprawl.routing": "any"} if layout.is_any else {}
    machines: list[_PretendedMachine] = []
    for number in range(layout.machines):
        machine = _PretendedMachine(directory / f"machine-{number + 1}", {**routing, **settings}, layout.cores)
        machine.options += ["--node-id", str(1 + 100 * number), "--secret-file", str(secret)]
        if machines:
            machine.options += ["--seeds", machines[0].bootstrap]
        stack.callback(machine.kill)
        machine.start()
        machines.append(machine)
    http_ports = [port for machine in machines for port in machine.http_ports]
    _wait_until_ready(http_ports, directory)
    bootstrap = ",".join(f"127.0.0.1:{port}" for machine in machines for port in machine.ports)
    nodes = [node for machine in machines for node in machine.nodes()]
    assert len(nodes) == len(http_ports), "each ready node listens"
    return RunningLayout(layout, bootstrap, nodes, http_ports), Contender(str(layout), machines[0])


def _wait_until_ready(http_ports: Sequence[int], directory: Path) -> None:
    deadline = time.monotonic() + _START_SECONDS
    while not all(map(is_ready, http_ports)):
        if time.monotonic() > deadline:
            raise TimeoutError(f"{directory.name}: not all nodes are ready after {_START_SECONDS} s")
        time.sleep(0.2)
