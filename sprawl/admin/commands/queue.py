"""`sprawl-admin queue ...`: creates and purges job queues."""

from __future__ import annotations

from typing import Annotated

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.options import OutputOption, Yes, settings_in, show_one
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.base.contract.job_queues import NewQueue
from sprawl.operations.job_queues import create_queue, purge_queue

app = CommandSet()


@app.command("create")
def queue_create(
    where: Target,
    name: str,
    partitions: Annotated[
        int | None, Option("--partitions", "-p", help="Default: 1, which any number of workers can share.", min=1)
    ] = None,
    replicas: Annotated[
        int | None, Option("--replicas", "-r", help="Replication factor. Default: as for a topic.", min=1)
    ] = None,
    settings: Annotated[
        list[str] | None, Option("--set", "-s", help="A group setting; may be repeated.", metavar="KEY=VALUE")
    ] = None,
    output: OutputOption = None,
) -> None:
    """Create a job queue: the topic and share group NAME, and the topics NAME.later and dlq.NAME.

    The queue starts at the earliest job, keeps each key in order, and retries for about a day. Repeating the command
    creates the missing parts, and applies the settings of `--set`.

    Example: `sprawl-admin queue create mails --set share.delivery.count.limit=10`
    """
    queue = NewQueue(name, partitions or -1, replicas or -1, settings_in(settings or ()))
    show_one(run(where, lambda session: create_queue(session, queue)), output)


@app.command("purge")
def queue_purge(
    where: Target,
    name: Annotated[str, Argument(complete=completion.topics)],
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Delete all jobs of a queue permanently, including delayed ones. Without `--yes`, only count the due ones.

    Example: `sprawl-admin queue purge mails --yes`
    """
    # A retry would also delete newer jobs.
    show_one(run(where, lambda session: purge_queue(session, name, execute=yes), once=True), output)
    click.echo("purged" if yes else "nothing was deleted; add --yes to delete these and all delayed jobs", err=True)
