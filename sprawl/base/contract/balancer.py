"""The balancer's state and moves, and the forecasts that it uses."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import UNSET, Struct, field

from sprawl.base.contract.calls import CONTROLLER, NodeCall, NoQuery
from sprawl.base.contract.fields import Omittable, Spec

UsedPart = Annotated[float | None, "Utilization, where 1 is full capacity. Null if unknown."]


class MoveRow(Struct):
    id: str
    time: Annotated[int, "When the move was made or planned, in milliseconds since 1970."]
    topic: str
    partition: int
    what: Annotated[str, "`leader`: a leader change. `replica`: a replica copy.", Spec(choices=("leader", "replica"))]
    source: Annotated[int, "Broker ID."] = field(name="from")
    target: Annotated[int, "Broker ID."] = field(name="to")
    goal: Annotated[str, Spec(choices=("rack", "disk", "network", "cpu", "leaders", "replicas"))]
    reason: str
    minutes: Annotated[int, "Horizon of the forecast that caused the move, or 0 if the current load caused it."]
    foreseen: Annotated[list[float] | None, "Predicted load (p90) of `from` and `to` after the plan."]
    came: Annotated[list[float] | None, "Measured load of `from` and `to`. Null if not known yet."]
    undoes: Annotated[str | None, "ID of the move that this one reverts."]
    predicted: Annotated[
        list[float] | None,
        "Predicted median load of `from` and `to`; `foreseen` has the p90. Null for moves before 0.7.0.",
    ] = None

    @property
    def place(self) -> str:
        return f"{self.topic}-{self.partition}"


class WaitingPlan(Struct):
    id: str
    moves: list[MoveRow]


class NewPlan(Struct):
    """The result of `balancer plan`."""

    plan: str | None
    held: str
    moves: list[MoveRow]


class MadeMoves(Struct):
    moves: list[MoveRow]
    refused: Annotated[str | None, "Reason why the remaining moves were canceled. Null if all moves succeeded."]


class NeededNodes(Struct):
    hours: Annotated[int, "Hours from now."] = field(name="in")
    nodes: Annotated[int, "Number of brokers needed at that time."]


class SizeAdvice(Struct):
    nodes: Annotated[int, "Number of active brokers."]
    advised: Annotated[int, "Recommended number of brokers."]
    reason: str
    hours: list[NeededNodes]


class BalancedNode(Struct):
    id: int
    cpu: UsedPart
    network: UsedPart


class BalancerState(Struct):
    mode: Annotated[str, Spec(choices=("off", "advise", "leaders", "auto"))]
    paused: bool
    controller: Annotated[int, "Broker ID of the active controller, which runs the balancer."]
    looked_at: Annotated[int | None, "Last evaluation, in milliseconds since 1970. Null if there is none yet."] = None
    foreseen_by: Annotated[
        str | None, "Source of the forecast: `model`, `baseline` or `now`. Null without load data."
    ] = None
    held: Annotated[str, "Reason why a needed move is not planned; otherwise empty."] = ""
    worst: Annotated[float | None, "Highest predicted load of any broker within 30 minutes, where 1 means 100%."] = None
    nodes: list[BalancedNode] = field(default_factory=list)
    plan: WaitingPlan | None = None
    size: SizeAdvice | None = None
    pinned: Annotated[
        list[str], "Topics whose leaders are not moved automatically in mode `leaders`. Moving them requires approval."
    ] = field(default_factory=list)


class PlanApproval(Struct):
    plan: Annotated[str, "ID of the plan.", Spec(1, 64)]


class PauseOrder(Struct):
    paused: bool


class PinOrder(Struct):
    topic: str
    pinned: bool


class ForeseenPartition(Struct):
    topic: str
    partition: int
    now: Annotated[int, "Bytes per second, in and out, in the last minute."]
    bytes_in: Annotated[float | None, "Bytes per second from producers. Null if unknown."]
    bytes_out: Annotated[float | None, "Bytes per second to consumers and in-sync followers. Null if unknown."]
    requests_in: Annotated[float | None, "Batches per second from producers. Null if unknown."]
    requests_out: Annotated[float | None, "Fetch requests per second that returned records. Null if unknown."]
    lag: Annotated[
        int | None,
        "Largest lag of any consumer group, in records. Null if unknown, or if no group consumes the partition.",
    ]
    cpu: Annotated[float | None, "Fraction of the leader's capacity that the partition uses. Null if unknown."]
    median: Annotated[list[int], "Predicted bytes/s (p50), by horizon (`minutes`)."]
    upper: Annotated[list[int], "Predicted bytes/s (p90), by horizon."]
    batches: Annotated[Omittable[list[float]], "Median of `requests_in` plus `requests_out`, by horizon."] = UNSET


class BusyPartition(Struct):
    """A row of `partition load`."""

    id: str
    bytes_in: float | None
    bytes_out: float | None
    requests_in: float | None
    requests_out: float | None
    lag: int | None
    cpu: float | None
    soon: int


class ClusterForecast(Struct):
    at: Annotated[int | None, "Time of the forecast, in milliseconds since 1970. Null if there is no forecast."]
    why: Annotated[str | None, "Reason why there is no forecast. Null if a forecast exists."]
    foreseen_by: Annotated[
        str | None,
        "Source of the forecast: `model`, `baseline`, or `now` (the current load, while the history is too short).",
    ]
    minutes: Annotated[list[int], "Horizons of the forecasts."]
    errors: Annotated[
        dict[str, float],
        "Recent error of 15-minute forecasts, as a fraction of the actual load. The keys are `followed` (the "
        "forecasts in use), `model` and `baseline`.",
    ]
    partitions: list[ForeseenPartition]


class RowLimit(Struct):
    limit: int


BALANCER_STATE: Final = NodeCall[NoQuery, BalancerState]("balancer", variant=("order", "state"), answered_by=CONTROLLER)
PLAN_MOVES: Final = NodeCall[NoQuery, BalancerState]("balancer", variant=("order", "plan"), answered_by=CONTROLLER)
PAUSE: Final = NodeCall[PauseOrder, BalancerState]("balancer", variant=("order", "pause"), answered_by=CONTROLLER)
PIN_TOPIC: Final = NodeCall[PinOrder, BalancerState]("pin-topic", answered_by=CONTROLLER)
APPROVE: Final = NodeCall[PlanApproval, MadeMoves]("balancer", variant=("order", "approve"), answered_by=CONTROLLER)
UNDO_MOVES: Final = NodeCall[NoQuery, MadeMoves]("balancer", variant=("order", "undo"), answered_by=CONTROLLER)
MOVES: Final = NodeCall[RowLimit, list[MoveRow]]("balancer", variant=("order", "history"), answered_by=CONTROLLER)
FORECAST: Final = NodeCall[RowLimit, ClusterForecast]("forecast", answered_by=CONTROLLER)
RECENT_LOAD: Final = NodeCall[NoQuery, bytes | None]("recent-load")
"""Returns a load report of the last twenty seconds; None if the node has none."""
