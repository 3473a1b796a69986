"""Replays the same traffic on a modelled cluster without a balancer, with a reactive one, and with a predictive one.

The cluster has nodes in three racks with `PARTITIONS_A_NODE` partitions each and three replicas. Leaders are evenly
spread at first. Each series is the load of one partition in three regions, eight hours apart, and for short traces
on up to four days. A series' peak before the test decides on its number of partitions, as it would for a topic. Each
partition then has a random size. At its peak (except one step in 200) the cluster uses `FULL` of its capacity.

Each partition has small batches, large batches, or many consumers, and costs what it costs real nodes
(`measured_nodes`). The balancers do not know these costs: they learn from noisy reports, as a controller does.

A moved leader takes effect at the next step. A copied replica transfers its bytes, which the old leader and the new
replica carry meanwhile. The throttle is `THROTTLE` at most, and never more than they had to spare a step ago.

The reactive balancer has the same policy, budget and metrics, but gets the load of the last step instead of
forecasts. The result counts minutes with an overloaded node, copied bytes, and moves undone within the hour.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.cluster import ClusterArrays
from sprawl.intelligence.balancer.moves import Goal, MoveKind, PlannedMove
from sprawl.intelligence.balancer.policy import BalancingPolicy, PolicySettings
from sprawl.intelligence.balancer.projection import ForecastQuantiles, NodeResource
from sprawl.intelligence.forecast.grid import HORIZON_MINUTES, MAIN_HORIZONS, Array, Grid, Integers, forward_filled
from sprawl.intelligence.load.costs import BATCHES, BYTES_IN, CostFit, CostModel, LoadCosts, NodeMinute, work_from
from tools.forecast.measured_nodes import MeasuredNodes, PartitionKinds, reported

PARTITIONS_A_NODE: Final = 15
REPLICAS: Final = 3
REGIONS: Final = 3
MOST_COPIES: Final = 4
ENOUGH: Final = 240
"""Partitions, for a cluster of some fifteen nodes."""
RETAINED_STEPS: Final = 24
"""A replica holds what came in two hours; the rest is in the object store and is not copied."""
THROTTLE: Final = 0.1
"""Part of a node's capacity that copies may use on both nodes, and use at least."""
LEAST_THROTTLE: Final = 0.01
CALM: Final = 0.9
"""Part of a node's capacity up to which it has capacity for copies."""
NOW: Final = "now"
"""Name that stands for the load of the last step instead of a forecast."""
FULL: Final = 0.95
PEAK: Final = 0.999
"""The quantile of a series' past that counts as its peak."""
MOST_DAYS: Final = 14
LEAST_PARTITIONS: Final = 6


@dataclass(frozen=True, slots=True)
class ReplayTraffic:
    """Load of partitions and its forecasts, which are made at `[..., step]`."""

    load: Array
    """[partition, step]"""
    expected: dict[str, tuple[Array, Array]]
    """Medians and upper quantiles by name of the forecast: [horizon, partition, step]."""
    grid: Grid


@dataclass(frozen=True, slots=True)
class ReplayOutcome:
    overload: Array
    """[step]: nodes beyond their capacity."""
    excess: float
    leader_moves: int
    replica_moves: int
    copied: float
    """Bytes, in days of an average partition's load."""
    undone: int
    log: tuple[tuple[int, PlannedMove], ...] = ()

    @property
    def moves(self) -> int:
        return self.leader_moves + self.replica_moves


@dataclass(frozen=True, slots=True)
class ReplaySource:
    """One family's series with their forecasts, from the first origin on."""

    grid: Grid
    clock: Integers
    """[series]: seconds since midnight of the first step."""
    load: Array
    peak: Array
    """[series]: the `PEAK` of what was counted before the first origin."""
    expected: dict[str, tuple[Array, Array]]
    """[horizon, series, step]"""


def traffic(
    sources: Sequence[ReplaySource], rng: np.random.Generator, most_days: int = MOST_DAYS
) -> ReplayTraffic | None:
    """Partitions out of sources of one grid, for at least two days: the longer ones, if that is more in all."""
    grid = sources[0].grid
    count = sum(len(each.load) for each in sources)
    days = int(np.clip(ENOUGH // (count * REGIONS), 1, MOST_COPIES))
    steps, shifts = 0, [0]
    for regions, copies in ((REGIONS, days), (REGIONS, 1), (1, 1)):
        shifts = [region * grid.day // REGIONS + day * grid.day for day in range(copies) for region in range(regions)]
        lengths = [each.load.shape[1] - max(shifts) - grid.day for each in sources]
        steps = max((each for each in lengths if each >= 2 * grid.day), key=_volume(sources, lengths), default=0)
        if steps:
            break
    else:
        return None
    usable = [each for each, length in zip(sources, lengths, strict=True) if length >= steps]
    steps = min(steps, most_days * grid.day)
    loads: list[Array] = []
    expected: dict[str, tuple[list[Array], list[Array]]] = {name: ([], []) for name in usable[0].expected}
    for source in usable:
        held = forward_filled(source.load)
        for series in np.flatnonzero((np.isnan(source.load).mean(axis=1) < 0.3) & (source.peak > 0)):
            midnight = int(-source.clock[series] // grid.step_seconds % grid.day)
            for shift in shifts:
                size = min(rng.lognormal(0, 0.6), 3.0) / source.peak[series]
                window = slice(midnight + shift, midnight + shift + steps)
                load = np.nan_to_num(held[series, window]) * size
                loads.append(load)
                for name, forecasts in source.expected.items():
                    for quantile, into in zip(forecasts, expected[name], strict=True):
                        made = quantile[:, series, window] * size
                        into.append(np.where(np.isnan(made), load, made))
    if len(loads) < LEAST_PARTITIONS:
        return None
    stacked = {name: (np.stack(low, axis=1), np.stack(high, axis=1)) for name, (low, high) in expected.items()}
    return ReplayTraffic(np.array(loads), stacked, grid)


def _volume(sources: Sequence[ReplaySource], lengths: Sequence[int]) -> Callable[[int], int]:
    def volume(steps: int) -> int:
        return steps * sum(len(each.load) for each, has in zip(sources, lengths, strict=True) if has >= steps)

    return volume


def cluster_for(load: Array, rng: np.random.Generator, full: float = FULL) -> ClusterArrays:
    partitions = len(load)
    nodes = int(np.clip(partitions // PARTITIONS_A_NODE, 4, 30))
    replicas = np.zeros((partitions, REPLICAS), dtype=np.int64)
    racks = np.arange(nodes) % REPLICAS
    held = np.zeros(nodes)
    order = rng.permutation(partitions)
    for number, partition in enumerate(order):
        if number % nodes == 0:
            turn = rng.permutation(nodes)
        leader = turn[number % nodes]
        chosen = [leader]
        for rack in rng.permutation([rack for rack in range(REPLICAS) if rack != racks[leader]]):
            there = np.flatnonzero(racks == rack)
            chosen.append(there[(held[there] + rng.random(len(there)) * 0.5).argmin()])
            held[chosen[-1]] += 1
        replicas[partition] = chosen
    size = load.mean(axis=1) * RETAINED_STEPS
    plenty = np.full(nodes, size.sum() * REPLICAS)
    sync = np.ones(replicas.shape, dtype=np.bool_)
    alive = np.ones(nodes, dtype=np.bool_)
    cluster = ClusterArrays(replicas, replicas[:, 0].copy(), sync, racks, alive, np.ones(nodes), size, plenty)
    return replace(cluster, capacity=np.full(nodes, _capacity(cluster, load, full)))


def _kinds(cluster: ClusterArrays) -> PartitionKinds:
    """Returns the same kinds for each balancer."""
    return PartitionKinds.drawn(len(cluster.leader), np.random.default_rng(len(cluster.leader)))


def _capacity(cluster: ClusterArrays, load: Array, full: float) -> float:
    """Returns the unit of load with which the mean node has the work `full` at the peak, found by bisection."""
    nodes, total = MeasuredNodes(cluster, _kinds(cluster)), load.sum(axis=0)
    peak = load[:, total >= np.quantile(total, 0.99)].mean(axis=1)
    low, high = 1e-9, max(float(peak.sum()), 1e-9) * 100
    for _ in range(60):
        middle = (low + high) / 2
        low, high = (middle, high) if nodes.work(peak / middle).mean() > full else (low, middle)
    return high


def run(
    traffic: ReplayTraffic, cluster: ClusterArrays, forecast: str | None, settings: PolicySettings
) -> ReplayOutcome:
    """`forecast`: a name in `traffic.expected`, `NOW`, None for no balancer."""
    step_seconds = traffic.grid.step_seconds
    seen = 1 if forecast == NOW else len(HORIZON_MINUTES)
    balancer = BalancingPolicy(HORIZON_MINUTES[:seen], step_seconds, replace(settings, weights=settings.weights[:seen]))
    world, reports = _World(cluster), _LearnedCosts(cluster, traffic.grid.hour)
    unit = float(cluster.capacity[0])
    overload, excess = np.zeros(traffic.load.shape[1]), 0.0
    for step in range(traffic.load.shape[1]):
        load = traffic.load[:, step] / unit
        carried = world.carry(load)
        overload[step] = (carried > 1).sum()
        excess += float(np.maximum(carried - 1, 0).sum())
        if forecast is None:
            continue
        if forecast == NOW:
            expected = ForecastQuantiles(load[None], load[None])
        else:
            median, upper = traffic.expected[forecast]
            expected = ForecastQuantiles(median[MAIN_HORIZONS, :, step] / unit, upper[MAIN_HORIZONS, :, step] / unit)
        resources = {Goal.CPU: reports.resource(world.nodes, carried, load, expected)}
        plan = balancer.plan(float(step * step_seconds), world.cluster, resources, world.busy)
        for move in plan.moves:
            world.move(step, move)
    return world.outcome(overload, excess, 3600 // step_seconds)


class _LearnedCosts:
    """Gives the nodes' reports to the controller's cost model. To save time, it fits the prices only once an hour."""

    def __init__(self, cluster: ClusterArrays, hour: int) -> None:
        self._unit_traffic = _kinds(cluster).traffic(REPLICAS)
        self._hour = hour
        self._model = CostModel()
        self._fit: CostFit | None = None
        self._steps = 0
        self._rng = np.random.default_rng(1)

    def resource(self, nodes: MeasuredNodes, work: Array, load: Array, expected: ForecastQuantiles) -> NodeResource:
        counted = self._unit_traffic * load
        by_node = np.vstack([counted @ nodes.leads, counted[[BYTES_IN, BATCHES]] @ nodes.follows]).T
        fullness = reported(work, self._rng).tolist()
        latest = {node: NodeMinute(by_node[node], work_from(full)) for node, full in enumerate(fullness)}
        if self._fit is None or self._steps % self._hour == 0:
            self._fit = self._model.fit(latest)
        self._steps += 1
        matched = self._fit.matching(self._model.without_noise(self._fit, latest))
        for node, minute in latest.items():
            self._model.learn(node, minute)
        costs = LoadCosts.of(matched, self._unit_traffic, [])
        size, batches = self._unit_traffic[:2].sum(axis=0), self._unit_traffic[2:].sum(axis=0)
        ahead = costs.expected(
            *(ForecastQuantiles(expected.median * rate, expected.upper * rate) for rate in (size, batches))
        )
        work = costs.leading(size * load, batches * load)
        # The modeled producers never combine records, however busy their leader is.
        return costs.resource(list(latest), work, ahead, (size, batches), records_per_batch=1.0)


class _World:
    def __init__(self, cluster: ClusterArrays) -> None:
        self.cluster = cluster
        self._under_way: dict[PlannedMove, float] = {}
        self._kinds = _kinds(cluster)
        self.nodes = MeasuredNodes(cluster, self._kinds)
        self._spare = np.full(len(cluster.capacity), LEAST_THROTTLE)
        self._log: list[tuple[int, PlannedMove]] = []

    @property
    def busy(self) -> list[int]:
        return [move.partition for move in self._under_way]

    def carry(self, load: Array) -> Array:
        """Returns the work of each node in one step, with that of copies."""
        own = carried = self.nodes.work(load)
        for move, left in list(self._under_way.items()):
            copying = [self.cluster.leader[move.partition], move.target]
            part = min(float(self._spare[copying].min()), THROTTLE, left)
            carried = carried.copy()
            carried[copying] += part
            self._under_way[move] -= part
            if self._under_way[move] <= 0:
                self._arrived(move)
        self._spare = np.maximum(CALM - own, LEAST_THROTTLE)
        return np.asarray(carried)

    def move(self, step: int, move: PlannedMove) -> None:
        self._log.append((step, move))
        if move.what is MoveKind.REPLICA:
            self._under_way[move] = move.copied / float(self.cluster.capacity[move.target])
            return
        self.cluster = self.cluster.with_leader(move.partition, move.target)
        self.nodes = MeasuredNodes(self.cluster, self._kinds)

    def _arrived(self, move: PlannedMove) -> None:
        del self._under_way[move]
        self.cluster = self.cluster.with_replica(move.partition, move.source, move.target)
        self.nodes = MeasuredNodes(self.cluster, self._kinds)

    def outcome(self, overload: Array, excess: float, hour: int) -> ReplayOutcome:
        undone = 0
        for number, (step, move) in enumerate(self._log):
            for later, other in self._log[number + 1 :]:
                if later - step > hour:
                    break
                if other.partition == move.partition and other.target == move.source and other.what is move.what:
                    undone += 1
                    break
        copies = [move for _, move in self._log if move.what is MoveKind.REPLICA]
        copied = sum(move.copied for move in copies)
        return ReplayOutcome(
            overload, excess, len(self._log) - len(copies), len(copies), copied, undone, tuple(self._log)
        )
