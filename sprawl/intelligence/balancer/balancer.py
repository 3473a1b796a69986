"""Proposes moves for the present cluster, and compares forecasts with the load that followed.

An instance belongs to one term of a controller; its journal outlives it. Each proposed move says where the replicas
will be, and why.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final
from zlib import crc32

from sprawl.intelligence.balancer.cluster import NOBODY
from sprawl.intelligence.balancer.move_journal import BalancerMove, MoveForecast, MoveJournal
from sprawl.intelligence.balancer.moves import BalancePlan, Goal, HoldReason, MoveKind, PlannedMove
from sprawl.intelligence.balancer.policy import BalancingPolicy, PolicySettings
from sprawl.intelligence.balancer.survey import ClusterSurvey, renumbered
from sprawl.intelligence.forecast.grid import HORIZON_MINUTES
from sprawl.metadata.image import TopicIdPartition

_REMEMBERED_MS: Final = 2 * 3_600_000
"""Age up to which a move influences the next ones."""


@dataclass(frozen=True, slots=True)
class Proposal:
    id: str
    """Stays the same as long as the same moves are proposed."""
    time_ms: int
    moves: tuple[BalancerMove, ...]
    """Planned moves, leader moves first."""
    held: HoldReason
    worst: float
    """Expected peak of the fullest node without these moves."""


class Balancer:
    def __init__(self, step_seconds: float, journal: MoveJournal, settings: PolicySettings | None = None) -> None:
        """`step_seconds` is the time between two regular evaluations."""
        self.journal = journal
        self._balancer = BalancingPolicy(HORIZON_MINUTES, max(1, round(step_seconds)), settings or PolicySettings())
        self._partitions: tuple[TopicIdPartition, ...] = ()

    def look(self, now_ms: int, survey: ClusterSurvey, *, step: bool = True) -> Proposal:
        """Proposes moves. `step` is True for a regular evaluation."""
        if survey.partitions != self._partitions:
            self._balancer.renumber(renumbered(self._partitions, survey.partitions))
            self._partitions = survey.partitions
        self._balancer.remember(self._recent(now_ms, survey))
        plan = self._balancer.plan(now_ms / 1000, survey.cluster, survey.resources, survey.under_way, learn=step)
        if not survey.settled:
            plan = BalancePlan(held=HoldReason.NODES, worst=plan.worst)
        wanted = sorted(plan.moves, key=lambda move: move.what is MoveKind.REPLICA)
        id_ = self._id(survey, wanted)
        moves = tuple(_made(survey, move, f"{id_}-{at}", id_, now_ms) for at, move in enumerate(wanted))
        return Proposal(id_, now_ms, moves, plan.held, plan.worst)

    def back(self, now_ms: int) -> list[BalancerMove]:
        """Returns the moves that revert the last plan."""
        return [
            replace(
                each,
                id=f"{each.id}-back",
                plan=f"{each.plan}-back",
                time_ms=now_ms,
                source=each.target,
                target=each.source,
                before=each.after,
                after=each.before,
                reason="reverted by an operator",
                foreseen=MoveForecast(),
                undoes=each.id,
                came=None,
            )
            for each in self.journal.last()
        ]

    def outcomes(self, now_ms: int, survey: ClusterSurvey) -> Iterator[tuple[BalancerMove, tuple[float, float]]]:
        """Yields the moves whose forecast is due, each with the actual load of its nodes."""
        for each in self.journal.due(now_ms):
            used = survey.used(each.goal)
            if each.source in used and each.target in used:
                came = used[each.source], used[each.target]
                self.journal.came(each.id, came)
                yield each, came

    def _recent(self, now_ms: int, survey: ClusterSurvey) -> Iterator[tuple[float, PlannedMove]]:
        number = {name: at for at, name in enumerate(survey.names)}
        nodes = {id_: at for at, id_ in enumerate(survey.nodes)}
        for each in self.journal:
            at = number.get((each.topic, each.partition))
            if at is not None and now_ms - each.time_ms < _REMEMBERED_MS and {each.source, each.target} <= nodes.keys():
                yield each.time_ms / 1000, PlannedMove(each.what, at, nodes[each.source], nodes[each.target], each.goal)

    def _id(self, survey: ClusterSurvey, moves: list[PlannedMove]) -> str:
        """Returns an id that changes after every move, so that no two moves share one."""
        last = next((each.id for each in reversed(list(self.journal))), "")
        said = [(*survey.names[each.partition], each.what.value, survey.nodes[each.target]) for each in moves]
        return f"{crc32(repr((last, said)).encode()):08x}"


def _made(survey: ClusterSurvey, move: PlannedMove, id_: str, plan: str, now_ms: int) -> BalancerMove:
    topic, partition = survey.names[move.partition]
    held = [survey.nodes[at] for at in survey.cluster.replicas[move.partition] if at != NOBODY]
    source, target = survey.nodes[move.source], survey.nodes[move.target]
    if move.what is MoveKind.LEADER:
        after = [target, *(each for each in held if each != target)]
    else:
        after = [target if each == source else each for each in held]
        if survey.cluster.leader[move.partition] == move.source:
            after = [target, *(each for each in after if each != target)]
    foreseen = MoveForecast()
    if move.goal in (Goal.NETWORK, Goal.CPU):
        foreseen = MoveForecast(move.minutes, move.before, move.after, move.target_after)
    return BalancerMove(
        id=id_,
        plan=plan,
        time_ms=now_ms,
        topic=topic,
        partition=partition,
        what=move.what,
        goal=move.goal,
        source=source,
        target=target,
        before=tuple(held),
        after=tuple(after),
        reason=replace(move, source=source, target=target).reason,
        foreseen=foreseen,
    )
