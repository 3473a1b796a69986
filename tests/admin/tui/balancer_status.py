"""A sample of the balancer's status."""

from __future__ import annotations

from typing import Any

MOVED: dict[str, Any] = {
    "id": "m1",
    "time": 1_766_000_000_000,
    "topic": "orders",
    "partition": 3,
    "what": "leader",
    "from": 1,
    "to": 2,
    "goal": "cpu",
    "reason": "node 1 would use 91%",
    "minutes": 15,
    "foreseen": [0.7, 0.6],
    "came": None,
    "undoes": None,
}
SEEN: dict[str, Any] = {
    "mode": "advise",
    "paused": False,
    "controller": 1,
    "looked_at": 1_766_000_000_000,
    "foreseen_by": "model",
    "held": "",
    "worst": 0.91,
    "nodes": [{"id": 1, "cpu": 0.8, "network": None}, {"id": 2, "cpu": 0.3, "network": None}],
    "plan": {"id": "p1", "moves": [MOVED]},
    "size": None,
}
