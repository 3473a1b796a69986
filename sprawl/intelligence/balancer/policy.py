"""Decides which leaders and replicas to move before a broker is overloaded, preferring few and cheap moves.

Predicted partition loads are summed per broker (`Projection`), and widened by a margin for uncertainty (`Margin`). If a
broker exceeds the limit now, or may at any horizon, the policy moves the leadership that relieves it most to the best
in-sync replica, and repeats until nothing is gained or the budget is spent. Replicas are reassigned only if leader
moves are insufficient and the gain is large, and only a few at a time.

A plan must relieve each of its sources noticeably, and must not overload a target. A partition has a cooldown after a
move, and does not return to its previous broker for 90 minutes. Nothing moves while a replica is missing or out of
sync, because its recovery has priority and a leader move could need it. Goals are pursued in order (`Goal`), and a move
for one must not worsen an earlier one.
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from sprawl.base.runtime.cooperative import finish
from sprawl.intelligence.balancer.cluster import (
    Candidates,
    ClusterArrays,
    MoveFinder,
    disk_move,
    leader_count_candidates,
    leader_moves,
    rack_move,
    replica_count_candidates,
    replica_moves,
)
from sprawl.intelligence.balancer.moves import BalancePlan, Goal, HoldReason, MoveKind, PlannedMove
from sprawl.intelligence.balancer.projection import Margin, NodeResource, Projection
from sprawl.intelligence.forecast.grid import Array, Integers, Mask

_MAX_SOURCES: Final = 3
"""Number of most loaded brokers that are examined for the next move."""
_EPSILON: Final = 1e-9
_TARGET_LOAD_TIEBREAK: Final = 1e-4
"""Among moves with the same gain, this prefers the emptier target."""
_MIN_PLAN_RELIEF: Final = 0.05
"""Fraction of its capacity that a plan must free on each broker that it relieves."""
_MIN_MOVE_RELIEF: Final = 0.01
"""Fraction of the source's capacity that each move must free."""
_MIN_RELATIVE_RELIEF: Final = 0.25
"""Minimum relief of a move, relative to the plan's largest move from or to the same broker."""
_MIN_LEADER_GAIN: Final = 0.003
"""Minimum reduction of pressure, the expected squared overload (`projection.py`), that justifies a leader move. A
broker that is 10% of its capacity above the limit at one horizon has a pressure of 0.1."""


@dataclass(frozen=True, slots=True)
class PolicySettings:
    limit: float = 0.95
    """Fraction of a broker's capacity that may be used."""
    disk_limit: float = 0.85
    weights: tuple[float, ...] = (1.0, 1.0, 0.5)
    """Weight of each horizon."""
    present_weight: float = 0.3
    """Weight of the current load. In the replay benchmark, a higher weight leads to more moves and more overload."""
    replica_gain: float = 0.05
    """Minimum reduction of pressure (expected squared overload) that justifies copying a replica."""
    cooldown_seconds: float = 900.0
    return_seconds: float = 5400.0
    leader_moves: int = 8
    """Limit of leader moves per plan. One plan must be able to end an overload, because the next is a minute away."""
    replica_moves: int = 1
    """Maximum number of concurrent replica copies."""
    even: bool = True
    """True to even out the numbers of leaders and replicas while no broker is under pressure."""


class BalancingPolicy:
    def __init__(self, minutes: Sequence[int], step_seconds: int, settings: PolicySettings) -> None:
        """Creates the policy. `minutes` are the horizons of the forecasts that `plan` gets."""
        assert len(minutes) == len(settings.weights), "each horizon needs a weight"
        self._minutes = (0, *minutes)
        self._steps = tuple(max(1, round(minute * 60 / step_seconds)) for minute in minutes)
        self._settings = settings
        self._replica_moves = replica_moves(settings.disk_limit)
        self._margins: dict[Goal, Margin] = {}
        self._recent_moves = RecentMoves(settings.cooldown_seconds, settings.return_seconds)

    def remember(self, moves: Iterable[tuple[float, PlannedMove]]) -> None:
        """Replaces all remembered moves by these, given with their times."""
        self._recent_moves = RecentMoves(self._settings.cooldown_seconds, self._settings.return_seconds)
        for moved_at, move in moves:
            self._recent_moves.record(moved_at, move)

    def renumber(self, before: Integers) -> None:
        """Reindexes the partitions. `before` has each partition's previous index, or -1 for a new one."""
        for margin in self._margins.values():
            margin.renumber(before)

    def plan(
        self,
        now: float,
        cluster: ClusterArrays,
        resources: Mapping[Goal, NodeResource],
        under_way: Collection[int] = (),
    ) -> BalancePlan:
        """Runs `planning` to completion, and returns its plan."""
        return finish(self.planning(now, cluster, resources, under_way))

    def planning(
        self,
        now: float,
        cluster: ClusterArrays,
        resources: Mapping[Goal, NodeResource],
        under_way: Collection[int] = (),
        *,
        learn: bool = True,
        barred: Mask | None = None,
        leaders_only: bool = False,
        suspended: Collection[int] = (),
    ) -> Generator[None, None, BalancePlan]:
        """Returns the moves to make now, and remembers them as made. Yields between its searches for a move.

        `cluster` omits replicas that are being copied, and `under_way` lists their partitions, which are not moved.
        `learn` calibrates the forecast margins, and must be True only once per regular evaluation. `barred` are the
        partitions whose leader must stay. `leaders_only` restricts the plan to leader moves that relieve an overload.
        Nothing moves away from the `suspended` brokers.
        """
        for goal, resource in resources.items():
            margin = self._margins.setdefault(goal, Margin(self._steps))
            if learn:
                margin.learn(resource.load, cluster.shares(resource.follower), resource.expected)
        measured = {goal: self._projection(goal, cluster, resource) for goal, resource in resources.items()}
        worst = max((float(projection.fullness().max()) for projection in measured.values()), default=0.0)
        if cluster.under_replicated:
            return BalancePlan(held=HoldReason.UNDER_REPLICATED, worst=worst)
        demands = {goal: resources[goal].demand(cluster) for goal in sorted(resources)}
        excluded = set(suspended)
        while True:
            draft = _PlanDraft(
                now,
                cluster,
                {goal: self._projection(goal, cluster, demand) for goal, demand in demands.items()},
                np.isin(np.arange(len(cluster.leader)), list(under_way)),
                np.zeros(len(cluster.leader), np.bool_) if barred is None else barred,
                excluded=excluded,
                suspended=suspended,
            )
            yield from self._add_moves(draft, 0 if leaders_only else self._settings.replica_moves - len(under_way))
            unrelieved = self._unrelieved(draft, measured)
            if not unrelieved:
                break
            excluded |= unrelieved
        if self._settings.even and not leaders_only and not draft.moves and not draft.is_under_pressure:
            self._add_count_move(draft, self._settings.replica_moves - len(under_way))
        for move in draft.moves:
            self._recent_moves.record(now, move)
        is_stuck = worst > self._settings.limit and not draft.moves and not under_way
        held = HoldReason.NO_HELP if is_stuck else HoldReason.NOT
        return BalancePlan(tuple(self._with_predictions(draft, measured)), held, worst)

    def _add_moves(self, draft: _PlanDraft, copies: int) -> Iterator[None]:
        """Adds the moves for racks, disks and load, with at most `copies` replica moves."""
        settings = self._settings
        while copies > len(draft.copies) and self._add_rack_or_disk_move(draft):
            yield
        for goal in draft.projections:
            yield
            while len(draft.leads) < settings.leader_moves:
                if not self._add_load_move(draft, goal, leader_moves, _MIN_LEADER_GAIN):
                    break
                yield
            while len(draft.copies) < copies:
                if not self._add_load_move(draft, goal, self._replica_moves, settings.replica_gain):
                    break
                yield
        yield

    def _unrelieved(self, draft: _PlanDraft, measured: Mapping[Goal, Projection]) -> set[int]:
        """Returns the source brokers whose load the plan would lower by less than `_MIN_PLAN_RELIEF`."""
        unrelieved = set()
        for move in draft.moves:
            if move.goal in measured:
                relief = measured[move.goal].used() - draft.projections[move.goal].used()
                if relief[:, move.source].max() < _MIN_PLAN_RELIEF:
                    unrelieved.add(move.source)
        return unrelieved

    def _with_predictions(self, draft: _PlanDraft, measured: Mapping[Goal, Projection]) -> Iterator[PlannedMove]:
        """Yields the moves with the predicted load of their brokers without the plan, and after all its moves."""
        for move in draft.moves:
            if move.goal not in measured:
                yield move
                continue
            without, with_plan = measured[move.goal], draft.projections[move.goal]
            horizon = without.worst_horizon(move.source)
            before = float(without.fullness()[horizon, move.source])
            after, target_after = with_plan.fullness()[horizon, [move.source, move.target]].tolist()
            source_median, target_median = with_plan.median_fullness()[horizon, [move.source, move.target]].tolist()
            yield replace(
                move,
                minutes=self._minutes[horizon],
                before=before,
                after=after,
                target_after=target_after,
                medians=(source_median, target_median),
            )

    def _projection(self, goal: Goal, cluster: ClusterArrays, resource: NodeResource) -> Projection:
        settings = self._settings
        weights = np.array([settings.present_weight, *settings.weights])
        return Projection(cluster, resource, self._margins[goal].spreads, weights, settings.limit)

    def _add_rack_or_disk_move(self, draft: _PlanDraft) -> bool:
        """Adds one move for rack awareness or a disk limit to the draft. Returns False if there is none."""
        in_cooldown = self._recent_moves.in_cooldown(draft.now, len(draft.cluster.leader)) | draft.busy
        for find in (rack_move, disk_move):
            move = find(draft.cluster, self._settings.disk_limit, in_cooldown)
            if move is not None and move.source not in draft.suspended:
                candidates = self._replica_moves(draft.cluster, move.source)
                same = (candidates.partitions == move.partition) & (candidates.targets == move.target)
                draft.add(move, candidates.where(same))
                return True
        return False

    def _add_load_move(self, draft: _PlanDraft, goal: Goal, find: MoveFinder, min_gain: float) -> bool:
        """Adds the move with the most relief. Returns False if none gains enough without worsening earlier goals."""
        projection = draft.projections[goal]
        # The lower target for leader moves applies only to brokers that exceed the limit, or did before this plan.
        needs_relief = projection.pressure(MoveKind.REPLICA) > _MIN_LEADER_GAIN
        needs_relief[[move.source for move in draft.moves if move.goal is goal]] = True
        pressure = projection.pressure() * needs_relief
        pressure[list(draft.excluded)] = 0.0
        best: tuple[float, Candidates, int, int] | None = None
        for source in np.argsort(-pressure)[:_MAX_SOURCES]:
            if pressure[source] <= min_gain:
                break
            candidates = self._allowed(draft, find(draft.cluster, int(source)))
            candidates = candidates.where(draft.is_worthwhile(goal, int(source), candidates))
            if not len(candidates.partitions):
                continue
            gains = self._gains(draft, goal, int(source), candidates)
            target_loads = projection.fullness().max(axis=0)[candidates.targets]
            best_index = int((gains - _TARGET_LOAD_TIEBREAK * target_loads).argmax())
            if gains[best_index] > (best[0] if best else min_gain):
                best = gains[best_index], candidates, int(source), best_index
        if best is None:
            return False
        _, candidates, source, best_index = best
        chosen = candidates.only(best_index)
        target = int(chosen.targets[0])
        move = PlannedMove(candidates.what, int(chosen.partitions[0]), source, target, goal)
        relief = projection.relief(source, chosen)[0]
        for broker in (source, target):
            draft.largest_relief[broker] = max(draft.largest_relief.get(broker, 0.0), relief)
        draft.add(replace(move, copied=_copied_bytes(draft, chosen)), chosen)
        return True

    def _allowed(self, draft: _PlanDraft, candidates: Candidates) -> Candidates:
        free = ~draft.busy[candidates.partitions] & ~(draft.barred[candidates.partitions] & candidates.leads)
        return candidates.where(free & self._recent_moves.allowed(draft.now, candidates.partitions, candidates.targets))

    def _gains(self, draft: _PlanDraft, goal: Goal, source: int, candidates: Candidates) -> Array:
        gains = draft.projections[goal].gains(source, candidates)
        for earlier, other in draft.projections.items():
            if earlier < goal:
                gains = np.where(other.gains(source, candidates) < -_EPSILON, -np.inf, gains)
        return gains

    def _add_count_move(self, draft: _PlanDraft, copies: int) -> None:
        """Adds one move that evens out leader or replica counts, unless it risks overloading its source or target."""
        uneven = [(Goal.LEADERS, leader_count_candidates(draft.cluster))]
        if copies > 0:
            uneven.append((Goal.REPLICAS, replica_count_candidates(draft.cluster, self._settings.disk_limit)))
        for goal, imbalance in uneven:
            if imbalance is None or imbalance[0] in draft.suspended:
                continue
            source, candidates = imbalance
            candidates = self._allowed(draft, candidates)
            is_safe = np.ones(len(candidates.partitions), dtype=np.bool_)
            for projection in draft.projections.values():
                pressure = projection.pressure()
                after = pressure[source] + pressure[candidates.targets] - projection.gains(source, candidates)
                is_safe &= after <= _MIN_LEADER_GAIN
            if is_safe.any():
                chosen = candidates.only(int(is_safe.argmax()))
                partition, target = int(chosen.partitions[0]), int(chosen.targets[0])
                move = PlannedMove(
                    candidates.what, partition, source, target, goal, copied=_copied_bytes(draft, chosen)
                )
                draft.add(move, chosen)
                return


def _copied_bytes(draft: _PlanDraft, chosen: Candidates) -> float:
    return float(draft.cluster.disk[chosen.partitions[0]]) if chosen.what is MoveKind.REPLICA else 0.0


@dataclass(slots=True)
class _PlanDraft:
    """A plan in progress, and the cluster that would result."""

    now: float
    cluster: ClusterArrays
    projections: dict[Goal, Projection]
    busy: Mask
    """[partition]: True while it is being copied, or once this plan moves it."""
    barred: Mask
    """[partition]: True if its leader must stay."""
    excluded: Collection[int]
    """Brokers from which no load is moved, because they are suspended or an earlier draft relieved them too little."""
    suspended: Collection[int]
    """Brokers from which nothing moves, whatever the goal."""
    moves: list[PlannedMove] = field(default_factory=list)
    largest_relief: dict[int, float] = field(default_factory=dict)
    """The most load that one move has shifted from or to each broker."""

    def is_worthwhile(self, goal: Goal, source: int, moves: Candidates) -> Mask:
        minimum = max(_MIN_MOVE_RELIEF, _MIN_RELATIVE_RELIEF * self.largest_relief.get(source, 0.0))
        worthwhile = self.projections[goal].relief(source, moves) >= minimum
        if self.cluster.disk_bound is not None:
            worthwhile &= ~self.cluster.disk_bound[moves.targets]
        for projection in self.projections.values():
            worthwhile &= ~projection.overloads_target(moves)
        return worthwhile

    @property
    def is_under_pressure(self) -> bool:
        """True if any broker's risk of overload (its pressure) is high enough to justify a leader move.

        The threshold is above zero, because an uncertain forecast always implies some risk.
        """
        return any((projection.pressure() > _MIN_LEADER_GAIN).any() for projection in self.projections.values())

    @property
    def leads(self) -> list[PlannedMove]:
        return [move for move in self.moves if move.what is MoveKind.LEADER]

    @property
    def copies(self) -> list[PlannedMove]:
        return [move for move in self.moves if move.what is MoveKind.REPLICA]

    def add(self, move: PlannedMove, chosen: Candidates) -> None:
        self.moves.append(move)
        self.busy[move.partition] = True
        if move.what is MoveKind.LEADER:
            self.cluster = self.cluster.with_leader(move.partition, move.target)
        else:
            self.cluster = self.cluster.with_replica(move.partition, move.source, move.target)
        for projection in self.projections.values():
            projection.move(move.source, chosen)


class RecentMoves:
    """Remembers recent moves, so that partitions do not move too often or straight back."""

    def __init__(self, cooldown_seconds: float, return_seconds: float) -> None:
        self._cooldown_seconds, self._return_seconds = cooldown_seconds, return_seconds
        self._moved_at: dict[int, float] = {}
        self._left_at: dict[tuple[int, int], float] = {}
        """Time at which each partition last left each broker."""

    def record(self, now: float, move: PlannedMove) -> None:
        self._moved_at[move.partition] = now
        self._left_at[move.partition, move.source] = now
        for key in [key for key, moved_at in self._left_at.items() if now - moved_at > self._return_seconds]:
            del self._left_at[key]

    def in_cooldown(self, now: float, partitions: int) -> Mask:
        in_cooldown = np.zeros(partitions, dtype=np.bool_)
        recent = [
            partition
            for partition, moved_at in self._moved_at.items()
            if now - moved_at < self._cooldown_seconds and partition < partitions
        ]
        in_cooldown[recent] = True
        return in_cooldown

    def allowed(self, now: float, partitions: Integers, targets: Integers) -> Mask:
        """Returns which pairs of partition and target broker may move now."""
        if not len(partitions):
            return np.zeros(0, dtype=np.bool_)
        allowed = ~self.in_cooldown(now, int(partitions.max()) + 1)[partitions]
        for (partition, node), moved_at in self._left_at.items():
            if now - moved_at < self._return_seconds:
                allowed &= ~((partitions == partition) & (targets == node))
        return allowed
