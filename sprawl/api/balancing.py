"""Shows and controls the balancer over HTTP, with the forecasts that it uses. The active controller answers."""

from __future__ import annotations

from typing import Any, Final

from sprawl.api.declarations import ApiCall, HttpRoutes, Parameter, route
from sprawl.api.shapes import array, boolean, integer, mapping, nullable, number, obj, plain, text

_PART: Final = nullable("number", "Used part of its capacity, 0 to 1; null: unknown.")
MOVE = obj(
    {
        "id": text(),
        "time": integer("When the move was made or planned, in milliseconds since 1970."),
        "topic": text(),
        "partition": integer(),
        "what": text(
            "`leader`: another in-sync replica leads. `replica`: a replica is copied.", enum=["leader", "replica"]
        ),
        "from": integer("Node id."),
        "to": integer("Node id."),
        "goal": text(enum=["rack", "disk", "network", "cpu", "leaders", "replicas"]),
        "reason": text(),
        "minutes": integer("Horizon of the forecast behind the move; 0: it is due to the present load."),
        "foreseen": plain(
            ["array", "null"],
            "Expected upper limit of the load of `from` and `to`, with 90% probability.",
            items=number(),
        ),
        "came": plain(["array", "null"], "Actual load of `from` and `to`; null: not known yet.", items=number()),
        "undoes": nullable("string", "Id of the move that this one reverts."),
    }
)
SIZE = obj(
    {
        "nodes": integer("Number of active nodes."),
        "advised": integer("Recommended number of nodes."),
        "reason": text(),
        "hours": array(obj({"in": integer("Hours from now."), "nodes": integer("Number of nodes needed then.")})),
    }
)
STATE = obj(
    {
        "mode": text(enum=["off", "advise", "auto"]),
        "paused": boolean(),
        "controller": integer("Node id of the active controller, which balances."),
        "looked_at": nullable("integer", "Last evaluation, in milliseconds since 1970; null: none yet."),
        "foreseen_by": nullable(
            "string", "Source of the forecast: `model`, `baseline` or `now`; null: loads are unknown."
        ),
        "held": text("Reason why no move is planned; mostly empty."),
        "worst": nullable(
            "number", "Expected peak of the fullest node within half an hour, as a part of its capacity."
        ),
        "nodes": array(obj({"id": integer(), "cpu": _PART, "network": _PART})),
        "plan": {"oneOf": [{"type": "null"}, obj({"id": text(), "moves": array(MOVE)})]},
        "size": {"oneOf": [{"type": "null"}, SIZE]},
    }
)
DONE = obj(
    {"moves": array(MOVE), "refused": nullable("string", "Reason why the other moves were dropped; null: all done.")}
)
_MOVES: Final = Parameter("limit", integer(minimum=1, maximum=1000), "Number of latest moves.", 50)


class BalancerRoutes(HttpRoutes):
    @route("GET", "/v1/balancer", STATE)
    async def describe_balancer(self, call: ApiCall) -> Any:
        """Present load and plan."""
        return await self._order(call, "state")

    @route("POST", "/v1/balancer/plan", STATE)
    async def plan_moves(self, call: ApiCall) -> Any:
        """Plan moves now, whatever the mode. Moves nothing."""
        return await self._order(call, "plan")

    @route(
        "POST",
        "/v1/balancer/approve",
        DONE,
        body=obj({"plan": text("Id of the plan.", minLength=1, maxLength=64)}),
        problems=(409,),
    )
    async def approve_plan(self, call: ApiCall) -> Any:
        """Carry out a plan."""
        return await self._order(call, "approve", plan=call.body["plan"])

    @route("POST", "/v1/balancer/undo", DONE, problems=(409,))
    async def undo_moves(self, call: ApiCall) -> Any:
        """Revert the moves of the last plan."""
        return await self._order(call, "undo")

    @route("POST", "/v1/balancer/pause", STATE)
    async def pause_balancer(self, call: ApiCall) -> Any:
        """Stop automatic moves."""
        return await self._order(call, "pause", paused=True)

    @route("POST", "/v1/balancer/resume", STATE)
    async def resume_balancer(self, call: ApiCall) -> Any:
        """Resume automatic moves."""
        return await self._order(call, "pause", paused=False)

    @route("GET", "/v1/balancer/history", array(MOVE), query=(_MOVES,))
    async def list_moves(self, call: ApiCall) -> Any:
        """Moves made by the balancer, oldest first."""
        return await self._order(call, "history", limit=call.query["limit"])

    async def _order(self, call: ApiCall, order: str, **arguments: Any) -> Any:
        return await self._cluster.controller(call.caller, "balancer", order=order, **arguments)


HOT = obj(
    {
        "topic": text(),
        "partition": integer(),
        "now": integer("Bytes per second, in and out, in the last minute."),
        "bytes_in": nullable("number", "Bytes per second from producers; null: unknown."),
        "bytes_out": nullable("number", "Bytes per second to consumers and in-sync followers; null: unknown."),
        "requests_in": nullable("number", "Batches per second from producers; null: unknown."),
        "requests_out": nullable("number", "Fetch requests per second that returned records; null: unknown."),
        "lag": nullable(
            "integer",
            "Largest lag of any consumer group, in records; null: no group, or unknown.",
        ),
        "cpu": nullable("number", "Part of its leader that the partition fills; null: unknown."),
        "median": array(integer(), "Expected bytes per second, by horizon (`minutes`): the median."),
        "upper": array(integer(), "Expected upper limit in bytes per second, exceeded with 10% probability."),
    },
    {"batches": array(number(), "Expected `requests_in` plus `requests_out`, by horizon: the median.")},
)
FORECAST = obj(
    {
        "at": nullable("integer", "Time of the forecast, in milliseconds since 1970; null: there is none."),
        "why": nullable("string", "Reason why there is no forecast; null: there is one."),
        "foreseen_by": nullable(
            "string", "Source: `model`, `baseline`, or `now` (the present load, while too little history is known)."
        ),
        "minutes": array(integer(), "Horizons of the forecasts."),
        "errors": mapping(
            number(),
            "Recent errors of 15-minute forecasts, as a part of the actual load: of the ones that were `followed`, of "
            "the `model`, and of the best `baseline`.",
        ),
        "partitions": array(HOT),
    }
)
_PARTITIONS: Final = Parameter("limit", integer(minimum=1, maximum=1000), "Number of partitions.", 20)


class ForecastRoutes(HttpRoutes):
    @route("GET", "/v1/forecast", FORECAST, query=(_PARTITIONS,))
    async def forecast_loads(self, call: ApiCall) -> Any:
        """Present load of the busiest partitions, and their expected load in 5, 15 and 30 minutes."""
        return await self._cluster.controller(call.caller, "forecast", limit=call.query["limit"])
