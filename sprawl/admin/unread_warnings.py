"""Warns about the groups that would lose unread records, before a topic is changed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import click

from sprawl.admin.operations.cluster_queries import ClusterQueries
from sprawl.admin.output import visible
from sprawl.base.contract.cures import UnreadWarning

if TYPE_CHECKING:
    from sprawl.admin.operations.groups.unread import TopicReaders


async def warn_of_unread(
    cluster: ClusterQueries, question: Callable[[TopicReaders], Awaitable[list[UnreadWarning]]]
) -> None:
    from sprawl.admin.operations.groups.unread import (
        TopicReaders,  # other commands of topics start without the code of groups
    )

    for warning in await question(TopicReaders(cluster)):
        click.echo(f"warning: {visible(warning.message)}", err=True)
