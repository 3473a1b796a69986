"""`sprawl start --nodes 3 --restart` runs a cluster on one host and restarts a failed node.

Without `--restart`, a node stays dead: `tests/server/test_supervisor.py` has that, without clients.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from compat_tests.cluster.journeys import create_topic
from compat_tests.cluster.nodes import SETTINGS
from tools.harness.cluster import in_sync
from tools.harness.load import VerifiedLoad
from tools.harness.sprawl_server import SprawlServer
from tools.harness.waiting import until

pytestmark = pytest.mark.long


def pid_of(machine: SprawlServer, number: int) -> int | None:
    for process in psutil.Process(machine.pid).children():
        with suppress(psutil.NoSuchProcess):
            if f"node-{number}" in process.cmdline():
                return process.pid
    return None


def test_supervisor_restarts_only_the_killed_node(tmp_path: Path, new_name: Callable[[], str]) -> None:
    topic = new_name()
    with SprawlServer(tmp_path, settings=SETTINGS, nodes=3, options=["--restart"]) as machine:
        create_topic(machine.bootstrap, topic, 3)
        with VerifiedLoad(machine.bootstrap, topic, 3) as load:
            load.until_flowing()
            others, killed = [pid_of(machine, 1), pid_of(machine, 2)], pid_of(machine, 3)
            os.kill(killed, signal.SIGKILL)
            until("another process", lambda: pid_of(machine, 3) not in (None, killed), 60)
            until("all in sync", lambda: in_sync(machine.bootstrap, topic, 3), 90, pause=0.2)
        assert [pid_of(machine, 1), pid_of(machine, 2)] == others
        assert load.check() > 0
        assert machine.stop(signal.SIGINT) == 0
