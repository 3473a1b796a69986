"""A cluster of nodes, each the `sprawl` command as a process of its own, so that any of them can be killed, frozen,
emptied and started again.

In: a directory, and settings for all. Out: addresses for clients, and a handle on each node. Ports are free for TCP and
UDP, and stay the cluster's while a node is down.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path
from types import TracebackType
from typing import Self

from click.testing import CliRunner

from sprawl.server.commands import app
from tools.harness.sprawl_server import SPRAWL, SprawlServer

HOST = "127.0.0.1"
START_SECONDS = 90.0
#: Small and quick; the rest as it ships.
SETTINGS = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "8"}


class Node(SprawlServer):
    """One node. Its data directory is made by `Cluster`."""

    start_seconds = START_SECONDS

    def __init__(self, directory: Path, number: int, settings: dict[str, str]) -> None:
        self.number = number
        super().__init__(directory, settings={"node.id": str(number), **settings})
        self.seeds = ""

    def command(self) -> list[str]:
        return [*super().command(), "--seeds", self.seeds]

    def format(self, cluster_id: str, secret: Path) -> None:
        self.sprawl("format", "-d", self.data_directory, "--node-id", self.number, "--cluster-id", cluster_id,
                    "--secret-file", secret)  # fmt: skip

    def sprawl(self, *arguments: object) -> str:
        """Returns the output of a command of this node's program."""
        if self.program == SPRAWL:
            return sprawl(*arguments)
        command = [str(self.program), *map(str, arguments)]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def wipe(self) -> None:
        """The disk is lost, with all that was on it."""
        shutil.rmtree(self.data_directory)


class Cluster:
    """A context manager: entering starts all nodes and waits until each is ready, leaving stops them."""

    def __init__(
        self, directory: Path, settings: dict[str, str] | None = None, *, nodes: int = 3, program: Path = SPRAWL
    ) -> None:
        self.directory = directory
        self._settings = {**SETTINGS, "sprawl.expected.nodes": str(nodes), **(settings or {})}
        self.nodes = [Node(directory / f"node-{each}", each, {}) for each in range(1, nodes + 1)]
        for each in self.nodes:
            each.program = program
        self.cluster_id = ""

    @property
    def bootstrap(self) -> str:
        return ",".join(each.bootstrap for each in self.nodes)

    @property
    def secret(self) -> Path:
        """A copy of the secret that outlives any node's disk."""
        return self.directory / "cluster.secret"

    def node(self, number: int) -> Node:
        return next(each for each in self.nodes if each.number == number)

    def others(self, number: int) -> list[Node]:
        return [each for each in self.nodes if each.number != number]

    def new_node(self, number: int) -> Node:
        """Another node with the cluster's settings, neither formatted nor started; `stop` stops it too."""
        node = Node(self.directory / f"another-{len(self.nodes)}", number, {})
        self._settle(node)
        self.nodes.append(node)
        return node

    def start(self) -> None:
        first = self.nodes[0]
        said = first.sprawl("format", "-d", first.data_directory, "--node-id", first.number)
        self.cluster_id = re.findall(r"cluster (\S+),", said)[0]
        shutil.copy(first.data_directory / "cluster.secret", self.secret)
        for each in self.nodes:
            self._settle(each)
            if each is not first:
                each.format(self.cluster_id, self.secret)
            each.start(wait=False)
        for each in self.nodes:
            each.wait_ready()

    def stop(self) -> None:
        for each in self.nodes:
            each.begin_stop()
        endings = {each.number: each.ended() for each in self.nodes}
        for each in self.nodes:
            each.kill()
        unclean = {number: code for number, code in endings.items() if code not in (None, 0)}
        assert not unclean, f"nodes that were told to stop ended with {unclean}"

    def __enter__(self) -> Self:
        try:
            self.start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.stop()

    def _settle(self, node: Node) -> None:
        node.seeds = ",".join(each.bootstrap for each in self.nodes if each is not node)
        node.settings = {**self._settings, **node.settings}


def sprawl(*arguments: object) -> str:
    """Returns the output of a `sprawl` command, run in this process because the start of another one takes a second.
    Fails with the output if the command fails."""
    done = CliRunner().invoke(app, [*map(str, arguments)])
    assert done.exit_code == 0, done.output
    return done.output
