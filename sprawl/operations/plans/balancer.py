"""Plans for the orders to the balancer."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.base.contract.balancer import BalancerState, MoveRow, WaitingPlan
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.errors import CONFLICT, ClusterRefusedError

UNDO_HISTORY: Final = 200
"""The number of recent moves that `undo_plan` needs."""


def waiting_plan(state: BalancerState) -> WaitingPlan:
    if state.plan is None:
        raise ClusterRefusedError("No plan is awaiting approval.", CONFLICT)
    return state.plan


def approval_plan(plan: WaitingPlan) -> ActionPlan:
    return ActionPlan([f"{move.place}: {move.reason}" for move in plan.moves])


def undo_plan(history: Sequence[MoveRow]) -> ActionPlan:
    reverted = {move.undoes for move in history}
    moves = [move for move in history if move.undoes is None and move.id not in reverted]
    if not moves:
        raise ClusterRefusedError("The balancer has no moves to revert.", CONFLICT)

    latest = moves[-1]
    return ActionPlan(
        [
            f"Latest move: {latest.place} from broker {latest.source} to {latest.target}.",
            "The balancer will not repeat the moves of that plan for 90 minutes.",
        ]
    )


def balancer_pause_plan(*, pauses: bool) -> ActionPlan:
    if pauses:
        return ActionPlan(["No partition moves automatically until you resume. Reassignments in progress complete."])
    return ActionPlan(["The balancer moves partitions automatically again, as far as its mode allows."])
