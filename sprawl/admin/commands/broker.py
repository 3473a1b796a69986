"""`sprawl-admin broker ...`: lists brokers and their load, and drains a broker before it leaves."""

from __future__ import annotations

from typing import Annotated, Any

import typer
from rich.console import Console
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

from sprawl.admin import completion
from sprawl.admin.options import NodeTarget, OutputOption, Watch, Yes, for_people, listed, show, show_rows
from sprawl.admin.session import Session, run
from sprawl.admin.target import Target
from sprawl.operations.brokers import describe_broker, drain, resume, unregister
from sprawl.operations.listings import list_broker_versions
from sprawl.operations.loads import client_name, costliest_clients, list_loads

app = typer.Typer()
Id = Annotated[int, typer.Argument(help="The broker's id.", min=0, autocompletion=completion.brokers)]


@app.command("list")
def broker_list(where: Target, output: OutputOption = None, watch: Watch = None) -> None:
    """List brokers with address, state, version, and number of led and stored partitions.

    Example: `sprawl-admin broker list`
    """
    listed(where, list_broker_versions, output, watch)


@app.command("load")
def broker_load(
    where: NodeTarget,
    clients: Annotated[bool, typer.Option("--clients", help="List the costliest producers of each broker.")] = False,
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """Show how busy each broker is, its batches a second and its latencies, over the last ten seconds.

    Example: `sprawl-admin broker load --clients`
    """

    async def rows(session: Session) -> list[dict[str, Any]]:
        loads = await list_loads(session)
        for load in loads:
            if load["unknown"]:
                typer.echo(f"incomplete: broker {load['node']} {load['unknown']}", err=True)
        if clients:
            return [_client_row(client) if for_people(output) else client for client in costliest_clients(loads)]
        return [_load_row(load) if for_people(output) else load for load in loads]

    listed(where, rows, output, watch)


def _load_row(load: dict[str, Any]) -> dict[str, Any]:
    return {
        "node": load["node"],
        "busy": None if load["busy"] is None else f"{load['busy']:.0%}",
        "batches/s": load["batches_per_second"],
        "produce ms": load["produce_p50_ms"],
        "produce p99": load["produce_p99_ms"],
        "commit p99": load["commit_p99_ms"],
        "costliest client": client_name(load["clients"][0]) if load["clients"] else None,
    }


def _client_row(client: dict[str, Any]) -> dict[str, Any]:
    return {
        "node": client["node"],
        "client": client_name(client),
        "user": client["principal"],
        "host": client["host"],
        "cost": f"{client['cost']:.0%}",
        "batches/s": client["batches_per_second"],
        "bytes/batch": round(client["batch_bytes"]),
        "records/batch": client["batch_records"],
    }


@app.command("describe")
def broker_describe(where: Target, broker: Id, output: OutputOption = None) -> None:
    """Show a broker's address, partitions, disks and changed settings.

    Example: `sprawl-admin broker describe 1`
    """
    show(run(where, lambda session: describe_broker(session, broker)), output, "directories")


@app.command("drain")
def broker_drain(
    where: Target,
    broker: Id,
    no_wait: Annotated[bool, typer.Option("--no-wait", help="Do not wait until the broker is empty.")] = False,
) -> None:
    """Move all partitions of a broker to other brokers, before you remove it. It still serves clients during the drain.

    The drain continues if you stop this command. `resume` cancels it.

    Example: `sprawl-admin broker drain 3`
    """
    if no_wait:
        run(where, lambda session: drain(session, broker, None))
        typer.echo(f"broker {broker}: drain started")
        return
    try:
        _watched(where, broker)
    except KeyboardInterrupt:
        typer.echo(f"broker {broker}: the drain continues; `sprawl-admin broker resume {broker}` cancels it")
        raise typer.Exit(1) from None
    typer.echo(f"broker {broker} is empty: you can stop it")


@app.command("resume")
def broker_resume(where: Target, broker: Id) -> None:
    """Give a broker its share of partitions again after a drain.

    Example: `sprawl-admin broker resume 3`
    """
    run(where, lambda session: resume(session, broker))
    typer.echo(f"broker {broker}: drain cancelled, partitions return in steps")


@app.command("unregister")
def broker_unregister(where: Target, broker: Id, yes: Yes = False, output: OutputOption = None) -> None:
    """Remove a broker that has stopped for good. Without `--yes`, only show the partitions with replicas on it.

    Example: `sprawl-admin broker unregister 3 --yes`
    """
    rows = run(where, lambda session: unregister(session, broker, execute=yes))
    show_rows(rows, output)
    typer.echo(f"broker {broker} is unregistered" if yes else "nothing was changed; --yes does it", err=True)


def _watched(where: Target, broker: int) -> None:
    columns = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    console = Console(stderr=True)
    with Progress(*columns, console=console, transient=True, disable=not console.is_terminal) as progress:
        bar = progress.add_task(f"broker {broker}", total=None)
        most, told = 0, ""

        def watch(left: int, led: int, obstacle: str) -> None:
            nonlocal most, told
            most = max(most, left)
            if obstacle and obstacle != told:
                progress.stop()
                typer.echo(
                    f"broker {broker}: the drain waits: {obstacle}; `sprawl-admin broker resume {broker}` cancels it",
                    err=True,
                )
                progress.start()
            told = obstacle
            progress.update(bar, total=most, completed=most - left, description=f"broker {broker}: leads {led}, moved")

        run(where, lambda session: drain(session, broker, watch))
