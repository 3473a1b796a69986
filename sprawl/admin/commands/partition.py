"""`sprawl-admin partition ...`: shows and changes the replicas and leaders of partitions."""

from __future__ import annotations

import re
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final
from urllib.parse import quote

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import (
    Confirmed,
    DryRun,
    NodeTarget,
    OutputOption,
    Watch,
    Yes,
    listed,
    numbers_in,
    report,
    show,
    show_rows,
)
from sprawl.admin.output import all_cells
from sprawl.admin.plan_output import print_dry_run, print_plan
from sprawl.admin.session import ask, run
from sprawl.admin.target import Target
from sprawl.admin.times import utc
from sprawl.base.contract.fields import INT32
from sprawl.base.contract.partitions import NamedPartition, ReplicaPlan
from sprawl.base.contract.topics import LocatedSegment
from sprawl.operations.errors import USAGE
from sprawl.operations.plans.cluster import (
    election_plan,
)
from sprawl.operations.plans.topics import (
    reassignment_plan,
)
from sprawl.operations.topics.partitions import describe_partition, elect, list_partitions, move, moves, plan_move

if TYPE_CHECKING:
    from sprawl.admin.session import Session

_PARTITION_RANGE: Final = re.compile(r"([0-9]{1,10})(?:-([0-9]{1,10}))?")
_MAX_RANGE: Final = 1_000_000

app = CommandSet()

Topic = Annotated[str, Argument(complete=completion.topics)]
Partition = Annotated[int, Argument(min=0)]


@app.command("list")
def partition_list(
    where: Target,
    topics: Annotated[
        list[str] | None,
        Argument(help="Only these topics.", complete=completion.topics),
    ] = None,
    under_replicated: Annotated[
        bool, Option("--under-replicated", help="Only partitions with replicas out of sync.")
    ] = False,
    offline: Annotated[bool, Option("--offline", help="Only partitions without a leader.")] = False,
    broker: Annotated[
        int | None, Option("--broker", help="Only partitions with a replica on this broker.", min=0)
    ] = None,
    output: OutputOption = None,
    watch: Watch = None,
) -> None:
    """List partitions with leader, replicas and in-sync replicas.

    Example: `sprawl-admin partition list --under-replicated`
    """
    work = partial(
        list_partitions, topics=topics or (), under_replicated=under_replicated, offline=offline, broker=broker
    )
    listed(where, work, output, watch)


@app.command("describe")
def partition_describe(where: Target, topic: Topic, partition: Partition, output: OutputOption = None) -> None:
    """Show the first and last offset of a partition, and the state of each replica.

    Example: `sprawl-admin partition describe orders 0`
    """
    description = run(where, lambda session: describe_partition(session, topic, partition))
    show(description, output, description.replicas)


@app.command("segments")
def partition_segments(where: NodeTarget, topic: Topic, partition: Partition, output: OutputOption = None) -> None:
    """List a partition's segments with their size, age and location: on disk, in the cloud tier, or both.

    Example: `sprawl-admin partition segments orders 0`
    """
    path = f"/v1/topics/{quote(topic, safe='')}/partitions/{partition}/segments"
    segments = ask(where, "GET", path, answer=list[LocatedSegment])
    show_rows(segments, output, columns=lambda segment: {**all_cells(segment), "newest": utc(segment.newest)})


@app.command("move")
def partition_move(
    where: Target,
    topic: Topic,
    partition: Partition,
    to: Annotated[
        list[str] | None,
        Option("--to", help="The new brokers, the preferred leader first; may be repeated.", metavar="ID,..."),
    ] = None,
    cancel: Annotated[bool, Option("--cancel", help="Cancel the current reassignment.")] = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Move a partition to other brokers. It stays available during the copy. `moves` shows the progress.

    Without `--yes`, only show the plan. `--cancel` needs no `--yes`.

    Example: `sprawl-admin partition move orders 0 --to 3,4 --yes`
    """
    if (not to) != cancel:
        fail("Specify the new brokers (--to 3,4), or use --cancel.", USAGE)
    if not to:
        run(where, lambda session: move(session, topic, {partition: None}))
        row = NamedPartition(f"{topic}-{partition}", topic, partition)
        report(f"{topic}-{partition}: reassignment canceled", [row], output)
        return
    brokers = numbers_in(",".join(to), "expected a comma-separated list of broker IDs, such as 3,4.")
    if not brokers:
        fail("Specify the new brokers, such as --to 3,4.", USAGE)

    async def work(session: Session) -> list[ReplicaPlan]:
        rows = await plan_move(session, topic, partition, brokers)
        if yes:
            await move(session, topic, {partition: brokers})
        return rows

    rows = run(where, work)
    show_rows(rows, output)
    if not yes:
        print_plan(reassignment_plan(rows))
    moving = f"{topic}-{partition} is moving to {','.join(map(str, brokers))}"
    click.echo(moving if yes else "nothing was changed; add --yes to proceed", err=True)


@app.command("moves")
def partition_moves(where: Target, output: OutputOption = None, watch: Watch = None) -> None:
    """Show the moves in progress.

    Example: `sprawl-admin partition moves`
    """
    listed(where, moves, output, watch)


@app.command("elect")
def partition_elect(
    where: Target,
    topic: Annotated[
        str | None,
        Argument(help="Default: all partitions of all topics.", complete=completion.topics),
    ] = None,
    partition: Annotated[str | None, Argument(help="A partition, or a list such as 0-3,7.")] = None,
    unclean: Annotated[
        bool,
        Option(
            "--unclean",
            help="Unclean election: let the most complete replica lead an offline partition. This may lose records.",
        ),
    ] = False,
    yes: Confirmed = False,
    dry_run: DryRun = False,
    output: OutputOption = None,
) -> None:
    """Elect the preferred leader of a partition: its first replica, if it is in sync.

    Example: `sprawl-admin partition elect orders 0`
    """
    if (topic is None) != (partition is None):
        fail("Specify both a topic and a partition, or neither.", USAGE)
    indexes = [] if partition is None else _partition_indexes(partition)
    if dry_run:
        if topic is None or len(indexes) != 1 or unclean:
            fail("--dry-run requires a topic and one partition, and cannot be combined with --unclean.", USAGE)
        print_dry_run(run(where, lambda session: election_plan(session, topic, indexes[0])))
        return

    if unclean and not yes:
        which = f"{topic}-{partition}" if len(indexes) == 1 else f"partitions {partition} of {topic}"
        which = "every offline partition" if topic is None else which
        click.confirm(f"Run an unclean leader election for {which}? Records may be lost.", abort=True)
    show_rows(run(where, lambda session: elect(session, topic, indexes, unclean=unclean)), output)


def _partition_indexes(text: str) -> list[int]:
    """Parses a list such as `0-3,7`, or ends the command."""
    indexes: set[int] = set()
    for part in text.split(","):
        match = _PARTITION_RANGE.fullmatch(part)
        span = range(0) if match is None else range(int(match[1]), int(match[2] or match[1]) + 1)
        if not span or span[-1] > INT32 or len(span) > _MAX_RANGE:
            fail(f"{text}: expected a partition, or a list such as 0-3,7.", USAGE)
        indexes.update(span)
    return sorted(indexes)
