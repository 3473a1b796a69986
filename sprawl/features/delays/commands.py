"""`sprawl-admin topic due`: counts or delivers the waiting records of a delay topic."""

from __future__ import annotations

from typing import Annotated
from urllib.parse import quote

import click

from sprawl.admin.commands.topic import Topic
from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import (
    NodeTarget,
    OutputOption,
    Yes,
    for_people,
    show_rows,
)
from sprawl.admin.plan_output import print_plan
from sprawl.admin.session import ask
from sprawl.admin.times import age_text, utc
from sprawl.base.contract.deliveries import DueRecords
from sprawl.operations.errors import PARTIAL
from sprawl.operations.plans.topics import delivery_plan

app = CommandSet()


@app.command("due")
def topic_due(
    where: NodeTarget,
    name: Topic,
    now: Annotated[bool, Option("--now", help="Deliver all pending records immediately.")] = False,
    limit: Annotated[int, Option("--limit", "-n", help="Number of hours.", min=1, max=1000)] = 100,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Count the waiting records of a delay topic, by hour. `--now` needs `--yes`.

    Example: `sprawl-admin topic due orders.later`
    """
    path = f"/v1/topics/{quote(name, safe='')}/due"
    method, query = ("POST", "") if now and yes else ("GET", f"?limit={limit}")
    due = ask(where, method, path + query, answer=DueRecords)
    if for_people(output):
        rows = [{"due_from": utc(hour.start), "records": hour.records} for hour in due.hours]
        show_rows([*rows, {"due_from": "later", "records": due.later}] if due.later else rows, output)
    else:
        show_rows(due.hours, output)
    state = "are being delivered to" if now and yes and not due.problems else "wait for"
    late = f"; up to {age_text(due.late_seconds)} late" if (due.late_seconds or 0) >= 1 else ""
    click.echo(f"records that {state} {due.target}: {due.records}{late}", err=True)
    if now and not yes:
        print_plan(delivery_plan(due))
        click.echo("nothing was delivered; add --yes to proceed", err=True)
    if problems := [f"partition {row.partition}: {row.problem}" for row in due.problems]:
        rest = (
            ["the other partitions are delivering their records: repeat the command for the partitions above"]
            if now and yes
            else []
        )
        fail("\n".join(problems + rest), PARTIAL)
