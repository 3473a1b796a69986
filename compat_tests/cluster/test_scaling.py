"""The autoscaler adds a third node through a configured command, and drains it before removing it."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from compat_tests.admin.sessions import admin_output
from compat_tests.cluster.nodes import Cluster
from tools.harness.waiting import until

pytestmark = pytest.mark.long

HOOK = Path(__file__).with_name("scale_hook.py")
SECONDS = 200.0


@contextlib.contextmanager
def scaled(directory: Path) -> Iterator[Cluster]:
    """Two nodes run. A third one is prepared, and only the cluster itself starts it."""
    command = shlex.join([sys.executable, str(HOOK), str(directory), "{nodes}"])
    settings = {
        "sprawl.autoscale.command": command,
        "sprawl.autoscale.calm.ms": "1000",
        "sprawl.balancer.interval.ms": "1000",
        "sprawl.weight.ramp.step.ms": "100",
    }
    cluster = Cluster(directory / "cluster", settings, nodes=2)
    try:
        with cluster:
            third = cluster.new_node(3)
            third.format(cluster.cluster_id, cluster.secret)
            (directory / "node-3.json").write_text(json.dumps(third.command()))
            yield cluster
    finally:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int((directory / "node-3.pid").read_text()), signal.SIGKILL)


@pytest.mark.timeout(600)
def test_autoscaler_adds_a_node_and_drains_it_before_removal(tmp_path: Path) -> None:
    def calls() -> list[tuple[int, int | None]]:
        """Returns the different calls: a new controller may repeat the last one."""
        asked = [json.loads(line) for line in (tmp_path / "calls").read_text().splitlines()]
        return list(dict.fromkeys((each["nodes"], each["leaving"]) for each in asked))

    def nodes() -> dict[int, int]:
        """Returns the number of replicas of each registered node."""
        return {each["id"]: each["replicas"] for each in admin_output(cluster.bootstrap, "broker", "list")}

    with scaled(tmp_path) as cluster:
        admin_output(cluster.bootstrap, "topic", "create", "orders", "--partitions", "12", "--replicas", "2")
        admin_output(cluster.bootstrap, "config", "alter", "broker", "", "--set", "sprawl.autoscale.nodes.min=3")
        until("the third node has its share", lambda: nodes().get(3, 0) >= 6, SECONDS)
        assert calls() == [(3, None)]

        admin_output(cluster.bootstrap, "config", "alter", "broker", "", "--set", "sprawl.autoscale.nodes.min=2")
        until("the third node was forgotten", lambda: 3 not in nodes(), SECONDS)
        assert calls() == [(3, None), (2, 3)]
        assert "drained" in [each["kind"] for each in admin_output(cluster.bootstrap, "event", "list")]
        partitions = admin_output(cluster.bootstrap, "partition", "list", "orders")
        assert all(sorted(each["in_sync"]) == [1, 2] for each in partitions), "copied before it left"
