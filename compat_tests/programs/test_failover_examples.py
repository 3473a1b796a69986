"""Runs docs/examples/failover: tests in Java, Go and Node that start three nodes, kill a leader and read its record."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from compat_tests.programs.building import go_test_program, junit_classes, npm_installed
from tools.bench.kafka_dist import KafkaUnavailableError, obtain

pytestmark = pytest.mark.timeout(600)

EXAMPLES = Path(__file__).parents[2] / "docs" / "examples" / "failover"


def junit(_: Path) -> list[str]:
    try:
        kafka = obtain()
        classes = junit_classes(EXAMPLES / "FailoverTest.java", kafka)
    except KafkaUnavailableError as problem:
        pytest.skip(str(problem))
    launcher = ["org.junit.platform.console.ConsoleLauncher", "execute", "--select-class", "FailoverTest"]
    return [kafka.java, "-XX:TieredStopAtLevel=1", "-cp", f"{classes}:{classes}/*:{kafka.classpath}", *launcher]


def go(_: Path) -> list[str]:
    return [str(go_test_program(EXAMPLES / "failover_test.go")), "-test.v"]


def node(directory: Path) -> list[str]:
    (directory / "node_modules").symlink_to(npm_installed(Path(__file__).parent / "node") / "node_modules")
    return ["node", "--test-reporter=tap", shutil.copy(EXAMPLES / "failover.test.mjs", directory)]


@pytest.mark.parametrize(
    ("command", "passed"),
    [
        pytest.param(junit, " 1 tests successful", marks=pytest.mark.needs("java")),
        pytest.param(go, "--- PASS", marks=pytest.mark.needs("go")),
        pytest.param(node, "# pass 1", marks=pytest.mark.needs("node", "npm")),
    ],
    ids=["junit", "go", "node"],
)
def test_record_survives_a_leader_failover(command: Callable[[Path], list[str]], passed: str, tmp_path: Path) -> None:
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    done = subprocess.run(command(tmp_path), cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=300)
    assert (done.returncode, passed in done.stdout) == (0, True), done.stdout + done.stderr
