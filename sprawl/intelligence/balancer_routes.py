"""HTTP routes that show and control the balancer and its forecasts. The active controller responds."""

from __future__ import annotations

from typing import Annotated, Literal

from sprawl.base.contract.balancer import (
    APPROVE,
    BALANCER_STATE,
    FORECAST,
    MOVES,
    PAUSE,
    PIN_TOPIC,
    PLAN_MOVES,
    UNDO_MOVES,
    BalancerState,
    ClusterForecast,
    MadeMoves,
    MoveRow,
    PauseOrder,
    PinOrder,
    PlanApproval,
    RowLimit,
)
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.fields import Spec
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.http.declarations import ApiCall, HttpRoutes, route
from sprawl.operations.plans.balancer import (
    UNDO_HISTORY,
    approval_plan,
    balancer_pause_plan,
    undo_plan,
    waiting_plan,
)


class BalancerRoutes(HttpRoutes):
    @route("GET", "/v1/balancer")
    async def describe_balancer(self, call: ApiCall) -> BalancerState:
        """Get the mode, broker loads and pending plan."""
        return await self._cluster.calls.ask_controller(BALANCER_STATE, NoQuery(), call.caller)

    @route("POST", "/v1/balancer/plan")
    async def plan_moves(self, call: ApiCall) -> BalancerState:
        """Compute a plan in any mode, without executing it."""
        return await self._cluster.calls.ask_controller(PLAN_MOVES, NoQuery(), call.caller)

    @route("POST", "/v1/balancer/approve", problems=(409,))
    async def approve_plan(self, call: ApiCall, body: PlanApproval) -> MadeMoves:
        """Approve and execute a plan."""
        return await self._cluster.calls.ask_controller(APPROVE, body, call.caller)

    @route("POST", "/v1/balancer/undo", problems=(409,))
    async def undo_moves(self, call: ApiCall) -> MadeMoves:
        """Revert the moves of the last plan."""
        return await self._cluster.calls.ask_controller(UNDO_MOVES, NoQuery(), call.caller)

    @route("POST", "/v1/balancer/pause")
    async def pause_balancer(self, call: ApiCall) -> BalancerState:
        """Pause automatic moves."""
        return await self._cluster.calls.ask_controller(PAUSE, PauseOrder(paused=True), call.caller)

    @route("POST", "/v1/balancer/resume")
    async def resume_balancer(self, call: ApiCall) -> BalancerState:
        """Resume automatic moves."""
        return await self._cluster.calls.ask_controller(PAUSE, PauseOrder(paused=False), call.caller)

    @route("POST", "/v1/balancer/pins", problems=(404,))
    async def pin_topic(self, call: ApiCall, body: PinOrder) -> BalancerState:
        """Exclude a topic from automatic leader moves, or include it again."""
        return await self._cluster.calls.ask_controller(PIN_TOPIC, body, call.caller)

    @route("GET", "/v1/balancer/order-plan", problems=(409,))
    async def plan_order(
        self, call: ApiCall, order: Annotated[Literal["pause", "resume", "approve", "undo"], "The order."] = "pause"
    ) -> ActionPlan:
        """What an action of the balancer would do."""
        if order == "undo":
            return undo_plan(await self.list_moves(call, UNDO_HISTORY))

        state = await self.describe_balancer(call)  # also checks the caller's permissions
        return (
            approval_plan(waiting_plan(state)) if order == "approve" else balancer_pause_plan(pauses=order == "pause")
        )

    @route("GET", "/v1/balancer/history")
    async def list_moves(
        self, call: ApiCall, limit: Annotated[int, "Number of latest moves.", Spec(1, 1000)] = 50
    ) -> list[MoveRow]:
        """List the balancer's moves, oldest first."""
        return await self._cluster.calls.ask_controller(MOVES, RowLimit(limit), call.caller)


class ForecastRoutes(HttpRoutes):
    @route("GET", "/v1/forecast")
    async def forecast_loads(
        self, call: ApiCall, limit: Annotated[int, "Number of partitions.", Spec(1, 1000)] = 20
    ) -> ClusterForecast:
        """Get the current load of the busiest partitions, and their predicted load in 5, 15 and 30 minutes."""
        return await self._cluster.calls.ask_controller(FORECAST, RowLimit(limit), call.caller)
