"""The balancer: loads, plans, moves and their results; approves, undoes, pauses. Sprawl only."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.admin.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.admin.times import local
from sprawl.admin.tui.listing import Row, Tone, header
from sprawl.admin.tui.survey import spark
from sprawl.admin.tui.view import Change, ClusterAccess, Note, OneRowView, Plan, View, ViewContent
from sprawl.admin.tui.views.partitions import PartitionsView
from sprawl.base.contract.balancer import (
    BalancerState,
    ClusterForecast,
    ForeseenPartition,
    MadeMoves,
    MoveRow,
    PlanApproval,
)

_HISTORY: Final = 200


class BalancerView(View):
    name = "balancer"
    command = "balancer status"
    every = 5.0
    empty = "no moves so far, and none planned"
    columns = header("STATE", "(TIME)", "PARTITION", "WHAT", "FROM>", "TO>", "FORESEEN", "CAME", "REASON")

    async def look(self, access: ClusterAccess) -> ViewContent:
        state = await access.get("/v1/balancer", answer=BalancerState)
        history = await access.get(f"/v1/balancer/history?limit={_HISTORY}", answer=list[MoveRow])
        waiting = state.plan.moves if state.plan else []
        rows = [_row(move, "waits", Tone.WARNING) for move in waiting]
        rows += [_row(move, "undone" if move.undoes else "moved", Tone.PLAIN) for move in reversed(history)]
        return ViewContent(tuple(rows), _notes(state))

    def open(self, row: Row) -> View:
        return OneRowView("move", self.columns, row, "balancer history")

    def changes(self) -> Sequence[Change]:
        return (
            Change("A", "approve", _approve, anywhere=True),
            Change("U", "undo", _undo, anywhere=True),
            Change("P", "pause or resume", _pause, anywhere=True),
        )


def _notes(state: BalancerState) -> tuple[Note, ...]:
    mode = state.mode + (", paused" if state.paused else "")
    seen = "not looked yet" if state.looked_at is None else f"looked at {local(state.looked_at)}"
    told = f"{mode}; controller {state.controller}, {seen}, foresees by {state.foreseen_by or 'nothing yet'}"
    nodes = "  ".join(f"{node.id}: {_part(node.cpu)} / {_part(node.network)}" for node in state.nodes)
    notes = [Note("mode", told, Tone.WARNING if state.paused else Tone.PLAIN)]
    notes += [Note("cpu / network", f"{nodes or '-'}  at most, in half an hour: {_part(state.worst)}")]
    return (*notes, Note("held", state.held, Tone.WARNING)) if state.held else tuple(notes)


def _row(move: MoveRow, state: str, tone: Tone) -> Row:
    what = move.place, move.what, str(move.source), str(move.target)
    why = _pair(move.foreseen), _pair(move.came), move.reason
    return Row(f"{state} {move.id}", (state, local(move.time), *what, *why), tone)


async def _approve(access: ClusterAccess, row: Row, _: str) -> Plan:
    plan = (await access.get("/v1/balancer", answer=BalancerState)).plan
    if plan is None:
        raise ClusterRefusedError("no plan waits for approval", CONFLICT)
    return Plan(
        f"Make the {len(plan.moves)} moves of the plan that waits?",
        [f"{move.place}: {move.reason}" for move in plan.moves],
        f"balancer apply {plan.id} --yes",
        lambda access: _done(access, "/v1/balancer/approve", PlanApproval(plan.id)),
        "the moves are made",
    )


async def _undo(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Raises `ClusterRefusedError` if there is nothing to take back."""
    history = await access.get(f"/v1/balancer/history?limit={_HISTORY}", answer=list[MoveRow])
    undone = {move.undoes for move in history}
    made = [move for move in history if move.undoes is None and move.id not in undone]
    if not made:
        raise ClusterRefusedError("the balancer has no moves to revert", CONFLICT)
    last = made[-1]
    return Plan(
        "Revert the moves of the last plan?",
        [
            f"The last of them: {last.place} from broker {last.source} to {last.target}.",
            "The balancer does not repeat them within the hour.",
        ],
        "balancer undo --yes",
        lambda access: _done(access, "/v1/balancer/undo"),
        "the moves of the last plan are reverted",
    )


async def _pause(access: ClusterAccess, row: Row, _: str) -> Plan:
    paused = (await access.get("/v1/balancer", answer=BalancerState)).paused
    verb = "resume" if paused else "pause"
    return Plan(
        "Resume the balancer?" if paused else "Pause the balancer?",
        ["Copies in progress are finished."],
        f"balancer {verb}",
        lambda access: access.post(f"/v1/balancer/{verb}", answer=BalancerState),
        "the balancer is running again" if paused else "the balancer is paused",
    )


async def _done(access: ClusterAccess, path: str, body: PlanApproval | None = None) -> None:
    """Raises `ClusterRefusedError` if the balancer cancelled some moves."""
    refused = (await access.post(path, body, answer=MadeMoves)).refused
    if refused:
        raise ClusterRefusedError(f"the remaining moves were cancelled: {refused}", CONFLICT)


def _pair(used: list[float] | None) -> str | None:
    return None if used is None else " ".join(map(_part, used))


def _part(used: float | None) -> str:
    return "-" if used is None else f"{used:.0%}"


FORECAST: Final = "/v1/forecast"
_MOST: Final = 200
_MINUTES: Final = (5, 15, 30)


class ForecastView(View):
    """The partitions that carry most, or will: bytes a second now, and as they are foreseen. Sprawl only."""

    name = "forecast"
    command = f"partition load --limit {_MOST}"
    every = 10.0
    empty = "no forecast yet: nodes report their load once a minute"
    columns = header(
        "PARTITION", "(CORE>)", "(LAG>)", "BYTES/S NOW>", "+5 MIN>", "+15 MIN>", "+30 MIN>", "AT MOST>", "COURSE"
    )

    async def look(self, access: ClusterAccess) -> ViewContent:
        forecast = await access.get(f"{FORECAST}?limit={_MOST}", answer=ClusterForecast)
        errors = ", ".join(f"{name} {part:.0%}" for name, part in forecast.errors.items())
        notes = (
            Note("foreseen by", f"{forecast.foreseen_by or 'nothing yet'}; at most: nine times in ten"),
            Note("off by, of late", errors or "not known yet"),
        )
        return ViewContent(tuple(_forecast_row(row, forecast.minutes) for row in forecast.partitions), notes)

    def open(self, row: Row) -> View:
        return PartitionsView(row.key.rpartition("-")[0])


def _forecast_row(load: ForeseenPartition, minutes: list[int]) -> Row:
    name = f"{load.topic}-{load.partition}"
    expected = dict(zip(minutes, load.median, strict=True))
    ahead = [expected.get(when) for when in _MINUTES]
    cpu = None if load.cpu is None else f"{load.cpu:.1%}"
    course = spark([load.now, *load.median], 1 + len(minutes))
    return Row(name, (name, cpu, load.lag, load.now, *ahead, max(load.upper, default=None), course))
