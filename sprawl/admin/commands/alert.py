"""`sprawl-admin alert ...`: lists alerts of all nodes, silences them, and shows earlier ones."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from sprawl.admin.options import NodeTarget, OutputOption, Watch, for_people, listed, show_rows
from sprawl.admin.session import run
from sprawl.admin.target import Target
from sprawl.admin.times import lasted, utc
from sprawl.operations import alerts
from sprawl.operations.alerts import list_alerts, silence_alert, unknown_alerts

app = typer.Typer()


@app.command("list")
def alert_list(where: NodeTarget, output: OutputOption = None, watch: Watch = None) -> None:
    """List the alerts that fire on any node, critical ones first.

    Example: `sprawl-admin alert list`
    """

    async def work(session: Any) -> list[dict[str, Any]]:
        found = await list_alerts(session)
        if unknown := await unknown_alerts(session):
            typer.echo(f"incomplete: {unknown}", err=True)
        if not for_people(output):
            return found
        return [
            {
                "severity": each["severity"],
                "name": each["name"],
                "subject": each["subject"],
                "node": each["node"],
                "for": lasted(each["for_seconds"] * 1000),
                "silenced_until": utc(each["silenced_until"]),
                "text": each["text"],
            }
            for each in found
        ]

    listed(where, work, output, watch)


@app.command("silence")
def alert_silence(
    where: Target,
    name: Annotated[str, typer.Argument(help="Name of the alert, such as `SprawlLagGrowing`.")],
    subject: Annotated[str, typer.Option("--subject", help="Only alerts about this subject, as `list` shows it.")] = "",
    minutes: Annotated[int, typer.Option("--minutes", help="Duration. 0 ends the silence.", min=0)] = 60,
) -> None:
    """Do not send an alert to the webhook for some time. It stays in the list.

    Example: `sprawl-admin alert silence SprawlLagGrowing --subject billing/orders --minutes 120`
    """
    until = run(where, lambda session: silence_alert(session, name, subject, minutes))
    typer.echo(f"{name} is no longer silenced" if until is None else f"{name} is silenced until {utc(until)}")


@app.command("history")
def alert_history(
    where: Target,
    limit: Annotated[int, typer.Option("--limit", "-n", help="Number of latest entries.", min=1)] = 50,
    output: OutputOption = None,
) -> None:
    """List when alerts started and ended, newest last.

    Example: `sprawl-admin alert history --limit 20`
    """
    show_rows(run(where, lambda session: alerts.alert_history(session, limit)), output)
