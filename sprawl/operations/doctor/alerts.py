"""Turns firing alerts into the doctor's results. An alert is listed under the result that explains it, if any."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from sprawl.base.contract.alerts import Alert, merge_identical
from sprawl.base.contract.diagnosis import (
    THIS_NODE,
    DoctorCheck,
    Finding,
    Level,
    ProblemId,
    brokers_named,
)
from sprawl.base.contract.fields import with_fields
from sprawl.node.alerts.catalog import CORE_RULES
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import (
    MAX_NAMED,
    ProblemKind,
    listed,
)

_BY_SUBJECT: Final = (DoctorCheck.BROKERS, DoctorCheck.DISK, DoctorCheck.LAG, DoctorCheck.SETTINGS, DoctorCheck.LOAD)
"""Checks whose findings explain only the alerts about the same broker, group or topic."""


def alerts_of(facts: Facts, check: DoctorCheck) -> list[Alert]:
    return [alert for alert in facts.alerts if _check_of(alert) is check]


def _check_of(alert: Alert) -> DoctorCheck | None:
    return CORE_RULES[alert.kind].kind.check if alert.kind in CORE_RULES else None


def level_of(alert: Alert) -> Level:
    return alert.level if alert.silenced_until is None else Level.ADVICE


def check_alerts(facts: Facts, findings: Sequence[Finding]) -> Iterator[Finding]:
    """Merges the unsilenced alerts of one name, because one certificate may serve several listeners of all nodes."""
    problems: dict[tuple[DoctorCheck | None, str | None], ProblemId] = {}
    for finding in findings:
        if finding.level in (Level.CRITICAL, Level.WARNING):
            for name in (None, *(subject.name for subject in finding.subjects)):
                problems.setdefault((finding.check, name), finding.id)
    joined = defaultdict[tuple[str, ProblemId | None], list[Alert]](list)
    for alert in facts.alerts:
        if alert.silenced_until is None:
            joined[alert.kind, problems.get((_check_of(alert), _subject_name(alert)))].append(alert)
    for (_, problem), alerts in joined.items():
        finding = _finding(alerts)
        yield finding if problem is None else with_fields(finding, level=Level.ADVICE, caused_by=(problem,))


def _subject_name(alert: Alert) -> str | None:
    """Returns the subject that a finding needs to explain the alert; None if any finding of its check will do."""
    if _check_of(alert) not in _BY_SUBJECT:
        return None
    return str(alert.node) if alert.is_about(THIS_NODE) else alert.id.name or None


def _finding(alerts: Sequence[Alert]) -> Finding:
    problems = merge_identical(alerts)
    first = next((alert for alert in problems if alert.step), problems[0])
    causes = list(map(_cause_with_subject, problems)) if len(problems) > 1 else [first.cause]
    if len(causes) > MAX_NAMED:
        causes[MAX_NAMED:] = [f"and {len(causes) - MAX_NAMED} more"]
    headline = first.headline or f"Alert {first.kind} is firing on {brokers_named(first.brokers)}"
    if len(problems) > 1:
        headline += f" (and {len(problems) - 1} more)"
    subjects = list(dict.fromkeys(subject for alert in alerts for subject in alert.subjects))
    kind = ProblemKind(first.kind, DoctorCheck.ALERTS, first.level, f"alerts.md#{first.kind.lower()}")
    step = first.step or f"follow the manual's section on {first.kind}"
    command = first.command
    if any(alert.command != command for alert in problems):  # one subject's command may be destructive
        step, command = "follow the next step of each alert", "sprawl-admin alert list"
    names = (f"node {alert.node}" if alert.is_about(THIS_NODE) else alert.subject for alert in alerts)
    title = listed(list(dict.fromkeys(names)))
    finding = kind.about(subjects, "; ".join(causes), step, command, headline=headline)
    return with_fields(finding, subject=title, title=title)


def _cause_with_subject(alert: Alert) -> str:
    if alert.local_problem:
        return f"{alert.cause} ({brokers_named(alert.brokers)})"
    return alert.cause if f" {alert.subject} " in f" {alert.cause} " else f"{alert.subject}: {alert.cause}"
