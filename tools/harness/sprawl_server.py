"""Sprawl as a user runs it: the installed `sprawl` command as a child process over a data directory."""

from __future__ import annotations

import contextlib
import http.client
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from tools.harness.ports import leased_ports
from tools.harness.server import Server

SPRAWL: Final = Path(sys.executable).with_name("sprawl")
NO_UNDELETE: Final = {"sprawl.deleted.topic.retention.ms": "0"}
"""For benchmarks: deleted topics of earlier rounds would fill the disk, and be synced during the next round."""


class SprawlServer(Server):
    """One Sprawl node, or several on ports in a row. Changed attributes take effect at the next start."""

    def __init__(
        self,
        directory: Path,
        *,
        port: int | None = None,
        settings: Mapping[str, str] | None = None,
        nodes: int = 1,
        options: Sequence[str] = (),
        program: Path = SPRAWL,
    ) -> None:
        super().__init__(directory, port or leased_ports(nodes))
        self.http_port = leased_ports(nodes)
        self.settings = dict(settings or {})
        self.options = list(options)
        self.program = program
        self.node_count = nodes

    def command(self) -> list[str]:
        command = [str(self.program), "start", "--data-dir", str(self.data_directory), *self.address_options()]
        if self.node_count > 1:
            command += ["--nodes", str(self.node_count)]
        for name, value in self.settings.items():
            command += ["--set", f"{name}={value}"]
        return command + self.options

    def address_options(self) -> list[str]:
        return ["--listeners", f"PLAINTEXT://{self.bootstrap}", "--http", f"127.0.0.1:{self.http_port}"]

    def ready(self) -> bool:
        return all(is_ready(self.http_port + number) for number in range(self.node_count))


def is_ready(http_port: int, host: str = "127.0.0.1") -> bool:
    connection = http.client.HTTPConnection(host, http_port, timeout=2)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    return False
