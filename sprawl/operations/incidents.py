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

from sprawl.operations.doctor import CHECK_AGAIN, WAKE, Finding, Level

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
    stopped = {each.subject for each in bad if each.check == "brokers" and each.subject.isdecimal()}
    since = _fenced_since(events)
    explained = [each for each in bad if set() < _brokers_away(each) <= stopped]
    effects = [each for each in explained if each.check in _EFFECTS and each.level is not Level.UNKNOWN]
    unchecked = [each for each in explained if each.level is Level.UNKNOWN]
    incidents = []
    for finding in bad:
        if finding in effects or finding in unchecked:
            continue
        if finding.check != "brokers" or finding.subject not in stopped:
            incidents.append(Incident(finding))
            continue
        own = [effect for effect in effects if finding.subject in _brokers_away(effect)]
        level = min((finding, *own), key=lambda related: list(Level).index(related.level)).level
        consequences = [f"{effect.message} ({effect.title})" for effect in own]
        if checks := [other.check for other in unchecked if finding.subject in _brokers_away(other)]:
            consequences.append(f"not checked meanwhile: {', '.join(checks)}")
        incidents.append(Incident(replace(finding, level=level), consequences, since.get(int(finding.subject))))
    return incidents


def _brokers_away(finding: Finding) -> set[str]:
    """Returns the brokers whose return is the whole remedy."""
    remedy = (finding.remedy or "").removesuffix(CHECK_AGAIN)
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
