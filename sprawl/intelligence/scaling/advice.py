"""Recommends a number of nodes that rises in time and falls late.

It uses the present and expected usage of each resource, the usage since this time yesterday, and the capacity of a
node. The nodes must carry everything below `FULL`, with one of them down if partitions have several replicas. There are
never fewer nodes than replicas of a partition. Callers pass the time.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import Sums
from sprawl.intelligence.balancer.survey import ClusterSurvey
from sprawl.intelligence.load.picture import Past

FULL: Final = 0.85
"""Part of its capacity that a node may use, with 90% probability."""
SPARE: Final = 0.7
"""Limit for the remaining nodes before one node is removed."""
_RISE_LOOKS: Final = 2
"""Number of consecutive evaluations that must ask for more nodes, so that one burst does not add a machine."""
_DAY: Final = 86_400.0
HOURS: Final = (1, 2, 3, 4, 5, 6)


@dataclass(frozen=True, slots=True)
class Use:
    """Usage of one resource by the whole cluster, in capacities of a node."""

    now: float
    soon: float
    """Expected peak within half an hour, with 90% probability."""


@dataclass(frozen=True, slots=True)
class Demand:
    nodes: int
    """Number of active nodes."""
    replicas: int
    """Highest replication factor."""
    uses: Mapping[str, Use]
    """Usage by resource; unknown resources are missing."""
    known: bool = True
    """True if enough is known to remove a node."""


@dataclass(frozen=True, slots=True)
class ScalingRules:
    """The operator's settings."""

    least: int = 1
    most: int = 100
    calm_seconds: float = 3600.0
    """Time for which one node fewer must have been enough before one is removed."""


@dataclass(frozen=True, slots=True)
class Advice:
    nodes: int
    reason: str
    hours: Mapping[int, int]
    """Number of nodes needed in 1 to 6 hours, estimated from yesterday."""
    present: int
    """Number of active nodes when the advice was given."""

    def stands(self, present: int) -> bool:
        """Returns False if the number of nodes has changed in another way, because a node was added, removed, or
        failed."""
        return min(self.present, self.nodes) <= present <= max(self.present, self.nodes)


class Sizing:
    def __init__(self) -> None:
        self._advice: Advice | None = None
        self._rising = 0
        self._calm_since: float | None = None

    def look(self, now: float, demand: Demand, rules: ScalingRules, past: Past = MappingProxyType({})) -> Advice | None:
        """Returns None while nothing is known."""
        if not demand.uses:
            return None

        def enough(use: float, full: float = FULL) -> int:
            away = 1 if demand.replicas > 1 else 0
            return min(max(math.ceil(use / full - 1e-9) + away, demand.replicas, rules.least), rules.most)

        ahead = {hour: _in_hours(hour, demand, past) for hour in HOURS}
        hours = {hour: max(map(enough, uses)) for hour, uses in ahead.items() if uses}
        before = self._advice
        current = before.nodes if before is not None and before.stands(demand.nodes) else demand.nodes
        needed, which = max((enough(use.soon), name) for name, use in demand.uses.items())
        spare = max(enough(use.soon, SPARE) for use in demand.uses.values())
        later = max((hours[hour] for hour in HOURS[:2] if hour in hours), default=0)
        self._rising = self._rising + 1 if needed > current else 0
        if max(spare, later) >= current or not demand.known:
            self._calm_since = None
        elif self._calm_since is None:
            self._calm_since = now
        reason = ""
        if self._rising >= _RISE_LOOKS:
            current = needed
        elif self._calm_since is not None and now - self._calm_since >= rules.calm_seconds:
            current, self._calm_since = current - 1, now
            reason = f"{_counted(current)} enough for a while now, with {1 - SPARE:.0%} to spare"
        reason = reason or _why(demand, rules, current, needed, which)
        self._advice = Advice(current, reason, hours, demand.nodes)
        return self._advice


def _in_hours(hours: int, demand: Demand, past: Past) -> list[float]:
    """Returns the expected usage of each resource in `hours` hours, by its course since this time yesterday.

    Returns nothing if yesterday is unknown. A resource without a known course, such as disks, which fill slowly, keeps
    its present usage.
    """
    found: list[float] = []
    known = False
    for name, use in demand.uses.items():
        then, later = _around(past.get(name, ()), _DAY), _around(past.get(name, ()), _DAY - hours * 3600)
        known = known or bool(then and later)
        found.append(use.now * max(later) / max(max(then), 1e-3) if then and later else use.now)
    return found if known else []


def _around(course: Sequence[tuple[float, float]], ago: float) -> list[float]:
    """Returns the usage within half an hour of a past time."""
    return [used for when, used in course if abs(when - ago) <= 1800]


def _counted(nodes: int) -> str:
    return f"{nodes} nodes are" if nodes != 1 else "1 node is"


def _why(demand: Demand, rules: ScalingRules, current: int, needed: int, which: str) -> str:
    if current <= demand.nodes:
        return f"{_counted(current)} enough"
    if needed < current:
        return f"{current} nodes were needed not long ago"
    if needed in (rules.least, demand.replicas):
        return f"there are to be at least {needed}"
    away = ", and one may be away" if demand.replicas > 1 else ""
    return f"the {which} of {demand.uses[which].soon:.1f} nodes may be in use within half an hour{away}"


def demand_of(survey: ClusterSurvey) -> Demand:
    """Converts the balancer's survey to the usage of the whole cluster, in capacities of a node."""
    cluster = survey.cluster
    alive = cluster.alive
    uses: dict[str, Use] = {}
    if alive.any() and len(cluster.leader):
        everywhere = cluster.shares().sum(axis=1, keepdims=True)
        for goal, resource in survey.resources.items():
            one = float(resource.capacity[alive].mean())
            sums = Sums.of(resource.expected, everywhere)
            soon = float((sums.median + sums.spread()).max())
            uses[goal.name.lower()] = Use(float(resource.load @ everywhere[:, 0]) / one, soon / one)
    known = Goal.CPU.name.lower() in uses
    if alive.any():
        disks = float(cluster.stored().sum() / np.mean(cluster.disk_capacity[alive]))
        uses[Goal.DISK.name.lower()] = Use(disks, disks)
    return Demand(int(alive.sum()), survey.most_replicas, uses, known)
