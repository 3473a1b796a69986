"""Recommends a number of brokers, scaling up early and down late.

It uses each resource's current and predicted usage, the usage over the last 24 hours, and a broker's capacity.
Utilization must stay below `FULL`, with one broker down if partitions are replicated. The recommendation is never below
the highest replication factor. Its reason reports enough capacity only if that was measured. Callers pass the time.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.cluster import NOBODY, ClusterArrays
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import Expected, NodeResource, Sums
from sprawl.intelligence.balancer.survey import ClusterSurvey
from sprawl.intelligence.load.picture import Past

FULL: Final = 0.85
"""Fraction of its capacity that a broker may use, with 90% probability."""
SPARE: Final = 0.7
"""Limit for the remaining brokers before one broker is removed."""
_RISE_POLLS: Final = 2
"""Number of consecutive evaluations that must ask for more brokers, so that one burst does not add a host."""
_CPU: Final = Goal.CPU.name.lower()
_DAY: Final = 86_400.0
HOURS: Final = (1, 2, 3, 4, 5, 6)


@dataclass(frozen=True, slots=True)
class Use:
    """Usage of one resource by the whole cluster, in units of one broker's capacity."""

    now: float
    soon: float
    """Predicted peak within half an hour, with 90% probability; never below `now`."""
    fixed: float = 0.0
    """Usage of each broker without traffic. It is no part of `now` and `soon`, because a new broker has it too."""
    by_replicas: float = 0.0
    """Fraction of the usage that stays with a replica. The other brokers do not take it over from a broker that is
    down."""
    guess: float | None = None
    """`soon` with linearly extrapolated costs, if traffic far exceeds any measured so far; otherwise None."""

    def nodes_for(self, use: float, full: float, away: int) -> int:
        """Returns the fewest brokers that sustain `use` below `full`, while `away` of them are down."""
        room = full - min(self.fixed, full / 2)
        nodes = max(1 + away, math.floor(use / room))
        while use * ((1 - self.by_replicas) / (nodes - away) + self.by_replicas / nodes) > room + 1e-9:
            nodes += 1
        return nodes


@dataclass(frozen=True, slots=True)
class Demand:
    nodes: int
    """Number of active brokers."""
    replicas: int
    """Highest replication factor."""
    uses: Mapping[str, Use]
    """Usage by resource; unknown resources are missing."""
    known: bool = True
    """True if enough is known to remove a broker."""
    fullest: float = 0.0
    """Current usage of the busiest broker."""
    down: int = 0
    """Number of brokers that have replicas, and are not active."""
    remedy: str = ""
    """A change of clients that would help instead of more brokers."""


@dataclass(frozen=True, slots=True)
class ScalingRules:
    """The operator's settings."""

    minimum: int = 1
    maximum: int = 100
    calm_seconds: float = 3600.0
    """Time for which one broker fewer must have been enough before one is removed."""


@dataclass(frozen=True, slots=True)
class Advice:
    nodes: int
    reason: str
    hours: Mapping[int, int]
    """Number of brokers needed in 1 to 6 hours, estimated from yesterday."""
    present: int
    """Number of active brokers when the advice was given."""
    headline: str = ""
    """The cause of a shortage of brokers in a few words, or empty if there is no shortage."""

    def stands(self, present: int) -> bool:
        """Returns False if the number of brokers has changed in another way, because a broker was added, removed, or
        failed."""
        return min(self.present, self.nodes) <= present <= max(self.present, self.nodes)


class Sizing:
    def __init__(self) -> None:
        self._advice: Advice | None = None
        self._rising = 0
        self._calm_since: float | None = None

    def poll(
        self,
        now: float,
        demand: Demand,
        rules: ScalingRules,
        past: Past = MappingProxyType({}),
        *,
        is_regular: bool = True,
    ) -> Advice | None:
        """Returns the advice, or None while nothing is known. Only regular evaluations count towards more brokers."""
        if not demand.uses:
            return None

        away = 1 if demand.replicas > 1 else 0
        minimum = min(max(demand.replicas, rules.minimum), rules.maximum)

        def enough(use: Use, amount: float, full: float = FULL) -> int:
            return min(max(use.nodes_for(amount, full, away), minimum), rules.maximum)

        ahead = {hour: _in_hours(hour, demand, past) for hour in HOURS}
        hours = {hour: max(map(enough, demand.uses.values(), uses)) for hour, uses in ahead.items() if uses}
        before = self._advice
        current = before.nodes if before is not None and before.stands(demand.nodes) else demand.nodes
        current = max(current, min(demand.replicas, rules.maximum))
        wanted, which = max((use.nodes_for(use.soon, FULL, away), name) for name, use in demand.uses.items())
        needed = min(max(wanted, minimum), rules.maximum)
        spare = max(enough(use, use.guess or use.soon, SPARE) for use in demand.uses.values())
        later = max((hours[hour] for hour in HOURS[:2] if hour in hours), default=0)
        self._rising = self._rising + is_regular if needed > current else 0
        if max(spare, later) >= current or not demand.known:
            self._calm_since = None
        elif self._calm_since is None:
            self._calm_since = now
        reason = ""
        if self._rising >= _RISE_POLLS:
            current = needed
        elif self._calm_since is not None and now - self._calm_since >= rules.calm_seconds:
            current, self._calm_since = current - 1, now
            reason = f"{_counted(current)} sufficient, with a sustained headroom of {1 - SPARE:.0%}"
        reason = reason or _why(demand, rules, current, wanted, which)
        self._advice = Advice(current, reason, hours, demand.nodes, _headline(demand, rules, current, wanted, which))
        return self._advice


def _in_hours(hours: int, demand: Demand, past: Past) -> list[float]:
    """Returns the predicted usage of each resource in `hours` hours, by its trend since this time yesterday.

    Returns nothing if yesterday is unknown. A resource without a known trend, such as disks, which fill slowly, keeps
    its current usage.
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
    return f"{nodes} brokers are" if nodes != 1 else "1 broker is"


def _headline(demand: Demand, rules: ScalingRules, current: int, wanted: int, which: str) -> str:
    """Summarizes why more brokers are recommended, because the current load may be low."""
    if current <= demand.nodes:
        return ""
    if current <= demand.replicas:
        return f"Replication factor requires {current} brokers"
    if current <= rules.minimum:
        return f"Configured minimum is {current} brokers"
    if wanted < current:
        return f"A recent forecast needed {current} brokers"

    resource = "CPU" if which == _CPU else which.capitalize()
    spare = " (1 spare)" if demand.replicas > 1 else ""
    return f"{resource} forecast needs {current} brokers{spare}"


def _why(demand: Demand, rules: ScalingRules, current: int, wanted: int, which: str) -> str:
    """Returns the reason for the advice.

    `wanted` is the number of brokers that the resource `which` needs, regardless of the configured limits.
    """
    use = demand.uses[which]
    if wanted >= current and wanted > demand.nodes and wanted > demand.replicas:
        spare = ", plus one spare" if demand.replicas > 1 else ""
        resource = "CPU" if which == _CPU else which
        reason = (
            f"forecast: {use.soon + use.fixed * demand.nodes:.1f} brokers' worth of {resource} needed within 30 "
            f"minutes{spare}"
        )
        if wanted > rules.maximum:
            reason += f"; that requires {wanted} brokers, but sprawl.autoscale.nodes.max is {rules.maximum}"
        elif wanted > current:
            reason += f"; {wanted} brokers will be recommended if this persists"
        return f"{reason}. Before you add brokers, {demand.remedy}" if demand.remedy and which == _CPU else reason
    if current > demand.nodes:
        if current <= demand.replicas:
            down = f", and {_counted(demand.down)} offline" if demand.down else ""
            return f"partitions have {demand.replicas} replicas{down}"
        if current <= rules.minimum:
            return f"sprawl.autoscale.nodes.min is {rules.minimum}"
        return f"{current} brokers were needed recently"
    if not demand.known:
        return f"{_counted(current)} sufficient for storage; the load is not known yet"
    guesses = (use.nodes_for(use.guess, FULL, int(demand.replicas > 1)) for use in demand.uses.values() if use.guess)
    if (maximum := max(guesses, default=0)) > current:
        return f"{current} to {maximum} brokers are needed: predicted traffic far exceeds any measured so far"
    if demand.fullest > FULL:
        return f"{_counted(current)} sufficient only if load is balanced: the busiest is at {demand.fullest:.0%}"
    return f"{_counted(current)} sufficient"


def demand_of(survey: ClusterSurvey) -> Demand:
    """Converts the balancer's survey to the usage of the whole cluster, in units of one broker's capacity."""
    cluster = survey.cluster
    alive = cluster.alive
    uses: dict[str, Use] = {}
    if alive.any() and len(cluster.leader):
        uses = {
            goal.name.lower(): _use_of(cluster, resource.demand(cluster)) for goal, resource in survey.resources.items()
        }
    known = _CPU in uses
    if alive.any():
        disks = float(cluster.stored().sum() / np.mean(cluster.disk_capacity[alive]))
        uses[Goal.DISK.name.lower()] = Use(disks, disks)
    fullest = max((part for goal in survey.resources for part in survey.used(goal).values()), default=0.0)
    down = int((~alive[np.unique(cluster.replicas[cluster.replicas != NOBODY])]).sum())
    return Demand(int(alive.sum()), survey.max_replicas, uses, known, fullest, down, survey.remedy)


def _use_of(cluster: ClusterArrays, resource: NodeResource) -> Use:
    one = 1 / float((1 / resource.capacity[cluster.alive]).mean())
    everywhere = cluster.shares(resource.follower).sum(axis=1, keepdims=True)
    now = float(resource.load @ everywhere[:, 0])

    def highest(expected: Expected) -> float:
        sums = Sums.of(expected, everywhere)
        return max(now, float((sums.median + sums.spread()).max())) / one

    median, upper = resource.expected.median, resource.expected.upper
    is_beyond = bool((median >= 0.999 * resource.reach).any() and median.any())
    soon = highest(Expected(median, np.minimum(upper, np.maximum(resource.reach, median))))
    peak = np.maximum(resource.load, resource.expected.median.max(axis=0))
    total = float(peak @ everywhere[:, 0])
    by_replicas = 1 - float((peak * (1 - resource.follower)).sum()) / total if total else 0.0
    fixed = float(np.broadcast_to(resource.fixed, cluster.alive.shape)[cluster.alive].mean())
    return Use(now / one, soon, fixed, by_replicas, highest(resource.expected) if is_beyond else None)
