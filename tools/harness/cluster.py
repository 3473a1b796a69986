"""A cluster of real brokers for tests, trials and benchmarks, in which each `sprawl start` can be stopped on its own.

`RealCluster.start` formats and starts the initial nodes, and `join` adds a host with a single command, as a user would.
Nodes keep their leased loopback ports across restarts. A `ClusterNetwork` gives them other addresses, or namespaces.
"""

from __future__ import annotations

import json
import re
import secrets
import shutil
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Protocol, Self

from click.testing import CliRunner
from confluent_kafka.admin import AdminClient

from sprawl.server.commands import app
from tools.harness.server import call
from tools.harness.sprawl_server import SPRAWL, SprawlServer, is_ready
from tools.harness.waiting import Deadline, until

SPRAWL_ADMIN: Final = SPRAWL.with_name("sprawl-admin")
REPLICATED: Final = {"default.replication.factor": "3", "min.insync.replicas": "2"}
_WAIT_SECONDS: Final = 300.0


class ClusterNetwork(Protocol):
    """Gives each node its addresses and, for example, a network namespace. `tools.chaos.network` implements it."""

    def kafka(self, node: int) -> tuple[str, int]:
        """Returns the advertised address."""

    def listener(self, node: int) -> tuple[str, int]:
        """Returns the address to bind."""

    def http(self, node: int) -> tuple[str, int]: ...

    def command(self, node: int) -> list[str]:
        """Returns the prefix of the command that starts the node."""

    def started(self, node: int, process: int) -> None:
        """Is called with the ID of each new process."""


class RealNode(SprawlServer):
    """One `sprawl start`, which runs one broker unless `brokers` is greater."""

    def __init__(self, directory: Path, number: int, network: ClusterNetwork | None = None, brokers: int = 1) -> None:
        assert network is None or brokers == 1, "a network has addresses for one broker per node"
        super().__init__(directory, nodes=brokers, options=["--insecure"] if network else [])
        self.number = number
        self.seeds = ""
        self._network = network

    @property
    def bootstrap(self) -> str:
        return _text(self._network.kafka(self.number)) if self._network else super().bootstrap

    def command(self) -> list[str]:
        prefix = self._network.command(self.number) if self._network else []
        return [*prefix, *super().command(), *(["--seeds", self.seeds] if self.seeds else [])]

    def address_options(self) -> list[str]:
        if self._network is None:
            return super().address_options()
        return [
            f"--listeners=PLAINTEXT://{_text(self._network.listener(self.number))}",
            f"--http={_text(self._network.http(self.number))}",
            f"--set=advertised.listeners=PLAINTEXT://{self.bootstrap}",
        ]

    def start(self, *, wait: bool = True) -> None:
        super().start(wait=False)
        if self._network is not None:
            self._network.started(self.number, self.pid)
        if wait:
            self.wait_ready()

    def ready(self) -> bool:
        if self._network is None:
            return super().ready()
        host, port = self._network.http(self.number)
        return is_ready(port, host)

    def get(self, path: str) -> Any:
        """Returns the response of the node's HTTP API."""
        host, port = self._network.http(self.number) if self._network else ("127.0.0.1", self.http_port)
        return call(port, "GET", path, host=host)

    def format(self, cluster_id: str = "", secret: Path | None = None) -> str:
        """Formats the data directory, for a new cluster unless `cluster_id` is given. Returns the cluster's ID."""
        identity = ["--cluster-id", cluster_id, "--secret-file", secret] if cluster_id else []
        output = self.sprawl("format", "-d", self.data_directory, "--node-id", self.number, *identity)
        return str(re.findall(r"cluster (\S+),", output)[0])

    def sprawl(self, *arguments: object) -> str:
        """Runs a command of this node's release, and returns its output."""
        if self.program == SPRAWL:
            return sprawl(*arguments)
        command = [str(self.program), *map(str, arguments)]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def wipe(self) -> None:
        """Deletes the data directory, as if the disk was lost."""
        shutil.rmtree(self.data_directory)


class RealCluster:
    """Entering the context starts the nodes and waits until they are ready. Leaving it stops them.

    All brokers report the same host, as they do by default, unless `separate_hosts` is set. `racks` are assigned to the
    initial nodes in turn.
    """

    def __init__(
        self,
        directory: Path,
        settings: Mapping[str, str] | None = None,
        *,
        nodes: int = 3,
        separate_hosts: bool = False,
        racks: Sequence[str] = (),
        network: ClusterNetwork | None = None,
        program: Path = SPRAWL,
    ) -> None:
        self.directory = directory
        self.cluster_id = ""
        self.nodes: list[RealNode] = []
        self._settings = {**({"sprawl.expected.nodes": str(nodes)} if nodes else {}), **(settings or {})}
        self._separate_hosts = separate_hosts
        self._network = network
        for number in range(1, nodes + 1):
            node = self._add(f"node-{number}", number, rack=racks[(number - 1) % len(racks)] if racks else "")
            node.settings["node.id"] = str(number)
            node.program = program

    @property
    def bootstrap(self) -> str:
        return bootstrap_of(self.nodes)

    @property
    def secret(self) -> Path:
        """A copy of the cluster's secret that outlives any node's disk."""
        return self.directory / "cluster.secret"

    def node(self, number: int) -> RealNode:
        return next(node for node in self.nodes if node.number == number)

    def others(self, number: int) -> list[RealNode]:
        return [node for node in self.nodes if node.number != number]

    def format(self) -> None:
        """Formats the initial nodes for a new cluster, and gives them each other as seeds."""
        first, *others = self.nodes
        self.cluster_id = first.format()
        shutil.copy(first.data_directory / "cluster.secret", self.secret)
        for node in others:
            node.format(self.cluster_id, self.secret)
        for node in self.nodes:
            node.seeds = bootstrap_of(self.others(node.number))

    def start(self) -> None:
        self.format()
        for node in self.nodes:
            node.start(wait=False)
        for node in self.nodes:
            node.wait_ready()

    def new_node(self, number: int) -> RealNode:
        """Adds a node that is neither formatted nor started. Its ID may be that of an existing node."""
        seeds = self.bootstrap
        node = self._add(f"another-{len(self.nodes)}", number)
        node.settings["node.id"] = str(number)
        node.seeds = seeds
        return node

    def join(self, name: str, *, brokers: int = 1, rack: str = "", options: Sequence[str] = ()) -> RealNode:
        """Starts a node with the secret and a seed, without waiting. Only the first is formatted, as the founder."""
        if not self.secret.exists():
            self.secret.touch(0o600)
            self.secret.write_text(secrets.token_hex(24))
        seeds = bootstrap_of(self.nodes[:1])
        node = self._add(name, len(self.nodes) + 1, brokers=brokers, rack=rack)
        node.seeds = seeds
        node.options += ["--secret-file", str(self.secret), *options]
        if not seeds:
            several = ["--nodes", brokers] if brokers > 1 else []
            node.sprawl("format", "-d", node.data_directory, "--secret-file", self.secret, *several)
        node.start(wait=False)
        return node

    def stop(self) -> None:
        """Stops all nodes concurrently. Raises `AssertionError` if one of them exits with an error."""
        for node in self.nodes:
            node.begin_stop()
        exit_codes = {node.number: node.ended() for node in self.nodes}
        self.kill()
        failures = {number: code for number, code in exit_codes.items() if code}
        assert not failures, f"nodes failed during their shutdown, with the exit codes {failures}"

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def admin_client(self) -> AdminClient:
        return AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})

    def admin(self, *arguments: str, through: Sequence[RealNode] = ()) -> str:
        """Repeats a `sprawl-admin` command until it succeeds, and returns its JSON output. Raises `TimeoutError`."""
        command = [str(SPRAWL_ADMIN), *arguments, "-o", "json", "-b", bootstrap_of(through or self.nodes)]
        deadline = Deadline(_WAIT_SECONDS)
        while (result := subprocess.run(command, capture_output=True, text=True, check=False)).returncode:
            if deadline.over:
                output = result.stdout + result.stderr
                raise TimeoutError(f"{' '.join(arguments)} keeps exiting with code {result.returncode}: {output}")
            time.sleep(0.5)
        return result.stdout

    def until_active(self) -> None:
        """Waits until the cluster lists the brokers of all nodes."""
        count = sum(node.node_count for node in self.nodes)

        def are_active() -> bool:
            return len(json.loads(self.admin("cluster", "describe"))["brokers"]) >= count

        until(f"{count} active brokers", are_active, _WAIT_SECONDS, pause=1)

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.kill()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _new_node(self, directory: Path, number: int, brokers: int) -> RealNode:
        return RealNode(directory, number, self._network, brokers)

    def _add(self, name: str, number: int, *, brokers: int = 1, rack: str = "") -> RealNode:
        node = self._new_node(self.directory / name, number, brokers)
        node.settings |= self._settings
        if self._separate_hosts:
            node.settings["sprawl.host"] = name
        if rack:
            node.settings["broker.rack"] = rack
        self.nodes.append(node)
        return node


def bootstrap_of(nodes: Sequence[RealNode]) -> str:
    return ",".join(node.bootstrap for node in nodes)


def in_sync(bootstrap: str, topic: str, count: int) -> bool:
    """Returns True if every partition of the topic has a leader and `count` in-sync replicas."""
    metadata = AdminClient({"bootstrap.servers": bootstrap}).list_topics(topic, timeout=20).topics[topic]
    return all(partition.leader >= 0 and len(partition.isrs) == count for partition in metadata.partitions.values())


def sprawl(*arguments: object) -> str:
    """Runs a `sprawl` command in this process, which saves a second, and returns its output. It must succeed."""
    result = CliRunner().invoke(app, [*map(str, arguments)])
    assert result.exit_code == 0, result.output
    return result.output


def _text(address: tuple[str, int]) -> str:
    return f"{address[0]}:{address[1]}"
