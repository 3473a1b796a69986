"""The history of the balancer's moves: reason, forecast, outcome, and whether they were reverted.

Each move is an event in `__sprawl_events`. A new controller reads these events to restore cooldowns, pending outcomes,
blocked moves and moves to revert.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, replace
from typing import Any, Final

from sprawl.broker.events.event_log import EventLog
from sprawl.cluster.controller.controller import Controller
from sprawl.cluster.controller.elections import Reassignment, find_partition
from sprawl.cluster.metadata.image import MetadataImage, Move
from sprawl.intelligence.balancer.moves import Goal, MoveKind
from sprawl_protocol.errors import ApiError, ErrorCode

MOVED: Final = "balance"
OUTCOME: Final = "balance-outcome"
CHECKED: Final = "balance-check"
_MAX_MOVES: Final = 1000
_REPORT_DELAY_MINUTES: Final = 2
"""Time until brokers have reported a whole minute after a move."""


@dataclass(frozen=True, slots=True)
class MoveForecast:
    """The load predicted for a move's brokers, as fractions of their capacity.

    Values are p90 unless they are named as medians, and None for a move without a forecast.
    """

    minutes: int = 0
    """Horizon of the forecast, counted from the move."""
    without: float | None = None
    """Predicted load of the source broker without the move."""
    source: float | None = None
    target: float | None = None
    source_median: float | None = None
    """The source broker's predicted median load. Events of releases before 0.7.0 have no medians."""
    target_median: float | None = None


@dataclass(frozen=True, slots=True)
class BalancerMove:
    """A planned or completed move, with broker ids."""

    id: str
    plan: str
    time_ms: int
    topic: str
    partition: int
    what: MoveKind
    goal: Goal
    source: int
    target: int
    before: tuple[int, ...]
    after: tuple[int, ...]
    reason: str
    forecast: MoveForecast = MoveForecast()
    undoes: str = ""
    """Id of the move that this one reverts."""
    measured: tuple[float, float] | None = None
    """Actual load of source and target at the forecast time."""

    @property
    def subject(self) -> str:
        return f"{self.topic}-{self.partition}"

    @property
    def due_ms(self) -> int:
        return self.time_ms + max(self.forecast.minutes, _REPORT_DELAY_MINUTES) * 60_000

    def event_fields(self) -> dict[str, Any]:
        """Returns the event fields, without subject and reason, which every event has."""
        return {
            "move": self.id,
            "plan": self.plan,
            "topic": self.topic,
            "partition": self.partition,
            "what": self.what.value,
            "goal": self.goal.name.lower(),
            "from": self.source,
            "to": self.target,
            "before": list(self.before),
            "after": list(self.after),
            "foreseen": asdict(self.forecast),
            "undoes": self.undoes,
        }


def parse_move_event(event: Mapping[str, Any]) -> BalancerMove | None:
    """Parses a move event, or returns None. Validates all fields, because any client may write to the topic."""
    try:
        forecast = event["foreseen"]
        return BalancerMove(
            id=str(event["move"]),
            plan=str(event["plan"]),
            time_ms=int(event["time"]),
            topic=str(event["topic"]),
            partition=int(event["partition"]),
            what=MoveKind(event["what"]),
            goal=Goal[str(event["goal"]).upper()],
            source=int(event["from"]),
            target=int(event["to"]),
            before=tuple(map(int, event["before"])),
            after=tuple(map(int, event["after"])),
            reason=str(event["reason"]),
            forecast=MoveForecast(
                int(forecast["minutes"]),
                *(_optional_float(forecast[name]) for name in ("without", "source", "target")),
                *(_optional_float(forecast.get(name)) for name in ("source_median", "target_median")),
            ),
            undoes=str(event["undoes"]),
        )
    except KeyError, TypeError, ValueError:
        return None


def _optional_float(value: Any) -> float | None:
    return None if value is None else float(value)


def describe_outcome(move: BalancerMove, used: tuple[float, float]) -> str:
    forecast = move.forecast
    assert None not in (forecast.without, forecast.source, forecast.target), "the move has no forecast"
    return (
        f"measured {move.goal.label}: broker {move.source} {used[0]:.0%}, broker {move.target} {used[1]:.0%}; "
        f"predicted (p90): {forecast.source:.0%} and {forecast.target:.0%}, or {forecast.without:.0%} without the plan"
    )


class MoveHistory:
    def __init__(self, events: Iterable[Mapping[str, Any]] = ()) -> None:
        """Rebuilds the history from the balancer's events, which must be in log order."""
        self._moves: dict[str, BalancerMove] = {}
        self.harmful: set[str] = set()
        """Ids of the plans that have harmed clients."""
        for event in events:
            if event.get("kind") == MOVED and (move := parse_move_event(event)) is not None:
                self.add(move)
            elif event.get("kind") == OUTCOME:
                self._record_outcome(event)
            elif event.get("kind") == CHECKED and event.get("harmed") is True:
                self.harmful.add(str(event.get("plan")))

    def _record_outcome(self, event: Mapping[str, Any]) -> None:
        used = event.get("used")
        if isinstance(used, list) and len(used) == 2 and all(isinstance(load, int | float) for load in used):
            self.set_measured_load(str(event.get("move")), (float(used[0]), float(used[1])))

    def __iter__(self) -> Any:
        """Yields the moves, oldest first."""
        return iter(list(self._moves.values()))

    def add(self, move: BalancerMove) -> None:
        self._moves[move.id] = move
        while len(self._moves) > _MAX_MOVES:
            del self._moves[next(iter(self._moves))]

    def set_measured_load(self, move_id: str, used: tuple[float, float]) -> None:
        if move_id in self._moves:
            self._moves[move_id] = replace(self._moves[move_id], measured=used)

    def due(self, now_ms: int) -> list[BalancerMove]:
        """Returns the moves whose forecast can be compared with the actual load now."""
        undone = self._undone()
        return [
            move
            for move in self._moves.values()
            if move.forecast.source is not None
            and move.measured is None
            and move.due_ms <= now_ms
            and move.id not in undone
        ]

    def last(self) -> list[BalancerMove]:
        """Returns the moves of the last plan that was not reverted, last move first."""
        undone = self._undone()
        revertible = [move for move in self._moves.values() if not move.undoes and move.id not in undone]
        return [move for move in reversed(revertible) if move.plan == revertible[-1].plan]

    def _undone(self) -> set[str]:
        return {move.undoes for move in self._moves.values() if move.undoes}


async def execute_move(controller: Controller, events: EventLog, image: MetadataImage, move: BalancerMove) -> None:
    """Has the controller execute a move of the balancer, and records it as an event. Raises `ApiError`.

    To move a leader, another replica becomes the preferred one and is elected. Periodic preferred leader election
    therefore does not undo the move. A replica is moved by an ordinary reassignment, which copies it first under the
    throttle for rebuilt replicas.
    """
    _, partition = find_partition(image, move.topic, move.partition)
    if set(Move.of(partition).target) != set(move.before):
        raise ApiError(
            ErrorCode.NO_REASSIGNMENT_IN_PROGRESS,
            f"{move.subject} was reassigned after the plan was made, and is no longer on brokers {list(move.before)}",
        )
    target = image.brokers.get(move.target)
    if target is None or not target.active:
        raise ApiError(
            ErrorCode.BROKER_NOT_AVAILABLE, f"{move.subject} cannot move to broker {move.target}, which is not active"
        )
    execute = controller.move_leaders if move.what is MoveKind.LEADER else controller.reassign
    (error,) = await execute([Reassignment(move.topic, move.partition, move.after)])
    if error is not None:
        raise error
    events.record(MOVED, move.subject, move.reason, **move.event_fields())
