"""`sprawl-admin client-metrics ...`: subscriptions to the metrics that clients push to brokers."""

from __future__ import annotations

from typing import Annotated

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import fail
from sprawl.admin.options import DryRun, OutputOption, Watch, Yes, listed, show_rows
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.operations.configs import CLIENT_METRICS, alter_settings, delete_subscription, list_subscriptions
from sprawl.operations.errors import USAGE

app = CommandSet()

Name = Annotated[str, Argument(help="The subscription's name.", complete=completion.client_metrics)]


@app.command("list")
def client_metrics_list(where: Target, output: OutputOption = None, watch: Watch = None) -> None:
    """List all subscriptions.

    Example: `sprawl-admin client-metrics list`
    """
    listed(where, list_subscriptions, output, watch)


@app.command("alter")
def client_metrics_alter(
    where: Target,
    name: Name,
    metrics: Annotated[
        str | None, Option("--metrics", help="Prefixes of metric names, separated by commas; `*` for all.")
    ] = None,
    interval: Annotated[int | None, Option("--interval", help="Push interval in milliseconds.")] = None,
    match: Annotated[
        str | None,
        Option(
            "--match",
            help="Client match patterns, separated by commas, such as `client_id=app-.*`. Empty matches all clients.",
        ),
    ] = None,
    dry_run: DryRun = False,
) -> None:
    """Create or change a subscription.

    Example: `sprawl-admin client-metrics alter lag --metrics org.apache.kafka.consumer. --interval 60000`
    """
    given = {"metrics": metrics, "interval.ms": None if interval is None else str(interval), "match": match}
    changes = {key: value or None for key, value in given.items() if value is not None}
    if not changes:
        fail("Nothing to change: add --metrics, --interval or --match.", USAGE)
    run(where, lambda session: alter_settings(session, CLIENT_METRICS, name, changes, only_check=dry_run))
    click.echo(f"subscription {name}: " + ("would be changed" if dry_run else "changed"))


@app.command("delete")
def client_metrics_delete(where: Target, name: Name, yes: Yes = False, output: OutputOption = None) -> None:
    """Delete a subscription, so that clients stop pushing its metrics. Without `--yes`, only show it.

    Example: `sprawl-admin client-metrics delete lag --yes`
    """
    rows = run(where, lambda session: delete_subscription(session, name, execute=yes))
    show_rows(rows, output)
    click.echo("deleted" if yes else "nothing was deleted; add --yes to proceed", err=True)
