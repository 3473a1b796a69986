"""Prints the groups that a change of a topic harms, before the change."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

import typer

from sprawl.admin.output import visible
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.contract.cures import UnreadWarning

if TYPE_CHECKING:
    from sprawl.operations.unread import TopicReaders


def warn_of_unread(where: Target, question: Callable[[TopicReaders], Awaitable[list[UnreadWarning]]]) -> None:
    from sprawl.operations.unread import TopicReaders  # other commands of topics start without the code of groups

    for warning in run(where, lambda session: question(TopicReaders(session))):
        typer.echo(f"warning: {visible(warning.message)}", err=True)
