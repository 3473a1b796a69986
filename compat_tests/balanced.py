"""Three nodes with `sprawl.routing=any` behind HAProxy, in the place of one broker."""

from __future__ import annotations

import shutil
import socket
from collections import defaultdict
from pathlib import Path

import pytest

from tools.harness.cluster import RealCluster
from tools.harness.ports import leased_port
from tools.harness.sprawl_server import SprawlServer

ABOUT_ONE_NODE = {
    "test_java_and_librdkafka_clients_push_subscribed_metrics": "reads the metrics of one node",
    "test_dump_log_reads_our_segments": "reads the files of one node",
    "test_invalid_request_closes_connection_and_logs": "reads the log of one node",
    "test_scenario[java-admin-cluster]": "expects one broker",
    "test_scenario[sarama-admin-cluster]": "expects one directory",
    "test_api_version_is_served[DescribeLogDirs-": "expects one directory",
    "test_api_version_is_served[Metadata-": "expects each replica on the first node",
    "test_incremental_fetch_returns_only_changed_partitions": "expects the news of all partitions in one response",
}
"""Beginnings of the names of tests that cannot hold for three nodes, with the reasons."""
_CONFIGURATION = """\
global
    maxconn 400
    nbthread 1
defaults
    mode tcp
    balance roundrobin
    timeout connect 5s
    timeout client 10m
    timeout server 10m
"""


class BalancedServer(SprawlServer):
    """Its own process is HAProxy. HTTP, the log and the data directory are those of the first node."""

    def __init__(self, directory: Path, settings: dict[str, str]) -> None:
        if shutil.which("haproxy") is None:
            pytest.skip("haproxy is not installed")
        super().__init__(directory, settings=settings)
        self._cluster = RealCluster(directory)
        self.nodes = self._cluster.nodes
        self.nodes[0].directory = directory
        self.http_port = self.nodes[0].http_port
        self._ports: dict[tuple[int, str], int] = defaultdict(leased_port)
        """By node and listener."""

    def command(self) -> list[str]:
        return ["haproxy", "-db", "-f", str(self.directory / "haproxy.cfg")]

    def ready(self) -> bool:
        with socket.socket() as probe:
            host, port = self._listeners()["PLAINTEXT"].split(":")
            return probe.connect_ex((host, int(port))) == 0

    def start(self, *, wait: bool = True) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        text = _CONFIGURATION
        for name, address in self._listeners().items():
            text += f"listen {name}\n    bind {address}\n"
            text += "".join(f"    server node-{number} {self._address(number, name)}\n" for number in (1, 2, 3))
        (self.directory / "haproxy.cfg").write_text(text)
        try:
            self._start_nodes()
        except BaseException:
            self.kill()
            raise
        super().start(wait=wait)

    def _listeners(self) -> dict[str, str]:
        """Returns the addresses of HAProxy by the names of listeners."""
        listeners = self.settings.get("listeners", f"PLAINTEXT://{self.bootstrap}")
        return dict(listener.split("://") for listener in listeners.split(","))

    def _address(self, number: int, listener: str) -> str:
        return f"127.0.0.1:{self._ports[number, listener]}"

    def _start_nodes(self) -> None:
        if not self._cluster.cluster_id:
            self._cluster.format()
        for node in self.nodes:
            node.settings = {
                "node.id": str(node.number),
                "sprawl.routing": "any",
                "advertised.listeners": ",".join(map("://".join, self._listeners().items())),
                "sprawl.expected.nodes": str(len(self.nodes)),
                **self.settings,
                "listeners": ",".join(f"{name}://{self._address(node.number, name)}" for name in self._listeners()),
            }
            node.seeds = ",".join(
                self._address(other.number, "PLAINTEXT") for other in self._cluster.others(node.number)
            )
            node.start(wait=False)
        for node in self.nodes:
            node.wait_ready()

    def stop(self) -> None:
        super().stop()
        self._cluster.stop()

    def kill(self) -> None:
        super().kill()
        self._cluster.kill()
