"""Runs hundreds of small clients beside a probe, which is an unrelated application with 20 records/s.

The clients have the timers of Java and librdkafka, and use the classic group protocol. One Kafka process serves all
scenarios in their order, so later ones find it warmer.
"""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from tools.bench.production.clusters import PREFIX, BenchmarkCluster
from tools.bench.production.load import BenchmarkUsage, UsageMeter, client_command

_TOPICS: Final = [f"{PREFIX}service-{number}" for number in range(100)]
_PARTITIONS: Final = 12
_PROBE_TOPIC: Final = f"{PREFIX}probe"
_WIDE_TOPIC: Final = f"{PREFIX}wide"
FLEET_TOPICS: Final = dict.fromkeys(_TOPICS, _PARTITIONS) | {_PROBE_TOPIC: 3, _WIDE_TOPIC: 300}
"""The topics that must exist, with their partition counts."""
_LEAD_IN_SECONDS: Final = 4.0
"""Covers a heartbeat interval, after which the members of a group have noticed its last rebalance."""


@dataclass(frozen=True, slots=True)
class FleetLoad:
    scenario: str
    clients: int
    rate: float
    """Operations per second of all clients together."""
    description: str

    def __str__(self) -> str:
        return self.description.format(clients=f"{self.clients:,}", rate=f"{self.rate:g}")


FLEET_LOADS: Final = {
    load.scenario: load
    for load in (
        FleetLoad("probe", 0, 0, "the probe alone"),
        FleetLoad("idle", 1000, 0, "{clients} idle consumers"),
        FleetLoad("fanout", 200, 10, "{clients} groups read {rate} records/s"),
        FleetLoad("services", 300, 400, "{clients} services, {rate} records/s, a commit after each poll"),
        FleetLoad("deploy", 150, 0.5, "a group of {clients} replaces {rate} members/s"),
        FleetLoad("offsets", 2, 2, "{rate} ListOffsets/s for 1,200 partitions"),
        FleetLoad("brief", 20, 20, "{rate} short-lived producers/s"),
        FleetLoad("transactions", 30, 100, "{rate} transactions/s"),
        FleetLoad("commits", 30, 200, "{rate} offset commits/s"),
        FleetLoad("connections", 20, 40, "{rate} new connections/s"),
    )
}


@dataclass(frozen=True, slots=True)
class FleetReport:
    """What the clients observed in one period. A latency is None if nothing completed."""

    operations: int
    """Consumed records, requests or transactions, depending on the scenario."""
    p99_ms: float | None
    probe_p99_ms: float | None
    errors: int
    active_consumers: int
    """Consumers that received records."""
    expelled_consumers: int
    """Consumers that had to rejoin with a new member ID, as after a session timeout."""


@dataclass(frozen=True, slots=True)
class FleetRound:
    clients: FleetReport
    usage: BenchmarkUsage


class RunningFleet:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        """Waits until all consumers have joined their groups."""
        self._process = process
        self._read_report()

    def report(self, *, reset: bool = True) -> FleetReport:
        """Returns the observations since the last reset."""
        print("reset" if reset else "", file=self._process.stdin, flush=True)
        return self._read_report()

    def _read_report(self) -> FleetReport:
        assert self._process.stdout is not None, "it is a pipe"
        line = self._process.stdout.readline()
        if not line:
            raise RuntimeError(f"the clients exited with code {self._process.wait()}")
        return FleetReport(**json.loads(line))


@contextmanager
def running_fleet(cluster: BenchmarkCluster, load: FleetLoad, seed: int = 0) -> Iterator[RunningFleet]:
    """Runs clients with new group IDs and transactional IDs. Raises `RuntimeError` if they cannot join or leave."""
    job = {
        "scenario": load.scenario,
        "clients": load.clients,
        "rate": load.rate,
        "prefix": f"{cluster.new_name()}-",
        "topics": _TOPICS,
        "partitions": _PARTITIONS,
        "probeTopic": _PROBE_TOPIC,
        "wideTopic": _WIDE_TOPIC,
        "seed": seed,
    }
    command = client_command("fleet", cluster, job)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield RunningFleet(process)
        except BaseException:
            process.kill()
            raise
    if process.returncode:
        raise RuntimeError(f"{load}: the clients exited with code {process.returncode}")


def measure_fleet(cluster: BenchmarkCluster, load: FleetLoad, seconds: float, seed: int) -> FleetRound:
    os.sync()  # Kafka's dirty pages would slow the next contender's fsyncs
    with running_fleet(cluster, load, seed) as fleet:
        time.sleep(_LEAD_IN_SECONDS)
        meter = UsageMeter(cluster)
        fleet.report()
        time.sleep(seconds)
        return FleetRound(fleet.report(), meter.read())
