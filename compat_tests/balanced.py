"""Three nodes with `sprawl.routing=any` behind HAProxy, in the place of one broker."""

from __future__ import annotations

import secrets
import shutil
import socket
from pathlib import Path

import pytest

from tools.bench.sprawl_server import SprawlServer

_CONFIGURATION = """\
global
    maxconn 400
    nbthread 1
listen kafka
    mode tcp
    bind {address}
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
        self.nodes = [SprawlServer(directory), *(SprawlServer(directory / f"node-{number}") for number in (2, 3))]
        self.http_port = self.nodes[0].http_port
        self._secret = secrets.token_hex(24)

    def command(self) -> list[str]:
        return ["haproxy", "-db", "-f", str(self.directory / "haproxy.cfg")]

    def ready(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def start(self, *, wait: bool = True) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        servers = "".join(f"    server port-{node.port} {node.bootstrap}\n" for node in self.nodes)
        (self.directory / "haproxy.cfg").write_text(_CONFIGURATION.format(address=self.bootstrap) + servers)
        try:
            self._start_nodes()
        except BaseException:
            self.kill()
            raise
        super().start(wait=wait)

    def _start_nodes(self) -> None:
        secret = self.directory / "cluster.secret"
        secret.touch(0o600)
        secret.write_text(self._secret)
        for number, node in enumerate(self.nodes, 1):
            node.settings = {
                "node.id": str(number),
                "sprawl.routing": "any",
                "advertised.listeners": f"PLAINTEXT://{self.bootstrap}",
                "sprawl.expected.nodes": str(len(self.nodes)),
                **self.settings,
            }
            node.options = ["--secret-file", str(secret), *(["--seeds", self.nodes[0].bootstrap] if number > 1 else [])]
            node.start(wait=False)
        for node in self.nodes:
            node.wait_ready()

    def stop(self) -> None:
        super().stop()
        running = [node.process for node in self.nodes if node.process is not None]
        for process in running:
            process.terminate()
        try:
            for process in running:
                process.wait(self.start_seconds)
        finally:
            self.kill()

    def kill(self) -> None:
        super().kill()
        for node in self.nodes:
            node.kill()
