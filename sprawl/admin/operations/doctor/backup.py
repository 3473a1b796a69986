"""Tells the age of the backup even if it is low, because a restore would lose that much."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sprawl.admin.operations.doctor.facts import Facts
from sprawl.admin.operations.doctor.kinds import (
    ProblemKind,
    topics_of,
)
from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    Subject,
)
from sprawl.base.contract.loads import AT_RISK_STEP, rehearsal_text
from sprawl.base.runtime.durations import duration_text

BACKUP_AGE: Final = ProblemKind("backup-age", DoctorCheck.BACKUP, Level.UNKNOWN, "tiers.md#the-age-of-the-backup")
BACKUP_AT_RISK: Final = ProblemKind(
    "backup-at-risk", DoctorCheck.BACKUP, Level.WARNING, "tiers.md#the-backup-is-read-each-hour"
)
NO_BUCKET: Final = ProblemKind(
    "no-bucket",
    DoctorCheck.BACKUP,
    Level.CRITICAL,
    "bucket.md#a-broker-without-its-bucket",
    "No backup: the bucket is missing on {title}",
)
NOT_BACKED_UP: Final = ProblemKind("not-backed-up", DoctorCheck.BACKUP, Level.ADVICE, BACKUP_AGE.page)


def check_backup(facts: Facts) -> Iterator[Finding]:
    backup = facts.backup
    if backup is None:
        return
    if missing := backup.without_bucket:
        brokers = [Subject.broker(row.broker) for row in missing]
        yield NO_BUCKET.about(brokers, "; ".join(dict.fromkeys(row.cause for row in missing)), missing[0].step)
        return
    if backup.age_seconds is None:
        level, cause = Level.UNKNOWN, f"the age of the backup is unknown: {backup.unknown}"
    else:
        age = duration_text(max(backup.age_seconds, 1))
        level, cause = Level.OK, f"a restore from the bucket would lose the last {age} at most ({backup.oldest})"
    if backup.overdue:
        level, cause = Level.WARNING, f"{cause}. The bucket is further behind than sprawl.tier.backup.age.ms allows"
    step = "if this lasts, look for errors of the store in the brokers' logs, and for a hanging transaction"
    rehearsal = rehearsal_text(backup.rehearsed_seconds)
    if backup.problems:
        risk = f"a restore from the bucket is at risk: {'; '.join(backup.problems)}. {rehearsal}"
        yield BACKUP_AT_RISK.about([], risk, AT_RISK_STEP, "sprawl-admin tier verify")
    if level is not Level.OK or not backup.problems:
        yield BACKUP_AGE.about([], f"{cause}. {rehearsal}", None if level is Level.OK else step, level=level)
    if topics := backup.topics_without_backup:
        cause = "not in the backup, because the cloud tier is off, or its uploads are off or delayed"
        command = f"sprawl-admin config alter topic {topics[0]} --set remote.storage.enable=true"
        yield NOT_BACKED_UP.about(topics_of(topics), cause, "run this for each of these topics", command)
