"""Groups the doctor's results into incidents, by their `caused_by` field.

A stopped broker causes offline partitions, under-replicated partitions and a missing voter. These are separate results,
because scripts check for them. An operator needs one incident: what happened, what it affects, since when, and what to
do.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from msgspec import UNSET
from msgspec.structs import asdict

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Incident,
    Level,
    Subject,
    SubjectType,
    brokers_named,
)
from sprawl.base.contract.events import ClusterEvent
from sprawl.base.contract.fields import with_fields


def incidents_of(findings: Iterable[Finding], events: Iterable[ClusterEvent] = ()) -> list[Incident]:
    """Returns the incidents, the worst first. Each finding that is not ok is in exactly one of them."""
    problems = [finding for finding in findings if finding.level is not Level.OK]
    by_id = {finding.id: finding for finding in reversed(problems)}
    explained: dict[Finding, list[Finding]] = {}
    for finding in problems:
        root = finding
        while root.caused_by and all(problem in by_id for problem in root.caused_by):
            root = by_id[root.caused_by[0]]
        explained.setdefault(root, []).extend([] if root is finding else [finding])
    since = _fenced_since(events)
    return _merge_identical([_incident(root, effects, since) for root, effects in explained.items()])


def _merge_identical(incidents: Sequence[Incident]) -> list[Incident]:
    """Merges incidents that differ only in their broker."""
    by_problem: dict[object, list[Incident]] = {}
    for incident in incidents:
        is_local = len(incident.subjects) == 1 and incident.subjects[0].type in (SubjectType.BROKER, SubjectType.DISK)
        problem = incident.kind, incident.level, incident.cause, incident.remedy
        by_problem.setdefault(
            problem if is_local and incident.headline.endswith(incident.title) else incident, []
        ).append(incident)
    return [same[0] if len(same) == 1 else _merged(same) for same in by_problem.values()]


def _merged(incidents: Sequence[Incident]) -> Incident:
    first = incidents[0]
    subjects = tuple(incident.subjects[0] for incident in incidents)
    brokers = sorted({int(subject.name) for subject in subjects})
    return with_fields(
        first,
        subjects=subjects,
        subject=", ".join(map(str, brokers)),
        title=brokers_named(brokers),
        headline=first.headline.removesuffix(first.title) + brokers_named(brokers),
        explained=tuple(finding for incident in incidents for finding in incident.explained),
        effects=tuple(dict.fromkeys(effect for incident in incidents for effect in incident.effects)),
    )


def _incident(root: Finding, explained: Sequence[Finding], fenced_since: Mapping[Subject, int]) -> Incident:
    level = min((finding.level for finding in (root, *explained)), key=lambda level: level.rank)
    since = fenced_since.get(root.subjects[0]) if root.check is DoctorCheck.BROKERS and root.subjects else None
    fields = asdict(with_fields(root, level=level))
    return Incident(**fields, explained=tuple(explained), effects=tuple(_effects(explained)), since=since)


def _effects(explained: Sequence[Finding]) -> Iterator[str]:
    """Yields a line for each effect. Alerts are only named, because their texts repeat the findings."""
    known = [finding for finding in explained if finding.level is not Level.UNKNOWN]
    yield from (f"{finding.cause} ({finding.title})" for finding in known if finding.check is not DoctorCheck.ALERTS)
    if alerts := sorted({finding.kind for finding in known if finding.check is DoctorCheck.ALERTS}):
        yield f"related alerts: {', '.join(alerts)}"
    if checks := [finding.check for finding in explained if finding.level is Level.UNKNOWN]:
        yield f"not checked as a result: {', '.join(checks)}"


def _fenced_since(events: Iterable[ClusterEvent]) -> dict[Subject, int]:
    """Returns the times at which the brokers that are fenced now lost their sessions."""
    since: dict[Subject, int] = {}
    for event in sorted(events, key=lambda event: event.time):
        if event.broker is not UNSET and event.kind == "fenced":
            since.setdefault(Subject.broker(event.broker), event.time)
        elif event.broker is not UNSET and event.kind == "unfenced":
            since.pop(Subject.broker(event.broker), None)
    return since
