"""A node imports what every node needs. Its imports take most of the time of a start, and of the memory at rest."""

from __future__ import annotations

import subprocess
import sys
from importlib.util import find_spec

import pytest

from sprawl import admin
from sprawl.server.features import INSTALLED_FEATURES

OF_FEW_NODES = {
    "aiobotocore",
    "aiohttp",
    "cryptography",
    "lightgbm",
    "numpy",
    "opentelemetry",
    "sprawl.registry.rest",
    "sprawl.features.tables.writer.topic_reader",
    "sprawl.tiers.bucket",
    "sprawl.tiers.catalog",
    "sprawl.tiers.service",
}
OF_COMMANDS = {"pydantic", "rich", "click"}


def imported(*modules: str) -> set[str]:
    script = f"import {', '.join(modules)}, sys; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    return set(done.stdout.split())


def test_the_forbidden_modules_exist() -> None:
    """After a move, a ban on the former name would pass without checking anything."""
    own_modules = [name for name in OF_FEW_NODES if name.startswith("sprawl.")]
    assert [name for name in own_modules if not getattr(find_spec(name), "origin", None)] == []


@pytest.mark.long
def test_a_node_imports_what_every_node_needs() -> None:
    at_startup = [
        name for feature in INSTALLED_FEATURES for name in (feature.wiring, feature.alerts, *feature.http_services)
    ]
    of_features = [name.partition(":")[0] for name in at_startup if name]
    modules = imported("sprawl.node.node", "sprawl.server.process", "sprawl.server.http_server", *of_features)
    assert {"sprawl.node.services", "sprawl.node.collectors.watch"} <= modules
    assert not modules & (OF_FEW_NODES | OF_COMMANDS)
    assert admin.__name__ not in modules, "a broker imports no command and no screen"
