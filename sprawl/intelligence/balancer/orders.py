"""The balancer's requests for operators: a name and JSON in, JSON out, with authorization.

The active controller answers; other nodes forward the request (`handlers/forwarder.py`).
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from sprawl.security.access import CLUSTER, Authorizer, Operation, Requester, check_access
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.intelligence.balancer.move_journal import BalancerMove
    from sprawl.intelligence.balancer.service import BalancerService, Evaluation, PlanResult
    from sprawl.intelligence.scaling.service import ScalingService

_READS: Final = ("state", "history", "plan")
_CHANGES: Final = ("approve", "undo", "pause")


class Orders:
    def __init__(self, balancer: BalancerService, scaling: ScalingService, authorizer: Authorizer) -> None:
        self._balancer = balancer
        self._scaling = scaling
        self._authorizer = authorizer

    async def do(self, requester: Requester, given: Mapping[str, Any]) -> Any:
        """Raises `ApiError`, `ClientError`."""
        order, balancer, known = given.get("order"), self._balancer, _READS + _CHANGES
        if order not in known:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"unknown balancer request; known: {', '.join(known)}")
        check_access(self._authorizer, requester, Operation.DESCRIBE if order in _READS else Operation.ALTER, CLUSTER)
        match order:
            case "history":
                return [_move(each) for each in (await balancer.history())[-int(given["limit"]) :]]
            case "approve":
                return _done(await balancer.approve(str(given["plan"])))
            case "undo":
                return _done(await balancer.undo())
            case "plan":
                await balancer.plan()
            case "pause":
                await balancer.pause(bool(given["paused"]))
        return {
            "mode": balancer.mode.value,
            "paused": balancer.paused,
            "controller": balancer.node_id,
            **_look(balancer.last),
            "size": self._size(),
        }

    def _size(self) -> dict[str, Any] | None:
        advice = self._scaling.advice
        if advice is None:
            return None
        hours = [{"in": hour, "nodes": nodes} for hour, nodes in sorted(advice.hours.items())]
        return {"nodes": self._scaling.nodes, "advised": advice.nodes, "reason": advice.reason, "hours": hours}


def _look(look: Evaluation | None) -> dict[str, Any]:
    if look is None:
        return {"looked_at": None, "foreseen_by": None, "held": "", "worst": None, "nodes": [], "plan": None}
    from sprawl.intelligence.balancer.moves import Goal

    survey, proposal = look.survey, look.proposal
    cpu, network = survey.used(Goal.CPU), survey.used(Goal.NETWORK)
    known = survey.resources and look.outlook is not None
    return {
        "looked_at": look.time_ms,
        "foreseen_by": look.outlook.foreseen_by if known and look.outlook is not None else None,
        "held": proposal.held.value,
        "worst": round(proposal.worst, 4) if known else None,
        "nodes": [{"id": id_, "cpu": _part(cpu.get(id_)), "network": _part(network.get(id_))} for id_ in survey.nodes],
        "plan": {"id": proposal.id, "moves": [_move(each) for each in proposal.moves]} if proposal.moves else None,
    }


def _part(value: float | None) -> float | None:
    return None if value is None else round(value, 4)


def _move(made: BalancerMove) -> dict[str, Any]:
    foreseen = made.foreseen
    return {
        "id": made.id,
        "time": made.time_ms,
        "topic": made.topic,
        "partition": made.partition,
        "what": made.what.value,
        "from": made.source,
        "to": made.target,
        "goal": made.goal.name.lower(),
        "reason": made.reason,
        "minutes": foreseen.minutes,
        "foreseen": None if foreseen.source is None else [_part(foreseen.source), _part(foreseen.target)],
        "came": None if made.came is None else [_part(each) for each in made.came],
        "undoes": made.undoes or None,
    }


def _done(done: PlanResult) -> dict[str, Any]:
    return {"moves": [_move(each) for each in done.made], "refused": done.refused or None}
