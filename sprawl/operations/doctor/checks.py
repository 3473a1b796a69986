"""Runs all of the doctor's checks on the facts of a cluster. A check whose facts are missing is reported as unknown."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    brokers_named,
)
from sprawl.operations.doctor.alerts import check_alerts
from sprawl.operations.doctor.backup import BACKUP_AGE, check_backup
from sprawl.operations.doctor.brokers import bring_back, check_brokers
from sprawl.operations.doctor.controller import check_clock, check_quorum
from sprawl.operations.doctor.disks import check_disks
from sprawl.operations.doctor.facts import NO_CONTROLLER, Facts
from sprawl.operations.doctor.kinds import (
    passed,
    unchecked,
)
from sprawl.operations.doctor.lag import check_lags, check_verdicts
from sprawl.operations.doctor.load import check_loads, check_traffic
from sprawl.operations.doctor.machines import check_machines
from sprawl.operations.doctor.network import check_network
from sprawl.operations.doctor.offline import check_leaders
from sprawl.operations.doctor.partitions import check_damage, check_replicas
from sprawl.operations.doctor.secret import check_secret
from sprawl.operations.doctor.settings import check_settings

CHECKS: Final = tuple(DoctorCheck)
RESTART_CHECKS: Final = (DoctorCheck.BROKERS, DoctorCheck.OFFLINE, DoctorCheck.UNDER_REPLICATED, DoctorCheck.CONTROLLER)
"""Checks that tell whether another node may be restarted."""
NOT_QUICK: Final = (DoctorCheck.DAMAGE, DoctorCheck.DISK, DoctorCheck.LAG, DoctorCheck.LOAD)
"""Checks that a quick examination leaves out. With 10,000 partitions they take a second."""
_OF_EACH_BROKER: Final = (DoctorCheck.ALERTS, DoctorCheck.DISK, DoctorCheck.LOAD)
_RIGHTS: Final = "DESCRIBE and DESCRIBE_CONFIGS on the cluster and all topics, and DESCRIBE on all groups"


def diagnose(facts: Facts, *, max_lag: int | None = None) -> list[Finding]:
    """Returns the findings, the worst first. `max_lag` limits the lag of all groups.

    Each check that was not skipped has at least one finding; `backup` only with a cloud tier."""
    findings = [
        *check_brokers(facts),
        *check_network(facts),
        *check_leaders(facts),
        *check_replicas(facts),
        *check_damage(facts),
        *check_quorum(facts),
        *check_machines(facts),
        *check_clock(facts),
        *check_disks(facts),
        *check_verdicts(facts),
        *check_lags(facts, max_lag),
        *check_settings(facts),
        *check_secret(facts.secret_rotation),
        *check_loads(facts),
        *check_traffic(facts),
        *check_backup(facts),
    ]
    findings += list(check_alerts(facts, findings))
    findings += [_unknown(facts, check, reason) for check, reason in facts.unknown.items()]
    judged = {*facts.skipped, DoctorCheck.BACKUP, *(finding.check for finding in findings)}
    findings += [passed(check).about([], _nothing_found(facts, check)) for check in CHECKS if check not in judged]
    findings.sort(key=lambda finding: (finding.level.rank, CHECKS.index(finding.check), finding.subject))
    if facts.controller == NO_CONTROLLER:  # no other step works without one
        findings.sort(key=lambda finding: finding.check is not DoctorCheck.CONTROLLER)
    return findings


def _nothing_found(facts: Facts, check: DoctorCheck) -> str:
    if facts.fenced and check in _OF_EACH_BROKER:
        return f"no problems found on the active brokers; not checked: {brokers_named(facts.fenced)}"
    return "no problems found"


def _unknown(facts: Facts, check: DoctorCheck, reason: str) -> Finding:
    kind = unchecked(check)
    if check in facts.denied:
        rights = "READ on all topics" if check is DoctorCheck.DAMAGE else _RIGHTS
        return kind.about([], reason, f"retry as a user with {rights}")
    if facts.silent:
        step, caused_by = bring_back(facts, facts.silent)
        return kind.about([], reason, f"{step}, and check again", caused_by=caused_by)
    if check is DoctorCheck.BACKUP:
        return BACKUP_AGE.about([], reason, "read the age from the bucket", "sprawl-admin tier verify")
    return kind.about([], reason, "check again; if this persists, read the logs of the brokers")


def is_healthy(findings: Iterable[Finding], bad: Collection[Level], checks: Collection[str] = CHECKS) -> bool:
    """Returns True if none of these checks has a finding with a bad level."""
    return not any(finding.level in bad and finding.check in checks for finding in findings)
