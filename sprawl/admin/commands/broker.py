"""`sprawl-admin broker ...`: lists brokers and their load, and drains a broker before it leaves."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from typing import Annotated

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import CommandExit, fail
from sprawl.admin.options import (
    DryRun,
    NodeTarget,
    OutputOption,
    Watch,
    Yes,
    described,
    for_people,
    listed,
    show_rows,
    shown_again,
)
from sprawl.admin.output import Cells, all_cells, show
from sprawl.admin.plan_output import print_dry_run, print_plan
from sprawl.admin.session import Session, ask, run
from sprawl.admin.target import Target
from sprawl.admin.times import utc
from sprawl.base.contract.brokers import BrokerStatus, ListedBroker
from sprawl.base.contract.diagnosis import brokers_named
from sprawl.base.contract.gossip import GossipFinding
from sprawl.base.contract.loads import ClientLoadRow, LoadRow
from sprawl.base.contract.network import NETWORK_ROUTE, NetworkHealth, NetworkLink
from sprawl.operations.cluster.brokers import (
    describe_broker,
    drain,
    last_copies,
    resume,
    unregister,
    until_forwarding_ends,
)
from sprawl.operations.cluster.loads import (
    client_name,
    costliest_clients,
    forwarding_note,
    latency_caveat,
    list_loads,
    long_wait_note,
)
from sprawl.operations.cluster.quorum import is_majority_offline, known_voters
from sprawl.operations.errors import CONFLICT, USAGE, ClusterRefusedError
from sprawl.operations.machines import brokers_on, list_brokers_with_machines
from sprawl.operations.plans.cluster import (
    drain_cancellation_plan,
    drain_plan,
    unregistration_plan,
)

app = CommandSet()
Id = Annotated[int, Argument(help="The broker's ID.", min=0, complete=completion.brokers)]
IdOrNone = Annotated[int | None, Argument(help="The broker's ID.", min=0, complete=completion.brokers)]
MachineName = Annotated[str, Option("--machine", help="All brokers of this host.", metavar="NAME")]


@app.command("list")
def broker_list(where: Target, output: OutputOption = None, watch: Watch = None) -> None:
    """List brokers by host, with their address, state, leaders, replicas, version and drain status.

    Example: `sprawl-admin broker list`
    """

    async def rows(session: Session) -> list[ListedBroker]:
        brokers = await list_brokers_with_machines(session)
        if silent := [broker.id for broker in brokers if broker.state is BrokerStatus.SILENT]:
            click.echo(
                f"incomplete: no response from {brokers_named(silent)}, so version and drain status are unknown",
                err=True,
            )
            offline = [broker.id for broker in brokers if not broker.is_active]
            if is_majority_offline(await known_voters(session), offline):
                click.echo("The metadata quorum has no majority. See: sprawl-admin cluster doctor", err=True)
                for broker in brokers:
                    broker.controller = False
        if for_people(output):
            brokers.sort(key=lambda broker: (broker.rack or "", broker.machine or ""))
        return brokers

    listed(where, rows, output, watch, columns=lambda row: {"id": row.id, "machine": row.machine, **all_cells(row)})


@app.command("gossip")
def broker_gossip(where: NodeTarget, output: OutputOption = None) -> None:
    """List recent gossip events: brokers that joined, were suspected, died or left.

    Example: `sprawl-admin broker gossip`
    """
    show_rows(
        ask(where, "GET", "/v1/gossip", answer=list[GossipFinding]),
        output,
        columns=lambda row: {"time": utc(row.time), "node": row.node, "finding": row.finding, "seen by": row.seen_by},
    )


@app.command("network")
def broker_network(where: NodeTarget, output: OutputOption = None) -> None:
    """List the impaired network links between running brokers: which broker cannot reach which, and since when.

    Example: `sprawl-admin broker network`
    """

    async def from_connected_broker(session: Session) -> NetworkHealth:
        await session.prefer_broker_with_controller()  # an isolated broker would report all others as missing
        return await session.http("GET", NETWORK_ROUTE, answer=NetworkHealth)

    health = ask(where, "GET", NETWORK_ROUTE, answer=NetworkHealth) if where.http else run(where, from_connected_broker)
    details = {
        "demoted": health.demoted and brokers_named(health.demoted),
        "incomplete": health.caveat,
        "next step": health.unreported and "`sprawl-admin cluster doctor` shows whether they are stopped or isolated",
    }
    facts = {"view of broker": health.node} | {name: value for name, value in details.items() if value}
    show(health, output, health.links, facts=facts, columns=_link_cells, if_empty="No impaired link is reported.")


def _link_cells(link: NetworkLink) -> Cells:
    return {
        "from": f"{link.source} ({link.source_host})",
        "to": f"{link.target} ({link.target_host})",
        "state": link.state,
        "stalled/min": f"{link.stalled_seconds:.0f} s",
        "since": utc(link.since),
    }


@app.command("load")
def broker_load(
    where: NodeTarget,
    clients: Annotated[
        bool, Option("--clients", help="List the producers that cause the most load on each broker.")
    ] = False,
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """Show each broker's load (the `full` column), batches/s and latencies over the last ten seconds.

    Example: `sprawl-admin broker load --clients`
    """

    async def rows(session: Session) -> list[LoadRow]:
        loads = await list_loads(session)
        for load in loads:
            if load.unknown:
                click.echo(f"incomplete: broker {load.node} {load.unknown}", err=True)
            elif not clients and (caveat := latency_caveat(load)):
                click.echo(f"broker {load.node} is overloaded: {caveat}", err=True)
            for note in filter(None, [long_wait_note(load), forwarding_note(load)]):
                click.echo(f"broker {load.node}: {note}", err=True)
        return loads

    if clients:
        shown_again(where, rows, lambda loads: show_rows(costliest_clients(loads), output, columns=_client_row), watch)
    else:
        listed(where, rows, output, watch, columns=_load_row)


def _load_row(load: LoadRow) -> Cells:
    return {
        "node": load.node,
        "full": None if load.full is None else f"{load.full:.0%}",
        "busy": None if load.busy is None else f"{load.busy:.0%}",
        "batches/s": load.batches_per_second,
        "wait ms": load.wait_ms,
        "paced": load.paced_producers,
        "produce ms": load.produce_p50_ms,
        "produce p99": load.produce_p99_ms,
        "commit p99": load.commit_p99_ms,
        "costliest client": client_name(load.clients[0]) if load.clients else None,
    }


def _client_row(client: ClientLoadRow) -> Cells:
    return {
        "node": client.node,
        "client": client_name(client),
        "user": client.principal,
        "host": client.host,
        "cost": f"{client.cost:.0%}",
        "batches/s": client.batches_per_second,
        "bytes/batch": round(client.batch_bytes),
        "records/batch": client.batch_records,
    }


@app.command("describe")
def broker_describe(where: Target, broker: Id, output: OutputOption = None) -> None:
    """Show a broker's address, partitions, disks and changed settings.

    Example: `sprawl-admin broker describe 1`
    """
    described(where, lambda session: describe_broker(session, broker), output, lambda broker: broker.directories)


@app.command("drain")
def broker_drain(
    where: NodeTarget,
    broker: IdOrNone = None,
    machine: MachineName = "",
    no_wait: Annotated[bool, Option("--no-wait", help="Do not wait until the broker is empty.")] = False,
    dry_run: DryRun = False,
) -> None:
    """Move all partitions of a broker or a host to other brokers, before you remove it.

    The broker still serves clients, and the drain continues if you stop this command. `resume` cancels it. Exit code 6:
    the broker has the last copy of a deleted topic.

    Example: `sprawl-admin broker drain 3`

    Drain all brokers of a host: `sprawl-admin broker drain --machine kafka-2`
    """
    chosen = _choose(where, broker, machine)
    if dry_run:
        print_dry_run(run(where, lambda session: drain_plan(session, chosen.brokers)))
        return
    if no_wait:
        run(where, lambda session: drain(session, chosen.brokers, None))
        click.echo(f"{chosen.name}: drain started")
        return
    try:
        _watched(where, chosen)
        run(where, lambda session: _await_producers(session, chosen))
    except KeyboardInterrupt:
        click.echo(f"{chosen.name}: the drain continues; {chosen.how_to_cancel}")
        raise CommandExit(1) from None
    if deleted := run(where, lambda session: _last_copies(session, chosen)):
        fail(
            f"{chosen.name} has no partitions left, but holds the last copy of deleted topics: {', '.join(deleted)}. "
            "Undelete them, purge them with `topic delete --purge`, or wait until they expire. Then drain again.",
            CONFLICT,
        )
    click.echo(
        f"{chosen.name} is empty: you can stop it, and then `unregister` it. It gets no new replicas until you run "
        "`broker resume`"
    )
    click.echo("run `cluster doctor` to check that the remaining hosts can still tolerate a failure")


@app.command("resume")
def broker_resume(where: Target, broker: IdOrNone = None, machine: MachineName = "", dry_run: DryRun = False) -> None:
    """Cancel a drain, and give a broker or host its share of partitions again.

    Example: `sprawl-admin broker resume 3`
    """
    chosen = _choose(where, broker, machine)
    if dry_run:
        print_dry_run(run(where, lambda session: drain_cancellation_plan(session, chosen.brokers)))
    elif run(where, lambda session: resume(session, chosen.brokers)):
        click.echo(f"{chosen.name}: drain canceled; partitions move back gradually")
    else:
        click.echo(f"{chosen.name} was not drained, and has its usual weight")


@app.command("unregister")
def broker_unregister(
    where: Target, broker: IdOrNone = None, machine: MachineName = "", yes: Yes = False, output: OutputOption = None
) -> None:
    """Remove a broker or host that has stopped permanently. Without `--yes`, only show its partitions.

    Example: `sprawl-admin broker unregister 3 --yes`
    """
    chosen = _choose(where, broker, machine)
    rows = run(where, lambda session: unregister(session, chosen.brokers, execute=yes))
    show_rows(rows, output)
    if not yes:
        print_plan(unregistration_plan(rows))
    click.echo(f"{chosen.name} is unregistered" if yes else "nothing was changed; add --yes to proceed", err=True)


@dataclass(frozen=True, slots=True)
class _ChosenBrokers:
    brokers: list[int]
    name: str
    arguments: str
    """The arguments that select the same brokers in another command."""

    @property
    def how_to_cancel(self) -> str:
        return f"`sprawl-admin broker resume {self.arguments}` cancels it"


def _choose(where: Target, broker: int | None, machine: str) -> _ChosenBrokers:
    if broker is None and not machine:
        fail("Missing argument: a broker ID or --machine NAME. `broker list` shows both.", USAGE)
    if broker is not None and machine:
        fail("specify either a broker ID or --machine.", USAGE)
    if broker is not None:
        return _ChosenBrokers([broker], f"broker {broker}", str(broker))
    brokers = run(where, lambda session: brokers_on(session, machine))
    return _ChosenBrokers(brokers, f"machine {machine}", f"--machine {shlex.quote(machine)}")


async def _last_copies(session: Session, chosen: _ChosenBrokers) -> list[str]:
    """Checks for last copies of deleted topics. Kafka and clusters without HTTP list none, but can still be drained."""
    try:
        return await last_copies(session, chosen.brokers)
    except ClusterRefusedError as problem:
        if problem.retriable:
            raise
        click.echo(
            f"{chosen.name}: could not check whether it holds the last copy of deleted topics: {problem}", err=True
        )
        return []


async def _await_producers(session: Session, chosen: _ChosenBrokers) -> None:
    try:
        await until_forwarding_ends(session, chosen.brokers, lambda text: click.echo(text, err=True))
    except ClusterRefusedError as problem:
        if problem.retriable:
            raise
        click.echo(f"{chosen.name}: could not check whether producers still send to it: {problem}", err=True)


def _watched(where: Target, chosen: _ChosenBrokers) -> None:
    from rich.console import Console  # a heavy library, which most commands do not need
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeElapsedColumn

    columns = (TextColumn("{task.description}", markup=False), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn())
    console = Console(stderr=True)
    with Progress(*columns, console=console, transient=True, disable=not console.is_terminal) as progress:
        bar = progress.add_task(chosen.name, total=None)
        maximum, told = 0, ""

        def watch(left: int, led: int, obstacle: str) -> None:
            nonlocal maximum, told
            maximum = max(maximum, left)
            if obstacle and obstacle != told:
                progress.stop()
                click.echo(f"{chosen.name}: the drain is blocked: {obstacle}; {chosen.how_to_cancel}", err=True)
                progress.start()
            told = obstacle
            progress.update(
                bar, total=maximum, completed=maximum - left, description=f"{chosen.name}: leads {led}, moved"
            )

        run(where, lambda session: drain(session, chosen.brokers, watch))
