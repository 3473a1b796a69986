"""A node imports what every node needs. Its imports take most of the time of a start, and of the memory at rest."""

from __future__ import annotations

import subprocess
import sys

import pytest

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
OF_COMMANDS = {"pydantic", "rich", "sprawl.admin", "click"}


def imported(*modules: str) -> set[str]:
    script = f"import {', '.join(modules)}, sys; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    return set(done.stdout.split())


@pytest.mark.long
def test_a_node_imports_what_every_node_needs() -> None:
    modules = imported("sprawl.node.node", "sprawl.server.process", "sprawl.server.http_server")
    assert {"sprawl.node.services", "sprawl.collectors.watch"} <= modules
    assert not modules & (OF_FEW_NODES | OF_COMMANDS)
