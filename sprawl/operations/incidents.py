"""Joins findings of the doctor that have one cause to one incident.

A stopped broker leaves partitions without a leader, replicas out of sync, and a voter that is missing. These are
separate findings, because programs ask for them. An operator needs one: what happened, what it affects, since when, and
what to do.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from sprawl.operations.doctor import WAKE, Finding, Level

_EFFECTS: Final = ("offline", "under-replicated", "controller", "machines")
_BRING_BACK: Final = re.compile(rf"((start |{WAKE})brokers? \d+((, | and )\d+)*(, and )?)+")
_FENCED: Final = "fenced"
_UNFENCED: Final = "unfenced"


@dataclass(frozen=True, slots=True)
class Incident:
    cause: Finding
    effects: Sequence[str] = ()
    """Other problems with the same cause."""
    since_ms: int | None = None
    """Milliseconds since 1970; None if it is not known."""


def incidents_of(findings: Iterable[Finding], events: Iterable[Mapping[str, Any]]) -> list[Incident]:
    """Returns the incidents in the order of the findings, without findings that are fine."""
    bad = [each for each in findings if each.level is not Level.OK]
    silent = {each.subject for each in bad if each.check == "brokers" and (each.remedy or "").startswith(WAKE)}
    stopped = {each.subject for each in bad if each.check == "brokers" and each.subject.isdecimal()}
    since = _fenced_since(events)
    effects = [each for each in bad if each.check in _EFFECTS and set() < _brokers_away(each) <= stopped]
    incidents = []
    for finding in bad:
        if finding in effects or (
            silent and finding.level is Level.UNKNOWN and (finding.remedy or "").startswith(WAKE)
        ):
            continue
        if finding.check != "brokers" or finding.subject not in stopped:
            incidents.append(Incident(finding))
            continue
        own = [effect for effect in effects if finding.subject in _brokers_away(effect)]
        level = min((finding, *own), key=lambda related: list(Level).index(related.level)).level
        consequences = [f"{effect.message} ({effect.title})" for effect in own]
        if finding.subject in silent:
            unchecked = [
                other.check for other in bad if other.level is Level.UNKNOWN and (other.remedy or "").startswith(WAKE)
            ]
            consequences += [f"not checked meanwhile: {', '.join(unchecked)}"] if unchecked else []
        incidents.append(Incident(replace(finding, level=level), consequences, since.get(int(finding.subject))))
    return incidents


def _brokers_away(finding: Finding) -> set[str]:
    """Returns the brokers whose return is the whole remedy."""
    remedy = finding.remedy or ""
    return set(re.findall(r"\d+", remedy)) if _BRING_BACK.fullmatch(remedy) else set()


def _fenced_since(events: Iterable[Mapping[str, Any]]) -> dict[int, int]:
    """Returns the times at which the brokers that are fenced now lost their sessions."""
    since: dict[int, int] = {}
    for fencing in sorted(events, key=lambda event: event["time"]):
        broker = fencing.get("broker")
        if fencing["kind"] == _FENCED and isinstance(broker, int):
            since.setdefault(broker, fencing["time"])
        elif fencing["kind"] == _UNFENCED and isinstance(broker, int):
            since.pop(broker, None)
    return since
