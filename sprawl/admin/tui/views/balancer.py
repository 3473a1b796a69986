"""The balancer's plan and history, and the forecast behind them. Needs the HTTP API."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from sprawl.admin.times import local
from sprawl.admin.tui.cells import (
    Tone,
    TrendLine,
    byte_rate_cell,
)
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import Change, ClusterAccess, Note, Plan, TextView, View, ViewContent
from sprawl.admin.tui.views.partitions import PartitionsView
from sprawl.base.contract.balancer import (
    BalancerState,
    ClusterForecast,
    ForeseenPartition,
    MadeMoves,
    MoveRow,
    PlanApproval,
)
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.hotspot_labels import forecast_source_text
from sprawl.operations.errors import CONFLICT, ClusterRefusedError
from sprawl.operations.plans.balancer import (
    UNDO_HISTORY,
    approval_plan,
    balancer_pause_plan,
    undo_plan,
    waiting_plan,
)

BALANCER: Final = "/v1/balancer"
_HISTORY: Final = 200


class BalancerView(View):
    name = "balancer"
    command = "balancer status"
    interval = 5.0
    has_detail = True
    empty = "No moves are planned, and none have been made."
    columns = header("STATE", "(TIME)", "PARTITION", "MOVES", "FROM>", "TO>", "(PREDICTED)", "(ACTUAL)", "REASON")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        state = await access.get(BALANCER, answer=BalancerState)
        history = await access.get(f"/v1/balancer/history?limit={_HISTORY}", answer=list[MoveRow])
        waiting = state.plan.moves if state.plan else []
        rows = [_row(move, "proposed", Tone.WARNING) for move in waiting]
        rows += [_row(move, "reverted" if move.undoes else "moved", Tone.PLAIN) for move in reversed(history)]
        return ViewContent(tuple(rows), _notes(state))

    def open(self, row: Row) -> View:
        return TextView.of_row("move", self.columns, row, "balancer history")

    def changes(self) -> Sequence[Change]:
        return (
            Change("A", "approve", _approve, anywhere=True),
            Change("U", "undo", _undo, anywhere=True),
            Change("P", "pause or resume", _pause, anywhere=True),
        )


def _notes(state: BalancerState) -> tuple[Note, ...]:
    mode = state.mode + (", paused" if state.paused else "")
    seen = "no check yet" if state.looked_at is None else f"last check {local(state.looked_at)}"
    status = f"{mode}; controller {state.controller}, {seen}, forecast: {forecast_source_text(state.foreseen_by)}"
    nodes = "  ".join(f"{node.id}: {_part(node.cpu)} / {_part(node.network)}" for node in state.nodes)
    notes = [Note("Mode", status, Tone.WARNING if state.paused else Tone.PLAIN)]
    notes += [Note("CPU / network", f"{nodes or '-'}  peak within 30 min: {_part(state.worst)}")]
    return (*notes, Note("On hold", state.held, Tone.WARNING)) if state.held else tuple(notes)


def _row(move: MoveRow, state: str, tone: Tone) -> Row:
    what = move.place, move.what, str(move.source), str(move.target)
    why = _pair(move.foreseen), _pair(move.came), move.reason
    return Row(f"{state} {move.id}", (state, local(move.time), *what, *why), tone)


async def _approve(access: ClusterAccess, row: Row, _: str) -> Plan:
    plan = waiting_plan(await access.get(BALANCER, answer=BalancerState))
    return Plan(
        f"Apply the proposed plan with {counted(len(plan.moves), 'move')}?",
        approval_plan(plan),
        f"balancer apply {plan.id} --yes",
        lambda access: _done(access, "/v1/balancer/approve", PlanApproval(plan.id)),
        "Applied the plan.",
    )


async def _undo(access: ClusterAccess, row: Row, _: str) -> Plan:
    """Plans to revert the balancer's last moves. Raises `ClusterRefusedError` if there is nothing to revert."""
    history = await access.get(f"/v1/balancer/history?limit={UNDO_HISTORY}", answer=list[MoveRow])
    return Plan(
        "Revert the moves of the last plan?",
        undo_plan(history),
        "balancer undo --yes",
        lambda access: _done(access, "/v1/balancer/undo"),
        "Reverted the last plan.",
    )


async def _pause(access: ClusterAccess, row: Row, _: str) -> Plan:
    paused = (await access.get(BALANCER, answer=BalancerState)).paused
    verb = "resume" if paused else "pause"
    return Plan(
        "Resume the balancer?" if paused else "Pause the balancer?",
        balancer_pause_plan(pauses=not paused),
        f"balancer {verb}",
        lambda access: access.post(f"/v1/balancer/{verb}", answer=BalancerState),
        "Resumed the balancer." if paused else "Paused the balancer.",
    )


async def _done(access: ClusterAccess, path: str, body: PlanApproval | None = None) -> None:
    """Posts a balancer action. Raises `ClusterRefusedError` if the balancer canceled some moves."""
    refused = (await access.post(path, body, answer=MadeMoves)).refused
    if refused:
        raise ClusterRefusedError(f"The remaining moves were canceled: {refused}", CONFLICT)


def _pair(used: list[float] | None) -> str | None:
    return None if used is None else " ".join(map(_part, used))


def _part(used: float | None) -> str:
    return "-" if used is None else f"{used:.0%}"


FORECAST: Final = "/v1/forecast"
_FORECAST_LIMIT: Final = 200
_MINUTES: Final = (5, 15, 30)


class ForecastView(View):
    """Lists the partitions with the highest current or predicted throughput."""

    name = "forecast"
    command = f"partition load --limit {_FORECAST_LIMIT}"
    interval = 10.0
    empty = "No forecast yet. Brokers report their load once a minute."
    columns = header(
        "PARTITION", "(CPU>)", "(LAG>)", "NOW>", "+5 MIN>", "+15 MIN>", "+30 MIN>", "(P90 PEAK>)", "(TREND~)"
    )

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        forecast = await access.get(f"{FORECAST}?limit={_FORECAST_LIMIT}", answer=ClusterForecast)
        errors = ", ".join(f"{name} {part:.0%}" for name, part in forecast.errors.items())
        peak = max((rate for row in forecast.partitions for rate in (row.now, *row.median)), default=0)
        notes = (
            Note("Forecast", forecast_source_text(forecast.foreseen_by)),
            Note("Recent error", errors or "not measured yet"),
        )
        return ViewContent(tuple(_forecast_row(row, forecast.minutes, peak) for row in forecast.partitions), notes)

    def open(self, row: Row) -> View:
        return PartitionsView(row.key.rpartition("-")[0])


def _forecast_row(load: ForeseenPartition, minutes: list[int], peak: float) -> Row:
    name = f"{load.topic}-{load.partition}"
    expected = dict(zip(minutes, load.median, strict=True))
    ahead = [expected.get(when) for when in _MINUTES]
    cpu = None if load.cpu is None else f"{load.cpu:.1%}"
    rates = map(byte_rate_cell, (load.now, *ahead, max(load.upper, default=None)))
    return Row(name, (name, cpu, load.lag, *rates, TrendLine([load.now, *load.median], scale=peak)))
