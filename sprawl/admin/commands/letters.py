"""`sprawl-admin topic letters|redrive`: dead letters."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import click

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.errors import CommandExit, fail
from sprawl.admin.options import (
    DropProtection,
    OutputOption,
    Yes,
    listed,
    show_rows,
)
from sprawl.admin.plan_output import print_plan
from sprawl.admin.session import Session, run
from sprawl.admin.target import Target
from sprawl.admin.times import utc
from sprawl.base.contract.deliveries import ListedLetter, ReturnedLetter
from sprawl.base.contract.plans import ActionPlan
from sprawl.operations.access.renaming import check_new_name
from sprawl.operations.errors import PARTIAL, USAGE, ClusterRefusedError
from sprawl.operations.records.dead_letters import Letter, LetterSource, read_letters
from sprawl.operations.records.record_reading import StartPosition
from sprawl.operations.records.redrives import Redrive

app = CommandSet()

Letters = Annotated[
    str,
    Argument(help="Topic with the dead letters, such as dlq.orders.", metavar="TOPIC", complete=completion.topics),
]
Partition = Annotated[int | None, Option("--partition", help="Only this partition.", min=0)]


@app.command("letters")
def topic_letters(
    where: Target,
    topic: Letters,
    limit: Annotated[int, Option("--limit", "-n", help="Number of latest records per partition.", min=1)] = 50,
    partition: Partition = None,
    output: OutputOption = None,
) -> None:
    """List dead letters with origin, group and reason, and whether they were redriven.

    Supports dead letters of share groups, Kafka Connect, Kafka Streams and Spring.

    Example: `sprawl-admin topic letters dlq.orders`
    """

    async def work(session: Session) -> list[ListedLetter]:
        letters = await read_letters(session, topic, StartPosition(tail=limit), partition)
        return [
            ListedLetter(each.id, utc(each.record.timestamp), each.came_from, each.who, each.tries, mark, each.why)
            for each, mark in zip(letters, await _redriven(session, topic, letters), strict=True)
        ]

    listed(where, work, output)


@app.command("redrive")
def topic_redrive(
    where: Target,
    topic: Letters,
    places: Annotated[
        list[str] | None,
        Argument(help="Only these dead letters. Default: all new ones.", metavar="[PARTITION@OFFSET]..."),
    ] = None,
    partition: Partition = None,
    group: Annotated[str, Option("--group", help="Only the dead letters of this group.")] = "",
    first: Annotated[int, Option("--from", help="Start at this offset.", min=0)] = 0,
    into: Annotated[
        str,
        Option("--into", help="Target topic. Default: the original topic of each letter.", complete=completion.topics),
    ] = "",
    again: Annotated[bool, Option("--again", help="Include dead letters that were already redriven.")] = False,
    drop_protection: DropProtection = False,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Write dead letters to their original topics again. Without `--yes`, only show them.

    Each letter is sent once, so the command is safe to repeat. All groups that read these topics get the records again.
    The dead letters stay in their topic until you delete them with `topic trim`.

    Example: `sprawl-admin topic redrive dlq.orders 0@17 0@19 --yes`
    """
    wanted = list(dict.fromkeys(_place(place) for place in places or ()))

    async def work(session: Session) -> tuple[list[ReturnedLetter], ActionPlan | None]:
        redrive = Redrive(session, topic, again=again)
        await redrive.begin(execute=yes)
        rows: list[ReturnedLetter] = []
        checked: set[str] = set()

        async def handle(letters: list[Letter]) -> None:
            if into:
                origins = {topic if letter.origin is None else letter.origin[0] for letter in letters} - checked
                checked.update(origins)
                for warning in await check_new_name(session, origins, into, drop_protection=drop_protection):
                    click.echo(f"warning: {warning}", err=True)
            returns = await redrive.returns(LetterSource(session), letters, into)
            if yes:
                await redrive.send(returns)
            rows.extend(planned.row(with_reason=True) for planned in returns)

        if wanted:
            await handle(await LetterSource(session).letters_at(topic, wanted))
        else:
            source = partial(LetterSource, session)
            async for page in redrive.pending(source, group=group, partition=partition, first=first):
                await handle(page)
        return rows, None if yes else await redrive.plan(rows)

    rows, plan = run(where, work, once=True)  # a retry with --again would write some of them twice
    show_rows(rows, output)
    if plan is not None:
        print_plan(plan)
        click.echo("nothing was written; add --yes to proceed", err=True)
        return
    done = sum(row.problem is None for row in rows)
    click.echo(f"{done} of {len(rows)} were written" if rows else "no new dead letters to redrive", err=True)
    if done < len(rows):
        raise CommandExit(PARTIAL)


async def _redriven(session: Session, topic: str, letters: list[Letter]) -> list[bool | None]:
    """Returns whether each letter was redriven, or None, because listing requires no access to the redrive's group."""
    if not letters:
        return []
    redrive = Redrive(session, topic)
    try:
        await redrive.begin(execute=False)
    except ClusterRefusedError:
        return [None] * len(letters)
    return [redrive.is_redriven(letter) for letter in letters]


def _place(text: str) -> tuple[int, int]:
    """Parses `PARTITION@OFFSET`, with or without the topic in front, as `topic letters` prints it."""
    partition, found, offset = text.rpartition("-")[2].partition("@")
    if not found or not partition.isdecimal() or not offset.isdecimal():
        fail(f"{text}: expected PARTITION@OFFSET, such as 0@17.", USAGE)
    return int(partition), int(offset)
