"""A trial of one broker whose consumers all reconnect together."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from sprawl.base.contract.diagnosis import counted
from tools.bench.production.clusters import BenchmarkCluster, ClusterSecurity, sprawl_server
from tools.bench.production.fleet import FLEET_TOPICS, FleetLoad, RunningFleet, running_fleet
from tools.harness.waiting import Deadline

_STAY_SECONDS: Final = 6.0
"""Long enough for each consumer to fetch, and to send a heartbeat."""
_SESSION_SECONDS: Final = 45.0
_RESUME_SECONDS: Final = 180.0
_LIMIT_MESSAGES: Final = ("did not authenticate", "unauthenticated connections", "new clients must wait")


def quiet_consumers(count: int) -> FleetLoad:
    """Returns consumers in groups of three, each of which receives a record every few seconds."""
    return FleetLoad("quiet", count, min(count / 6, 50), "{clients} quiet consumers")


@contextmanager
def _one_broker(directory: Path) -> Iterator[BenchmarkCluster]:
    security = ClusterSecurity(directory)
    security.settings["sasl.enabled.mechanisms"] = "PLAIN,SCRAM-SHA-256"
    with sprawl_server(directory, security, 1) as server:
        cluster = BenchmarkCluster(server, security, 1)
        cluster.create_topics(FLEET_TOPICS, {})
        yield cluster


def restart_trial(directory: Path, consumers: int) -> bool:
    with _one_broker(directory) as cluster:
        cluster.switch_to_scram()
        with running_fleet(cluster, quiet_consumers(consumers)) as fleet:
            if (active := _until_active(fleet, consumers)) < consumers:
                print(f"Only {active:,} of {consumers:,} consumers received records before the restart.")
                return False

            cluster.server.stop()
            fleet.report()
            log_start = len(cluster.server.said())
            cluster.server.start()
            started = time.monotonic()
            sessions = Deadline(_SESSION_SECONDS + _STAY_SECONDS)

            resumed = _until_active(fleet, consumers)
            seconds = time.monotonic() - started
            time.sleep(sessions.left)
            expired = fleet.report().expelled_consumers
            limit_warnings = sum(map(cluster.server.said()[log_start:].count, _LIMIT_MESSAGES))

    print(
        f"{resumed:,} of {consumers:,} consumers received records within {seconds:.0f} s after the restart, with "
        f"{counted(expired, 'expired session')} and {counted(limit_warnings, 'warning')} about connection limits."
    )
    return resumed == consumers and not expired


def _until_active(fleet: RunningFleet, consumers: int) -> int:
    """Waits until all consumers have received a record. Returns their number, which is lower after a timeout."""
    deadline = Deadline(_RESUME_SECONDS)
    while (active := fleet.report(reset=False).active_consumers) < consumers and not deadline.over:
        time.sleep(1)
    return active
