"""Checks the backup and its bucket. Reports the age even if it is low, because a restore would lose that much."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from sprawl.base.contract.diagnosis import (
    DoctorCheck,
    Finding,
    Level,
    ProblemId,
    Subject,
    some_names,
)
from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.loads import ClusterBackup, rehearsal_text
from sprawl.base.contract.stores import StoreDescription
from sprawl.base.runtime.durations import duration_text
from sprawl.operations.doctor.facts import Facts
from sprawl.operations.doctor.kinds import (
    ProblemKind,
    topics_of,
)
from sprawl.operations.doctor.outages import DISKLESS

BACKUP_AGE: Final = ProblemKind(
    "backup-age", DoctorCheck.BACKUP, Level.UNKNOWN, "tiers.md#the-age-of-the-backup", "Backup age is unknown"
)
BACKUP_AT_RISK: Final = ProblemKind(
    "backup-at-risk",
    DoctorCheck.BACKUP,
    Level.WARNING,
    "object-stores.md#findings",
    "A restore from the bucket is at risk",
)
NOT_BACKED_UP: Final = ProblemKind(
    "not-backed-up", DoctorCheck.BACKUP, Level.ADVICE, BACKUP_AGE.page, "No backup of {title}"
)
STORE_SETTINGS: Final = ProblemKind(
    "store-settings",
    DoctorCheck.BACKUP,
    Level.ADVICE,
    "object-stores.md#versioning-soft-delete-and-object-lock",
    "Erased records can remain in the bucket",
)
NO_BUCKET: Final = ProblemKind(
    "no-bucket",
    DoctorCheck.BACKUP,
    Level.CRITICAL,
    "bucket.md#a-broker-without-its-bucket",
    "No backup: the bucket is missing on {title}",
)
BUCKET_TAKEN: Final = ProblemKind(
    "bucket-taken",
    DoctorCheck.BACKUP,
    Level.CRITICAL,
    "bucket.md#reclaim-the-bucket",
    "No backup: a restore has taken over the bucket",
)
_STORE_OUTAGE_ALERT: Final = "SprawlStoreNotTakingRecords"


def check_backup(facts: Facts) -> Iterator[Finding]:
    backup = facts.backup
    if backup is None:
        return
    if missing := backup.without_bucket:
        brokers = [Subject.broker(row.broker) for row in missing]
        first = next((row for row in missing if row.taken_by_restore), missing[0])
        kind = BUCKET_TAKEN if first.taken_by_restore else NO_BUCKET
        cause = "; ".join(dict.fromkeys(row.cause for row in missing))
        if diskless := sorted(topic for topic, settings in facts.settings.items() if settings.get(DISKLESS) == "true"):
            cause += f". These brokers cannot serve the diskless topics: {some_names(diskless)}"
        yield kind.about(brokers, cause, first.step)
        return
    risks = backup.risks
    for step in dict.fromkeys(risk.step for risk in risks):
        cause = "; ".join(risk.cause for risk in risks if risk.step == step)
        yield BACKUP_AT_RISK.about([], cause, step)
    if backup.age_seconds is None or backup.overdue or not risks:
        yield _explained_by_outage(_age(backup), facts)
    if backup.store is not None:
        yield from _store_settings(backup.store)
    if topics := backup.topics_without_backup:
        cause = "not in the backup, because tiered storage is disabled, or uploads are disabled or delayed"
        command = f"sprawl-admin config alter topic {topics[0]} --set remote.storage.enable=true"
        yield NOT_BACKED_UP.about(topics_of(topics), cause, "run this for each of these topics", command)


def _explained_by_outage(age: Finding, facts: Facts) -> Finding:
    """Lists an old backup under the alert for a store that accepts no writes, because both are one incident."""
    outage = next((alert for alert in facts.alerts if alert.kind == _STORE_OUTAGE_ALERT), None)
    if outage is None or age.level is Level.OK or age.caused_by:
        return age
    return with_fields(age, caused_by=(outage.id,))


def _age(backup: ClusterBackup) -> Finding:
    if backup.age_seconds is None:
        level, headline, cause = Level.UNKNOWN, None, f"the age of the backup is unknown: {backup.unknown}"
    else:
        age = duration_text(max(backup.age_seconds, 1))
        level, headline = Level.OK, "Backup is current"
        cause = f"a restore from the bucket would lose the last {age} at most ({backup.oldest})"
    if backup.overdue:
        level, headline = Level.WARNING, "Backup is overdue"
        cause += ". That is more than twice sprawl.tier.backup.age.ms"
    cause += f". {rehearsal_text(backup.rehearsed_seconds)}"
    if level is Level.OK:
        settings = "" if backup.store is None else f". Bucket: {backup.store.summary}"
        return BACKUP_AGE.about([], cause + settings, level=level, headline=headline)
    if backup.problems:
        caused_by = (ProblemId(BACKUP_AT_RISK.name, ""),)
        return BACKUP_AGE.about([], cause, level=level, headline=headline, caused_by=caused_by)
    step = "if this persists, check the brokers' logs for errors from the store"
    return BACKUP_AGE.about([], cause, step, level=level, headline=headline)


def _store_settings(store: StoreDescription) -> Iterator[Finding]:
    """Checks the bucket's settings.

    Versioning alone needs no advice, because the erasure check removes old versions.
    """
    if store.object_lock:
        cause = "the bucket has object lock, so `topic erase --check` cannot remove locked versions"
        yield STORE_SETTINGS.about([], cause, "keep the lock's retention period below your erasure deadline")
    if store.soft_delete:
        cause = "the bucket has soft delete, so `topic erase --check` cannot confirm an erasure"
        yield STORE_SETTINGS.about([], cause, "turn off soft delete if you erase keys, or to reduce storage costs")
    if store.unknown_reason:
        cause = f"{store.summary}: {store.unknown_reason}"
        step = "allow the brokers to read the bucket's settings"
        yield STORE_SETTINGS.about([], cause, step, headline="Some settings of the bucket are unknown")
