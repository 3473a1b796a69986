"""`sprawl-admin balancer ...`: shows loads, plans and moves of the balancer; approves, undoes, pauses."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from sprawl.admin.errors import fail
from sprawl.admin.options import Confirmed, NodeTarget, Output, OutputOption, for_people, show, show_rows
from sprawl.admin.session import ask
from sprawl.admin.times import utc
from sprawl.operations.errors import CONFLICT, PARTIAL

app = typer.Typer()


@app.command("status")
def balancer_status(where: NodeTarget, output: OutputOption = None) -> None:
    """Show the balancer's mode, the load of the nodes, and the plan that waits for approval.

    Example: `sprawl-admin balancer status`
    """
    found = ask(where, "GET", "/v1/balancer")
    if for_people(output):
        plan = found["plan"]
        found["plan"] = f"{plan['id']}, {len(plan['moves'])} moves: sprawl-admin balancer apply" if plan else "-"
        found["looked_at"] = utc(found["looked_at"])
        size = found["size"]
        found["size"] = f"{size['nodes']} nodes, {size['advised']} advised: {size['reason']}" if size else "-"
    show(found, output, "nodes")


@app.command("plan")
def balancer_plan(where: NodeTarget, output: OutputOption = None) -> None:
    """Make a plan now, and show its moves with their reasons. This moves nothing.

    Example: `sprawl-admin balancer plan`
    """
    found = ask(where, "POST", "/v1/balancer/plan")
    plan = found["plan"] or {"id": None, "moves": []}
    if not plan["moves"]:
        typer.echo(f"nothing is to be moved{': ' if found['held'] else ''}{found['held']}", err=True)
        if for_people(output):
            return
    show({"plan": plan["id"], "held": found["held"], "moves": _shown(plan["moves"], output)}, output, "moves")


@app.command("apply")
def balancer_apply(
    where: NodeTarget,
    plan: Annotated[str, typer.Argument(help="Id of the plan. Default: the waiting plan.")] = "",
    yes: Confirmed = False,
    output: OutputOption = None,
) -> None:
    """Approve a plan. The balancer makes its moves now.

    Example: `sprawl-admin balancer apply --yes`
    """
    if not plan:
        waiting = ask(where, "GET", "/v1/balancer")["plan"]
        if waiting is None:
            typer.echo("no plan waits for approval", err=True)
            if not for_people(output):
                show_rows([], output)
            return
        plan = waiting["id"]
        if not yes:
            for each in waiting["moves"]:
                typer.echo(f"{each['topic']}-{each['partition']}: {each['reason']}", err=True)
    if not yes:
        typer.confirm(f"Make the moves of plan {plan}?", abort=True)
    _done(ask(where, "POST", "/v1/balancer/approve", {"plan": plan}), output)


@app.command("undo")
def balancer_undo(where: NodeTarget, yes: Confirmed = False, output: OutputOption = None) -> None:
    """Revert the moves of the last plan. The balancer does not repeat them within the next hour.

    Example: `sprawl-admin balancer undo --yes`
    """
    if not yes:
        typer.confirm("Revert the moves of the last plan?", abort=True)
    _done(ask(where, "POST", "/v1/balancer/undo"), output)


@app.command("pause")
def balancer_pause(where: NodeTarget) -> None:
    """Stop automatic moves until `resume`. Moves in progress continue.

    Example: `sprawl-admin balancer pause`
    """
    ask(where, "POST", "/v1/balancer/pause")
    typer.echo("the balancer is paused")


@app.command("resume")
def balancer_resume(where: NodeTarget) -> None:
    """End a pause of the balancer.

    Example: `sprawl-admin balancer resume`
    """
    mode = ask(where, "POST", "/v1/balancer/resume")["mode"]
    typer.echo(f"the balancer is running again in mode {mode}")


@app.command("history")
def balancer_history(
    where: NodeTarget,
    limit: Annotated[int, typer.Option("--limit", "-n", help="Number of latest entries.", min=1, max=1000)] = 50,
    output: OutputOption = None,
) -> None:
    """List past moves with reason, forecast and actual load.

    Example: `sprawl-admin balancer history --limit 20`
    """
    found = ask(where, "GET", f"/v1/balancer/history?limit={limit}")
    show_rows(_shown(found, output), output)


def _done(done: dict[str, Any], output: Output | None) -> None:
    show_rows(_shown(done["moves"], output), output)
    if done["refused"]:
        fail(f"the remaining moves were cancelled: {done['refused']}", PARTIAL if done["moves"] else CONFLICT)


def _shown(moves: list[dict[str, Any]], output: Output | None) -> list[dict[str, Any]]:
    if not for_people(output):
        return moves
    return [
        {
            "time": utc(move["time"]),
            "partition": f"{move['topic']}-{move['partition']}",
            "what": move["what"],
            "from": move["from"],
            "to": move["to"],
            "foreseen": _parts(move["foreseen"]),
            "came": _parts(move["came"]),
            "reason": move["reason"],
        }
        for move in moves
    ]


def _parts(used: list[float] | None) -> str:
    return "-" if used is None else " ".join(f"{each:.0%}" for each in used)
