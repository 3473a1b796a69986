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
        world={"workloads": ("records",), "outage": "never", "crashes": 0.0},
    ),
    Mutant(
        "drain-goes-on-in-outage",
        f"{_STEPS}:Nodes.can_remove",
        "other in self.active",
        "True",
        story="scaling",
        world={"workloads": ("records",), "outage": "draining", "crashes": 0.0},
    ),
)
