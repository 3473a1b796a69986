"""Proposes moves for the current cluster, and compares forecasts with the load that followed.

An instance lasts for one controller term, but its move history is persistent. Each proposed move has the new replica
assignment and a reason.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from dataclasses import dataclass, replace
from functools import partial
from typing import Final
from zlib import crc32

import numpy as np

from sprawl.base.config.balance import BalancerMode
from sprawl.base.runtime.cooperative import finish
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.intelligence.balancer.cluster import NOBODY
from sprawl.intelligence.balancer.move_history import BalancerMove, MoveForecast, MoveHistory
from sprawl.intelligence.balancer.moves import AUTOMATIC_MODES, BalancePlan, Goal, HoldReason, MoveKind, PlannedMove
from sprawl.intelligence.balancer.policy import BalancingPolicy, PolicySettings
from sprawl.intelligence.balancer.survey import ClusterSurvey, previous_indexes
from sprawl.intelligence.forecast.grid import HORIZON_MINUTES, Mask

_RECENT_MOVE_MS: Final = 2 * 3_600_000
"""Moves up to this age are passed to the policy, which enforces their cooldowns."""
_BARRED_MS: Final = 7 * 86_400_000
"""Time for which a topic's leaders may not leave a broker, after such a move has harmed clients."""


@dataclass(frozen=True, slots=True)
class Proposal:
    id: str
    """The plan's ID, which stays the same as long as the same moves are proposed."""
    time_ms: int
    moves: tuple[BalancerMove, ...]
    """Planned moves, leader moves first."""
    held: HoldReason
    worst: float
    """Predicted peak of the busiest broker without these moves."""
    remedy: str = ""
    """The fix that would help, if no move does."""
    is_automatic: bool = False
    """True if the mode allows these moves without approval."""
    elects_preferred_leaders: bool = False
    """True if an overload should not wait for the next regular preferred leader election."""

    @property
    def why_held(self) -> str:
        return f"{self.held.value}. Fix: {self.remedy}" if self.remedy else self.held.value


class Balancer:
    def __init__(self, step_seconds: float, move_history: MoveHistory, settings: PolicySettings | None = None) -> None:
        """Creates the balancing policy. `step_seconds` is the time between two regular evaluations."""
        self.move_history = move_history
        self._settings = settings or PolicySettings()
        self._policy = BalancingPolicy(HORIZON_MINUTES, max(1, round(step_seconds)), self._settings)
        self._partitions: tuple[TopicIdPartition, ...] = ()

    def poll(
        self, now_ms: int, survey: ClusterSurvey, mode: BalancerMode = BalancerMode.ADVISE, *, step: bool = True
    ) -> Proposal:
        """Runs `polling` to completion, and returns its proposal."""
        return finish(self.polling(now_ms, survey, mode, step=step))

    def polling(
        self, now_ms: int, survey: ClusterSurvey, mode: BalancerMode, *, step: bool
    ) -> Generator[None, None, Proposal]:
        """Proposes moves, yielding regularly. `step` is True for a regular evaluation.

        A plan that needs approval is proposed only if no automatic move helps. Nothing is proposed while preferred
        leader election is pending, because moves would permanently compensate for a temporary imbalance.
        """
        if survey.partitions != self._partitions:
            self._policy.renumber(previous_indexes(self._partitions, survey.partitions))
            self._partitions = survey.partitions
        self._policy.remember(self._recent_moves(now_ms, survey))
        barred = self._barred(now_ms, survey)
        make_plan = partial(self._policy.planning, now_ms / 1000, survey.cluster, survey.resources, survey.under_way)
        suspensions = self.suspensions(now_ms) if mode in AUTOMATIC_MODES else {}
        suspended = [index for index, broker in enumerate(survey.nodes) if broker in suspensions]
        if mode is BalancerMode.LEADERS:
            plan = yield from make_plan(
                learn=step, barred=barred | survey.pinned, suspended=suspended, leaders_only=True
            )
        else:
            plan = yield from make_plan(learn=step, barred=barred, suspended=suspended)
        is_automatic = mode in AUTOMATIC_MODES and bool(plan.moves)
        if not plan.moves and (mode is BalancerMode.LEADERS or suspended):
            plan = yield from make_plan(learn=False, barred=barred)
        if not survey.settled:
            plan = BalancePlan(held=HoldReason.NODES, worst=plan.worst)
        elif survey.awaits_preferred_leaders and plan.held is not HoldReason.UNDER_REPLICATED:
            plan = BalancePlan(held=HoldReason.PREFERRED_LEADERS, worst=plan.worst)
        elects = (
            mode in AUTOMATIC_MODES and plan.held is HoldReason.PREFERRED_LEADERS and plan.worst > self._settings.limit
        )
        ordered = sorted(plan.moves, key=lambda move: move.what is MoveKind.REPLICA)
        plan_id = self._plan_id(survey, ordered)
        moves = tuple(
            _with_broker_ids(survey, move, f"{plan_id}-{index}", plan_id, now_ms) for index, move in enumerate(ordered)
        )
        remedy = (survey.remedy or "add a broker") if plan.held is HoldReason.NO_HELP else ""
        return Proposal(plan_id, now_ms, moves, plan.held, plan.worst, remedy, is_automatic, elects)

    def suspensions(self, now_ms: int) -> dict[int, int]:
        """Returns the brokers from which nothing moves automatically, with the remaining milliseconds.

        A revert suspends the broker to which it moves partitions back, because the next plan would otherwise repeat the
        reverted one with other partitions. Suspensions are derived from the stored moves, so they survive a controller
        failover.
        """
        cooldown_ms = round(self._settings.cooldown_seconds * 1000)
        return {
            move.target: move.time_ms + cooldown_ms - now_ms
            for move in self.move_history
            if move.undoes and now_ms - move.time_ms < cooldown_ms
        }

    def reverting_moves(self, now_ms: int, reason: str = "reverted by an operator") -> list[BalancerMove]:
        """Returns the moves that revert the last plan."""
        return [
            replace(
                move,
                id=f"{move.id}-back",
                plan=f"{move.plan}-back",
                time_ms=now_ms,
                source=move.target,
                target=move.source,
                before=move.after,
                after=move.before,
                reason=reason,
                forecast=MoveForecast(),
                undoes=move.id,
                measured=None,
            )
            for move in self.move_history.last()
        ]

    def outcomes(self, now_ms: int, survey: ClusterSurvey) -> Iterator[tuple[BalancerMove, tuple[float, float]]]:
        """Records and yields the actual source and target load of each move whose forecast horizon has passed."""
        for move in self.move_history.due(now_ms):
            used = survey.used(move.goal)
            if move.source in used and move.target in used:
                measured = used[move.source], used[move.target]
                self.move_history.set_measured_load(move.id, measured)
                yield move, measured

    def _recent_moves(self, now_ms: int, survey: ClusterSurvey) -> Iterator[tuple[float, PlannedMove]]:
        partition_indexes = {name: index for index, name in enumerate(survey.names)}
        nodes = {broker_id: index for index, broker_id in enumerate(survey.nodes)}
        for move in self.move_history:
            index = partition_indexes.get((move.topic, move.partition))
            if (
                index is not None
                and now_ms - move.time_ms < _RECENT_MOVE_MS
                and {move.source, move.target} <= nodes.keys()
            ):
                yield (
                    move.time_ms / 1000,
                    PlannedMove(move.what, index, nodes[move.source], nodes[move.target], move.goal),
                )

    def _barred(self, now_ms: int, survey: ClusterSurvey) -> Mask:
        """Returns the partitions whose leaders must not move.

        A harmful move bars all partitions of its topic on that broker, because they would do the same harm.
        """
        barred = {
            (move.topic, move.source)
            for move in self.move_history
            if move.plan in self.move_history.harmful and now_ms - move.time_ms < _BARRED_MS
        }
        leaders = (survey.nodes[index] for index in survey.cluster.leader.tolist())
        return np.array([(topic, node) in barred for (topic, _), node in zip(survey.names, leaders, strict=True)], bool)

    def _plan_id(self, survey: ClusterSurvey, moves: list[PlannedMove]) -> str:
        """Hashes the planned moves and the last executed move into an ID, so that a repeated plan gets a new one."""
        last = next((move.id for move in reversed(list(self.move_history))), "")
        summary = [(*survey.names[move.partition], move.what.value, survey.nodes[move.target]) for move in moves]
        return f"{crc32(repr((last, summary)).encode()):08x}"


def _with_broker_ids(survey: ClusterSurvey, move: PlannedMove, move_id: str, plan: str, now_ms: int) -> BalancerMove:
    topic, partition = survey.names[move.partition]
    replicas = [survey.nodes[index] for index in survey.cluster.replicas[move.partition] if index != NOBODY]
    source, target = survey.nodes[move.source], survey.nodes[move.target]
    if move.what is MoveKind.LEADER:
        after = [target, *(broker for broker in replicas if broker != target)]
    else:
        after = [target if broker == source else broker for broker in replicas]
        if survey.cluster.leader[move.partition] == move.source:
            after = [target, *(broker for broker in after if broker != target)]
    forecast = MoveForecast()
    if move.goal in (Goal.NETWORK, Goal.CPU):
        forecast = MoveForecast(move.minutes, move.before, move.after, move.target_after, *(move.medians or ()))
    return BalancerMove(
        id=move_id,
        plan=plan,
        time_ms=now_ms,
        topic=topic,
        partition=partition,
        what=move.what,
        goal=move.goal,
        source=source,
        target=target,
        before=tuple(replicas),
        after=tuple(after),
        reason=replace(move, source=source, target=target).reason,
        forecast=forecast,
    )
