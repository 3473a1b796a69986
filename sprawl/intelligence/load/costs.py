"""Learns from brokers' reports how traffic translates into utilization.

A broker's work is a fixed cost, plus a price per byte, batch and read of the partitions that it leads, and per byte and
batch of those that it follows. Prices are fitted to the history of all brokers, and stay near the proportions of
`_USUAL_PRICES` where that history is uninformative. Each broker then gets its own fixed cost and factor, so that the
model matches its latest report without that report's noise.

Much of that work is the fixed cost of a round, in which a leader accepts each producer's next request and answers each
waiting fetch. A leader with idle time runs a round for every batch. A saturated leader runs fewer rounds with more
records in each, so its measured work understates what its partitions would cost elsewhere (`LoadCosts.round_growth`).

Work is a fraction of a broker's capacity, and equals the reported fullness up to 1. Beyond that, a broker reports its
queue, which grows much faster than its work (`work_from`, `fullness_from`).
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.projection import Expected, NodeResource
from sprawl.intelligence.forecast.grid import Array

BYTES_IN: Final = 0
BYTES_OUT: Final = 1
BATCHES: Final = 2
READS: Final = 3
FOLLOWED_BYTES: Final = 4
FOLLOWED_BATCHES: Final = 5
KINDS: Final = 6
"""The kinds of a broker's traffic, per second. The first four are those of a load report."""

_USUAL_PRICES: Final = np.array([1.8e-9, 0.4e-9, 780e-6, 150e-6, 2.2e-9, 540e-6])
"""Measured on lightly loaded brokers with a whole core (docs/inside/forecast.md)."""
_USUAL_FIXED: Final = 0.02
_FIXED_DOUBT: Final = 0.04
_FACTOR_DOUBT: Final = 5.0
"""Machines, CPU limits and clients change all prices by up to this multiple."""
_PRICE_DOUBT: Final = 0.3
"""Deviation of one price from its usual proportion to the others."""
_NODE_DOUBT: Final = 0.1
"""Deviation of one broker's prices from those of the cluster."""
_NODE_FIXED_DOUBT: Final = 0.1
"""Deviation of one broker's fixed work. A controller with a tenth of a core had 5 to 10 points more, at any load."""
_NOISE: Final = 0.03
"""Error of one report."""
_RECENT_REPORTS: Final = 8
_SURPRISE: Final = 0.12
"""Deviation from a broker's recent reports at which a report is no longer smoothed."""
_MIN_PART: Final = 0.05
"""No fitted value falls below this part of its usual one."""
_FADING: Final = 0.5 ** (1 / 1440)
"""Weight that history keeps with each further report of its broker: half after a day."""
_MAX_REPORTS: Final = 60.0
"""Maximum weight of a broker's history. Its reports have correlated errors, so more of them add no evidence."""
_TELLING_WORK: Final = 0.4
"""Below this work, a broker's deviation from the model is attributed more to fixed cost than to traffic."""
_REACH: Final = 4.0
"""Multiple of the peak traffic so far up to which the prices are trusted."""
_QUEUE_GROWTH: Final = 5.0
_MAX_FULL: Final = 2.0
_BEHIND_WORK: Final = 1.15
_BEHIND_WEIGHT: Final = 1e-4
"""Weight of a past report from `_BEHIND_WORK` on. An overloaded broker cannot measure its demand."""
_MAX_BATCH_GROWTH: Final = 1.8
"""Limit of the factor by which producers send more batches to a faster leader, because `linger.ms` also fills them."""
_MAX_ROUND_GROWTH: Final = 2.0
"""Limit of `LoadCosts.round_growth`. A broker with more than twice the rounds starts to combine them again."""
_LARGE_BATCH_BYTES: Final = (100_000.0, 400_000.0)
"""Batch sizes between which the saving from shared rounds fades, because requests approach their size limits."""
_USUAL_MIX: Final = np.array([0.25, 0.75, 0.25, 0.75])
"""Traffic in and out of a partition with two followers and a consumer."""


def work_from(full: float) -> float:
    return min(full, 1 + (full - 1) / _QUEUE_GROWTH)


def fullness_from(work: Array) -> Array:
    """Returns the fullness that a broker with this work reports."""
    return np.minimum(np.maximum(work, 1 + (work - 1) * _QUEUE_GROWTH), _MAX_FULL)


@dataclass(frozen=True, slots=True)
class NodeCost:
    fixed: float
    """Work without any partition."""
    factor: float
    """Multiple of the cluster's prices that this broker pays."""


@dataclass(frozen=True, slots=True)
class LoadCosts:
    """Converts the traffic of partitions to work, at the prices of the cluster. Arrays end in `[partition]`.

    Forecasts have only bytes and batches, each in and out together. So each partition keeps its current mix.
    """

    nodes: Mapping[int, NodeCost]
    """Brokers that have never reported their load have no entry."""
    prices: Array
    """[kind]"""
    mix: Array
    """[bytes in, bytes out, batches, reads; partition]: parts of the partition's bytes, and of its batches."""
    factor: Array
    """`NodeCost.factor` of each partition's leader; NaN if unknown."""
    reach: float
    """Work up to which the prices are trusted, because a broker has sustained a good fraction of that."""

    @classmethod
    def of(cls, fit: CostFit, traffic: Array, leaders: list[int]) -> LoadCosts:
        """Builds the partitions' costs from the fitted model.

        `traffic` is `[bytes in, bytes out, batches, reads; partition]`.
        """
        totals = np.repeat(traffic[::2] + traffic[1::2], 2, axis=0)
        mix = np.where(totals > 0, traffic / np.maximum(totals, 1e-12), _USUAL_MIX[:, None])
        factors = {node: cost.factor for node, cost in fit.nodes.items()}
        return cls(fit.nodes, fit.prices, mix, np.array([factors.get(node, np.nan) for node in leaders]), fit.reach)

    def leading(self, size: Array, batches: Array) -> Array:
        """Returns the work of each partition's leader."""
        price = self.prices[:FOLLOWED_BYTES, None] * self.mix
        return np.asarray(size * (price[BYTES_IN] + price[BYTES_OUT]) + batches * (price[BATCHES] + price[READS]))

    def expected(self, size: Expected, batches: Expected) -> Expected:
        """Returns the predicted work of each partition's leader. Beyond `reach`, only the upper value grows."""
        median = np.minimum(self.leading(size.median, batches.median), self.reach)
        return Expected(median, self.leading(size.upper, batches.upper))

    def resource(
        self,
        nodes: Sequence[int],
        load: Array,
        expected: Expected,
        peak: tuple[Array, Array],
        records_per_batch: Array | float = math.inf,
    ) -> NodeResource:
        """Returns the CPU of these brokers for the balancer. A broker that has not reported yet counts as average.

        `load` and `expected` are the work of leaders. `peak` has the highest bytes and batches of each partition.
        `records_per_batch` is infinite where unknown, which assumes the largest growth.
        """
        costs = {node: (cost.fixed, cost.factor) for node, cost in self.nodes.items()}
        if missing := set(nodes) - costs.keys():
            costs |= dict.fromkeys(missing, tuple(np.median(list(costs.values()), axis=0)))
        fixed, factor = np.array([costs[node] for node in nodes]).T
        return NodeResource(
            expected,
            load,
            1 / factor,
            self._follower_part(*peak),
            fixed,
            self.round_growth(*peak, records_per_batch),
            fullness_from,
            self.reach,
        )

    def _follower_part(self, size: Array, batches: Array) -> Array:
        """Returns a follower's work as a fraction of the leader's. It is below 1, because a leader also stores."""
        following = size * self.mix[BYTES_IN] * self.prices[FOLLOWED_BYTES]
        following = following + batches * self.mix[BATCHES] * self.prices[FOLLOWED_BATCHES]
        return np.asarray(np.minimum(following / np.maximum(self.leading(size, batches), 1e-12), 0.9))

    def parts(self, size: Array, batches: Array) -> Array:
        """Returns `[bytes, batches, reads; partition]`: the parts of the leader's work."""
        work = self.prices[:FOLLOWED_BYTES, None] * self.mix * np.stack([size, size, batches, batches])
        parts = np.stack([work[BYTES_IN] + work[BYTES_OUT], work[BATCHES], work[READS]])
        return np.asarray(parts / np.maximum(parts.sum(axis=0), 1e-12))

    def round_growth(self, size: Array, batches: Array, records_per_batch: Array | float) -> Array:
        """Returns the factor by which each partition's work grows if its saturated leader gets time for more rounds.

        Producers then send more batches, at most one per record. Each reader then fetches each batch separately, and
        the ratio of bytes out to bytes in gives the number of readers.
        """
        by_bytes, by_batches, by_reads = self.parts(size, batches)
        mix = np.maximum(self.mix, 1e-12)
        batch_bytes = size * mix[BYTES_IN] / np.maximum(batches * mix[BATCHES], 1e-12)
        smallness = np.interp(batch_bytes, _LARGE_BATCH_BYTES, (1.0, 0.0))
        more_batches = 1 + smallness * (np.clip(records_per_batch, 1.0, _MAX_BATCH_GROWTH) - 1)
        batches_per_read = mix[BATCHES] * mix[BYTES_OUT] / mix[BYTES_IN] / mix[READS]
        more_reads = 1 + smallness * np.maximum(batches_per_read - 1, 0.0)
        return np.asarray(np.clip(by_bytes + more_batches * (by_batches + more_reads * by_reads), 1, _MAX_ROUND_GROWTH))


@dataclass(frozen=True, slots=True)
class NodeMinute:
    traffic: Array
    """[kind]"""
    work: float


@dataclass(frozen=True, slots=True)
class CostFit:
    nodes: Mapping[int, NodeCost]
    prices: Array
    reach: float

    def error(self, node: int, minute: NodeMinute) -> float:
        """Returns the reported work that the costs do not explain."""
        cost = self.nodes[node]
        return minute.work - cost.fixed - cost.factor * float(minute.traffic @ self.prices)

    def matching(self, latest: Mapping[int, NodeMinute]) -> CostFit:
        """Changes the costs of these brokers, so that they give exactly the work of their latest minute."""
        matched = {
            node: _matching(self.nodes[node], float(minute.traffic @ self.prices), minute.work)
            for node, minute in latest.items()
        }
        return replace(self, nodes={**self.nodes, **matched})


@dataclass(frozen=True, slots=True)
class _Moments:
    """The sums of least squares over a broker's reports. A row is 1, the traffic at its usual prices, and the work."""

    sums: Array
    maximum: float
    """Peak traffic in a minute, at its usual prices."""

    def plus(self, minute: NodeMinute, weight: float = 1.0) -> _Moments:
        usual = minute.traffic * _USUAL_PRICES
        row = np.hstack([1.0, usual, minute.work])
        return _Moments(
            _FADING * self.sums + weight * np.outer(row, row), max(_FADING**0.1 * self.maximum, float(usual.sum()))
        )

    def weighted(self) -> Array:
        return np.asarray(self.sums * min(1.0, _MAX_REPORTS / self.sums[0, 0]) / _NOISE**2)


_NO_REPORTS: Final = _Moments(np.zeros((KINDS + 2, KINDS + 2)), 0.0)


class CostModel:
    def __init__(self) -> None:
        self._history: dict[int, _Moments] = {}
        self._recent: dict[int, deque[NodeMinute]] = {}

    def learn(self, node: int, minute: NodeMinute) -> None:
        weight = _BEHIND_WEIGHT if minute.work >= _BEHIND_WORK else 1.0
        self._history[node] = self._history.get(node, _NO_REPORTS).plus(minute, weight)
        self._recent.setdefault(node, deque(maxlen=_RECENT_REPORTS)).append(minute)

    def forget(self, node: int) -> None:
        self._history.pop(node, None)
        self._recent.pop(node, None)

    def without_noise(self, fit: CostFit, latest: Mapping[int, NodeMinute]) -> dict[int, NodeMinute]:
        """Smooths small deviations from each broker's recent reports, as far as its traffic does not explain them.

        Without smoothing, the balancer moves four times as many leaders. An overload is never smoothed.
        """
        steady: dict[int, NodeMinute] = {}
        for node, minute in latest.items():
            errors = [fit.error(node, report) for report in (*self._recent.get(node, ()), minute)]
            deviation = errors[-1] - fmean(errors)
            noise = deviation * max(1 - (deviation / _SURPRISE) ** 4, 0.0) if minute.work < 1 else 0.0
            steady[node] = replace(minute, work=max(minute.work - noise, 0.0))
        return steady

    def fit(self, latest: Mapping[int, NodeMinute]) -> CostFit:
        """Returns the costs that fit the history best, with the latest minute of brokers as its end."""
        known = self._history | {
            node: self._history.get(node, _NO_REPORTS).plus(minute) for node, minute in latest.items()
        }
        if not known:
            return CostFit({}, _USUAL_PRICES, 0.0)
        pooled = np.sum([moments.weighted() for moments in known.values()], axis=0)
        usual = np.ones(KINDS)
        _, factor = _fitted(_at_prices(pooled, usual), [_USUAL_FIXED, 1.0], [_FIXED_DOUBT, _FACTOR_DOUBT])
        fitted = _fitted(pooled, [_USUAL_FIXED, *factor * usual], [_FIXED_DOUBT, *_PRICE_DOUBT * factor * usual])
        fixed, multiples = fitted[0], fitted[1:]
        prices = multiples * _USUAL_PRICES
        nodes: dict[int, NodeCost] = {}
        for node, moments in known.items():
            own = _fitted(_at_prices(moments.weighted(), multiples), [fixed, 1.0], [_NODE_FIXED_DOUBT, _NODE_DOUBT])
            nodes[node] = NodeCost(*own.tolist())
        return CostFit(nodes, prices, _REACH * factor * max(moments.maximum for moments in known.values()))


def _at_prices(sums: Array, multiples: Array) -> Array:
    """Returns the sums for rows of 1, the whole traffic at these multiples of its usual prices, and the work."""
    joining = np.zeros((KINDS + 2, 3))
    joining[0, 0], joining[1:-1, 1], joining[-1, 2] = 1.0, multiples, 1.0
    return np.asarray(joining.T @ sums @ joining)


def _fitted(sums: Array, usual: list[float], doubts: list[float]) -> Array:
    """Solves least squares with a normal prior. A value that gets too small is fixed, and the rest solved again."""
    trust, minimum = 1 / np.array(doubts) ** 2, _MIN_PART * np.array(usual)
    matrix, target = sums[:-1, :-1] + np.diag(trust), sums[:-1, -1] + trust * usual
    values, free = minimum.copy(), np.ones(len(usual), np.bool_)
    while free.any():
        rest = target[free] - matrix[np.ix_(free, ~free)] @ minimum[~free]
        values[free] = np.linalg.solve(matrix[np.ix_(free, free)], rest)
        if (values >= minimum).all():
            break
        free &= values >= minimum
        values[~free] = minimum[~free]
    return np.asarray(values)


def _matching(cost: NodeCost, priced: float, work: float) -> NodeCost:
    """Changes a broker's costs so that they give `work` for traffic that is `priced` at the cluster's prices."""
    modelled = cost.factor * priced
    factor = cost.factor * (1 + (work - cost.fixed - modelled) * modelled / (modelled**2 + _TELLING_WORK**2))
    factor = max(min(factor, work / priced if priced else factor), _MIN_PART)
    return NodeCost(work - factor * priced, factor)
