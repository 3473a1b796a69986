"""`sprawl-admin balancer ...`: shows loads, plans and moves of the balancer; approves, undoes, pauses."""

from __future__ import annotations

from typing import Annotated

import click

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.operations.errors import CONFLICT, PARTIAL
from sprawl.admin.options import Confirmed, NodeTarget, Output, OutputOption, for_people, show, show_rows
from sprawl.admin.output import Cells
from sprawl.admin.session import ask
from sprawl.admin.times import utc
from sprawl.base.contract.balancer import BalancerState, MadeMoves, MoveRow, NewPlan, PlanApproval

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
            "the balancer has not looked at the cluster yet: it needs two nodes, and a new controller first waits for "
            "sprawl.balancer.interval.ms. `sprawl-admin balancer plan` looks now",
            err=True,
        )
    facts = {
        "mode": state.mode,
        "paused": state.paused,
        "controller": state.controller,
        "looked at": utc(state.looked_at),
        "foreseen by": state.foreseen_by,
        "held": state.held,
        "worst": state.worst,
        "plan": f"{plan.id}, {len(plan.moves)} moves: sprawl-admin balancer apply" if plan else None,
        "size": f"{size.nodes} nodes, {size.advised} advised: {size.reason}" if size else None,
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
        click.echo(f"nothing is to be moved{': ' if plan.held else ''}{plan.held}", err=True)
        if for_people(output):
            return
    show(plan, output, plan.moves, columns=_move_cells)


@app.command("apply")
def balancer_apply(
    where: NodeTarget,
    plan: Annotated[str, Argument(help="Id of the plan. Default: the waiting plan.")] = "",
    yes: Confirmed = False,
    output: OutputOption = None,
) -> None:
    """Approve a plan. The balancer makes its moves now.

    Example: `sprawl-admin balancer apply --yes`
    """
    if not plan:
        waiting = ask(where, "GET", "/v1/balancer", answer=BalancerState).plan
        if waiting is None:
            click.echo("no plan waits for approval", err=True)
            if not for_people(output):
                show_rows([], output)
            return
        plan = waiting.id
        if not yes:
            for move in waiting.moves:
                click.echo(f"{move.place}: {move.reason}", err=True)
    if not yes:
        click.confirm(f"Make the moves of plan {plan}?", abort=True)
    _done(ask(where, "POST", "/v1/balancer/approve", PlanApproval(plan), answer=MadeMoves), output)


@app.command("undo")
def balancer_undo(where: NodeTarget, yes: Confirmed = False, output: OutputOption = None) -> None:
    """Revert the moves of the last plan. The balancer does not repeat them within the next hour.

    Example: `sprawl-admin balancer undo --yes`
    """
    if not yes:
        click.confirm("Revert the moves of the last plan?", abort=True)
    _done(ask(where, "POST", "/v1/balancer/undo", answer=MadeMoves), output)


@app.command("pause")
def balancer_pause(where: NodeTarget) -> None:
    """Stop automatic moves until `resume`. Moves in progress continue.

    Example: `sprawl-admin balancer pause`
    """
    ask(where, "POST", "/v1/balancer/pause", answer=BalancerState)
    click.echo("the balancer is paused")


@app.command("resume")
def balancer_resume(where: NodeTarget) -> None:
    """Resume a paused balancer.

    Example: `sprawl-admin balancer resume`
    """
    mode = ask(where, "POST", "/v1/balancer/resume", answer=BalancerState).mode
    click.echo(f"the balancer is running again in mode {mode}")


@app.command("history")
def balancer_history(
    where: NodeTarget,
    limit: Annotated[int, Option("--limit", "-n", help="Number of latest entries.", min=1, max=1000)] = 50,
    output: OutputOption = None,
) -> None:
    """List past moves with reason, forecast and actual load.

    Example: `sprawl-admin balancer history --limit 20`
    """
    moves = ask(where, "GET", f"/v1/balancer/history?limit={limit}", answer=list[MoveRow])
    show_rows(moves, output, columns=_move_cells)


def _done(done: MadeMoves, output: Output | None) -> None:
    show_rows(done.moves, output, columns=_move_cells)
    if done.refused:
        fail(f"the remaining moves were cancelled: {done.refused}", PARTIAL if done.moves else CONFLICT)


def _move_cells(move: MoveRow) -> Cells:
    return {
        "time": utc(move.time),
        "partition": move.place,
        "what": move.what,
        "from": move.source,
        "to": move.target,
        "foreseen": _parts(move.foreseen),
        "came": _parts(move.came),
        "reason": move.reason,
    }


def _parts(used: list[float] | None) -> str:
    return "-" if used is None else " ".join(f"{part:.0%}" for part in used)
