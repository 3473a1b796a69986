"""Starts three real nodes for a trial, each as a machine of its own that serves HTTP."""

from __future__ import annotations

import base64
import secrets
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from confluent_kafka.admin import AdminClient

from tools.harness.server import call
from tools.harness.sprawl_server import SprawlServer
from tools.machine_loss import start_machine, until_active


class ThreeNodes:
    NAMES: Final = "abc"
    """Directories of the nodes, in the order of `machines`."""

    def __init__(self, directory: Path, ending: ExitStack, settings: Sequence[str] = ()) -> None:
        """`ending` kills the nodes."""
        secret = directory / "cluster.secret"
        secret.write_bytes(base64.b64encode(secrets.token_bytes(32)))
        common = ["--secret-file", str(secret)]
        common += [
            f"--set={setting}" for setting in ("default.replication.factor=3", "min.insync.replicas=2", *settings)
        ]
        self.machines: list[SprawlServer] = []
        for name in self.NAMES:
            seeds = ["--seeds", self.machines[0].bootstrap] if self.machines else []
            self.machines.append(start_machine(directory, name, 1, [*common, *seeds]))
            ending.callback(self.machines[-1].kill)
        until_active(self.machines, len(self.NAMES))
        self.bootstrap = ",".join(machine.bootstrap for machine in self.machines)
        self.client = AdminClient({"bootstrap.servers": self.bootstrap, "log_level": 0})
        self._brokers = self.client.list_topics(timeout=30).brokers

    def place_of(self, node_id: int) -> int:
        """Returns the place of a node in `machines`."""
        broker = self._brokers[node_id]
        return [machine.bootstrap for machine in self.machines].index(f"{broker.host}:{broker.port}")

    def get(self, place: int, path: str) -> Any:
        return call(self.machines[place].http_port, "GET", path)
