"""Worlds, faults and places that the bugs of several subjects share."""

from __future__ import annotations

from typing import Final

from tools.simulate.faults import FaultKind
from tools.simulate.low_limits import LowLimits

REPLICA: Final = "sprawl.partitions.replica:Replica"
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
"""A small cluster with few kinds of clients, so that these do much."""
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
"""Batches are long on their way, so that replicas differ when a fault strikes."""
OF_COORDINATORS: Final = (FaultKind.KILL, FaultKind.PAUSE, FaultKind.RESET)
"""Faults that move coordinators and lose their answers, and leave enough time for transactions in between."""
OF_LEADERS: Final = (FaultKind.ISOLATION, FaultKind.SPLIT, FaultKind.KILL)
"""Faults that leave a leader with records of which nobody else knows."""
