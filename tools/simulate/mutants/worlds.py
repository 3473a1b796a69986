"""World options, fault kinds and code locations that the bugs of several subjects share."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.low_limits import LowLimits
from tools.simulate.planting import Mutant

REPLICA: Final = "sprawl.broker.partitions.replica:Replica"
NEVER_DESERTED: Final = Mutant("", f"{REPLICA}.has_silent_candidate", "self.insync is not None and", "False and")
"""Removes the second guard against a leader that is cut off."""
SMALL: Final = {
    "workloads": ("records", "offsets"),
    "pause": 0.05,
    "nodes": 3,
    "partitions": 1,
    "latency": 0.001,
    "jitter": 0.005,
    "limits": LowLimits(last_epoch=5, snapshot_bytes=2000),
    "eager": False,
}
"""A small cluster with few kinds of clients, so that each does more work."""
RECORDS: Final = {
    **SMALL,
    "partitions": 2,
    "eager": True,
    "tiered": False,
    "diskless": False,
    "layout": None,
}
"""A small cluster with only producers and consumers."""
FAR_REPLICAS: Final = {**RECORDS, "latency": 0.01}
"""High network latency, so that replicas differ when a fault occurs."""
QUICK_SETTINGS: Final = {
    "broker.heartbeat.interval.ms": "400",
    "broker.session.timeout.ms": "1600",
    "replica.fetch.wait.max.ms": "500",
    "replica.lag.time.max.ms": "1000",
    "sprawl.quorum.voter.grace.ms": "2000",
    "sprawl.routing": "direct",
}
ONE_BY_ONE: Final = {"rhythm": (4, 6), "settings": QUICK_SETTINGS}
"""Each fault lasts until a failover has happened, and the cluster recovers before the next one."""
FAILOVERS: Final = {**RECORDS, **ONE_BY_ONE, "partitions": 3, "pause": 0.2}
"""Each node leads a partition."""
SUCCESSIONS: Final = {**FAR_REPLICAS, **ONE_BY_ONE, "rhythm": (1, 6), "workloads": ("records",)}
OF_COORDINATORS: Final = (FaultKind.KILL, FaultKind.PAUSE, FaultKind.RESET)
"""Faults that move coordinators and lose their responses, with enough time for transactions in between."""
OF_LEADERS: Final = (FaultKind.ISOLATION, FaultKind.SPLIT, FaultKind.KILL)
"""Faults that leave a leader with records that no other replica has."""
