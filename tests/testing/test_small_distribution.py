"""`sprawl-testing` (deploy/testing) runs clusters with the few packages that it depends on."""

from __future__ import annotations

import re
import subprocess
import sys
import tomllib
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest

TOP = Path(__file__).parents[2]
PROGRAM = """
import sys

sys.modules.update(dict.fromkeys(sys.argv[1:]))  # an import fails, and find_spec returns None
from sprawl.testing import Cluster

with Cluster(2, console=True) as cluster:
    cluster.create_queue("jobs")
    cluster.create_topic("orders", replication_factor=2)
    cluster.leader("orders").kill()
"""


def requirements(project: Path) -> set[str]:
    return set(tomllib.loads((project / "pyproject.toml").read_text())["project"]["dependencies"])


def dependencies(project: Path) -> set[str]:
    return {re.split(r"[^\w.-]", each, maxsplit=1)[0].lower() for each in requirements(project)}


def test_it_needs_the_same_versions_as_the_broker():
    assert requirements(TOP / "deploy" / "testing") <= requirements(TOP)


@pytest.mark.long
def test_a_cluster_needs_no_more_than_is_declared():
    left_out = dependencies(TOP) - dependencies(TOP / "deploy" / "testing")
    assert {"aiobotocore", "lightgbm", "click"} <= left_out
    modules = {
        name for name, owners in packages_distributions().items() if left_out & {each.lower() for each in owners}
    }
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, "botocore", *modules], cwd=TOP, capture_output=True, text=True, timeout=100
    )
    assert (done.returncode, "Traceback" in done.stderr) == (0, False), done.stderr
