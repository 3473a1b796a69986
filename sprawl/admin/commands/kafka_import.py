"""`sprawl-admin topic import`: imports topics from the log directories of a stopped Apache Kafka broker."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import click

from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import fail, fail_by
from sprawl.admin.options import (
    LOCAL,
    Bootstrap,
    DropProtection,
    OutputOption,
    Timeout,
    byte_progress,
    numbers_in,
    settings_in,
    show_rows,
    target,
)
from sprawl.admin.session import run
from sprawl.base.contract.local_commands import ImportedPartition
from sprawl.operations.access.renaming import check_new_name
from sprawl.operations.errors import USAGE, ClusterRefusedError

if TYPE_CHECKING:
    from sprawl.admin.session import Session

app = CommandSet()


@app.command("import")
def topic_import(
    directories: Annotated[
        list[Path],
        Option(
            "--kafka-log-dir",
            help="A partition's directory (orders-0), or one of Kafka's log.dirs; may be repeated.",
            metavar="DIR",
        ),
    ],
    topics: Annotated[
        list[str] | None, Option("--topic", help="Only this topic; may be repeated. Default: all.")
    ] = None,
    to: Annotated[
        str | None, Option("--to", help="Name of the topic in this cluster. Default: the name of the source topic.")
    ] = None,
    partitions: Annotated[
        list[str] | None,
        Option("--partitions", help="Only these partitions; may be repeated. Default: all.", metavar="N[,N...]"),
    ] = None,
    count: Annotated[
        int | None,
        Option(
            "--of",
            help="Number of partitions of a new topic. Default: the number found in the log directories.",
            metavar="N",
            min=1,
        ),
    ] = None,
    replicas: Annotated[
        int,
        Option(
            "--replicas", "-r", help="Replication factor of a new topic; -1 uses the broker's default.", metavar="N"
        ),
    ] = -1,
    settings: Annotated[
        list[str] | None,
        Option(
            "--set",
            "-s",
            help="Setting of a new topic, which otherwise keeps all records; may be repeated.",
            metavar="KEY=VALUE",
        ),
    ] = None,
    accept_loss: Annotated[bool, Option("--accept-loss", help="Import damaged logs up to the damage.")] = False,
    skip_existing: Annotated[
        bool, Option("--skip-existing", help="Skip topics that already contain other records.")
    ] = False,
    drop_protection: DropProtection = False,
    yes: Annotated[bool, Option("--yes", "-y", "--execute", help="Import the records.")] = False,
    dry_run: Annotated[bool, Option("--dry-run", help="Only show the plan, as without --yes.")] = False,
    bootstrap: Bootstrap = LOCAL,
    output: OutputOption = None,
    timeout: Timeout = 30.0,
) -> None:
    """Import topics from the log directories of a stopped Apache Kafka broker, with their offsets and consumer groups.

    The command verifies all records first. To resume an interrupted import, run it again.

    Example: `sprawl-admin topic import --kafka-log-dir /var/lib/kafka/orders-0 --yes`
    """
    # These import the storage engine, which `topic --help` does not need.
    from sprawl.admin.kafka_logs import scan_directories
    from sprawl.admin.topic_import import LEFT_OUT, ImportRequest, commit_offsets, examined, imported, offsets_in

    if yes and dry_run:
        fail("--dry-run and --yes cannot be combined.", USAGE)
    request = ImportRequest(to, count, replicas, settings_in(settings or ()), accept_loss, skip_existing)
    some = numbers_in(",".join(partitions or ()), "--partitions must be a list of numbers, such as 0,1")
    try:
        found = scan_directories(directories, frozenset(topics or ()), frozenset(some))
        if to is not None and len({partition.topic for partition in found.partitions}) > 1:
            fail("--to needs a single topic, but the directories contain several: choose one with --topic.", USAGE)
        size = sum(partition.size for partition in found.partitions)
        with byte_progress("checking", size) as update:
            sources = examined(found.partitions, request, lambda size: update(advance=size))
        offsets = offsets_in(directories)
    except ClusterRefusedError as problem:
        fail_by(problem)
    places = {(source.kafka.topic, source.index): (to or source.kafka.topic, source.index) for source in sources}

    async def work(session: Session) -> tuple[list[ImportedPartition], list[str]]:
        """Returns a row for each partition, and the groups that continue in this cluster."""
        if to is not None:
            former_names = {source.kafka.topic for source in sources}
            for warning in await check_new_name(session, former_names, to, drop_protection=drop_protection):
                click.echo(f"warning: {warning}", err=True)
        rows = await imported(session, sources, request, lambda size: update(advance=size), execute=yes)
        left_out = {row.topic for row in rows if row.state == LEFT_OUT}
        taken = {old: new for old, new in places.items() if new[0] not in left_out}
        return rows, await commit_offsets(session, offsets, taken, execute=yes)

    with byte_progress("importing" if yes else "comparing", sum(source.found.bytes for source in sources)) as update:
        rows, groups = run(target(bootstrap, timeout), work, once=True)
    show_rows(rows, output)
    if groups:
        click.echo(f"offsets of groups: {', '.join(groups)}", err=True)
    if found.passed_over:
        click.echo(f"skipped: {', '.join(found.passed_over)}", err=True)
    click.echo("imported" if yes else "nothing was changed; add --yes to proceed", err=True)
