"""Lists the alerts of all nodes and their history, and silences them."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from typing import Final

from sprawl.admin.operations.cluster.alerts import alert_history, list_alerts, silence_alert, unknown_alerts
from sprawl.admin.session import Session
from sprawl.admin.times import lasted, local
from sprawl.admin.tui.listing import Row, Tone, header
from sprawl.admin.tui.view import Change, ClusterAccess, Note, OneRowView, Plan, Turn, View, ViewContent
from sprawl.admin.tui.views.listed import ListedView
from sprawl.base.contract.alerts import Alert
from sprawl.base.contract.diagnosis import Level

ALERTS: Final = "/v1/alerts"
_LAST: Final = 500


class AlertsView(View):
    name = "alerts"
    command = "alert list"
    every = 10.0
    empty = "no alert fires"
    columns = header("SEVERITY", "NAME", "SUBJECT", "NODE>", "FOR>", "(SILENCED UNTIL)", "TEXT")

    async def look(self, access: ClusterAccess) -> ViewContent:
        rows = tuple(map(_row, await list_alerts(access.session)))
        unknown = await unknown_alerts(access.session)
        return ViewContent(rows, (Note("incomplete", unknown, Tone.WARNING),) if unknown else ())

    def open(self, row: Row) -> View:
        return OneRowView("alert", self.columns, row, self.command)

    def changes(self) -> Sequence[Change]:
        return (Change("S", "silence", _silence, "Silence {name} for how many minutes? 0 ends it", lambda row: "60"),)

    def turns(self) -> Sequence[Turn]:
        return (Turn("h", "history", lambda row, _: PastAlertsView()),)


class PastAlertsView(ListedView):
    name = "alert history"
    command = f"alert history --limit {_LAST}"
    follows = True
    empty = "no alerts yet"
    columns = header("TIME", "STATE", "SEVERITY", "NAME", "SUBJECT", "NODE", "TEXT")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        history = await alert_history(session, _LAST)
        return [(row.time, row.state, row.severity, row.name, row.subject, row.node, row.text) for row in history]


def _row(alert: Alert) -> Row:
    silenced = alert.silenced_until
    tone = Tone.FAINT if silenced else Tone.BAD if alert.level is Level.CRITICAL else Tone.WARNING
    known = (alert.level, alert.kind, alert.subject, str(alert.node), lasted(int(alert.for_seconds * 1000)))
    return Row(f"{alert.kind} {alert.subject}", (*known, silenced and local(silenced), alert.text), tone)


async def _silence(access: ClusterAccess, row: Row, answer: str) -> Plan:
    if not answer.strip().isdecimal():
        raise ValueError("a whole number of minutes is needed")
    name, subject, minutes = str(row.cells[1]), str(row.cells[2]), int(answer)
    return Plan(
        f"Silence {name}?" if minutes else f"End the silence of {name}?",
        [f"Alerts about {subject} are not sent for {minutes} minutes." if minutes else f"It is about {subject}."],
        f"alert silence {name} --subject {shlex.quote(subject)} --minutes {minutes}",
        lambda access: silence_alert(access.session, name, subject, minutes),
        f"silenced {name}" if minutes else f"{name} is no longer silenced",
    )
