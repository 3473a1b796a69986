"""`sprawl-admin quorum ...`: shows and changes the voters of the metadata quorum."""

from __future__ import annotations

from typing import Annotated

import click

from sprawl.admin.declarations import Argument, CommandSet
from sprawl.admin.options import OutputOption, described
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.operations.cluster.quorum import add_voter, describe_quorum, remove_voter

app = CommandSet()
Node = Annotated[int, Argument(min=0, help="Node ID of the voter.", metavar="NODE")]


@app.command("describe")
def quorum_describe(where: Target, output: OutputOption = None) -> None:
    """Show leader, voters and observers of the metadata quorum, with their lag.

    Example: `sprawl-admin quorum describe`
    """
    described(where, describe_quorum, output, lambda quorum: quorum.replicas)


@app.command("add-voter")
def quorum_add_voter(where: Target, node: Node) -> None:
    """Make a broker a voter. The cluster keeps 1, 3 or 5 voters, so it may remove another one.

    Example: `sprawl-admin quorum add-voter 4`
    """
    run(where, lambda session: add_voter(session, node))
    click.echo(f"broker {node} is a voter")


@app.command("remove-voter")
def quorum_remove_voter(where: Target, node: Node) -> None:
    """Remove a voter. Another broker replaces it, if there is one.

    Example: `sprawl-admin quorum remove-voter 2`
    """
    run(where, lambda session: remove_voter(session, node))
    click.echo(f"broker {node} is no longer a voter")
