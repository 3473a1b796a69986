"""Handles operator requests to the balancer, on the active controller."""

from __future__ import annotations

from typing import TYPE_CHECKING

from sprawl.base.contract.balancer import (
    BalancedNode,
    BalancerState,
    MadeMoves,
    MoveRow,
    NeededNodes,
    PauseOrder,
    PinOrder,
    PlanApproval,
    RowLimit,
    SizeAdvice,
    WaitingPlan,
)
from sprawl.base.contract.calls import NoQuery
from sprawl.base.security.access import CLUSTER, Authorizer, Operation, Requester, check_access, may_see_topic

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.move_history import BalancerMove
    from sprawl.intelligence.balancer.service import BalancerService, Evaluation, PlanResult
    from sprawl.intelligence.scaling.service import ScalingService


class BalancerRequests:
    def __init__(self, balancer: BalancerService, scaling: ScalingService, authorizer: Authorizer) -> None:
        self._balancer = balancer
        self._scaling = scaling
        self._authorizer = authorizer

    async def history(self, requester: Requester, query: RowLimit) -> list[MoveRow]:
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        return [_move_row(move) for move in (await self._balancer.history())[-query.limit :]]

    async def approve(self, requester: Requester, query: PlanApproval) -> MadeMoves:
        check_access(self._authorizer, requester, Operation.ALTER, CLUSTER)
        return _moves_response(await self._balancer.approve(query.plan))

    async def undo(self, requester: Requester, _: NoQuery) -> MadeMoves:
        check_access(self._authorizer, requester, Operation.ALTER, CLUSTER)
        return _moves_response(await self._balancer.undo())

    async def pause(self, requester: Requester, query: PauseOrder) -> BalancerState:
        check_access(self._authorizer, requester, Operation.ALTER, CLUSTER)
        await self._balancer.pause(query.paused)
        return self._state(requester)

    async def pin(self, requester: Requester, query: PinOrder) -> BalancerState:
        check_access(self._authorizer, requester, Operation.ALTER, CLUSTER)
        await self._balancer.pin(query.topic, pinned=query.pinned)
        return self._state(requester)

    async def plan(self, requester: Requester, _: NoQuery) -> BalancerState:
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        await self._balancer.plan()
        return self._state(requester)

    async def state(self, requester: Requester, _: NoQuery) -> BalancerState:
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        return self._state(requester)

    def _state(self, requester: Requester) -> BalancerState:
        balancer = self._balancer
        state = BalancerState(balancer.mode.value, balancer.paused, balancer.node_id)
        state.held = balancer.why_held or ""
        state.pinned = [name for name in balancer.pinned_topics if may_see_topic(self._authorizer, requester, name)]
        if balancer.last is not None:
            _add_evaluation(state, balancer.last)
        if (advice := self._scaling.advice) is not None:
            hours = [NeededNodes(hour, nodes) for hour, nodes in sorted(advice.hours.items())]
            state.size = SizeAdvice(self._scaling.nodes, advice.nodes, advice.reason, hours)
        return state


def _add_evaluation(state: BalancerState, evaluation: Evaluation) -> None:
    from sprawl.intelligence.balancer.moves import Goal

    survey, proposal = evaluation.survey, evaluation.proposal
    cpu, network = survey.used(Goal.CPU), survey.used(Goal.NETWORK)
    state.looked_at = evaluation.time_ms
    if evaluation.is_outdated:
        state.held = "; ".join(filter(None, (state.held, "the plan was applied, and its effect is being measured")))
        return
    state.nodes = [BalancedNode(node, _rounded(cpu.get(node)), _rounded(network.get(node))) for node in survey.nodes]
    if survey.resources and evaluation.outlook is not None:
        state.foreseen_by = evaluation.outlook.foreseen_by
        state.worst = _rounded(proposal.worst)
    if proposal.moves:
        state.plan = WaitingPlan(proposal.id, [_move_row(move) for move in proposal.moves])


def _rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 4)


def _move_row(move: BalancerMove) -> MoveRow:
    source, target = move.forecast.source, move.forecast.target
    medians = move.forecast.source_median, move.forecast.target_median
    return MoveRow(
        id=move.id,
        time=move.time_ms,
        topic=move.topic,
        partition=move.partition,
        what=move.what.value,
        source=move.source,
        target=move.target,
        goal=move.goal.name.lower(),
        reason=move.reason,
        minutes=move.forecast.minutes,
        foreseen=None if source is None or target is None else [round(source, 4), round(target, 4)],
        came=None if move.measured is None else [round(load, 4) for load in move.measured],
        undoes=move.undoes or None,
        predicted=[round(load, 4) for load in medians if load is not None] or None,
    )


def _moves_response(result: PlanResult) -> MadeMoves:
    return MadeMoves([_move_row(move) for move in result.executed], result.rejection or None)
