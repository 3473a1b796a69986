"""Prints plans and their warnings to standard error, so that standard output keeps its format."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import click

from sprawl.admin.output import visible
from sprawl.base.contract.cures import UnreadWarning
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.cluster_queries import ClusterQueries

if TYPE_CHECKING:
    from sprawl.operations.groups.unread import TopicReaders


async def warn_of_unread(
    cluster: ClusterQueries, question: Callable[[TopicReaders], Awaitable[list[UnreadWarning]]]
) -> None:
    """Warns about the groups that would lose unread records. Unlike a plan, this never prevents the change."""
    from sprawl.operations.plans.topics import topic_readers  # only the commands of topics need it

    print_plan(ActionPlan([], [warning.message for warning in await question(topic_readers(cluster))]))


def print_plan(plan: ActionPlan) -> None:
    for line in plan.summary:
        click.echo(visible(line), err=True)


def print_dry_run(plan: ActionPlan) -> None:
    print_plan(plan)
    click.echo("nothing was changed; remove --dry-run to proceed", err=True)
