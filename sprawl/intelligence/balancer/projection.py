"""Projects each broker's load for one resource at each horizon, and the relief that a move would provide.

Partition medians are additive. Their spreads (p50 to p90) add linearly only to the extent that partitions are
correlated (`_CORRELATION`), and otherwise in quadrature. Adding the upper quantiles directly would assume the worst
case for all partitions simultaneously, and cause unnecessary moves. `Margin` calibrates the number of spreads for
brokers.

Pressure is the expected squared load above the limit, under a Laplace distribution fitted to p50 and p90. A broker well
below the limit with an uncertain forecast is under some pressure, and one just below it with a certain forecast is
under little. The excess is squared because one broker far above the limit is worse than two slightly above it.

A saturated leader has more demand than measured work, because it spreads the fixed cost of a fetch round over more
records. Moves and the recommended number of brokers are therefore based on `NodeResource.demand`.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import numpy as np

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.intelligence.balancer.cluster import DEFAULT_FOLLOWER_SHARE, Candidates, ClusterArrays
from sprawl.intelligence.balancer.moves import Goal, MoveKind
from sprawl.intelligence.forecast.grid import Array, Integers, Mask
from sprawl.intelligence.forecast.trees import UPPER

if TYPE_CHECKING:
    from sprawl.intelligence.load.costs import LoadCosts

_CORRELATION: Final = 0.05
_PRESSURE_SCALE: Final = 10.0
"""Scales pressure, so that a tenth of a broker's capacity above the limit gives 0.1."""
_LAPLACE_P90: Final = float(np.log(5))
"""Distance from the median to the p90 of a Laplace distribution, in units of its scale parameter."""
_MIN_SPREADS: Final = 0.3
"""Lower bound of the margin when computing pressure, because some uncertainty remains even after accurate forecasts."""
_MIN_DEVIATION: Final = 0.015
"""Error of load reports and the cost model even if traffic is known exactly, as a fraction of a broker's capacity."""
_OVERLOADED: Final = 0.98
_RELIEF_TARGET: Final = 0.7
"""Target load for leader moves at a horizon with an overloaded broker. The load that remains on such a broker can be
about 25 percentage points higher than predicted, so the headroom avoids a second plan."""
_SATURATION_RANGE: Final = (0.9, 1.0)
"""The utilization at which a broker begins to serve fewer and larger fetches, and that at which it is saturated."""
_MARGIN_LEARNING_RATE: Final = 0.05
_MIN_MARGIN: Final = -1.0
_MAX_MARGIN: Final = 4.0


@dataclass(frozen=True, slots=True)
class ForecastQuantiles:
    """Predicted usage by the leader of each partition: [horizon, partition]."""

    median: Array
    upper: Array

    @property
    def uncertainty(self) -> Array:
        return np.maximum(self.upper - self.median, 0.0)


@dataclass(frozen=True, slots=True)
class NodeResource:
    """A resource of brokers that can run out. A broker uses `fixed + load @ shares / capacity` of it."""

    expected: ForecastQuantiles
    load: Array
    """[partition]: current usage by its leader."""
    capacity: Array
    """[node]"""
    follower: Array | float = DEFAULT_FOLLOWER_SHARE
    """[partition]: a follower's usage, as a fraction of the leader's."""
    fixed: Array | float = 0.0
    """[node]: the part of its capacity that a broker uses without any partition."""
    round_growth: Array | float = 1.0
    """[partition]: the factor by which the usage grows on all replicas once a saturated leader is relieved."""
    to_reported_load: Callable[[Array], Array] = np.asarray
    """Converts a broker's utilization to the load that it would report."""
    reach: float = math.inf
    """The largest usage of a partition for which the cost model is trusted. It caps the median, but not the p90."""

    def used(self, cluster: ClusterArrays) -> Array:
        """Returns `[node]`: the current usage, as a fraction of the capacity."""
        return np.asarray(self.fixed + self.load @ cluster.shares(self.follower) / self.capacity)

    def demand(self, cluster: ClusterArrays) -> NodeResource:
        """Returns the resource with the usage that its partitions would have on unsaturated leaders.

        That usage is higher, because a saturated leader handles fewer and larger batches and fetches.
        """
        usage = np.vstack([self.load, self.expected.median]) @ cluster.shares(self.follower) / self.capacity
        saturation = np.interp(self.fixed + usage, _SATURATION_RANGE, (0.0, 1.0))[:, cluster.leader]
        growth = 1 + saturation * (self.round_growth - 1)
        expected = ForecastQuantiles(self.expected.median * growth[1:], self.expected.upper * growth[1:])
        return replace(self, load=self.load * growth[0], expected=expected, round_growth=1.0)


@dataclass(frozen=True, slots=True)
class BrokerSums:
    """Sums over the partitions of each broker: `[horizon, node]`."""

    median: Array
    uncertainty: Array
    squared_uncertainty: Array

    @classmethod
    def of(cls, expected: ForecastQuantiles, shares: Array) -> BrokerSums:
        return cls(expected.median @ shares, expected.uncertainty @ shares, expected.uncertainty**2 @ shares**2)

    def spread(self) -> Array:
        uncorrelated = (1 - _CORRELATION) * np.maximum(self.squared_uncertainty, 0.0)
        return np.sqrt(_CORRELATION * self.uncertainty**2 + uncorrelated)

    def at(self, nodes: Integers) -> BrokerSums:
        return BrokerSums(self.median[:, nodes], self.uncertainty[:, nodes], self.squared_uncertainty[:, nodes])

    def changed(self, expected: ForecastQuantiles, before: Array, after: Array) -> BrokerSums:
        """Returns the sums after a move changes each broker's share of a partition's load from `before` to `after`."""
        uncertainty = expected.uncertainty
        return BrokerSums(
            self.median + (after - before) * expected.median,
            self.uncertainty + (after - before) * uncertainty,
            self.squared_uncertainty + (after**2 - before**2) * uncertainty**2,
        )


class Projection:
    """The projected load of all brokers. The first horizon is the present, so that no forecast can hide an overload."""

    def __init__(
        self, cluster: ClusterArrays, resource: NodeResource, margin: Array, weights: Array, limit: float
    ) -> None:
        """Projects one resource's load on each broker.

        `margin` has one value per forecast horizon. `weights` has an additional first value for the current load.
        """
        load, forecast = resource.load, resource.expected
        self._capacity = np.where(cluster.alive, resource.capacity, np.inf)
        self._fixed = np.where(cluster.alive, resource.fixed, 0.0)
        self._expected = ForecastQuantiles(np.vstack([load, forecast.median]), np.vstack([load, forecast.upper]))
        self._follower = np.broadcast_to(resource.follower, load.shape)
        self._margin = np.hstack([0.0, margin])[:, None]
        self._weights = weights[:, None]
        self._limit = limit
        self._to_reported_load = resource.to_reported_load
        self._shares = cluster.shares(resource.follower)
        self._sums = BrokerSums.of(self._expected, self._shares)
        median_load = self._fixed + self._sums.median / self._capacity
        has_overload = median_load.max(axis=1, keepdims=True) > _OVERLOADED
        self._leader_limits = np.where(has_overload, min(limit, _RELIEF_TARGET), limit)

    def fullness(self) -> Array:
        """Returns `[horizon, node]`: the p90 load, as a fraction of the broker's capacity."""
        return self._to_reported_load(self.used())

    def median_fullness(self) -> Array:
        """Returns `[horizon, node]`: the most likely load."""
        return self._to_reported_load(self._fixed + self._sums.median / self._capacity)

    def worst_horizon(self, node: int) -> int:
        """Returns the horizon index of a broker's peak load, or 0 (the present) if it already exceeds the limit."""
        used = self.used()[:, node]
        return 0 if used[0] > self._limit else int(used.round(6).argmax())

    def used(self) -> Array:
        """Returns `[horizon, node]`: the p90 utilization. Unlike `fullness`, it stays linear above capacity."""
        return np.asarray(self._fixed + (self._sums.median + self._margin * self._sums.spread()) / self._capacity)

    def pressure(self, kind: MoveKind = MoveKind.LEADER) -> Array:
        """Returns each broker's pressure: its expected squared load above the limit for this kind of move."""
        return self._pressure(self._sums, np.arange(len(self._capacity)), kind)

    def gains(self, source: int, moves: Candidates) -> Array:
        """Returns how much each candidate move alone would reduce the combined pressure on its source and target."""
        rows, pressure = moves.partitions, self.pressure(moves.what)
        expected = ForecastQuantiles(self._expected.median[:, rows], self._expected.upper[:, rows])
        gains = np.zeros(len(rows))
        for nodes, after in zip((np.full(len(rows), source), moves.targets), self._shares_after(moves), strict=True):
            sums = self._sums.at(nodes).changed(expected, self._shares[rows, nodes], after)
            gains += pressure[nodes] - self._pressure(sums, nodes, moves.what)
        return gains

    def relief(self, source: int, moves: Candidates) -> Array:
        """Returns the fraction of the source's capacity that each move frees, at the horizon where that is largest."""
        rows = moves.partitions
        remaining, _ = self._shares_after(moves)
        peak = self._expected.median[:, rows].max(axis=0)
        return np.asarray((self._shares[rows, source] - remaining) * peak / self._capacity[source])

    def overloads_target(self, moves: Candidates) -> Mask:
        """Returns the moves after which the target's predicted median load exceeds its capacity at any horizon."""
        rows, targets = moves.partitions, moves.targets
        _, share = self._shares_after(moves)
        usage = self._sums.median[:, targets] + (share - self._shares[rows, targets]) * self._expected.median[:, rows]
        return np.asarray(self._fixed[targets] + usage.max(axis=0) / self._capacity[targets] > 1)

    def move(self, source: int, chosen: Candidates) -> None:
        rows = chosen.partitions
        before = self._shares[rows[0]].copy()
        after = before.copy()
        (after[source],), (after[chosen.targets[0]],) = self._shares_after(chosen)
        expected = ForecastQuantiles(self._expected.median[:, rows], self._expected.upper[:, rows])
        self._sums = self._sums.changed(expected, before, after)
        self._shares[rows[0]] = after

    def _shares_after(self, moves: Candidates) -> tuple[Array, Array]:
        """Returns the fractions of each moved partition's load that its source and its target will have."""
        follower = self._follower[moves.partitions]
        return follower * (moves.what is MoveKind.LEADER), np.where(moves.leads, 1.0, follower)

    def _pressure(self, sums: BrokerSums, nodes: Integers, kind: MoveKind) -> Array:
        """Returns the mean square of the load above the limit.

        For a Laplace distribution with scale `b` and headroom `d = limit - median`, it is `b² exp(-d/b)`. With a median
        above the limit, it is `d² + 2b² - b² exp(d/b)`.
        """
        capacity = self._capacity[nodes]
        limit = self._leader_limits if kind is MoveKind.LEADER else self._limit
        headroom = limit - self._fixed[nodes] - sums.median / capacity
        spread = np.maximum(self._margin, _MIN_SPREADS) * sums.spread() / capacity
        deviation = np.maximum(spread / _LAPLACE_P90, _MIN_DEVIATION)
        tail = deviation**2 * np.exp(-np.abs(headroom) / deviation)
        squared_excess = np.where(headroom > 0, tail, headroom**2 + 2 * deviation**2 - tail)
        return np.asarray((self._weights * squared_excess).sum(axis=0) * _PRESSURE_SCALE)


class Margin:
    """Calibrates the margin that is added to load forecasts of brokers, so that the load exceeds them one time in ten.

    Forecasts of partitions are calibrated one by one (`judge.Calibration`), but their sums are not. Neither is the
    current load where it replaces a forecast. Forecasts are therefore scored per broker, using the busier half of the
    brokers, with one number per horizon. The margin is the number of spreads to add to a broker's median.
    """

    def __init__(self, horizons: Sequence[int]) -> None:
        """Takes the forecast horizons in steps, after which each forecast can be scored."""
        self._horizons = tuple(horizons)
        self._past: deque[ForecastQuantiles] = deque(maxlen=max(horizons) + 1)
        self.spreads = np.ones(len(self._horizons))

    def renumber(self, before: Integers) -> None:
        """Reindexes the partitions.

        `before` has each partition's previous index, or -1 for a new one, whose predicted load was zero.
        """
        if (before < 0).all():
            self._past.clear()
        for index in range(len(self._past)):
            old = self._past[index]
            self._past[index] = ForecastQuantiles(
                np.where(before >= 0, old.median[:, before], 0.0), np.where(before >= 0, old.upper[:, before], 0.0)
            )

    def learn(self, load: Array, shares: Array, expected: ForecastQuantiles) -> None:
        """Adjusts the margin by scoring earlier forecasts against the current load, and stores the new forecast.

        Earlier forecasts are summed per broker using the current placement, `shares`, so that moves do not count as
        errors.
        """
        actual = load @ shares
        for index, horizon in enumerate(self._horizons):
            if len(self._past) < horizon:
                continue
            sums = BrokerSums.of(self._past[-horizon], shares)
            median, spread = sums.median[index], sums.spread()[index]
            busy = (median >= np.sort(median)[len(median) // 2]) & (spread > 0)
            if busy.any():
                above = np.mean(actual[busy] > median[busy] + self.spreads[index] * spread[busy])
                self.spreads[index] += _MARGIN_LEARNING_RATE * (above - (1 - UPPER))
        self.spreads = np.clip(self.spreads, _MIN_MARGIN, _MAX_MARGIN)
        self._past.append(expected)


@dataclass(frozen=True, slots=True)
class Outlook:
    """The present and predicted load of all partitions, as used by the balancer, the scaling advice and the API.

    Unknown load never counts as 0: partitions with too little history are left out.
    """

    at_ms: int
    """Wall-clock time at which the load was computed."""
    partitions: tuple[TopicIdPartition, ...]
    """The partition for each array index."""
    load: Mapping[Goal, Array]
    """Each partition's current usage of its leader: inbound plus outbound bytes per second for `NETWORK`, and a
    fraction of the broker's capacity for `CPU`."""
    expected: Mapping[Goal, ForecastQuantiles]
    """The predicted `load` in 5, 15 and 30 minutes (`grid.HORIZON_MINUTES`)."""
    foreseen_by: str
    """Source of the forecast: `model`, `baseline`, or `now` (the current load, while too little history is known)."""
    traffic: Array | None = None
    """`[bytes in, bytes out, requests in, requests out; partition]` per second; None: not measured."""
    lag: Array | None = None
    """`[partition]`: largest lag of any group, in records; NaN: no group, or unknown. None: not measured."""
    expected_batches: ForecastQuantiles | None = None
    """The predicted produced batches plus reads, per second. None: not measured."""
    costs: LoadCosts | None = None
    """The measured relation between traffic and `CPU`. None: not measured."""

    def peak_traffic(self) -> tuple[Array, Array]:
        """Returns each partition's peak byte and batch rates, over the present and the medians of all horizons."""
        assert self.traffic is not None, "traffic is measured"
        assert self.expected_batches is not None, "traffic is measured"
        return (
            np.maximum(self.load[Goal.NETWORK], self.expected[Goal.NETWORK].median.max(axis=0)),
            np.maximum(self.traffic[2] + self.traffic[3], self.expected_batches.median.max(axis=0)),
        )

    def peak_batch_growth(self) -> Array:
        """Returns the ratio of each partition's bytes per batch at its peak to those now. It is 1 if idle or lower."""
        assert self.traffic is not None, "traffic is measured"
        peak_size, peak_batches = self.peak_traffic()
        now, peak = self.load[Goal.NETWORK] * peak_batches, peak_size * (self.traffic[2] + self.traffic[3])
        return np.asarray(np.maximum(np.divide(peak, now, out=np.ones(len(now)), where=now > 0), 1.0))
