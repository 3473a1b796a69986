"""Builds clusters for the balancer's policy, and reads the balancer's events."""

from __future__ import annotations

import json

import numpy as np

from sprawl.intelligence.balancer.cluster import ClusterArrays
from sprawl.intelligence.balancer.move_history import MOVED, OUTCOME, MoveHistory


def events(move_history: MoveHistory) -> list[dict[str, object]]:
    """Returns the events in the form that they have in the log."""
    told = [
        {"kind": MOVED, "time": each.time_ms, "reason": each.reason, "subject": each.subject, **each.event_fields()}
        for each in move_history
    ]
    told += [{"kind": OUTCOME, "move": each.id, "used": list(each.measured)} for each in move_history if each.measured]
    return [json.loads(json.dumps(each)) for each in told]


def cluster(replicas: list[list[int]], nodes: int = 3, racks: list[int] | None = None) -> ClusterArrays:
    held = np.array(replicas)
    return ClusterArrays(
        replicas=held,
        leader=held[:, 0].copy(),
        in_sync=np.ones(held.shape, dtype=np.bool_),
        racks=np.arange(nodes) if racks is None else np.array(racks),
        alive=np.ones(nodes, dtype=np.bool_),
        capacity=np.full(nodes, 100.0),
        disk=np.ones(len(held)),
        disk_capacity=np.full(nodes, 1000.0),
    )
