"""`sprawl-admin group ...` and `sprawl-admin share ...`: groups, their lag, and where they read on.

Consumer groups and share groups take the same commands.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from inspect import cleandoc
from typing import TYPE_CHECKING, Annotated, Final
from urllib.parse import quote

import typer
from msgspec import UNSET

from sprawl.admin import completion
from sprawl.admin.errors import fail
from sprawl.admin.options import NodeTarget, OutputOption, Watch, Yes, for_people, listed, show_rows, shown_again
from sprawl.admin.output import Cells, Output, all_cells, say, show, visible
from sprawl.admin.session import ask, run
from sprawl.admin.target import Target
from sprawl.admin.times import age_text, change, counts_text, lasted, typed_ms, utc
from sprawl.contract.deliveries import PartitionDeliveries, WaitingRecord
from sprawl.contract.groups import (
    ConsumedPartition,
    GroupDescription,
    Rebalance,
    RebalanceMember,
    RebalanceOptions,
    SharedPartition,
)
from sprawl.contract.partitions import NamedPartition
from sprawl.operations.errors import USAGE
from sprawl.operations.groups import delete_groups, describe_group, list_members, list_share_groups
from sprawl.operations.listings import list_groups
from sprawl.operations.offsets import EARLIEST, LATEST
from sprawl.operations.seeking import Aim, forget_topics, plan_seek, seek, targets, undo_seek
from sprawl.operations.skipping import MOST_SKIPPED, STOP_FIRST, skip_records

if TYPE_CHECKING:
    from sprawl.admin.session import Session

Group = Annotated[str, typer.Argument(help="The group's name.", autocompletion=completion.groups_of_kind)]


class Commands:
    """Commands of one noun. Their help contains `{noun}` and `{example}`."""

    def __init__(self, noun: str, example: str) -> None:
        self._noun = noun
        self._share = noun == "share"
        self.app = typer.Typer()
        verbs: dict[str, Callable[..., None]] = {
            "list": self.list_all,
            "describe": self.describe,
            "delete": self.delete,
            "seek": self.seek,
        }
        for verb, command in verbs.items():
            explained = cleandoc(command.__doc__ or "").format(noun=noun, example=example)
            self.app.command(verb, help=explained)(command)

    def list_all(self, where: Target, output: OutputOption = None, watch: Watch = None) -> None:
        """List groups and their states.

        Example: `sprawl-admin {noun} list`
        """
        if self._share:
            listed(where, list_share_groups, output, watch)
        else:
            listed(where, list_groups, output, watch)

    def describe(
        self,
        where: NodeTarget,
        group: Group,
        members: Annotated[bool, typer.Option("--members", help="Show the members and their partitions.")] = False,
        output: OutputOption = None,
        watch: Watch = None,
    ) -> None:
        """Show a group's lag in each partition, and its verdict: well, or the cause and the next step.

        `-o wide` shows more columns.

        Example: `sprawl-admin {noun} describe {example}`
        """
        share = self._share
        if members:
            listed(where, lambda session: list_members(session, group, share=share), output, watch)
        else:
            work = partial(describe_group, name=group, share=share, judged=True)
            shown_again(where, work, partial(self._show, output), watch)

    def _show(self, output: Output | None, group: GroupDescription) -> None:
        """Prints verdicts as paragraphs, because their commands must stay whole on any terminal."""
        facts = {"name": group.name, "state": group.state, "coordinator": group.coordinator, "members": group.members}
        show(group, output, group.partitions, facts=facts, narrow=_lag_cells)
        if not for_people(output):
            return
        for verdict in group.verdicts:
            say(f"\n{verdict.kind}: {visible(verdict.cause)}")
            if step := verdict.step_with_command:
                say(f"  next: {visible(step)}")
        if group.unjudged:
            typer.echo(f"no verdict: {visible(group.unjudged)}", err=True)

    def delete(
        self,
        where: Target,
        groups: Annotated[list[str], typer.Argument(autocompletion=completion.groups_of_kind)],
        topics: Annotated[
            list[str] | None,
            typer.Option("--topic", help="Delete only the offsets of this topic; may be repeated."),
        ] = None,
        yes: Yes = False,
    ) -> None:
        """Delete groups without members, and their offsets. Without `--yes` it only shows the plan.

        Example: `sprawl-admin {noun} delete {example} --yes`
        """
        names = ", ".join(groups)
        what = f"where {names} had read to in {', '.join(topics)}" if topics else f"{names}, and how far they had read"
        if not yes:
            typer.echo(f"would delete {what}; --yes does it", err=True)
            return

        if topics:
            run(where, lambda session: forget_topics(session, groups, topics, share=self._share))
        else:
            run(where, lambda session: delete_groups(session, groups))
        typer.echo(f"deleted {what}")

    def seek(
        self,
        where: NodeTarget,
        group: Group,
        topics: Annotated[
            list[str] | None,
            typer.Option(
                "--topic",
                help="Only this topic, or `orders:0,2` for some of its partitions; may be repeated.",
                autocompletion=completion.topics,
            ),
        ] = None,
        earliest: Annotated[bool, typer.Option("--to-earliest", help="To the oldest record.")] = False,
        latest: Annotated[bool, typer.Option("--to-latest", help="After the newest record.")] = False,
        offset: Annotated[int | None, typer.Option("--to-offset", help="To this offset.", min=0)] = None,
        moment: Annotated[
            str | None,
            typer.Option(
                "--to-datetime",
                help="To the first record at or after this time. Local time, or UTC with a Z.",
                metavar="TIME",
            ),
        ] = None,
        by: Annotated[
            int | None, typer.Option("--by", help="Forward by this number of records, or back if negative.")
        ] = None,
        undo: Annotated[
            bool, typer.Option("--undo", help="To the offsets before the last seek. Not for share groups.")
        ] = False,
        yes: Yes = False,
        output: OutputOption = None,
    ) -> None:
        """Set the offsets of a group without members. Without `--yes` it only shows the plan.

        Example: `sprawl-admin {noun} seek {example} --topic orders --to-datetime 2026-01-31T12:00:00 --yes`
        """
        if sum((earliest, latest, offset is not None, moment is not None, by is not None, undo)) != 1:
            fail("Choose one of --to-earliest, --to-latest, --to-offset, --to-datetime, --by and --undo.", USAGE)
        if undo and self._share:
            fail("--undo: a share group's former state is not saved. Use --to-datetime or --to-offset.", USAGE)
        if undo and topics:
            fail("--undo takes back the whole last seek: leave out --topic.", USAGE)
        timestamp = EARLIEST if earliest else LATEST if latest else None
        if moment is not None:
            try:
                timestamp = typed_ms(moment)
            except ValueError:
                fail(f"--to-datetime {moment}: a time is such as 2026-01-31T12:00:00 or 2026-01-31.", USAGE)
        aim, share = Aim(timestamp, offset, by), self._share

        async def work(session: Session) -> Sequence[NamedPartition]:
            if undo:
                return await undo_seek(session, group, execute=yes)
            rows = await plan_seek(session, group, topics or (), aim, share=share)
            if yes:
                await seek(session, group, targets(rows), share=share)
            return rows

        show_rows(run(where, work, once=undo and yes), output)  # a second undo would undo the first
        typer.echo(f"{group} has new offsets" if yes else "nothing was changed; --yes does it", err=True)


def _lag_cells(row: ConsumedPartition | SharedPartition) -> Cells:
    if isinstance(row, SharedPartition):
        return all_cells(row)
    place = {"id": row.id, "topic": row.topic, "partition": row.partition}
    return {**place, "committed": row.committed, "end": row.end, "lag": row.lag}


GROUPS: Final = Commands("group", "billing")
SHARE_GROUPS: Final = Commands("share", "mails")
app: Final = GROUPS.app


@GROUPS.app.command("rebalances")
def group_rebalances(
    where: NodeTarget,
    group: Group,
    output: OutputOption = None,
) -> None:
    """List a group's latest rebalances with time, reason, duration, and members that joined or left.

    Example: `sprawl-admin group rebalances billing`
    """
    rebalances = ask(where, "GET", f"/v1/groups/{quote(group, safe='')}/rebalances", answer=list[Rebalance])
    show_rows(rebalances, output, columns=_rebalance_cells)


def _rebalance_cells(rebalance: Rebalance) -> Cells:
    return {
        "id": rebalance.generation,
        "began": utc(rebalance.began_ms),
        "took": None if rebalance.took_ms is None else lasted(rebalance.took_ms),
        "outcome": rebalance.outcome,
        "members": rebalance.members,
        "change": change(rebalance),
        "reason": rebalance.reason,
    }


@GROUPS.app.command("rebalance")
def group_rebalance(
    where: NodeTarget,
    group: Group,
    member: Annotated[
        str | None, typer.Option("--member", help="Remove this member, so that it must join again.", metavar="ID")
    ] = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Let the running members of a group get their partitions anew. Without `--yes` it only shows the members.

    Most assignors leave partitions where they are. A removed member loses its partitions, and the records that it has
    not committed are read again.

    Example: `sprawl-admin group rebalance billing --yes`
    """
    body = RebalanceOptions(UNSET if member is None else member, plan=not yes)
    members = ask(where, "POST", f"/v1/groups/{quote(group, safe='')}/rebalances", body, answer=list[RebalanceMember])
    show_rows(members, output)
    typer.echo(f"{group} is rebalancing" if yes else "nothing was changed; --yes does it", err=True)


@GROUPS.app.command("skip")
def group_skip(
    where: Target,
    group: Group,
    place: Annotated[str, typer.Argument(help="Topic and partition, such as `orders:0`.", metavar="TOPIC:PARTITION")],
    count: Annotated[int, typer.Option("--count", help="Number of records.", min=1, max=MOST_SKIPPED)] = 1,
    letters: Annotated[
        str | None,
        typer.Option(
            "--dead-letter-topic", help="Copy the records to this topic first.", autocompletion=completion.topics
        ),
    ] = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Move a group past its next record in a partition. Without `--yes` it only shows the plan.

    Stop the consumers first, because a running consumer keeps its position in memory. `group seek --undo` moves the
    group back.

    Example: `sprawl-admin group skip billing orders:0 --dead-letter-topic orders.failed --yes`
    """
    work = partial(skip_records, group=group, place=place, count=count, letters=letters, execute=yes)
    show_rows(run(where, work, once=yes), output)  # a second run would skip further records
    done = f"{group} goes on behind these records; `group seek --undo` moves it back"
    typer.echo(done if yes else f"nothing was changed; {STOP_FIRST}. Then --yes does it", err=True)


@SHARE_GROUPS.app.command("deliveries")
def share_deliveries(
    where: NodeTarget,
    group: Group,
    waiting: Annotated[
        bool, typer.Option("--waiting", help="List the records that wait for their key or pause, and why.")
    ] = False,
    limit: Annotated[
        int, typer.Option(help="With --waiting: the oldest records of each partition.", min=1, max=1000)
    ] = 100,
    output: OutputOption = None,
) -> None:
    """List the records that consumers have at the moment, by partition, with the oldest delivery and the delivery
    counts.

    Example: `sprawl-admin share deliveries invoices --waiting`
    """
    path = f"/v1/groups/{quote(group, safe='')}"
    if waiting:
        records = ask(where, "GET", f"{path}/waiting?limit={limit}", answer=list[WaitingRecord])
        show_rows(records, output, columns=waiting_cells)
    else:
        partitions = ask(where, "GET", f"{path}/deliveries", answer=list[PartitionDeliveries])
        show_rows(partitions, output, columns=_delivery_cells)


def _delivery_cells(row: PartitionDeliveries) -> Cells:
    return {
        "topic": row.topic,
        "partition": row.partition,
        "locked": row.locked,
        "oldest": age_text(row.oldest_lock_seconds),
        "deliveries": counts_text(row.deliveries) or None,
    }


def waiting_cells(record: WaitingRecord) -> Cells:
    pause = age_text(record.pause_seconds)
    reason = f"pauses for {pause} after {record.deliveries} {'delivery' if record.deliveries == 1 else 'deliveries'}"
    if record.behind is not None:
        reason = f"waits for offset {record.behind}: "
        if record.member_id is not None:
            reason += f"consumer {record.member_id} has had it for {age_text(record.held_seconds)}"
        else:
            reason += "no consumer has it" if pause is None else f"pauses for {pause}"
    place = {"topic": record.topic, "partition": record.partition, "offset": record.offset}
    return {**place, "key": record.key, "reason": reason}
