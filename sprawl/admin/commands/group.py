"""`sprawl-admin group ...` and `sprawl-admin share ...`: shows groups and their lag, and resets their offsets.

Consumer groups and share groups have the same commands.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from inspect import cleandoc
from typing import TYPE_CHECKING, Annotated, Final
from urllib.parse import quote

import click
from msgspec import UNSET

from sprawl.admin import completion
from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.diagnosis_output import print_diagnosis
from sprawl.admin.errors import fail
from sprawl.admin.options import (
    DryRun,
    NodeTarget,
    OutputOption,
    Watch,
    Yes,
    for_people,
    listed,
    show_rows,
    shown_again,
)
from sprawl.admin.output import Cells, Output, all_cells, say, show, visible
from sprawl.admin.plan_output import print_dry_run, print_plan
from sprawl.admin.session import ask, run
from sprawl.admin.target import Target
from sprawl.admin.times import age_text, change, counts_text, typed_ms, typed_seconds, utc
from sprawl.base.contract.cures import CureKind, CureOptions, CurePlan, SkippedOffsets
from sprawl.base.contract.deliveries import PartitionDeliveries, WaitingRecord
from sprawl.base.contract.groups import (
    ConsumedPartition,
    GroupDescription,
    Rebalance,
    RebalanceMember,
    RebalanceOptions,
    SharedPartition,
    SkippedRecord,
)
from sprawl.base.contract.partitions import NamedPartition
from sprawl.base.contract.pauses import LONGEST_PAUSE_SECONDS, PauseOptions, PauseStatus
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.errors import USAGE
from sprawl.operations.groups.cures import until_moving
from sprawl.operations.groups.groups import delete_groups, describe_group, list_members, list_share_groups
from sprawl.operations.groups.pausing import (
    LIVE_EFFECT,
    LIVE_SECONDS,
    RELEASE_SECONDS,
    GroupControl,
    HttpPauseOrders,
    must_stand_still,
)
from sprawl.operations.groups.seeking import Aim, forget_topics, seek_to, undo_seek
from sprawl.operations.groups.skipping import MAX_SKIPPED, STOP_FIRST, skip_records
from sprawl.operations.listings import list_groups
from sprawl.operations.offsets import EARLIEST, LATEST, Partition
from sprawl.operations.plans.groups import fix_plan, group_deletion_plan, pause_plan, reset_plan, resume_plan

if TYPE_CHECKING:
    from sprawl.admin.session import Session

Group = Annotated[str, Argument(help="The group's name.", complete=completion.groups_of_kind)]

Wait = Annotated[
    float | None,
    Option(
        "--wait", help="Exit with code 7 unless the group makes progress within this time.", metavar="SECONDS", min=0
    ),
]
LiveOption = Annotated[
    bool, Option("--live", help="Pause the running members, reset the offsets, and resume the group.")
]
_REJOIN_SECONDS: Final = 60.0


class Commands:
    """Commands of one noun. Their help contains `{noun}` and `{example}`."""

    def __init__(self, noun: str, example: str) -> None:
        self._noun = noun
        self._share = noun == "share"
        self.app = CommandSet()
        verbs: dict[str, Callable[..., None]] = {
            "list": self.list_all,
            "describe": self.describe,
            "delete": self.delete,
            "seek": self.seek,
            "pause": self.pause,
            "resume": self.resume,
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
        members: Annotated[bool, Option("--members", help="Show the members and their partitions.")] = False,
        output: OutputOption = None,
        watch: Watch = None,
    ) -> None:
        """Show a group's lag in each partition, with a diagnosis and a fix if it is lagging.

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
        facts = {"name": group.name, "state": group.state, "coordinator": group.coordinator, "members": group.members}
        show(group, output, group.partitions, facts=facts, narrow=_lag_cells)
        if not for_people(output):
            return
        for verdict in group.verdicts:
            commands = [cure.command(group.name) for cure in verdict.cures]
            say("")
            print_diagnosis(
                verdict, alternatives=[cure for cure in commands if cure not in (verdict.step_with_command or "")]
            )
        if group.unjudged:
            click.echo(f"no lag diagnosis: {visible(group.unjudged)}", err=True)

    def delete(
        self,
        where: Target,
        groups: Annotated[list[str], Argument(complete=completion.groups_of_kind)],
        topics: Annotated[
            list[str] | None,
            Option("--topic", help="Delete only the offsets of this topic; may be repeated."),
        ] = None,
        yes: Yes = False,
    ) -> None:
        """Delete groups without members, and their offsets. Without `--yes` it only shows the plan.

        Example: `sprawl-admin {noun} delete {example} --yes`
        """
        names = ", ".join(groups)
        what = (
            f"the committed offsets of {names} in {', '.join(topics)}"
            if topics
            else f"{names}, including all committed offsets"
        )
        if not yes:
            for group in () if topics else groups:
                print_plan(run(where, partial(group_deletion_plan, name=group)))
            click.echo(f"would delete {what}; add --yes to proceed", err=True)
            return

        if topics:
            run(where, lambda session: forget_topics(session, groups, topics, share=self._share))
        else:
            run(where, lambda session: delete_groups(session, groups))
        click.echo(f"deleted {what}")

    def seek(
        self,
        where: NodeTarget,
        group: Group,
        topics: Annotated[
            list[str] | None,
            Option(
                "--topic",
                help="Only this topic, or `orders:0,2` for some of its partitions; may be repeated.",
                complete=completion.topics,
            ),
        ] = None,
        earliest: Annotated[bool, Option("--to-earliest", help="Reset to the earliest offset.")] = False,
        latest: Annotated[bool, Option("--to-latest", help="Reset to the latest offset.")] = False,
        offset: Annotated[int | None, Option("--to-offset", help="Reset to this offset.", min=0)] = None,
        moment: Annotated[
            str | None,
            Option(
                "--to-datetime",
                help="Reset to the first record at or after this time (local, or UTC with a Z).",
                metavar="TIME",
            ),
        ] = None,
        by: Annotated[
            int | None, Option("--by", help="Shift the offsets by this number of records; a negative number rewinds.")
        ] = None,
        undo: Annotated[
            bool,
            Option("--undo", help="Restore the offsets from before the last seek. Not supported for share groups."),
        ] = False,
        live: LiveOption = False,
        yes: Yes = False,
        output: OutputOption = None,
    ) -> None:
        """Set the offsets of a group. Running members need `--live`. Without `--yes` it only shows the plan.

        Example: `sprawl-admin {noun} seek {example} --topic orders --to-datetime 2026-01-31T12:00:00 --yes`
        """
        if sum((earliest, latest, offset is not None, moment is not None, by is not None, undo)) != 1:
            fail("Choose one of --to-earliest, --to-latest, --to-offset, --to-datetime, --by and --undo.", USAGE)
        if undo and self._share:
            fail("--undo: a share group's former state is not saved. Use --to-datetime or --to-offset.", USAGE)
        if undo and topics:
            fail("--undo reverts the entire last seek, and cannot be combined with --topic.", USAGE)
        timestamp = EARLIEST if earliest else LATEST if latest else None
        if moment is not None:
            try:
                timestamp = typed_ms(moment)
            except ValueError:
                fail(f"--to-datetime {moment}: expected a time such as 2026-01-31T12:00:00 or 2026-01-31.", USAGE)
        aim, share = Aim(timestamp, offset, by), self._share

        async def work(session: Session) -> Sequence[NamedPartition]:
            control = GroupControl.over_http(session, group)
            if undo:
                return await control.move(partial(undo_seek, session, group), execute=yes, live=live)
            seeking = partial(seek_to, session, group, topics or (), aim, share=share)
            offsets = await control.move(seeking, execute=yes, live=live)
            if not yes:
                print_plan(reset_plan(offsets, live=live))
            return offsets

        show_rows(run(where, work, once=yes and (undo or live)), output)  # a second run would move the group again
        unchanged = "nothing was changed; --yes applies the plan" + (f", and {LIVE_EFFECT}" if live and undo else "")
        click.echo(f"{group} has new offsets" if yes else unchanged, err=True)

    def pause(
        self,
        where: NodeTarget,
        group: Group,
        length: Annotated[
            str | None,
            Option("--for", help="Resume automatically after this time, such as 30m or 2h.", metavar="TIME"),
        ] = None,
        reason: Annotated[
            str, Option("--reason", help="Reason for the pause, shown in the lag diagnosis and the event log.")
        ] = "",
        wait: Annotated[
            float,
            Option(
                "--wait",
                help="Exit with code 7 if a member still has partitions after this time.",
                metavar="SECONDS",
                min=0,
            ),
        ] = RELEASE_SECONDS,
        dry_run: DryRun = False,
    ) -> None:
        """Take all partitions from the running members, until `{noun} resume`.

        The members commit as in any rebalance, and stay in the group. The command returns once none has a partition.

        Example: `sprawl-admin {noun} pause {example} --for 30m --reason "the database is down"`
        """
        try:
            options = PauseOptions(None if length is None else typed_seconds(length), reason)
        except ValueError as problem:
            fail(f"--for: {problem}.", USAGE)
        if (options.seconds or 0) > LONGEST_PAUSE_SECONDS:
            fail("--for: the maximum is 365d. Omit --for to pause the group until it is resumed.", USAGE)

        if dry_run:
            print_dry_run(run(where, lambda session: pause_plan(HttpPauseOrders(session, group))))
            return

        async def work(session: Session) -> PauseStatus:
            status = await GroupControl.over_http(session, group).pause(options, wait)
            must_stand_still(status, f"{group} is paused, but has not stopped consuming yet")
            return status

        status = run(where, work, once=True)
        members = f"members: {status.members}, all without partitions"
        if not status.members:
            members = "it has no members now; consumers that call assign() are not paused"
        click.echo(visible(f"{group} is {status.pause}; {members}"))

    def resume(self, where: NodeTarget, group: Group, dry_run: DryRun = False) -> None:
        """Give the members of a paused group their partitions again.

        Example: `sprawl-admin {noun} resume {example}`
        """
        if dry_run:
            print_dry_run(run(where, lambda session: resume_plan(HttpPauseOrders(session, group))))
            return

        was_paused = run(where, lambda session: GroupControl.over_http(session, group).resume(), once=True)
        click.echo(f"{group} resumes" if was_paused else f"{group} was not paused")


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
        "took": None if rebalance.took_ms is None else duration_text(rebalance.took_ms / 1000),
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
        str | None, Option("--member", help="Remove this member, so that it must join again.", metavar="ID")
    ] = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Trigger a rebalance of a running group. Without `--yes`, only show the members.

    Most assignors are sticky, so partitions may not move. A removed member loses its partitions, and its uncommitted
    records are consumed again.

    Example: `sprawl-admin group rebalance billing --yes`
    """
    body = RebalanceOptions(UNSET if member is None else member, plan=not yes)
    members = ask(where, "POST", f"/v1/groups/{quote(group, safe='')}/rebalances", body, answer=list[RebalanceMember])
    show_rows(members, output)
    click.echo(f"{group} is rebalancing" if yes else "nothing was changed; add --yes to proceed", err=True)


@GROUPS.app.command("cure")
def group_cure(
    where: NodeTarget,
    group: Group,
    kind: CureKind,
    topic: Annotated[
        str, Option("--topic", help="The topic that the diagnosis refers to.", complete=completion.topics)
    ],
    partition: Annotated[int | None, Option("--partition", help="For rejoin: the stalled partition.", min=0)] = None,
    skipped: Annotated[
        list[str] | None,
        Option("--skipped", help="For rewind: the skipped offsets; may be repeated.", metavar="PARTITION@FIRST-LAST"),
    ] = None,
    live: LiveOption = False,
    wait: Wait = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Apply a fix that a lag diagnosis offers. Without `--yes`, only show the plan.

    `keep` makes the topic retain the group's unread records. `resume` continues after deleted records. `rewind` returns
    to skipped records. `rejoin` makes a partition's owner rejoin, and waits a minute for the group to make progress.

    Example: `sprawl-admin group cure billing resume --topic orders --yes`
    """
    body = CureOptions(kind, topic, partition, tuple(map(_skipped_offsets, skipped or ())), plan=not yes, live=live)
    if not body.has_its_fields:
        fail(
            "The fix `rejoin` requires --partition, and `rewind` requires --skipped. Other fixes accept neither.", USAGE
        )
    plan = ask(where, "POST", f"/v1/groups/{quote(group, safe='')}/cures", body, LIVE_SECONDS, answer=CurePlan)
    if for_people(output):
        say("\n  ".join(map(visible, fix_plan(plan).summary)))
    if plan.partitions or not for_people(output):
        show(plan, output, plan.partitions, facts={})
    if not yes:
        click.echo(f"nothing was changed; {visible(plan.obstacle or 'add --yes to proceed')}", err=True)
    elif kind is CureKind.KEEP:
        click.echo(f"{topic} keeps the unread records of {group}", err=True)
    else:
        cured = [row for row in plan.partitions if row.topic == topic and partition in (None, row.partition)]
        seconds = _REJOIN_SECONDS if wait is None and kind is CureKind.REJOIN else wait
        _check_moving(where, group, {(topic, row.partition): row.target or 0 for row in cured}, seconds)


def _skipped_offsets(text: str) -> SkippedOffsets:
    numbers = re.fullmatch(r"(\d{1,9})@(\d{1,18})-(\d{1,18})", text)
    if numbers is None:
        fail(f"--skipped {text}: expected PARTITION@FIRST-LAST, such as 0@17-250.", USAGE)
    return SkippedOffsets(*map(int, numbers.groups()))


def _check_moving(where: Target, group: str, offsets: dict[Partition, int], seconds: float | None) -> None:
    if not seconds:
        click.echo(
            f"done; once the group's consumers are running, `group describe` shows whether {group} makes progress",
            err=True,
        )
        return
    click.echo(f"done; waiting up to {seconds:g} s for {group} to make progress", err=True)
    run(where, lambda session: until_moving(session, group, offsets, seconds))
    click.echo(f"{group} moves", err=True)


@GROUPS.app.command("skip")
def group_skip(
    where: NodeTarget,
    group: Group,
    place: Annotated[str, Argument(help="Topic and partition, such as `orders:0`.", metavar="TOPIC:PARTITION")],
    count: Annotated[int, Option("--count", help="Number of records.", min=1, max=MAX_SKIPPED)] = 1,
    offset: Annotated[
        int | None, Option("--offset", help="Offset of the failing record, from the consumer's log.", min=0)
    ] = None,
    letters: Annotated[
        str | None,
        Option("--dead-letter-topic", help="Copy the records to this topic first.", complete=completion.topics),
    ] = None,
    live: LiveOption = False,
    wait: Wait = None,
    yes: Yes = False,
    output: OutputOption = None,
) -> None:
    """Move a group past a record in a partition. Without `--yes` it only shows the plan.

    Running consumers need `--live`, because they keep their positions in memory. `group seek --undo` moves the group
    back.

    Example: `sprawl-admin group skip billing orders:0 --offset 137 --dead-letter-topic orders.failed --yes`
    """
    if offset is not None and count > 1:
        fail("Choose one of --offset and --count.", USAGE)

    async def work(session: Session) -> list[SkippedRecord]:
        skipping = partial(skip_records, session, group, place, count, letters, offset=offset)
        return await GroupControl.over_http(session, group).move(skipping, execute=yes, live=live)

    rows = run(where, work, once=yes)  # a second run would skip further records
    show_rows(rows, output)
    if offset is None:
        doubt = (
            f"offset {rows[0].offset} is the first uncommitted record, but the consumer may be failing on a later "
            "one: check its log"
        )
        click.echo(f"warning: {doubt}; specify the failing record with --offset", err=True)
    done = f"{group} continues after these records; `group seek --undo` reverts this"
    step = f"--yes applies the plan, and {LIVE_EFFECT}" if live else f"{STOP_FIRST}. Then add --yes to proceed"
    click.echo(done if yes else f"nothing was changed; {step}", err=True)
    if yes:
        _check_moving(where, group, {(row.topic, row.partition): row.offset + 1 for row in rows}, wait)


@SHARE_GROUPS.app.command("deliveries")
def share_deliveries(
    where: NodeTarget,
    group: Group,
    waiting: Annotated[
        bool,
        Option(
            "--waiting", help="List the records that are blocked by their key or by a retry backoff, with the reason."
        ),
    ] = False,
    limit: Annotated[
        int, Option(help="With --waiting: the number of records to list per partition, oldest first.", min=1, max=1000)
    ] = 100,
    output: OutputOption = None,
) -> None:
    """List the records that consumers currently hold, by partition, with the oldest delivery and delivery counts.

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
    reason = f"backs off for {pause} after {record.deliveries} {'delivery' if record.deliveries == 1 else 'deliveries'}"
    if record.behind is not None:
        reason = f"waits for offset {record.behind}: "
        if record.member_id is not None:
            reason += f"acquired by consumer {record.member_id} for {age_text(record.held_seconds)}"
        else:
            reason += "not acquired by any consumer" if pause is None else f"backs off for {pause}"
    place = {"topic": record.topic, "partition": record.partition, "offset": record.offset}
    return {**place, "key": record.key, "reason": reason}
