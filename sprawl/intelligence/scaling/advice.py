"""Recommends a number of brokers, scaling up early and down late.

It uses each resource's current and predicted usage, the usage over the last 24 hours, and a broker's capacity.
Utilization must stay below `MAX_UTILIZATION`, with one broker down if partitions are replicated. The recommendation is
never below the highest replication factor. Its reason reports enough capacity only if that was measured. Callers pass
the time.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

import numpy as np

from sprawl.base.contract.diagnosis import counted
from sprawl.intelligence.balancer.cluster import NOBODY, ClusterArrays
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.balancer.projection import BrokerSums, ForecastQuantiles, NodeResource
from sprawl.intelligence.balancer.survey import ClusterSurvey
from sprawl.intelligence.load.picture import UsageHistory

MAX_UTILIZATION: Final = 0.85
"""Maximum predicted p90 utilization of a broker."""
SCALE_DOWN_UTILIZATION: Final = 0.7
"""A broker is removed only if the remaining ones stay below this utilization."""
_SCALE_UP_EVALUATIONS: Final = 2
"""Number of consecutive evaluations that must ask for more brokers, so that one burst does not add a host."""
_CPU: Final = Goal.CPU.name.lower()
_DAY: Final = 86_400.0
HOURS: Final = (1, 2, 3, 4, 5, 6)


@dataclass(frozen=True, slots=True)
class ResourceUsage:
    """Usage of one resource by the whole cluster, in units of one broker's capacity."""

    now: float
    soon: float
    """The highest predicted p90 within half an hour; never below `now`."""
    fixed: float = 0.0
    """Each broker's usage without traffic. `now` and `soon` exclude it, because adding brokers does not spread it."""
    by_replicas: float = 0.0
    """Fraction of the usage that every replica incurs, leader or not. It does not fail over to other brokers."""
    guess: float | None = None
    """`soon` with linearly extrapolated costs, if traffic far exceeds any measured so far; otherwise None."""

    def nodes_for(self, use: float, limit: float, offline: int) -> int:
        """Returns the fewest brokers that sustain `use` below `limit`, while `offline` of them are down."""
        usable = limit - min(self.fixed, limit / 2)
        nodes = max(1 + offline, math.floor(use / usable))
        while use * ((1 - self.by_replicas) / (nodes - offline) + self.by_replicas / nodes) > usable + 1e-9:
            nodes += 1
        return nodes


@dataclass(frozen=True, slots=True)
class Demand:
    nodes: int
    """Number of active brokers."""
    replicas: int
    """Highest replication factor."""
    uses: Mapping[str, ResourceUsage]
    """Usage by resource; unknown resources are missing."""
    known: bool = True
    """True if CPU usage is known. Otherwise no broker is removed."""
    fullest: float = 0.0
    """Current usage of the busiest broker."""
    down: int = 0
    """Number of brokers that have replicas, and are not active."""
    remedy: str = ""
    """A client-side fix that would avoid adding brokers, if there is one."""


@dataclass(frozen=True, slots=True)
class ScalingRules:
    """The operator's settings."""

    minimum: int = 1
    maximum: int = 100
    calm_seconds: float = 3600.0
    """How long the cluster must have had a surplus broker before it is removed."""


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

    def is_valid_for(self, present: int) -> bool:
        """Returns True if the broker count is between the count at the time of the advice and the recommended one."""
        return min(self.present, self.nodes) <= present <= max(self.present, self.nodes)


class ScalingAdvisor:
    def __init__(self) -> None:
        self._advice: Advice | None = None
        self._shortage_count = 0
        self._surplus_since: float | None = None

    def poll(
        self,
        now: float,
        demand: Demand,
        rules: ScalingRules,
        past: UsageHistory = MappingProxyType({}),
        *,
        is_regular: bool = True,
    ) -> Advice | None:
        """Returns the advice, or None while nothing is known. Only regular evaluations count towards more brokers."""
        if not demand.uses:
            return None

        offline = 1 if demand.replicas > 1 else 0
        minimum = min(max(demand.replicas, rules.minimum), rules.maximum)

        def enough(use: ResourceUsage, amount: float, limit: float = MAX_UTILIZATION) -> int:
            return min(max(use.nodes_for(amount, limit, offline), minimum), rules.maximum)

        ahead = {hour: _usage_in_hours(hour, demand, past) for hour in HOURS}
        hours = {
            hour: max(map(enough, demand.uses.values(), uses, strict=False)) for hour, uses in ahead.items() if uses
        }
        before = self._advice
        current = before.nodes if before is not None and before.is_valid_for(demand.nodes) else demand.nodes
        current = max(current, min(demand.replicas, rules.maximum))
        required, bottleneck = max(
            (use.nodes_for(use.soon, MAX_UTILIZATION, offline), name) for name, use in demand.uses.items()
        )
        needed = min(max(required, minimum), rules.maximum)
        spare = max(enough(use, use.guess or use.soon, SCALE_DOWN_UTILIZATION) for use in demand.uses.values())
        later = max((hours[hour] for hour in HOURS[:2] if hour in hours), default=0)
        self._shortage_count = self._shortage_count + is_regular if needed > current else 0
        if max(spare, later) >= current or not demand.known:
            self._surplus_since = None
        elif self._surplus_since is None:
            self._surplus_since = now
        reason = ""
        if self._shortage_count >= _SCALE_UP_EVALUATIONS:
            current = needed
        elif self._surplus_since is not None and now - self._surplus_since >= rules.calm_seconds:
            current, self._surplus_since = current - 1, now
            reason = (
                f"{_brokers_are(current)} sufficient, with a sustained headroom of {1 - SCALE_DOWN_UTILIZATION:.0%}"
            )
        reason = reason or _reason(demand, rules, current, required, bottleneck)
        headline = _headline(demand, rules, current, required, bottleneck)
        self._advice = Advice(current, reason, hours, demand.nodes, headline)
        return self._advice


def _usage_in_hours(hours: int, demand: Demand, past: UsageHistory) -> list[float]:
    """Returns the predicted usage of each resource in `hours` hours, by scaling today's usage like yesterday's.

    Returns nothing if yesterday is unknown. A resource without a known trend, such as disks, which fill slowly, keeps
    its current usage.
    """
    usage: list[float] = []
    known = False
    for name, use in demand.uses.items():
        yesterday, later = (
            _usage_around(past.get(name, ()), _DAY),
            _usage_around(past.get(name, ()), _DAY - hours * 3600),
        )
        known = known or bool(yesterday and later)
        usage.append(use.now * max(later) / max(max(yesterday), 1e-3) if yesterday and later else use.now)
    return usage if known else []


def _usage_around(history: Sequence[tuple[float, float]], ago: float) -> list[float]:
    """Returns the usage within half an hour of a past time."""
    return [used for when, used in history if abs(when - ago) <= 1800]


def _brokers_are(nodes: int) -> str:
    return f"{nodes} brokers are" if nodes != 1 else "1 broker is"


def _headline(demand: Demand, rules: ScalingRules, current: int, required: int, bottleneck: str) -> str:
    """Summarizes why more brokers are recommended, because the current load may be low."""
    if current <= demand.nodes:
        return ""
    if current <= demand.replicas:
        return f"Replication factor requires {current} brokers"
    if current <= rules.minimum:
        return f"Configured minimum is {current} brokers"
    if required < current:
        return f"A recent forecast needed {current} brokers"

    resource = "CPU" if bottleneck == _CPU else bottleneck.capitalize()
    spare = " (1 spare)" if demand.replicas > 1 else ""
    return f"{resource} forecast needs {current} brokers{spare}"


def _reason(demand: Demand, rules: ScalingRules, current: int, required: int, bottleneck: str) -> str:
    """Returns the reason for the advice.

    `required` is the number of brokers that the resource `bottleneck` needs, regardless of the configured limits.
    """
    use = demand.uses[bottleneck]
    if required >= current and required > demand.nodes and required > demand.replicas:
        spare = ", plus one spare" if demand.replicas > 1 else ""
        resource = "CPU" if bottleneck == _CPU else bottleneck
        reason = (
            f"forecast: {use.soon + use.fixed * demand.nodes:.1f} brokers' worth of {resource} needed within 30 "
            f"minutes{spare}"
        )
        if required > rules.maximum:
            reason += f"; that requires {required} brokers, but sprawl.autoscale.nodes.max is {rules.maximum}"
        elif required > current:
            reason += f"; {required} brokers will be recommended if this persists"
        return f"{reason}. Before you add brokers, {demand.remedy}" if demand.remedy and bottleneck == _CPU else reason
    if current > demand.nodes:
        if current <= demand.replicas:
            down = f", and {_brokers_are(demand.down)} offline" if demand.down else ""
            return f"partitions have {counted(demand.replicas, 'replica')}{down}"
        if current <= rules.minimum:
            return f"sprawl.autoscale.nodes.min is {rules.minimum}"
        return f"{current} brokers were needed recently"
    if not demand.known:
        return f"{_brokers_are(current)} sufficient for storage; the load is not known yet"
    guesses = (
        use.nodes_for(use.guess, MAX_UTILIZATION, int(demand.replicas > 1)) for use in demand.uses.values() if use.guess
    )
    if (maximum := max(guesses, default=0)) > current:
        return f"{current} to {maximum} brokers are needed: predicted traffic far exceeds any measured so far"
    if demand.fullest > MAX_UTILIZATION:
        return f"{_brokers_are(current)} sufficient only if load is balanced: the busiest is at {demand.fullest:.0%}"
    return f"{_brokers_are(current)} sufficient"


def demand_of(survey: ClusterSurvey) -> Demand:
    """Converts the balancer's survey to the usage of the whole cluster, in units of one broker's capacity."""
    cluster = survey.cluster
    alive = cluster.alive
    uses: dict[str, ResourceUsage] = {}
    if alive.any() and len(cluster.leader):
        uses = {
            goal.name.lower(): _total_usage(cluster, resource.demand(cluster))
            for goal, resource in survey.resources.items()
        }
    known = _CPU in uses
    if alive.any():
        disks = float(cluster.stored().sum() / np.mean(cluster.disk_capacity[alive]))
        uses[Goal.DISK.name.lower()] = ResourceUsage(disks, disks)
    fullest = max((load for goal in survey.resources for load in survey.used(goal).values()), default=0.0)
    down = int((~alive[np.unique(cluster.replicas[cluster.replicas != NOBODY])]).sum())
    return Demand(int(alive.sum()), survey.max_replicas, uses, known, fullest, down, survey.remedy)


def _total_usage(cluster: ClusterArrays, resource: NodeResource) -> ResourceUsage:
    broker_capacity = 1 / float((1 / resource.capacity[cluster.alive]).mean())
    total_shares = cluster.shares(resource.follower).sum(axis=1, keepdims=True)
    now = float(resource.load @ total_shares[:, 0])

    def highest(expected: ForecastQuantiles) -> float:
        sums = BrokerSums.of(expected, total_shares)
        return max(now, float((sums.median + sums.spread()).max())) / broker_capacity

    median, upper = resource.expected.median, resource.expected.upper
    is_extrapolated = bool((median >= 0.999 * resource.reach).any() and median.any())
    soon = highest(ForecastQuantiles(median, np.minimum(upper, np.maximum(resource.reach, median))))
    peak = np.maximum(resource.load, resource.expected.median.max(axis=0))
    total = float(peak @ total_shares[:, 0])
    by_replicas = 1 - float((peak * (1 - resource.follower)).sum()) / total if total else 0.0
    fixed = float(np.broadcast_to(resource.fixed, cluster.alive.shape)[cluster.alive].mean())
    guess = highest(resource.expected) if is_extrapolated else None
    return ResourceUsage(now / broker_capacity, soon, fixed, by_replicas, guess)
