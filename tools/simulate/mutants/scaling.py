"""Bugs of the autoscaler."""

from __future__ import annotations

from typing import Final

from tools.simulate.planting import Mutant

_STEPS: Final = "sprawl.intelligence.scaling.steps"
MUTANTS: Final = (
    Mutant(
        "node-leaves-undrained",
        f"{_STEPS}:Steps._next_removal_step",
        "None if leaving in nodes.holding else ",
        "",
        story="scaling",
        world={"workloads": ("records",), "outage": "never", "crashes": 0.0, "last_copy": False},
    ),
    Mutant(
        "node-leaves-with-a-deleted-topic",
        "sprawl.cluster.metadata.deleted_topics:DeletedTopic.depends_on",
        "staying.isdisjoint(part.complete)",
        "False",
        story="scaling",
        world={"workloads": ("records",), "outage": "never", "crashes": 0.0, "last_copy": True},
    ),
    Mutant(
        "drain-goes-on-in-outage",
        f"{_STEPS}:Nodes.can_remove",
        "other in self.active",
        "True",
        story="scaling",
        world={"workloads": ("records",), "outage": "draining", "crashes": 0.0, "last_copy": False},
    ),
)
