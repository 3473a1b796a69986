"""Alerts about the cloud tier and backups."""

from __future__ import annotations

import shlex
from typing import Final

from sprawl.base.contract.diagnosis import THIS_NODE, DoctorCheck, Level, some_names
from sprawl.base.contract.loads import rehearsal_text
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.cluster.metadata.kept_settings import CONFIRM_COMMAND, differing_settings, tiered_topics
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_JOURNAL_SECONDS: Final = 10


class _CopyLag:
    """Fires while a backlog of bytes to copy is not shrinking."""

    _before: int | None = None

    def _lagging(self, lag: int | None, place: str) -> Conditions:
        before, self._before = self._before, lag
        if lag and before is not None and lag >= before:
            cause = f"the backlog for the {place} is {lag:,} bytes, and is not shrinking"
            yield ActiveCondition(THIS_NODE, lag, cause, "check the broker's log for errors from the store")


@AlertKind(
    "SprawlTierLagging",
    Level.WARNING,
    headline="Uploads to the cloud tier are lagging",
    after=900,
    expr="sum by (instance) (kafka_server_brokertopicmetrics_remotecopylagbytes) > 0 and sum by (instance) "
    "(delta(kafka_server_brokertopicmetrics_remotecopylagbytes[15m])) >= 0",
    summary="$value bytes on $instance are waiting for upload to the cloud tier. Check the broker's log.",
    check=DoctorCheck.BACKUP,
)
class TierLagging(_CopyLag):
    """The backlog of closed segments to upload to the cloud tier is not shrinking. Nothing is lost, but the segments
    remain on disk. The broker's log has the store's error, which typically concerns credentials, permissions, the
    clock or the network."""

    def __call__(self, watch: WatchedNode) -> Conditions:
        return self._lagging(None if watch.tiers is None else watch.tiers.lag_bytes(), "cloud tier")


@AlertKind(
    "SprawlSecondRegionLagging",
    Level.WARNING,
    headline="The second region is lagging",
    after=900,
    expr="sprawl_tier_replica_lag_bytes > 0 and delta(sprawl_tier_replica_lag_bytes[15m]) >= 0",
    summary="$value bytes on $instance are waiting for replication to the second region. Check the broker's log.",
)
class SecondRegionLagging(_CopyLag):
    """The backlog of segments to copy to the [second region](bucket.md#a-second-region) is not shrinking. Clients are
    not affected, but these segments would be lost with the first region. The broker's log has the store's error."""

    def __call__(self, watch: WatchedNode) -> Conditions:
        region = None if (tier := watch.services.tiers.service) is None else tier.second_region
        return self._lagging(None if region is None else region.lag.bytes, "second region")


@AlertKind(
    "SprawlBackupOld",
    Level.WARNING,
    headline="Backup is overdue",
    after=120,
    expr="sprawl_backup_age_seconds > 1800 or sprawl_backup_age_seconds < 0",
    summary=(
        "A restore from the bucket would lose the last $value s of records on $instance (-1 means unknown). Check "
        "the broker's log."
    ),
    check=DoctorCheck.BACKUP,
)
def backup_old(watch: WatchedNode) -> Conditions:
    """[The age of the backup](tiers.md#the-age-of-the-backup) exceeds twice `sprawl.tier.backup.age.ms`, or is unknown.
    Clients are not affected. If the broker's log has no error from the store, check the reported partition for a
    [hanging transaction](transactions.md#hanging-transactions) or too few in-sync replicas."""
    backup = None if (tier := watch.services.tiers.service) is None else tier.backup
    if backup is None or backup.no_bucket or backup.target_seconds is None or not (backup.is_overdue or backup.unknown):
        return
    cause = f"a restore from the bucket would lose the last {duration_text(backup.age_seconds)} of {backup.oldest}"
    if not backup.is_overdue:
        cause = f"the age of the backup is unknown, because {backup.unknown}"
    if backup.left_out:
        cause += f". The backup also excludes {some_names(backup.left_out, 5)}"
        cause += " (no cloud tier, or uploads off or delayed)"
    step = "check the broker's log for errors from the store"
    if backup.is_overdue:
        yield ActiveCondition(THIS_NODE, backup.age_seconds, cause, step)
    else:
        yield ActiveCondition(THIS_NODE, -1, cause, step, headline="Backup age is unknown")


@AlertKind("SprawlBackupAtRisk", Level.WARNING, headline="A restore is at risk", check=DoctorCheck.BACKUP)
def backup_at_risk(watch: WatchedNode) -> Conditions:
    """An [audit](object-stores.md#audits) has found missing, damaged or archived objects, or a lifecycle rule that
    will delete some. The alert also fires while the object store fails the broker's startup probe, or uploads are
    suspended because the tier has records that a leader lacks.

    If a replica still has the records, the leader uploads them again, and the alert resolves within six minutes.
    Otherwise follow the fix in the alert. The alert then resolves within an hour after you restore the object. If
    `cluster.json` was deleted, the alert stays active for a day, or until the broker restarts.
    """
    backup = None if (tier := watch.services.tiers.service) is None else tier.report
    if backup is not None and backup.problems and not backup.no_bucket:
        cause = "; ".join(risk.cause for risk in backup.risks)
        if watch.services.quorum.leading:
            cause += f". {rehearsal_text(backup.rehearsed_seconds)}"
        yield ActiveCondition(THIS_NODE, 1, cause, backup.risks[0].step)


@AlertKind("SprawlBucketMissing", Level.CRITICAL, headline="No backup: the bucket is missing", check=DoctorCheck.BACKUP)
def bucket_missing(watch: WatchedNode) -> Conditions:
    """The broker's store is empty, or is not the cluster's bucket. The broker uploads nothing, so its disk usage
    grows. It keeps serving from disk, but cannot serve diskless partitions or records that are only in the bucket.
    [Correct the URL or the mount](bucket.md#a-broker-without-its-bucket), and uploads resume within 30 seconds. If a
    restore has taken the bucket by mistake, [reclaim it](bucket.md#reclaim-the-bucket)."""
    if (tier := watch.services.tiers.service) is not None and (missing := tier.backup.no_bucket) is not None:
        headline = "No backup: a restore has taken over the bucket" if missing.taken_by_restore else ""
        yield ActiveCondition(THIS_NODE, 1, missing.cause, missing.step, headline=headline)


@AlertKind("SprawlDefaultsUnconfirmed", Level.WARNING, headline="Retention and compaction are suspended")
def defaults_unconfirmed(watch: WatchedNode) -> Conditions:
    """The cluster was restored or recovered from a backup without the brokers' defaults. Compaction and default
    retention are suspended, so disks and bucket grow until you [confirm
    the defaults](tiers.md#broker-defaults)."""
    if watch.services.quorum.leading and watch.services.present().sprawl_defaults_unconfirmed:
        cause = "the backup did not record the former cluster's defaults"
        step = "start all brokers with the former log.retention.* and log.clean* settings, then confirm them"
        yield ActiveCondition(THIS_NODE, 1, cause, step, CONFIRM_COMMAND)


@AlertKind(
    "SprawlBrokersDiffer", Level.WARNING, headline="Brokers have different retention defaults or stores", after=1800
)
def brokers_differ(watch: WatchedNode) -> Conditions:
    """The brokers have different stores or different [retention defaults](tiers.md#broker-defaults), so what a
    partition retains depends on its leader. That is normal only during a rolling change of a setting."""
    if watch.services.quorum.leading and (differing := differing_settings(watch.services.image())):
        values = (
            f"{name} ({some_names([f'{text} on {node}' for node, text in by_broker.items()])})"
            for name, by_broker in differing.items()
        )
        yield ActiveCondition(
            THIS_NODE, len(differing), f"the brokers differ in {', '.join(values)}", "give all brokers the same values"
        )


@AlertKind("SprawlTierMissing", Level.CRITICAL, headline="The cloud tier is not configured")
def tier_missing(watch: WatchedNode) -> Conditions:
    """The broker runs without a cloud tier, although some topics are tiered. It does not back up their new records, and
    cannot read those that are only in the bucket. Restart it with its former `--bucket`, or the tier's settings."""
    if watch.services.tiers.service is None and (tiered := tiered_topics(watch.services.image())):
        cause = f"these topics require the cloud tier: {some_names(tiered)}"
        yield ActiveCondition(THIS_NODE, len(tiered), cause, "restart the broker with --bucket, or the tier's settings")


@AlertKind(
    "SprawlStoreNotTakingRecords",
    Level.CRITICAL,
    headline="Diskless topics are stalled",
    expr=f"sprawl_journal_waiting_seconds > {_JOURNAL_SECONDS}",
    summary=(
        "Producers of diskless topics on $instance have been waiting for the object store for $value s. Check the "
        "broker's log."
    ),
)
def journal_waiting(watch: WatchedNode) -> Conditions:
    """Writes of [diskless topics](how-to/diskless.md) to the object store have been pending for 10 seconds. Their
    producers wait and get retriable errors, but nothing acknowledged is lost, and other topics are not affected. The
    broker's log has the store's error, which typically concerns credentials, permissions, the clock or the network.
    Writes resume within seconds after the store recovers. **Do not restart the broker**, because it cannot start
    without the store."""
    diskless = None if (tier := watch.services.tiers.service) is None else tier.diskless
    if diskless is not None and (seconds := diskless.writer.waiting_seconds) > _JOURNAL_SECONDS:
        cause = f"new records of diskless topics have waited for the object store for {duration_text(seconds)}"
        step = "check the broker's log for errors from the store"
        yield ActiveCondition(THIS_NODE, seconds, f"{cause}, and so have their producers", step)


@AlertKind("SprawlFormerObjectsKept", Level.WARNING, headline="Objects of the former cluster await release")
def former_objects_kept(watch: WatchedNode) -> Conditions:
    """A bucket has unused objects that date from before a recovery or a restore. They may have records that the cluster
    has lost, so nothing deletes them: neither retention, nor the erasure of a key. Save what you need, and
    [release them](tiers.md#objects-of-the-former-cluster)."""
    tier = watch.services.tiers.service
    kept = {} if tier is None else {url: former.listed for url, former in tier.former.items() if former.listed}
    if rows := [row for listed in kept.values() for row in listed]:
        count, contents = sum(row.objects for row in rows), sorted({row.content for row in rows})
        cause = f"{count} objects of the former cluster are kept in {' and '.join(kept)}, from {some_names(contents)}"
        config, first = watch.services.config, watch.services.tier_store
        in_first = first is not None and first.url in kept  # the name of a store may include its endpoint
        url = config.sprawl_tier_url if in_first else config.sprawl_tier_replica_url
        command = f"sprawl-admin tier release --from {shlex.quote(url or next(iter(kept)))}"
        yield ActiveCondition(THIS_NODE, count, cause, "save what you need, then release them", command)
