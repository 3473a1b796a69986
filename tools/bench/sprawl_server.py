"""Sprawl as a user runs it: the installed `sprawl` command as a child process over a data directory."""

from __future__ import annotations

import contextlib
import http.client
import sys
from pathlib import Path

from tools.bench.server import Server
from tools.ports import free_ports


class SprawlServer(Server):
    """One Sprawl node, or several on ports in a row, of which this is the first."""

    def __init__(
        self, directory: Path, *, port: int | None = None, settings: dict[str, str] | None = None, nodes: int = 1
    ) -> None:
        super().__init__(directory, port or free_ports(nodes))
        self.http_port = free_ports(nodes)
        self.settings = dict(settings or {})
        self.program = Path(sys.executable).with_name("sprawl")
        """Differs while the node runs an earlier version."""
        self.options: list[str] = []
        self._nodes = nodes

    def command(self) -> list[str]:
        command = [str(self.program), "start", "--data-dir", str(self.data_directory)]
        command += ["--listeners", f"PLAINTEXT://{self.bootstrap}", "--http", f"127.0.0.1:{self.http_port}"]
        if self._nodes > 1:
            command += ["--nodes", str(self._nodes)]
        # Deleted topics of earlier runs would fill the disk, and be synced during the next run.
        for name, value in {"sprawl.deleted.topic.retention.ms": "0", **self.settings}.items():
            command += ["--set", f"{name}={value}"]
        return command + self.options

    def ready(self) -> bool:
        return is_ready(self.http_port)


def is_ready(http_port: int) -> bool:
    connection = http.client.HTTPConnection("127.0.0.1", http_port, timeout=2)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    return False
