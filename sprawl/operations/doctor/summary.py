"""Sums up the doctor's results in one line, such as `Healthy: all 12 checks passed`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from sprawl.base.contract.diagnosis import DoctorCheck, Finding, Level, counted
from sprawl.operations.doctor.incidents import incidents_of


@dataclass(frozen=True, slots=True)
class HealthSummary:
    level: Level
    text: str


def summarize(findings: Sequence[Finding], wanted: Sequence[DoctorCheck]) -> HealthSummary:
    """Returns the summary. The cluster only counts as healthy if all of the `wanted` checks ran."""
    ran = {finding.check for finding in findings}
    # With HTTP, the backup check is only absent if there is no cloud tier.
    checks = [
        check for check in wanted if check in ran or check is not DoctorCheck.BACKUP or DoctorCheck.ALERTS not in ran
    ]
    failed = {finding.check for finding in findings if finding.level not in (Level.OK, Level.ADVICE)}
    passed = f"{len(ran.intersection(checks) - failed)} of {counted(len(checks), 'check')} passed"
    levels = Counter(incident.level for incident in incidents_of(findings))
    nouns = {Level.CRITICAL: "critical problem", Level.WARNING: "warning"}
    problems = ", ".join(counted(levels[level], noun) for level, noun in nouns.items() if levels[level])
    skipped = ""
    if missing := [check for check in checks if check not in ran]:
        skipped = f" Not checked, because no broker serves Sprawl's HTTP API to this host: {', '.join(missing)}."
    if levels[Level.CRITICAL]:
        return HealthSummary(Level.CRITICAL, f"Unhealthy: {problems}; {passed}.{skipped}")
    if levels[Level.WARNING]:
        return HealthSummary(Level.WARNING, f"Degraded: {problems}; {passed}.{skipped}")
    if failed or missing:
        return HealthSummary(Level.UNKNOWN, f"Incomplete: {passed}, and the others could not run.{skipped}")
    suggestions = f", with {counted(levels[Level.ADVICE], 'suggestion')}" if levels[Level.ADVICE] else ""
    all_passed = "the check passed" if len(checks) == 1 else f"all {len(checks)} checks passed"
    return HealthSummary(Level.OK, f"Healthy: {all_passed}{suggestions}.")
