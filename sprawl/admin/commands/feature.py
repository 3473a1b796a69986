"""`sprawl-admin feature ...`: features that need all brokers to be upgraded."""

from __future__ import annotations

from typing import Annotated

import click

from sprawl.admin.declarations import Argument, CommandSet
from sprawl.admin.options import OutputOption, Yes, levels_in, listed, show_rows
from sprawl.admin.plan_output import print_plan
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.operations.cluster.features import list_features, set_levels
from sprawl.operations.plans.cluster import (
    feature_plan,
)

app = CommandSet()


@app.command("list")
def feature_list(where: Target, output: OutputOption = None) -> None:
    """List the features of the cluster, their levels, and the levels that all brokers support.

    Example: `sprawl-admin feature list`
    """
    listed(where, list_features, output)


@app.command("alter")
def feature_alter(
    where: Target,
    levels: Annotated[
        list[str] | None,
        Argument(help="New levels. Default: the highest of each feature.", metavar="[NAME=LEVEL]..."),
    ] = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Change the levels of features after an upgrade of all brokers. Without `--yes`, only show the plan.

    Example: `sprawl-admin feature alter --yes`
    """
    wanted = levels_in(levels or ())
    rows = run(where, lambda session: set_levels(session, wanted, execute=yes))
    show_rows(rows, output)
    if not yes:
        print_plan(feature_plan(rows))
    click.echo(
        "changed" if yes and rows else "nothing was changed" + ("; add --yes to proceed" if rows else ""), err=True
    )
