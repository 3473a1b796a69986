"""Runs the nodes of one build, and reads their CPU time and the counts of their probes. Needs Linux."""

from __future__ import annotations

import json
import os
import signal
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import psutil

from tools.harness.server import exact_cpu_seconds, family
from tools.harness.sprawl_server import SprawlServer

_PROBE: Final = Path(__file__).with_name("probe")


@dataclass(frozen=True, slots=True)
class CountedFunction:
    module: str
    name: str
    instructions: int
    calls: int
    callback_runs: int
    """Runs of the event loop's callback that led to these calls."""


class MeteredNodes(SprawlServer):
    """The nodes import Sprawl from `tree`: a checkout, an earlier version, or a compiled build."""

    def __init__(self, directory: Path, tree: Path, nodes: int, settings: dict[str, str]) -> None:
        super().__init__(directory, nodes=nodes, settings=settings)
        self._tree = tree
        self.node_pids: list[int] = []

    def command(self) -> list[str]:
        variables = [
            f"PYTHONPATH={_PROBE}:{self._tree}:{self._tree / 'protocol'}",
            f"LOCKSTEP_COUNTS={self.directory}",
            "PYTHONHASHSEED=0",
        ]
        return ["env", *variables, sys.executable, "-P", "-m", "sprawl.server.cli", *super().command()[1:]]

    def find_processes(self) -> None:
        """Finds the process of each node, in the order of their ports."""
        listening = {
            connection.laddr.port: process.pid
            for process in family(self.pid)
            for connection in process.net_connections()
            if connection.status == psutil.CONN_LISTEN
        }
        self.node_pids = [listening[self.port + number] for number in range(self.node_count)]

    def cpu_seconds(self) -> list[float]:
        """Returns the CPU time of each node with all its threads, exact to the nanosecond."""
        return [exact_cpu_seconds(pid) for pid in self.node_pids]

    def wait_until_idle(self) -> None:
        """Waits until the nodes have read all requests, so that the next round finds the fetches waiting."""
        for pid in self.node_pids:
            while Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "R":
                time.sleep(0.001)

    def toggle_counting(self) -> list[list[CountedFunction]]:
        """Starts or ends the counting, and returns the counts of each node since the start."""
        counts = []
        for pid in self.node_pids:
            answer = self.directory / str(pid)
            os.kill(pid, signal.SIGUSR2)
            deadline = time.monotonic() + 60
            while not answer.exists():
                if time.monotonic() > deadline:
                    raise TimeoutError(f"the probe in process {pid} does not respond")
                time.sleep(0.01)
            counts.append([CountedFunction(*row) for row in json.loads(answer.read_text())])
            answer.unlink()
        return counts
