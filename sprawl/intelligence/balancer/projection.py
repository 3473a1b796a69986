"""Projects the load of one resource on each node for each horizon, and the relief that a move would give.

Medians of partitions add up. Their spreads (from the median to the .9 quantile) add up only as far as partitions vary
together (`_TOGETHER`); the rest adds up in squares. Adding the upper quantiles themselves would assume the worst case
for all partitions at once, and cause unnecessary moves. `Margin` calibrates the number of spreads for nodes.

Pressure is the expected square of the load above the limit, over Laplace's distribution through the median and the .9
quantile. A node well below the limit with an uncertain forecast is under some pressure. A node just below it with a
certain forecast is under little. Squares are used because one node far above the limit is worse than two slightly above
it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.cluster import Candidates, ClusterArrays
from sprawl.intelligence.balancer.moves import Goal
from sprawl.intelligence.forecast.grid import Array, Integers
from sprawl.intelligence.forecast.trees import UPPER
from sprawl.metadata.image import TopicIdPartition

_TOGETHER: Final = 0.05
_UNIT: Final = 10.0
"""Scales pressure, so that a tenth of a node's capacity above the limit gives 0.1."""
_TAIL: Final = float(np.log(5))
"""Distance between the median and the .9 quantile of Laplace's distribution, in mean deviations."""
_LEAST_SPREADS: Final = 0.3
"""Lower bound of the margin, because some uncertainty remains even after good forecasts."""
_NOTHING: Final = 1e-6
_MARGIN_PACE: Final = 0.05
_MARGIN_LEAST: Final = -1.0
_MARGIN_MOST: Final = 4.0


@dataclass(frozen=True, slots=True)
class Expected:
    """Expected usage by the leader of each partition: [horizon, partition]."""

    median: Array
    upper: Array

    @property
    def doubt(self) -> Array:
        return np.maximum(self.upper - self.median, 0.0)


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

    def plus(self, other: Sums, sign: int) -> Sums:
        return Sums(
            self.median + sign * other.median, self.doubt + sign * other.doubt, self.square + sign * other.square
        )


class Projection:
    def __init__(
        self, cluster: ClusterArrays, capacity: Array, expected: Expected, margin: Array, weights: Array, limit: float
    ) -> None:
        self._capacity = np.where(cluster.alive, capacity, np.inf)
        self._expected = expected
        self._margin = margin[:, None]
        self._weights = weights[:, None]
        self._limit = limit
        self._sums = Sums.of(expected, cluster.shares())

    def fullness(self) -> Array:
        """Returns `[horizon, node]`: the load that is exceeded one time in ten, as a part of the node's capacity."""
        return np.asarray((self._sums.median + self._margin * self._sums.spread()) / self._capacity)

    def pressure(self) -> Array:
        """Returns `[node]`."""
        return self._pressure(self._sums, self._capacity)

    def gains(self, source: int, moves: Candidates) -> Array:
        """Returns by how much pressure falls with each of the moves, taken alone."""
        moved = self._moved(moves)
        sources = np.full(len(moves.partitions), source)
        relieved, laden = self._sums.at(sources), self._sums.at(moves.targets)
        at_source, at_target = self._capacity[sources], self._capacity[moves.targets]
        now = self._pressure(relieved, at_source) + self._pressure(laden, at_target)
        after = self._pressure(relieved.plus(moved, -1), at_source) + self._pressure(laden.plus(moved, 1), at_target)
        return np.asarray(now - after)

    def move(self, source: int, one: Candidates) -> None:
        moved, target = self._moved(one), int(one.targets[0])
        for sums, change in (
            (self._sums.median, moved.median),
            (self._sums.doubt, moved.doubt),
            (self._sums.square, moved.square),
        ):
            sums[:, source] -= change[:, 0]
            sums[:, target] += change[:, 0]

    def _moved(self, moves: Candidates) -> Sums:
        doubt = self._expected.doubt[:, moves.partitions]
        median = moves.share * self._expected.median[:, moves.partitions]
        return Sums(median, moves.share * doubt, moves.square * doubt**2)

    def _pressure(self, sums: Sums, capacity: Array) -> Array:
        """Returns the mean square of the load above the limit.

        With `d` from the median up to the limit and a mean deviation `b`, it is `b² exp(-d/b)`. With a median above the
        limit, it is `d² + 2b² - b² exp(d/b)`.
        """
        room = self._limit - sums.median / capacity
        mean = np.maximum(self._margin, _LEAST_SPREADS) * sums.spread() / capacity / _TAIL + _NOTHING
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
        self.doubts = np.clip(self.doubts, _MARGIN_LEAST, _MARGIN_MOST)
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
    """`[partition]`: present usage by its leader. `NETWORK`: bytes per second, in and out; `CPU`: part of a core."""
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
