"""The two clusters of the trial, with three nodes each, and the deaths of these nodes."""

from __future__ import annotations

import random
import re
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from tools.bench.kafka_dist import KafkaDist, KafkaServer
from tools.harness.server import Server
from tools.harness.sprawl_server import SprawlServer

NODES: Final = 3
_BOTH: Final = {
    "default.replication.factor": "3",
    "min.insync.replicas": "2",
    "offsets.topic.replication.factor": "3",
    "offsets.topic.num.partitions": "8",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.num.partitions": "4",
    "group.initial.rebalance.delay.ms": "0",
}
_KAFKA: Final = {
    "log.cleaner.dedupe.buffer.size": "8000000",
    "log.index.size.max.bytes": "65536",
    "num.io.threads": "3",
    "num.network.threads": "1",
}
_RECOVERY_SECONDS: Final = 10.0
"""Time after the start of a node in which its death still explains a long wait."""


def say(what: str) -> None:
    print(time.strftime("%X"), what, flush=True)


def bootstrap_of(nodes: Sequence[Server]) -> str:
    return ",".join(each.bootstrap for each in nodes)


def kafka_nodes(dist: KafkaDist, directory: Path) -> list[KafkaServer]:
    nodes = [
        KafkaServer(dist, directory / f"kafka-{number}", settings=_BOTH | _KAFKA, heap="400M", short_lived=True)
        for number in range(1, NODES + 1)
    ]
    voters = ",".join(f"{number}@127.0.0.1:{each.controller_port}" for number, each in enumerate(nodes, 1))
    for number, each in enumerate(nodes, 1):
        each.settings |= {"node.id": str(number), "controller.quorum.voters": voters}
    return nodes


def sprawl_nodes(directory: Path, source: str) -> list[SprawlServer]:
    nodes = [SprawlServer(directory / f"sprawl-{number}", settings=_BOTH) for number in range(1, NODES + 1)]
    joining: list[str] = []
    for number, each in enumerate(nodes, 1):
        seeds = bootstrap_of([other for other in nodes if other is not each])
        each.settings |= {"sprawl.seeds": seeds, "sprawl.expected.nodes": str(NODES), "sprawl.follow": source}
        command = [Path(sys.executable).with_name("sprawl"), "format", "-d", each.data_directory, "--node-id"]
        said = subprocess.run([*command, str(number), *joining], capture_output=True, text=True, check=True).stdout
        secret = str(nodes[0].data_directory / "cluster.secret")
        joining = joining or ["--cluster-id", re.findall(r"cluster (\S+),", said)[0], "--secret-file", secret]
    return nodes


def start_all(nodes: Sequence[Server]) -> None:
    for each in nodes:
        each.start(wait=False)
    for each in nodes:
        each.wait_ready()


class NodeKiller:
    """Kills one node at a time, of the two clusters in turn, and starts it again."""

    def __init__(self, clusters: Sequence[Sequence[Server]], pause: float, rng: random.Random) -> None:
        self._clusters, self._pause, self._rng = list(clusters), pause, rng
        self.outages: list[tuple[float, float]] = []
        """Times from a death until the recovery."""

    def run(self, over: threading.Event) -> None:
        while not over.wait(self._pause * self._rng.uniform(0.5, 1.5)):
            self._clusters.reverse()
            node, began = self._rng.choice(self._clusters[0]), time.monotonic()
            say(f"killing {node.directory.name}")
            node.kill()
            over.wait(self._rng.uniform(0, 15))
            node.start()
            self.outages.append((began, time.monotonic() + _RECOVERY_SECONDS))
