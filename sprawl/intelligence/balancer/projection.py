"""Projects each broker's load for one resource at each horizon, and the relief that a move would provide.

Partition medians are additive. Their spreads (p50 to p90) add linearly only to the extent that partitions are
correlated (`_TOGETHER`), and otherwise in quadrature. Adding the upper quantiles directly would assume the worst case
for all partitions simultaneously, and cause unnecessary moves. `Margin` calibrates the number of spreads for brokers.

Pressure is the expected squared load above the limit, under a Laplace distribution fitted to p50 and p90. A broker well
below the limit with an uncertain forecast is under some pressure, and one just below it with a certain forecast is
under little. The excess is squared because one broker far above the limit is worse than two slightly above it.

A busy leader is more efficient, because each fetch by its followers and consumers returns several batches. A partition
loses this saving when it moves to a lightly loaded broker (`NodeResource.gathered`), so moving partitions with small
batches rarely helps.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import numpy as np

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.intelligence.balancer.cluster import FOLLOWER, Candidates, ClusterArrays
from sprawl.intelligence.balancer.moves import Goal, MoveKind
from sprawl.intelligence.forecast.grid import Array, Integers
from sprawl.intelligence.forecast.trees import UPPER

if TYPE_CHECKING:
    from sprawl.intelligence.load.costs import LoadCosts

_TOGETHER: Final = 0.05
_UNIT: Final = 10.0
"""Scales pressure, so that a tenth of a node's capacity above the limit gives 0.1."""
_TAIL: Final = float(np.log(5))
"""Distance between the median and the .9 quantile of Laplace's distribution, in mean deviations."""
_MIN_SPREADS: Final = 0.3
"""Lower bound of the margin, because some uncertainty remains even after good forecasts."""
_MIN_DEVIATION: Final = 0.015
"""Part of a node by which reports and costs are wrong, even if the traffic is known."""
_NOTHING: Final = 1e-6
_OVERLOADED: Final = 0.98
_RELIEVED: Final = 0.8
"""Limit of the present load for leader moves, while a node is overloaded and so has more work than it reports."""
_GATHERING: Final = (0.6, 0.9)
"""Load of a node at which its fetches begin to take several batches, and at which they save all that they can."""
_MARGIN_PACE: Final = 0.05
_MIN_MARGIN: Final = -1.0
_MAX_MARGIN: Final = 4.0


@dataclass(frozen=True, slots=True)
class Expected:
    """Expected usage by the leader of each partition: [horizon, partition]."""

    median: Array
    upper: Array

    @property
    def doubt(self) -> Array:
        return np.maximum(self.upper - self.median, 0.0)


@dataclass(frozen=True, slots=True)
class NodeResource:
    """A resource of nodes that can run out. A node uses `fixed + load @ shares / capacity` of it."""

    expected: Expected
    load: Array
    """[partition]: present usage by its leader."""
    capacity: Array
    """[node]"""
    follower: Array | float = FOLLOWER
    """[partition]: a follower's usage, as a part of the leader's."""
    fixed: Array | float = 0.0
    """[node]: the part of its capacity that a node uses without any partition."""
    gathered: Array | float = 0.0
    """[partition]: the part by which the usage grows on all replicas, if the leadership leaves a full node."""
    shown: Callable[[Array], Array] = np.asarray
    """Converts the used part of a node to the figure that the node would report."""
    reach: float = math.inf
    """Usage of one partition up to which costs are measured. A median stops there, and its upper value is a guess."""

    def used(self, cluster: ClusterArrays) -> Array:
        """Returns `[node]`: the present usage, as a part of the capacity."""
        return np.asarray(self.fixed + self.load @ cluster.shares(self.follower) / self.capacity)


@dataclass(frozen=True, slots=True)
class Sums:
    """Sums over the partitions of each node: `[horizon, node]`."""

    median: Array
    doubt: Array
    square: Array

    @classmethod
    def of(cls, expected: Expected, shares: Array) -> Sums:
        return cls(expected.median @ shares, expected.doubt @ shares, expected.doubt**2 @ shares**2)

    def spread(self) -> Array:
        return np.sqrt(_TOGETHER * self.doubt**2 + (1 - _TOGETHER) * np.maximum(self.square, 0.0))

    def at(self, nodes: Integers) -> Sums:
        return Sums(self.median[:, nodes], self.doubt[:, nodes], self.square[:, nodes])

    def changed(self, expected: Expected, before: Array, after: Array) -> Sums:
        """Returns the sums after the part of one partition in each column has changed from `before` to `after`."""
        doubt = expected.doubt
        return Sums(
            self.median + (after - before) * expected.median,
            self.doubt + (after - before) * doubt,
            self.square + (after**2 - before**2) * doubt**2,
        )


class Projection:
    """Its first horizon is the present, so that no forecast hides an overload."""

    def __init__(
        self, cluster: ClusterArrays, resource: NodeResource, margin: Array, weights: Array, limit: float
    ) -> None:
        """`margin` has the horizons of the forecast. `weights` begin with that of the present."""
        load, ahead = resource.load, resource.expected
        self._capacity = np.where(cluster.alive, resource.capacity, np.inf)
        self._fixed = np.where(cluster.alive, resource.fixed, 0.0)
        self._expected = Expected(np.vstack([load, ahead.median]), np.vstack([load, ahead.upper]))
        self._follower = np.broadcast_to(resource.follower, load.shape)
        self._gathered = np.broadcast_to(resource.gathered, load.shape)
        self._margin = np.hstack([0.0, margin])[:, None]
        self._weights = weights[:, None]
        self._limit = limit
        self._shown = resource.shown
        self._shares = cluster.shares(resource.follower)
        self._sums = Sums.of(self._expected, self._shares)
        likely = (self._fixed + self._sums.median / self._capacity).max(axis=0)
        self._leader_limits = np.full(self._weights.shape, limit)
        if (self._used()[0] > _OVERLOADED).any():
            self._leader_limits[0] = min(limit, _RELIEVED)
        self._gathering = np.interp(likely, _GATHERING, (0.0, 1.0))
        self._led = np.bincount(cluster.leader, self._expected.median.max(axis=0), len(self._capacity))

    def fullness(self) -> Array:
        """Returns `[horizon, node]`: the load that is exceeded one time in ten, as a part of the node's capacity."""
        return self._shown(self._used())

    def worst_horizon(self, node: int) -> int:
        """Returns the present for a node that is above the limit already, or else the horizon of its peak."""
        used = self._used()[:, node]
        return 0 if used[0] > self._limit else int(used.round(6).argmax())

    def _used(self) -> Array:
        return np.asarray(self._fixed + (self._sums.median + self._margin * self._sums.spread()) / self._capacity)

    def pressure(self, what: MoveKind = MoveKind.LEADER) -> Array:
        """Returns `[node]`: the pressure that calls for this kind of move."""
        return self._pressure(self._sums, np.arange(len(self._capacity)), what)

    def gains(self, source: int, moves: Candidates) -> Array:
        """Returns by how much pressure falls on source and target with each of the moves, taken alone."""
        rows, pressure = moves.partitions, self.pressure(moves.what)
        expected = Expected(self._expected.median[:, rows], self._expected.upper[:, rows])
        gains = np.zeros(len(rows))
        for nodes, after in zip((np.full(len(rows), source), moves.targets), self._parts(source, moves), strict=True):
            sums = self._sums.at(nodes).changed(expected, self._shares[rows, nodes], after)
            gains += pressure[nodes] - self._pressure(sums, nodes, moves.what)
        return gains

    def move(self, source: int, one: Candidates) -> None:
        rows = one.partitions
        before = self._shares[rows[0]].copy()
        after = before * self._growth(source, one)
        (after[source],), (after[one.targets[0]],) = self._parts(source, one)
        expected = Expected(self._expected.median[:, rows], self._expected.upper[:, rows])
        self._sums = self._sums.changed(expected, before, after)
        self._shares[rows[0]] = after

    def _growth(self, source: int, moves: Candidates) -> Array:
        """A target that leads as much as the source has its fetches already, and the partition shares them."""
        alone = np.maximum(1 - self._led[moves.targets] / max(self._led[source], _NOTHING), 0.0)
        return np.asarray(1 + moves.leads * alone * self._gathering[source] * self._gathered[moves.partitions])

    def _parts(self, source: int, moves: Candidates) -> tuple[Array, Array]:
        """Returns the parts of each moved partition's present load that source and target will carry."""
        growth, follower = self._growth(source, moves), self._follower[moves.partitions]
        return growth * follower * (moves.what is MoveKind.LEADER), growth * np.where(moves.leads, 1.0, follower)

    def _pressure(self, sums: Sums, nodes: Integers, what: MoveKind) -> Array:
        """Returns the mean square of the load above the limit.

        With `d` from the median up to the limit and a mean deviation `b`, it is `b² exp(-d/b)`. With a median above the
        limit, it is `d² + 2b² - b² exp(d/b)`.
        """
        capacity = self._capacity[nodes]
        limit = self._leader_limits if what is MoveKind.LEADER else self._limit
        room = limit - self._fixed[nodes] - sums.median / capacity
        mean = np.maximum(np.maximum(self._margin, _MIN_SPREADS) * sums.spread() / capacity / _TAIL, _MIN_DEVIATION)
        tail = mean**2 * np.exp(-np.abs(room) / mean)
        beyond = np.where(room > 0, tail, room**2 + 2 * mean**2 - tail)
        return np.asarray((self._weights * beyond).sum(axis=0) * _UNIT)


class Margin:
    """Calibrates the margin that is added to load forecasts of nodes, so that the load exceeds them one time in ten.

    Forecasts of partitions are calibrated one by one (`forecast.conformal`), but their sums are not. Neither is the
    present load where it replaces a forecast. Forecasts of nodes are therefore judged as nodes, using the busier half
    of them, with one number per horizon. The margin is the number of spreads to add to a node's median.
    """

    def __init__(self, horizons: Sequence[int]) -> None:
        """`horizons` are in steps: the time after which a forecast can be judged."""
        self._horizons = tuple(horizons)
        self._past: deque[Expected] = deque(maxlen=max(horizons) + 1)
        self.doubts = np.ones(len(self._horizons))

    def renumber(self, before: Integers) -> None:
        """`before` holds the previous number of each partition; -1 for a new one, of which no load was expected."""
        if (before < 0).all():
            self._past.clear()
        for each in range(len(self._past)):
            old = self._past[each]
            self._past[each] = Expected(
                np.where(before >= 0, old.median[:, before], 0.0), np.where(before >= 0, old.upper[:, before], 0.0)
            )

    def learn(self, load: Array, shares: Array, expected: Expected) -> None:
        """Learns from one step: the present load, the nodes that carry it, and the new forecast.

        Earlier forecasts are summed up by the present placement, so that moves do not count as errors.
        """
        carried = load @ shares
        for number, horizon in enumerate(self._horizons):
            if len(self._past) < horizon:
                continue
            sums = Sums.of(self._past[-horizon], shares)
            median, spread = sums.median[number], sums.spread()[number]
            busy = (median >= np.sort(median)[len(median) // 2]) & (spread > 0)
            if busy.any():
                above = np.mean(carried[busy] > median[busy] + self.doubts[number] * spread[busy])
                self.doubts[number] += _MARGIN_PACE * (above - (1 - UPPER))
        self.doubts = np.clip(self.doubts, _MIN_MARGIN, _MAX_MARGIN)
        self._past.append(expected)


@dataclass(frozen=True, slots=True)
class Outlook:
    """The present and expected load of all partitions, as used by the balancer, the scaling advice and the API.

    Unknown load never counts as 0: partitions with too little history are left out.
    """

    at_ms: int
    """Wall-clock time of the outlook."""
    partitions: tuple[TopicIdPartition, ...]
    """The partitions behind the indices of the arrays."""
    load: Mapping[Goal, Array]
    """`[partition]`: present usage by its leader. `NETWORK`: bytes per second, in and out; `CPU`: part of the node."""
    expected: Mapping[Goal, Expected]
    """The same, 5, 15 and 30 minutes ahead (`grid.HORIZON_MINUTES`)."""
    foreseen_by: str
    """Source of the forecast: `model`, `baseline`, or `now` (the present load, while too little history is known)."""
    traffic: Array | None = None
    """`[bytes in, bytes out, requests in, requests out; partition]` per second; None: not measured."""
    lag: Array | None = None
    """`[partition]`: largest lag of any group, in records; NaN: no group, or unknown. None: not measured."""
    expected_batches: Expected | None = None
    """Batches in and reads out, per second. None: not measured."""
    costs: LoadCosts | None = None
    """The measured relation between traffic and `CPU`. None: not measured."""

    def peak_traffic(self) -> tuple[Array, Array]:
        """Returns the most bytes and batches of each partition, now or at the median of any horizon."""
        assert self.traffic is not None, "traffic is measured"
        assert self.expected_batches is not None, "traffic is measured"
        return (
            np.maximum(self.load[Goal.NETWORK], self.expected[Goal.NETWORK].median.max(axis=0)),
            np.maximum(self.traffic[2] + self.traffic[3], self.expected_batches.median.max(axis=0)),
        )
