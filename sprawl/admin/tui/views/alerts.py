"""Alerts, the doctor's checks, and events. Each has one line in its list, and its evidence and fix in the detail."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Final

from sprawl.admin.session import Session
from sprawl.admin.times import local
from sprawl.admin.tui.cells import Tone, marked, seconds_cell
from sprawl.admin.tui.health import alert_summary
from sprawl.admin.tui.listing import Row, header
from sprawl.admin.tui.view import Change, ClusterAccess, Jump, Note, Plan, TextView, View, ViewContent
from sprawl.admin.tui.views.listed import ListedView
from sprawl.base.contract.alerts import Alert, merge_identical
from sprawl.base.contract.diagnosis import Diagnosis, DoctorCheck, Finding, Incident, Level, brokers_named
from sprawl.base.contract.events import subject_text
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.cluster.alerts import alert_history, silence_alert
from sprawl.operations.cluster.events import events
from sprawl.operations.doctor.checks import diagnose
from sprawl.operations.doctor.incidents import incidents_of
from sprawl.operations.doctor.summary import summarize
from sprawl.operations.plans.fixed import silence_plan

ALERTS: Final = "/v1/alerts"
_LIMIT: Final = 500


def diagnosis_notes(diagnosis: Diagnosis) -> list[Note]:
    """Returns the headline, the fix and the evidence. The evidence is last, because it can fill a small pane."""
    headline = marked(diagnosis.level, diagnosis.title_line)
    notes = [
        Note("", headline.text, headline.tone),
        Note("Fix", diagnosis.step or "", is_fix=True),
        Note("Run", diagnosis.command or "", Tone.PRIMARY, is_fix=True),
        Note("Evidence", diagnosis.evidence if diagnosis.headline else ""),
    ]
    return [note for note in notes if note.text]


def alert_view(alert: Alert) -> View:
    firing = f"{alert.kind} on {brokers_named(alert.brokers)}, for {duration_text(alert.for_seconds)}"
    silence = f", silenced until {local(alert.silenced_until)}" if alert.silenced_until else ""
    notes = [*diagnosis_notes(alert), Note("Alert", firing + silence), Note("See", alert.docs, Tone.FAINT)]
    return TextView("alert", notes, "alert list")


class AlertsView(View):
    name = "alerts"
    command = "alert list"
    has_detail = True
    empty = "No alerts are firing."
    columns = header("SEVERITY", "ALERT", "(NAME)", "(BROKERS)", "FOR>", "(SILENCED UNTIL)")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        survey, session = access.survey, access.session
        alerts = await survey.alerts.get(session)
        missing = (await survey.liveness(session)).unreachable
        warning = missing and f"Incomplete: no alerts from {brokers_named(missing)} (offline or not responding)."
        notes = (Note("", warning, Tone.WARNING),) if warning else ()
        summary = alert_summary(alerts, is_complete=not missing)
        return ViewContent(tuple(map(_alert_row, merge_identical(alerts))), notes, summary=summary)

    def open(self, row: Row) -> View:
        return alert_view(row.source)

    def changes(self) -> Sequence[Change]:
        question = "Silence {name} for how many minutes? 0 ends the silence."
        return (Change("S", "silence", _silence, question, lambda row: "60"),)

    def jumps(self) -> Sequence[Jump]:
        return (Jump("h", "history", lambda row, _: PastAlertsView()),)


def _alert_row(alert: Alert) -> Row:
    until = local(alert.silenced_until) if alert.silenced_until else None
    brokers = ",".join(map(str, alert.brokers))
    cells = (
        marked(alert.level, alert.level),
        alert.title_line,
        alert.kind,
        brokers,
        seconds_cell(alert.for_seconds),
        until,
    )
    return Row(f"{alert.kind} {alert.subject}", cells, Tone.FAINT if until else Tone.PLAIN, source=alert)


async def _silence(access: ClusterAccess, row: Row, answer: str) -> Plan:
    if not answer.strip().isdecimal():
        raise ValueError("Enter a whole number of minutes.")
    name, subject, minutes = row.source.kind, row.source.subject, int(answer)
    return Plan(
        f"Silence {name} for {subject}?" if minutes else f"End the silence of {name}?",
        silence_plan(name, minutes),
        f"alert silence {name} --subject {shlex.quote(subject)} --minutes {minutes}",
        lambda access: silence_alert(access.session, name, subject, minutes),
        f"Silenced {name}." if minutes else f"{name} is no longer silenced.",
    )


class PastAlertsView(ListedView):
    name = "alert history"
    command = f"alert history --limit {_LIMIT}"
    follows = True
    has_detail = True
    empty = "No alert has fired yet."
    columns = header("TIME", "STATE", "(SEVERITY)", "NAME", "SUBJECT", "(BROKER)", "TEXT")

    async def cells(self, session: Session) -> Iterable[Sequence[object]]:
        return [
            (_local_time(row.time), row.state, row.severity, row.name, subject_text(row.subject), row.node, row.text)
            for row in await alert_history(session, _LIMIT)
        ]

    def open(self, row: Row) -> View:
        return TextView.of_row("alert", self.columns, row, self.command)


class DoctorView(View):
    name = "doctor"
    command = "cluster doctor"
    interval = 5.0
    has_detail = True
    columns = header("LEVEL", "CHECK", "RESULT")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        findings = diagnose(await access.survey.facts.get(access.session))
        rows = []
        for incident in incidents_of(findings):
            rows += [_finding_row(incident), *(_finding_row(finding, "└ ") for finding in incident.explained)]
        rows += [_finding_row(finding) for finding in findings if finding.level is Level.OK]
        summary = summarize(findings, list(DoctorCheck))
        return ViewContent(tuple(rows), summary=marked(summary.level, summary.text.partition(".")[0]))

    def open(self, row: Row) -> View:
        finding: Finding = row.source
        notes = diagnosis_notes(finding)
        if isinstance(finding, Incident) and finding.effects:
            notes.append(Note("Effects", "\n".join(finding.effects)))
        return TextView(
            "check", [*notes, *([Note("See", finding.docs, Tone.FAINT)] if finding.docs else [])], self.command
        )


def _finding_row(finding: Finding, indent: str = "") -> Row:
    repeats_check = finding.level in (Level.OK, Level.UNKNOWN)  # such a headline only says "Check passed: disk"
    cells = (
        marked(finding.level, finding.level),
        indent + finding.check,
        finding.evidence if repeats_check else finding.title_line,
    )
    return Row(f"{finding.check} {finding.kind} {finding.subject}", cells, source=finding)


class EventsView(View):
    name = "events"
    command = f"event list --limit {_LIMIT}"
    interval = 5.0
    follows = True
    has_detail = True
    empty = "No events yet."
    columns = header("TIME", "KIND", "SUBJECT", "REASON")

    async def fetch(self, access: ClusterAccess) -> ViewContent:
        rows = [
            Row(
                f"{event.node} {event.id}",
                (_local_time(event.time), event.kind, subject_text(event.subject), event.reason),
            )
            async for event in events(access.session, last=_LIMIT, follow=False, kinds=())
        ]
        return ViewContent(tuple(rows[-_LIMIT:]))

    def open(self, row: Row) -> View:
        return TextView.of_row("event", self.columns, row, f"event list --kind {row.cells[1]}")


def _local_time(utc: str) -> str:
    return local(round(datetime.fromisoformat(utc).timestamp() * 1000))
