"""The cluster under test, which distinguishes brokers that a fault has stopped from those that exited unexpectedly."""

from __future__ import annotations

import shutil
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tools.chaos.network import ChaosNetwork
from tools.chaos.nodes import ChaosNode, NodeError
from tools.chaos.timeline import FaultTimeline
from tools.harness.cluster import RealCluster

#: Only the settings that a short run needs differ from the defaults.
SETTINGS: Final = {
    "offsets.topic.num.partitions": "4",
    "transaction.state.log.num.partitions": "4",
    "offsets.topic.replication.factor": "3",
    "min.insync.replicas": "2",
    "group.initial.rebalance.delay.ms": "500",
    "sprawl.scrub.interval.ms": "10000",
    "sprawl.scrub.bytes.per.second": "50000000",
}


class ChaosCluster(RealCluster):
    nodes: list[ChaosNode]

    def __init__(
        self,
        directory: Path,
        nodes: int,
        network: ChaosNetwork,
        timeline: FaultTimeline,
        *,
        disk_mb: int,
        settings: dict[str, str],
        environment: Callable[[int], dict[str, str]] = lambda _: {},
    ) -> None:
        """Prepares the nodes. `environment` returns a broker's additional environment variables."""
        self.network = network
        self.died: list[str] = []
        """A description of each unexpected exit."""
        self._timeline = timeline
        self._disk_mb = disk_mb
        self._down: set[int] = set()
        self._lock = threading.RLock()
        super().__init__(directory, SETTINGS | settings, nodes=nodes, network=network)
        for node in self.nodes:
            node.environment = environment(node.number)

    def _new_node(self, directory: Path, number: int, brokers: int) -> ChaosNode:
        return ChaosNode(directory, number, self.network, disk_mb=self._disk_mb)

    @contextmanager
    def down(self, node: ChaosNode) -> Iterator[None]:
        """Marks a node as stopped on purpose."""
        with self._lock:
            self._down.add(node.number)
        try:
            yield
        finally:
            with self._lock:
                self._down.discard(node.number)

    def poll(self) -> None:
        """Records unexpected exits, and restarts those brokers as a service manager would."""
        with self._lock:
            for node in self.nodes:
                code = None if node.number in self._down else node.ended_by_itself()
                if code is not None:
                    self.died.append(f"node {node.number} ended by itself with {code}; its log is {node.log_path}")
                    self._timeline.observe("ended by itself", node=node.number, exit=code)
                    node.start()

    def stop_each(self) -> list[str]:
        """Stops all brokers, and returns the errors of their shutdowns."""
        errors = []
        for node in self.nodes:
            with self.down(node):
                try:
                    node.stop()
                except NodeError as error:
                    errors.append(str(error))
        return errors

    def kill(self) -> None:
        for node in self.nodes:
            with self.down(node):
                node.kill()

    def keep_disks(self) -> None:
        """Copies the data directories next to the logs, because the brokers' disks vanish with their namespace."""
        for node in self.nodes:
            if node.data_directory.exists():
                shutil.copytree(
                    node.data_directory, node.directory / "data", dirs_exist_ok=True, ignore_dangling_symlinks=True
                )
