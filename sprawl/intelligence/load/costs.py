"""Learns from brokers' reports how traffic translates into utilization.

A broker's work is a fixed cost, plus a price per byte, batch and read of the partitions that it leads, and per byte and
batch of those that it follows. Prices are regression coefficients. They are fitted to the history of all brokers, and
stay near the proportions of `_PRIOR_PRICES` where that history is uninformative. Each broker then gets its own fixed
cost and factor, so that the model matches its latest report without that report's noise.

Much of that work is the fixed cost of a round, in which a leader accepts each producer's next request and answers each
waiting fetch. A leader with idle time runs a round for every batch. A saturated leader runs fewer rounds with more
records in each, so its measured work understates what its partitions would cost elsewhere (`LoadCosts.round_growth`).

*Work* is utilization as a fraction of a broker's capacity. Up to 1, it equals the load that the broker reports (its
*fullness*). Beyond that, the reported load reflects the broker's queue, which grows much faster than its work
(`work_from`, `fullness_from`).
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.projection import ForecastQuantiles, NodeResource
from sprawl.intelligence.forecast.grid import Array

BYTES_IN: Final = 0
BYTES_OUT: Final = 1
BATCHES: Final = 2
READS: Final = 3
FOLLOWED_BYTES: Final = 4
FOLLOWED_BATCHES: Final = 5
KINDS: Final = 6
"""The kinds of a broker's traffic, per second. The first four are those of a load report."""

_PRIOR_PRICES: Final = np.array([1.8e-9, 0.4e-9, 780e-6, 150e-6, 2.2e-9, 540e-6])
"""Measured on lightly loaded brokers with a whole core (docs/inside/forecast.md)."""
_PRIOR_FIXED: Final = 0.02
_FIXED_STDDEV: Final = 0.04
_FACTOR_STDDEV: Final = 5.0
"""Prior standard deviation of a factor on all prices, which hardware, CPU limits and clients change this much."""
_PRICE_STDDEV: Final = 0.3
"""Prior standard deviation of a single price, relative to its usual proportion to the others."""
_NODE_STDDEV: Final = 0.1
"""Prior standard deviation of one broker's prices, relative to those of the cluster."""
_NODE_FIXED_STDDEV: Final = 0.1
"""Prior standard deviation of one broker's fixed cost. On a tenth of a core, the controller's utilization was 5 to 10
percentage points higher at any load."""
_NOISE: Final = 0.03
"""Standard deviation of the measurement error in one report's utilization."""
_RECENT_REPORTS: Final = 8
_MAX_SMOOTHED_DEVIATION: Final = 0.12
"""Deviation from a broker's recent reports at which a report is no longer smoothed."""
_MIN_PRIOR_FRACTION: Final = 0.05
"""Lower bound of each fitted value, as a fraction of its prior."""
_DECAY: Final = 0.5 ** (1 / 1440)
"""Decay of a broker's history per report, which gives a half-life of one day."""
_MAX_REPORTS: Final = 60.0
"""Maximum weight of a broker's history. Its reports have correlated errors, so more of them add no evidence."""
_SIGNIFICANT_WORK: Final = 0.4
"""Below this utilization, calibration attributes a broker's residual more to its fixed cost than to traffic."""
_MAX_EXTRAPOLATION: Final = 4.0
"""Multiple of the peak traffic so far up to which the prices are trusted."""
_QUEUE_GROWTH: Final = 5.0
_MAX_FULL: Final = 2.0
_OVERLOADED_WORK: Final = 1.15
_OVERLOADED_WEIGHT: Final = 1e-4
"""Weight of reports with at least `_OVERLOADED_WORK`, because an overloaded broker cannot measure its demand."""
_MAX_BATCH_GROWTH: Final = 1.8
"""Limit of the factor by which producers send more batches to a faster leader, because `linger.ms` also fills them."""
_MAX_ROUND_GROWTH: Final = 2.0
"""Limit of `LoadCosts.round_growth`. A broker with more than twice the rounds starts to combine them again."""
_LARGE_BATCH_BYTES: Final = (100_000.0, 400_000.0)
"""Batch sizes between which the saving from shared rounds fades, because requests approach their size limits."""
_DEFAULT_MIX: Final = np.array([0.25, 0.75, 0.25, 0.75])
"""`LoadCosts.mix` for an idle partition, assuming two followers and one consumer."""


def work_from(full: float) -> float:
    return min(full, 1 + (full - 1) / _QUEUE_GROWTH)


def fullness_from(work: Array) -> Array:
    """Converts utilization to the load that a broker would report, which grows faster above 1 because of queueing."""
    return np.minimum(np.maximum(work, 1 + (work - 1) * _QUEUE_GROWTH), _MAX_FULL)


@dataclass(frozen=True, slots=True)
class NodeCost:
    fixed: float
    """The broker's utilization without any partition."""
    factor: float
    """The broker's cost per unit of traffic, relative to the cluster-wide cost."""


@dataclass(frozen=True, slots=True)
class LoadCosts:
    """Converts partition traffic to broker utilization (work), using the cluster-wide cost model.

    The last axis of the arrays is the partition. Forecasts have only total bytes and total batches, so each partition
    is assumed to keep its current split between inbound and outbound traffic.
    """

    nodes: Mapping[int, NodeCost]
    """Brokers that have never reported their load have no entry."""
    prices: Array
    """[kind]"""
    mix: Array
    """[bytes in, bytes out, batches, reads; partition]: the inbound and outbound fractions of the partition's bytes,
    and of its batches and reads."""
    factor: Array
    """`NodeCost.factor` of each partition's leader; NaN if unknown."""
    reach: float
    """Utilization up to which the model may extrapolate: `_MAX_EXTRAPOLATION` times that of a broker's peak traffic."""

    @classmethod
    def of(cls, fit: CostFit, traffic: Array, leaders: list[int]) -> LoadCosts:
        """Builds the partitions' costs from the fitted model.

        `traffic` is `[bytes in, bytes out, batches, reads; partition]`.
        """
        totals = np.repeat(traffic[::2] + traffic[1::2], 2, axis=0)
        mix = np.where(totals > 0, traffic / np.maximum(totals, 1e-12), _DEFAULT_MIX[:, None])
        factors = {node: cost.factor for node, cost in fit.nodes.items()}
        return cls(fit.nodes, fit.prices, mix, np.array([factors.get(node, np.nan) for node in leaders]), fit.reach)

    def leading(self, byte_rate: Array, batches: Array) -> Array:
        """Returns the utilization that each partition causes on its leader."""
        price = self.prices[:FOLLOWED_BYTES, None] * self.mix
        return np.asarray(byte_rate * (price[BYTES_IN] + price[BYTES_OUT]) + batches * (price[BATCHES] + price[READS]))

    def expected(self, byte_rate: ForecastQuantiles, batches: ForecastQuantiles) -> ForecastQuantiles:
        """Converts traffic forecasts to each partition's utilization of its leader. `reach` caps only the median."""
        median = np.minimum(self.leading(byte_rate.median, batches.median), self.reach)
        return ForecastQuantiles(median, self.leading(byte_rate.upper, batches.upper))

    def resource(
        self,
        nodes: Sequence[int],
        load: Array,
        expected: ForecastQuantiles,
        peak: tuple[Array, Array],
        records_per_batch: Array | float = math.inf,
    ) -> NodeResource:
        """Builds the balancer's CPU resource for these brokers. One that has not reported yet gets the median costs.

        `load` and `expected` are each partition's current and predicted utilization of its leader. `peak` has its peak
        byte and batch rates. `records_per_batch` is infinite where unknown, which assumes the largest `round_growth`.
        """
        costs = {node: (cost.fixed, cost.factor) for node, cost in self.nodes.items()}
        if missing := set(nodes) - costs.keys():
            median = np.median(list(costs.values()), axis=0)
            costs |= dict.fromkeys(missing, (median[0], median[1]))
        fixed, factor = np.array([costs[node] for node in nodes]).T
        return NodeResource(
            expected,
            load,
            1 / factor,
            self._follower_share(*peak),
            fixed,
            self.round_growth(*peak, records_per_batch),
            fullness_from,
            self.reach,
        )

    def _follower_share(self, byte_rate: Array, batches: Array) -> Array:
        """Returns a follower's work as a fraction of the leader's. It is below 1, because both store the records."""
        following = byte_rate * self.mix[BYTES_IN] * self.prices[FOLLOWED_BYTES]
        following = following + batches * self.mix[BATCHES] * self.prices[FOLLOWED_BATCHES]
        return np.asarray(np.minimum(following / np.maximum(self.leading(byte_rate, batches), 1e-12), 0.9))

    def parts(self, byte_rate: Array, batches: Array) -> Array:
        """Returns `[bytes, batches, reads; partition]`: the fraction of the leader's work that each causes."""
        work = self.prices[:FOLLOWED_BYTES, None] * self.mix * np.stack([byte_rate, byte_rate, batches, batches])
        parts = np.stack([work[BYTES_IN] + work[BYTES_OUT], work[BATCHES], work[READS]])
        return np.asarray(parts / np.maximum(parts.sum(axis=0), 1e-12))

    def round_growth(self, byte_rate: Array, batches: Array, records_per_batch: Array | float) -> Array:
        """Returns the factor by which each partition's CPU cost grows once its leader is no longer saturated.

        The leader then responds sooner, so producers send more and smaller batches, at most one per record. Each reader
        then fetches each batch separately, and the ratio of bytes out to bytes in gives the number of readers.
        """
        by_bytes, by_batches, by_reads = self.parts(byte_rate, batches)
        mix = np.maximum(self.mix, 1e-12)
        batch_bytes = byte_rate * mix[BYTES_IN] / np.maximum(batches * mix[BATCHES], 1e-12)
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
        """Returns the residual of one minute: the broker's reported utilization minus the model's estimate."""
        cost = self.nodes[node]
        return minute.work - cost.fixed - cost.factor * float(minute.traffic @ self.prices)

    def matching(self, latest: Mapping[int, NodeMinute]) -> CostFit:
        """Returns a copy in which each broker's costs are calibrated to reproduce its latest utilization."""
        matched = {
            node: _calibrated(self.nodes[node], float(minute.traffic @ self.prices), minute.work)
            for node, minute in latest.items()
        }
        return replace(self, nodes={**self.nodes, **matched})


@dataclass(frozen=True, slots=True)
class _Moments:
    """The sufficient statistics for a least-squares fit to one broker's reports.

    `sums` is the decayed sum of the outer products of rows `[1, cost of each kind of traffic, utilization]`, with costs
    at `_PRIOR_PRICES`.
    """

    sums: Array
    maximum: float
    """The slowly decaying peak of one minute's traffic, converted to utilization with `_PRIOR_PRICES`."""

    def plus(self, minute: NodeMinute, weight: float = 1.0) -> _Moments:
        priced = minute.traffic * _PRIOR_PRICES
        row = np.hstack([1.0, priced, minute.work])
        return _Moments(
            _DECAY * self.sums + weight * np.outer(row, row), max(_DECAY**0.1 * self.maximum, float(priced.sum()))
        )

    def weighted(self) -> Array:
        return np.asarray(self.sums * min(1.0, _MAX_REPORTS / self.sums[0, 0]) / _NOISE**2)


_NO_REPORTS: Final = _Moments(np.zeros((KINDS + 2, KINDS + 2)), 0.0)


class CostModel:
    def __init__(self) -> None:
        self._history: dict[int, _Moments] = {}
        self._recent: dict[int, deque[NodeMinute]] = {}

    def learn(self, node: int, minute: NodeMinute) -> None:
        weight = _OVERLOADED_WEIGHT if minute.work >= _OVERLOADED_WORK else 1.0
        self._history[node] = self._history.get(node, _NO_REPORTS).plus(minute, weight)
        self._recent.setdefault(node, deque(maxlen=_RECENT_REPORTS)).append(minute)

    def forget(self, node: int) -> None:
        self._history.pop(node, None)
        self._recent.pop(node, None)

    def without_noise(self, fit: CostFit, latest: Mapping[int, NodeMinute]) -> dict[int, NodeMinute]:
        """Returns the `latest` minutes with less noise, by moving each residual toward the broker's recent mean.

        Without smoothing, the balancer moves four times as many leaders. Large deviations and overloads are never
        smoothed.
        """
        smoothed: dict[int, NodeMinute] = {}
        for node, minute in latest.items():
            errors = [fit.error(node, report) for report in (*self._recent.get(node, ()), minute)]
            deviation = errors[-1] - fmean(errors)
            noise = deviation * max(1 - (deviation / _MAX_SMOOTHED_DEVIATION) ** 4, 0.0) if minute.work < 1 else 0.0
            smoothed[node] = replace(minute, work=max(minute.work - noise, 0.0))
        return smoothed

    def fit(self, latest: Mapping[int, NodeMinute]) -> CostFit:
        """Fits the costs to the brokers' history, including their `latest` minutes."""
        known = self._history | {
            node: self._history.get(node, _NO_REPORTS).plus(minute) for node, minute in latest.items()
        }
        if not known:
            return CostFit({}, _PRIOR_PRICES, 0.0)
        pooled = np.sum([moments.weighted() for moments in known.values()], axis=0)
        prior = np.ones(KINDS)
        _, factor = _fitted(_with_single_regressor(pooled, prior), [_PRIOR_FIXED, 1.0], [_FIXED_STDDEV, _FACTOR_STDDEV])
        fitted = _fitted(pooled, [_PRIOR_FIXED, *factor * prior], [_FIXED_STDDEV, *_PRICE_STDDEV * factor * prior])
        fixed, multiples = fitted[0], fitted[1:]
        prices = multiples * _PRIOR_PRICES
        nodes: dict[int, NodeCost] = {}
        for node, moments in known.items():
            sums = _with_single_regressor(moments.weighted(), multiples)
            node_fit = _fitted(sums, [fixed, 1.0], [_NODE_FIXED_STDDEV, _NODE_STDDEV])
            nodes[node] = NodeCost(*node_fit.tolist())
        return CostFit(nodes, prices, _MAX_EXTRAPOLATION * factor * max(moments.maximum for moments in known.values()))


def _with_single_regressor(sums: Array, multiples: Array) -> Array:
    """Reduces `_Moments.sums` to a regression with an intercept and one regressor, the total cost of the traffic.

    The total weights each kind of traffic by its entry in `multiples`.
    """
    projection = np.zeros((KINDS + 2, 3))
    projection[0, 0], projection[1:-1, 1], projection[-1, 2] = 1.0, multiples, 1.0
    return np.asarray(projection.T @ sums @ projection)


def _fitted(sums: Array, prior: list[float], stddevs: list[float]) -> Array:
    """Solves least squares with a normal prior. Coefficients below their lower bound are clamped, and the rest
    refitted."""
    precision, minimum = 1 / np.array(stddevs) ** 2, _MIN_PRIOR_FRACTION * np.array(prior)
    matrix, target = sums[:-1, :-1] + np.diag(precision), sums[:-1, -1] + precision * prior
    values, free = minimum.copy(), np.ones(len(prior), np.bool_)
    while free.any():
        rest = target[free] - matrix[np.ix_(free, ~free)] @ minimum[~free]
        values[free] = np.linalg.solve(matrix[np.ix_(free, free)], rest)
        if (values >= minimum).all():
            break
        free &= values >= minimum
        values[~free] = minimum[~free]
    return np.asarray(values)


def _calibrated(cost: NodeCost, priced: float, work: float) -> NodeCost:
    """Adjusts a broker's fixed cost and factor so that the model reproduces its measured utilization, `work`.

    `priced` is the utilization that the broker's traffic would cause at the cluster-wide prices.
    """
    modeled = cost.factor * priced
    factor = cost.factor * (1 + (work - cost.fixed - modeled) * modeled / (modeled**2 + _SIGNIFICANT_WORK**2))
    factor = max(min(factor, work / priced if priced else factor), _MIN_PRIOR_FRACTION)
    return NodeCost(work - factor * priced, factor)
