"""The plan of one world, and the choices that follow from its seed."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields, replace
from typing import Any, Final

_START_SETTINGS: Final = {
    "log.roll.ms": (1_000, 10_000, 604_800_000),
    "log.retention.check.interval.ms": (2_000, 5_000, 300_000),
    "log.cleaner.backoff.ms": (1_000, 15_000),
    "log.index.interval.bytes": (100, 4096),
    "metadata.log.max.record.bytes.between.snapshots": (4_000, 40_000, 20_971_520),
    "num.partitions": (1, 3),
    "replica.fetch.max.bytes": (2_000, 1_048_576),
    "sprawl.memory.bytes": (1 << 20, 64 << 20),
    "sprawl.tier.cache.bytes": (10_000, 64 << 20),
    "sprawl.tier.page.segments": (2, 3, 4, 480),
}
"""Settings that may differ between the nodes of a cluster without breaking any guarantee."""
_NODES_DIFFER: Final = 0.7
"""The fraction of worlds whose nodes have different settings."""


@dataclass(frozen=True, slots=True)
class WorldPlan:
    story: str
    seed: int
    seconds: float = 20.0
    """The average duration of the faults. Scripted stories take as long as their steps."""
    workloads: Collection[str] | None = None
    """The names of the workloads, or None to draw them from the seed."""
    options: Mapping[str, Any] = field(default_factory=dict)
    """Values that replace choices of the seed."""


class WorldChoices:
    """Draws a world's parameters from its seed, unless an option of the plan overrides them."""

    def __init__(self, plan: WorldPlan) -> None:
        self.plan = plan
        self.unused_options = set(plan.options)
        self._nodes_differ = self.chance("nodes_differ", _NODES_DIFFER)
        self._installations = Counter[int]()

    def rng(self, subject: str) -> random.Random:
        """Returns a separate generator for each subject, so that adding a choice changes no other."""
        return random.Random(f"{subject} {self.plan.seed}")

    def option[T](self, name: str, drawn: T) -> T:
        self.unused_options.discard(name)
        return self.plan.options.get(name, drawn)

    def chance(self, name: str, share: float) -> bool:
        return self.option(name, self.rng(name).random() < share)

    def with_options[T](self, drawn: T) -> T:
        """Returns a copy of a dataclass in which options replace the fields of their names."""
        return replace(
            drawn, **{each.name: self.option(each.name, getattr(drawn, each.name)) for each in fields(drawn)}
        )

    def start_settings(self, node_id: int, *, fixed: Collection[str] = ()) -> dict[str, str]:
        """Draws new settings for a node on each call, except for those that the story has `fixed`."""
        if not self._nodes_differ:
            return {}
        self._installations[node_id] += 1
        rng = self.rng(f"settings {self._installations[node_id]} of node {node_id}")
        return {name: str(rng.choice(values)) for name, values in _START_SETTINGS.items() if name not in fixed}
