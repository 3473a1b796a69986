"""A node imports what every node needs. Its imports take most of the time of a start, and of the memory at rest."""

from __future__ import annotations

import subprocess
import sys

OF_FEW_NODES = {
    "aiobotocore",
    "cryptography",
    "lightgbm",
    "numpy",
    "opentelemetry",
    "sprawl.registry.rest",
    "sprawl.tables.topic_reader",
    "sprawl.tiers",
}
OF_COMMANDS = {"pydantic", "rich", "sprawl.admin", "typer"}


OF_MONITORED_NODES = {"h11", "sprawl.api.service", "sprawl.collectors.watch"}


def imported(*modules: str) -> set[str]:
    script = f"import {', '.join(modules)}, sys; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    return set(done.stdout.split())


def test_a_node_imports_what_every_node_needs() -> None:
    found = imported("sprawl.node.node", "sprawl.server.process")
    assert "sprawl.node.services" in found
    assert not found & (OF_FEW_NODES | OF_COMMANDS | OF_MONITORED_NODES)


def test_a_monitored_node_imports_no_commands_either() -> None:
    found = imported("sprawl.node.node", "sprawl.server.process", "sprawl.server.http_server")
    assert found >= OF_MONITORED_NODES
    assert not found & (OF_FEW_NODES | OF_COMMANDS)
