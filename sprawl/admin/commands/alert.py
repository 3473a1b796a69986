"""`sprawl-admin alert ...`: lists the alerts of all brokers, silences them, and shows their history."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Annotated

import click

from sprawl.admin.declarations import Argument, CommandSet, Option
from sprawl.admin.diagnosis_output import print_diagnosis
from sprawl.admin.options import DryRun, NodeTarget, OutputOption, Watch, for_people, show_rows, shown_again
from sprawl.admin.output import Cells, Output, all_cells, chosen, flat_rows
from sprawl.admin.plan_output import print_dry_run
from sprawl.admin.session import Session, run
from sprawl.admin.target import Target
from sprawl.admin.times import utc
from sprawl.base.contract.alerts import Alert, ListedSilence, merge_identical
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.cluster import alerts
from sprawl.operations.cluster.alerts import list_alerts, silence_alert, unknown_alerts
from sprawl.operations.plans.fixed import silence_plan

app = CommandSet()


@app.command("list")
def alert_list(where: NodeTarget, output: OutputOption = None, watch: Watch = None) -> None:
    """List the firing alerts of all brokers, critical ones first. `-o wide` shows one row per alert and broker.

    Example: `sprawl-admin alert list`
    """

    async def work(session: Session) -> list[Alert]:
        firing = await list_alerts(session)
        if unknown := await unknown_alerts(session):
            click.echo(f"incomplete: {unknown}", err=True)
        return firing

    def show(firing: Sequence[Alert]) -> None:
        if firing and chosen(output) is Output.TABLE and sys.stdout.isatty():
            _print_merged(firing)
        else:
            show_rows(flat_rows(firing, output, _table_cells if for_people(output) else _csv_cells), output)

    shown_again(where, work, show, watch)


def _print_merged(firing: Sequence[Alert]) -> None:
    for alert in merge_identical(firing):
        state = f"{alert.kind} ({alert.subject}) has been firing for {duration_text(alert.for_seconds)}"
        if alert.silenced_until is not None:
            state += f", and is silenced until {utc(alert.silenced_until)}"
        print_diagnosis(alert, details=[state], docs=alert.docs)
        click.echo()


def _table_cells(alert: Alert) -> Cells:
    return {
        "severity": alert.level,
        "name": alert.kind,
        "subject": alert.subject,
        "node": alert.node,
        "for": duration_text(alert.for_seconds),
        "silenced_until": utc(alert.silenced_until),
        "text": alert.text,
    }


def _csv_cells(alert: Alert) -> Cells:
    return {
        "command": alert.command,
        "node": alert.node,
        "name": alert.kind,
        "severity": alert.level,
        "subject": alert.subject,
        "for_seconds": alert.for_seconds,
        "value": alert.value,
        "text": alert.text,
        "docs": alert.docs,
        "silenced_until": alert.silenced_until,
    }


@app.command("silence")
def alert_silence(
    where: Target,
    name: Annotated[str, Argument(help="Name of the alert, such as `SprawlLagGrowing`.")],
    subject: Annotated[str, Option("--subject", help="Only alerts about this subject, as `list` shows it.")] = "",
    minutes: Annotated[int, Option("--minutes", help="Duration of the silence; 0 ends it.", min=0)] = 60,
    dry_run: DryRun = False,
) -> None:
    """Stop sending an alert to the webhook for a while. It stays in the list.

    Example: `sprawl-admin alert silence SprawlLagGrowing --subject billing/orders --minutes 120`
    """
    if dry_run:
        print_dry_run(silence_plan(name, minutes))
        return

    until = run(where, lambda session: silence_alert(session, name, subject, minutes))
    click.echo(f"{name} is no longer silenced" if until is None else f"{name} is silenced until {utc(until)}")


@app.command("silences")
def alert_silences(where: Target, output: OutputOption = None) -> None:
    """List the silences, also those of alerts that do not fire now. `silence --minutes 0` ends one.

    Example: `sprawl-admin alert silences`
    """
    rows = [
        ListedSilence(silence.name, silence.subject, silence.until_ms) for silence in run(where, alerts.active_silences)
    ]
    show_rows(rows, output, columns=lambda row: {**all_cells(row), "silenced_until": utc(row.silenced_until)})


@app.command("history")
def alert_history(
    where: Target,
    limit: Annotated[int, Option("--limit", "-n", help="Number of most recent entries to show.", min=1)] = 50,
    output: OutputOption = None,
) -> None:
    """List when alerts started and ended, newest last.

    Example: `sprawl-admin alert history --limit 20`
    """
    show_rows(run(where, lambda session: alerts.alert_history(session, limit)), output)
