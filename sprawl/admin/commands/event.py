"""`sprawl-admin event ...`: lists automatic actions of the cluster, with their reasons."""

from __future__ import annotations

import json
from contextlib import aclosing
from typing import TYPE_CHECKING, Annotated

import click

from sprawl.admin.declarations import CommandSet, Option
from sprawl.admin.errors import CommandExit
from sprawl.admin.options import OutputOption, for_people, show_rows
from sprawl.admin.output import all_cells, visible
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.base.contract.events import ListedEvent, subject_text
from sprawl.operations.cluster.events import events

if TYPE_CHECKING:
    from sprawl.admin.session import Session

app = CommandSet()
Kinds = Annotated[list[str] | None, Option("--kind", help="Only events of this kind; may be repeated.")]


@app.command("list")
def event_list(
    where: Target,
    kinds: Kinds = None,
    limit: Annotated[int, Option("--limit", "-n", help="Number of most recent entries to show.", min=1)] = 50,
    output: OutputOption = None,
) -> None:
    """List the latest events, newest last.

    Example: `sprawl-admin event list --limit 20`
    """

    async def work(session: Session) -> list[ListedEvent]:
        return [event async for event in events(session, last=limit, follow=False, kinds=tuple(kinds or ()))]

    show_rows(
        run(where, work)[-limit:],
        output,
        columns=lambda event: {**all_cells(event), "subject": subject_text(event.subject)},
    )


@app.command("watch")
def event_watch(
    where: Target,
    kinds: Kinds = None,
    count: Annotated[int | None, Option("--count", "-c", help="Maximum number of events to print.", min=1)] = None,
    tail: Annotated[int, Option("--tail", help="Number of earlier events to print first.", min=0)] = 0,
    output: OutputOption = None,
) -> None:
    """Print events as they happen: text on a terminal, otherwise one JSON object per line.

    Example: `sprawl-admin event watch --tail 5`
    """
    plain = for_people(output)

    async def work(session: Session) -> None:
        shown = 0
        async with aclosing(events(session, last=tail, follow=True, kinds=tuple(kinds or ()))) as stream:
            async for event in stream:
                text = "  ".join(map(visible, (event.time, event.kind, subject_text(event.subject), event.reason)))
                click.echo(text if plain else json.dumps(all_cells(event), ensure_ascii=False))
                shown += 1
                if shown == count:
                    return

    try:
        run(where, work, once=True)
    except KeyboardInterrupt:
        raise CommandExit(0) from None
