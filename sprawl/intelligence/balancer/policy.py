"""Decides which leaders and replicas to move before a broker is overloaded, preferring few and cheap moves.

Predicted partition loads are summed per broker (`Projection`), and widened by a margin for uncertainty (`Margin`). If a
broker exceeds the limit now, or may at any horizon, the policy moves the leadership that relieves it most to the best
in-sync replica, and repeats until nothing is gained or the budget is spent. Replicas are reassigned only if leader
moves are insufficient and the gain is large, and only a few at a time.

Several rules provide hysteresis. A move needs a minimum gain. A partition has a cooldown after a move, and does not
return to its previous broker for 90 minutes. A kind of move that has harmed clients is blocked. Nothing moves while a
replica is missing or out of sync, because its recovery has priority and a leader move could need it. Goals are pursued
in order (`Goal`), and a move for one must not worsen an earlier one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

import numpy as np

from sprawl.intelligence.balancer.cluster import (
    Candidates,
    ClusterArrays,
    Finder,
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

_SOURCES: Final = 3
"""Number of most loaded nodes that are examined for the next move."""
_NOTHING: Final = 1e-9
_EMPTIER: Final = 1e-4
"""Among moves with the same gain, this prefers the emptier target."""
_MIN_RELIEF: Final = 0.03
_LEADER_GAIN: Final = 0.003
"""Least gain in pressure (`projection`) for which a leader moves. A node at a tenth of its capacity above the limit, at
one horizon, counts 0.1."""


@dataclass(frozen=True, slots=True)
class PolicySettings:
    limit: float = 0.95
    """Part of a node's capacity that may be used."""
    disk_limit: float = 0.85
    weights: tuple[float, ...] = (1.0, 1.0, 0.5)
    """Weight of each horizon."""
    present_weight: float = 0.3
    """Weight of the present load. In the replay, a higher weight leads to more moves and more overload."""
    replica_gain: float = 0.05
    """Least gain in pressure for which a replica is copied."""
    rest_seconds: float = 900.0
    return_seconds: float = 5400.0
    leader_moves: int = 2
    """Limit of leader moves per step."""
    replica_moves: int = 1
    """Limit of replica copies under way."""
    even: bool = True
    """True to even out the numbers of leaders and replicas while no node is under pressure."""


class BalancingPolicy:
    def __init__(self, minutes: Sequence[int], step_seconds: int, settings: PolicySettings) -> None:
        """`minutes` are the horizons of the forecasts that `plan` gets."""
        assert len(minutes) == len(settings.weights), "each horizon needs a weight"
        self._minutes = (0, *minutes)
        self._steps = tuple(max(1, round(minute * 60 / step_seconds)) for minute in minutes)
        self._settings = settings
        self._replica_moves = replica_moves(settings.disk_limit)
        self._margins: dict[Goal, Margin] = {}
        self._recent_moves = RecentMoves(settings.rest_seconds, settings.return_seconds)

    def remember(self, moves: Iterable[tuple[float, PlannedMove]]) -> None:
        """Replaces all remembered moves by these, given with their times."""
        self._recent_moves = RecentMoves(self._settings.rest_seconds, self._settings.return_seconds)
        for at, move in moves:
            self._recent_moves.write(at, move)

    def renumber(self, before: Integers) -> None:
        """`before` holds the previous number of each partition; -1 for a new one."""
        for margin in self._margins.values():
            margin.renumber(before)

    def plan(
        self,
        now: float,
        cluster: ClusterArrays,
        resources: Mapping[Goal, NodeResource],
        under_way: Collection[int] = (),
        *,
        learn: bool = True,
        barred: Mask | None = None,
    ) -> BalancePlan:
        """Returns the moves to make now, and remembers them as made.

        `cluster` is the present cluster without replicas that are being copied. `under_way` are their partitions, which
        are left alone. `learn` is True if a step has passed. `barred` are the partitions whose leader must stay.
        """
        for goal, resource in resources.items():
            margin = self._margins.setdefault(goal, Margin(self._steps))
            if learn:
                margin.learn(resource.load, cluster.shares(resource.follower), resource.expected)
        draft = _PlanDraft(
            now,
            cluster,
            {goal: self._projection(goal, cluster, resources[goal]) for goal in sorted(resources)},
            np.isin(np.arange(len(cluster.leader)), list(under_way)),
            np.zeros(len(cluster.leader), np.bool_) if barred is None else barred,
        )
        if cluster.under_replicated:
            return BalancePlan(held=HoldReason.UNDER_REPLICATED, worst=draft.worst)
        worst = draft.worst
        without = {goal: projection.fullness() for goal, projection in draft.projections.items()}
        copies = self._settings.replica_moves - len(under_way)
        while copies > len(draft.copies) and self._put_right(draft):
            pass
        for goal in draft.projections:
            while len(draft.leads) < self._settings.leader_moves and self._ease(
                draft, goal, leader_moves, _LEADER_GAIN
            ):
                pass
            while len(draft.copies) < copies and self._ease(
                draft, goal, self._replica_moves, self._settings.replica_gain
            ):
                pass
        if self._settings.even and not draft.moves and not draft.pressed:
            self._even_out(draft, copies)
        moves = tuple(self._promised(draft, without))
        if all(map(_only_shifts_overload, moves)):
            moves = ()  # their partitions rest all the same
        is_stuck = worst > self._settings.limit and not moves and not under_way
        return BalancePlan(moves, HoldReason.NO_HELP if is_stuck else HoldReason.NOT, worst)

    def _promised(self, draft: _PlanDraft, without: Mapping[Goal, Array]) -> Iterator[PlannedMove]:
        """Yields the moves with the expected load of their nodes without the plan, and after all its moves."""
        for move in draft.moves:
            if move.goal not in draft.projections:
                yield move
                continue
            horizon = self._minutes.index(move.minutes)
            before = float(without[move.goal][horizon, move.source])
            after, there = draft.projections[move.goal].fullness()[horizon, [move.source, move.target]].tolist()
            yield replace(move, before=before, after=after, target_after=there)

    def _projection(self, goal: Goal, cluster: ClusterArrays, resource: NodeResource) -> Projection:
        settings = self._settings
        weights = np.array([settings.present_weight, *settings.weights])
        return Projection(cluster, resource, self._margins[goal].doubts, weights, settings.limit)

    def _put_right(self, draft: _PlanDraft) -> bool:
        """Makes one move for racks or disks. Returns False if none is needed."""
        resting = self._recent_moves.resting(draft.now, len(draft.cluster.leader)) | draft.busy
        for find in (rack_move, disk_move):
            move = find(draft.cluster, self._settings.disk_limit, resting)
            if move is not None:
                found = self._replica_moves(draft.cluster, move.source)
                same = (found.partitions == move.partition) & (found.targets == move.target)
                self._make(draft, move, found.where(same))
                return True
        return False

    def _ease(self, draft: _PlanDraft, goal: Goal, find: Finder, min_gain: float) -> bool:
        """Makes the move with the greatest relief. Returns False if no move gains enough without worsening
        earlier goals."""
        projection = draft.projections[goal]
        pressure = projection.pressure()
        best: tuple[float, Candidates, int, int] | None = None
        for source in np.argsort(-pressure)[:_SOURCES]:
            if pressure[source] <= min_gain:
                break
            found = self._allowed(draft, find(draft.cluster, int(source)))
            if not len(found.partitions):
                continue
            gains = self._gains(draft, goal, int(source), found)
            first = int((gains - _EMPTIER * projection.fullness().max(axis=0)[found.targets]).argmax())
            if gains[first] > (best[0] if best else min_gain):
                best = gains[first], found, int(source), first
        if best is None:
            return False
        _, found, source, first = best
        one, horizon = found.only(first), projection.worst_horizon(source)
        target = int(one.targets[0])
        move = PlannedMove(found.what, int(one.partitions[0]), source, target, goal, self._minutes[horizon])
        self._make(draft, replace(move, copied=_size(draft, one)), one)
        return True

    def _allowed(self, draft: _PlanDraft, found: Candidates) -> Candidates:
        free = ~draft.busy[found.partitions] & ~(draft.barred[found.partitions] & found.leads)
        return found.where(free & self._recent_moves.allowed(draft.now, found.partitions, found.targets))

    def _gains(self, draft: _PlanDraft, goal: Goal, source: int, found: Candidates) -> Array:
        gains = draft.projections[goal].gains(source, found)
        for earlier, other in draft.projections.items():
            if earlier < goal:
                gains = np.where(other.gains(source, found) < -_NOTHING, -np.inf, gains)
        return gains

    def _even_out(self, draft: _PlanDraft, copies: int) -> None:
        """Makes one move towards even numbers, if no node is under pressure before or after it."""
        uneven = [(Goal.LEADERS, leader_count_candidates(draft.cluster))]
        if copies > 0:
            uneven.append((Goal.REPLICAS, replica_count_candidates(draft.cluster, self._settings.disk_limit)))
        for goal, each in uneven:
            if each is None:
                continue
            source, found = each
            found = self._allowed(draft, found)
            calm = np.ones(len(found.partitions), dtype=np.bool_)
            for projection in draft.projections.values():
                pressure = projection.pressure()
                after = pressure[source] + pressure[found.targets] - projection.gains(source, found)
                calm &= after <= _LEADER_GAIN
            if calm.any():
                one = found.only(int(calm.argmax()))
                partition, target = int(one.partitions[0]), int(one.targets[0])
                move = PlannedMove(found.what, partition, source, target, goal, copied=_size(draft, one))
                self._make(draft, move, one)
                return

    def _make(self, draft: _PlanDraft, move: PlannedMove, one: Candidates) -> None:
        self._recent_moves.write(draft.now, move)
        draft.make(move, one)


def _only_shifts_overload(move: PlannedMove) -> bool:
    """Returns True if the plan leaves the move's target about as overloaded as its source was."""
    is_for_load = move.goal in (Goal.CPU, Goal.NETWORK)
    return is_for_load and move.target_after > max(1.0, move.before - _MIN_RELIEF)


def _size(draft: _PlanDraft, one: Candidates) -> float:
    return float(draft.cluster.disk[one.partitions[0]]) if one.what is MoveKind.REPLICA else 0.0


@dataclass(slots=True)
class _PlanDraft:
    """A plan in progress, and the cluster that would result."""

    now: float
    cluster: ClusterArrays
    projections: dict[Goal, Projection]
    busy: Mask
    """[partition]: True while it is being copied."""
    barred: Mask
    """[partition]: True if its leader must stay."""
    moves: list[PlannedMove] = field(default_factory=list)

    @property
    def worst(self) -> float:
        return max((float(projection.fullness().max()) for projection in self.projections.values()), default=0.0)

    @property
    def pressed(self) -> bool:
        """True if a node is under so much pressure that a move could relieve it. A doubtful forecast always leaves a
        little."""
        return any((projection.pressure() > _LEADER_GAIN).any() for projection in self.projections.values())

    @property
    def leads(self) -> list[PlannedMove]:
        return [move for move in self.moves if move.what is MoveKind.LEADER]

    @property
    def copies(self) -> list[PlannedMove]:
        return [move for move in self.moves if move.what is MoveKind.REPLICA]

    def make(self, move: PlannedMove, one: Candidates) -> None:
        self.moves.append(move)
        if move.what is MoveKind.LEADER:
            self.cluster = self.cluster.with_leader(move.partition, move.target)
        else:
            self.cluster = self.cluster.with_replica(move.partition, move.source, move.target)
        for projection in self.projections.values():
            projection.move(move.source, one)


class RecentMoves:
    """Remembers recent moves, so that partitions do not move too often or straight back."""

    def __init__(self, rest_seconds: float, return_seconds: float) -> None:
        self._rest, self._return = rest_seconds, return_seconds
        self._at: dict[int, float] = {}
        self._left: dict[tuple[int, int], float] = {}
        """Time at which each partition last left each node."""

    def write(self, now: float, move: PlannedMove) -> None:
        self._at[move.partition] = now
        self._left[move.partition, move.source] = now
        for key in [key for key, at in self._left.items() if now - at > self._return]:
            del self._left[key]

    def resting(self, now: float, partitions: int) -> Mask:
        resting = np.zeros(partitions, dtype=np.bool_)
        recent = [each for each, at in self._at.items() if now - at < self._rest and each < partitions]
        resting[recent] = True
        return resting

    def allowed(self, now: float, partitions: Integers, targets: Integers) -> Mask:
        """Returns which pairs of partition and target node may move now."""
        if not len(partitions):
            return np.zeros(0, dtype=np.bool_)
        allowed = ~self.resting(now, int(partitions.max()) + 1)[partitions]
        for (partition, node), at in self._left.items():
            if now - at < self._return:
                allowed &= ~((partitions == partition) & (targets == node))
        return allowed
