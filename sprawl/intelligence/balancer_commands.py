"""`sprawl-admin balancer ...`: shows loads, plans and moves of the balancer; approves, undoes, pauses."""

from __future__ import annotations

from typing import Annotated

import click

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail, fail_by
from sprawl.admin.options import Confirmed, DryRun, NodeTarget, Output, OutputOption, for_people, show, show_rows
from sprawl.admin.output import Cells
from sprawl.admin.plan_output import print_dry_run, print_plan
from sprawl.admin.session import ask
from sprawl.admin.times import utc
from sprawl.base.contract.balancer import BalancerState, MadeMoves, MoveRow, NewPlan, PinOrder, PlanApproval
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.hotspot_labels import forecast_source_text
from sprawl.operations.errors import CONFLICT, PARTIAL, ClusterRefusedError
from sprawl.operations.plans.balancer import (
    UNDO_HISTORY,
    approval_plan,
    balancer_pause_plan,
    undo_plan,
)

app = CommandSet()


@app.command("status")
def balancer_status(where: NodeTarget, output: OutputOption = None) -> None:
    """Show the balancer's mode, the brokers' load, and any plan that is waiting for approval.

    Example: `sprawl-admin balancer status`
    """
    state = ask(where, "GET", "/v1/balancer", answer=BalancerState)
    plan, size = state.plan, state.size
    if state.looked_at is None and state.mode != "off":
        click.echo(
            "The balancer has not evaluated the cluster yet. It requires two brokers, and runs once per "
            "sprawl.balancer.interval.ms. To evaluate now, run `sprawl-admin balancer plan`.",
            err=True,
        )
    facts = {
        "mode": state.mode,
        "paused": state.paused,
        "controller": state.controller,
        "evaluated": utc(state.looked_at),
        "forecast": forecast_source_text(state.foreseen_by),
        **({"no moves": state.held} if state.held else {}),
        "peak load": None if state.worst is None else f"{state.worst:.0%}",
        "plan": f"{plan.id}, {counted(len(plan.moves), 'move')}. Approve with: sprawl-admin balancer apply"
        if plan
        else None,
        "size": f"{size.nodes} brokers, {size.advised} recommended: {size.reason}" if size else None,
        "pinned": ", ".join(state.pinned) or None,
    }
    show(state, output, state.nodes, facts=facts)


@app.command("plan")
def balancer_plan(where: NodeTarget, output: OutputOption = None) -> None:
    """Make a plan now, and show its moves with their reasons. This moves nothing.

    Example: `sprawl-admin balancer plan`
    """
    state = ask(where, "POST", "/v1/balancer/plan", answer=BalancerState)
    plan = NewPlan(state.plan.id, state.held, state.plan.moves) if state.plan else NewPlan(None, state.held, [])
    if not plan.moves:
        reason = plan.held or ("brokers have not reported their load yet" if state.worst is None else "")
        click.echo(f"No moves planned{': ' if reason else '.'}{reason}", err=True)
        if for_people(output):
            return
    show(plan, output, plan.moves, columns=_move_cells)


@app.command("apply")
def balancer_apply(
    where: NodeTarget,
    plan: Annotated[str, Argument(help="ID of the plan. Default: the pending plan.")] = "",
    yes: Confirmed = False,
    output: OutputOption = None,
) -> None:
    """Approve a plan and execute its moves.

    Example: `sprawl-admin balancer apply --yes`
    """
    pending = None if plan and yes else ask(where, "GET", "/v1/balancer", answer=BalancerState).plan
    if not plan:
        if pending is None:
            click.echo("No plan is waiting for approval.", err=True)
            if not for_people(output):
                show_rows([], output)
            return
        plan = pending.id
    if not yes:
        if pending is not None and pending.id == plan:
            print_plan(approval_plan(pending))
        click.confirm(f"Execute plan {plan}?", abort=True)
    _show_executed(ask(where, "POST", "/v1/balancer/approve", PlanApproval(plan), answer=MadeMoves), output)


@app.command("undo")
def balancer_undo(where: NodeTarget, yes: Confirmed = False, output: OutputOption = None) -> None:
    """Revert the moves of the last plan. The balancer does not repeat them for 90 minutes.

    Example: `sprawl-admin balancer undo --yes`
    """
    if not yes:
        try:
            print_plan(undo_plan(ask(where, "GET", f"/v1/balancer/history?limit={UNDO_HISTORY}", answer=list[MoveRow])))
        except ClusterRefusedError as problem:
            fail_by(problem)
        click.confirm("Revert the moves of the last plan?", abort=True)
    _show_executed(ask(where, "POST", "/v1/balancer/undo", answer=MadeMoves), output)


@app.command("pause")
def balancer_pause(where: NodeTarget, dry_run: DryRun = False) -> None:
    """Stop automatic moves until `resume`. Moves in progress continue.

    Example: `sprawl-admin balancer pause`
    """
    if dry_run:
        print_dry_run(balancer_pause_plan(pauses=True))
        return

    ask(where, "POST", "/v1/balancer/pause", answer=BalancerState)
    click.echo("Balancer paused.")


@app.command("resume")
def balancer_resume(where: NodeTarget, dry_run: DryRun = False) -> None:
    """Resume a paused balancer.

    Example: `sprawl-admin balancer resume`
    """
    if dry_run:
        print_dry_run(balancer_pause_plan(pauses=False))
        return

    mode = ask(where, "POST", "/v1/balancer/resume", answer=BalancerState).mode
    click.echo(f"Balancer resumed in mode {mode}.")


@app.command("pin")
def balancer_pin(where: NodeTarget, topic: Annotated[str, Argument(help="Topic name.")]) -> None:
    """Keep a topic's leaders in place. In mode `leaders`, moving them then requires approval.

    Example: `sprawl-admin balancer pin orders`
    """
    ask(where, "POST", "/v1/balancer/pins", PinOrder(topic, pinned=True), answer=BalancerState)
    click.echo(f"Pinned topic {topic}.")


@app.command("unpin")
def balancer_unpin(where: NodeTarget, topic: Annotated[str, Argument(help="Topic name.")]) -> None:
    """Allow automatic leader moves for a topic that was pinned or manually assigned.

    Example: `sprawl-admin balancer unpin orders`
    """
    ask(where, "POST", "/v1/balancer/pins", PinOrder(topic, pinned=False), answer=BalancerState)
    click.echo(f"Unpinned topic {topic}.")


@app.command("history")
def balancer_history(
    where: NodeTarget,
    limit: Annotated[int, Option("--limit", "-n", help="Number of latest entries.", min=1, max=1000)] = 50,
    output: OutputOption = None,
) -> None:
    """List past moves with their reasons, and the predicted and measured load.

    Example: `sprawl-admin balancer history --limit 20`
    """
    moves = ask(where, "GET", f"/v1/balancer/history?limit={limit}", answer=list[MoveRow])
    show_rows(moves, output, columns=_move_cells)


def _show_executed(result: MadeMoves, output: Output | None) -> None:
    show_rows(result.moves, output, columns=_move_cells)
    if result.refused:
        fail(f"the remaining moves were canceled: {result.refused}", PARTIAL if result.moves else CONFLICT)


def _move_cells(move: MoveRow) -> Cells:
    return {
        "time": utc(move.time),
        "partition": move.place,
        "what": move.what,
        "from": move.source,
        "to": move.target,
        "predicted": _percentages(move.predicted or move.foreseen),
        "measured": _percentages(move.came),
        "reason": move.reason,
    }


def _percentages(used: list[float] | None) -> str:
    return "-" if used is None else " ".join(f"{load:.0%}" for load in used)
