"""Alerts about the cloud tier and backups."""

from __future__ import annotations

import shlex
from typing import Final

from sprawl.base.contract.diagnosis import THIS_NODE, DoctorCheck, Level, some_names
from sprawl.base.contract.loads import AT_RISK_STEP, rehearsal_text
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.cluster.metadata.kept_settings import CONFIRM_COMMAND, differing_settings, tiered_topics
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_JOURNAL_SECONDS: Final = 10


class _CopyLag:
    """Holds if bytes wait to be copied and do not become fewer."""

    _before: int | None = None

    def _lagging(self, lag: int | None, place: str) -> Conditions:
        before, self._before = self._before, lag
        if lag and before is not None and lag >= before:
            cause = f"{lag} bytes wait for their copy to the {place}, and their number does not decrease"
            yield ActiveCondition(THIS_NODE, lag, cause, "see the node's log")


@AlertKind(
    "SprawlTierLagging",
    Level.WARNING,
    after=900,
    expr="sum by (instance) (kafka_server_brokertopicmetrics_remotecopylagbytes) > 0 and sum by (instance) "
    "(delta(kafka_server_brokertopicmetrics_remotecopylagbytes[15m])) >= 0",
    summary="$value bytes of $instance wait for their upload to the cloud tier: see its log",
)
class TierLagging(_CopyLag):
    """Closed segments wait for their upload to the cloud tier, and their size does not decrease. Nothing is lost,
    but the segments stay on the disk. The node's log has the store's error, for example about credentials,
    permissions, the clock or the network."""

    def __call__(self, watch: WatchedNode) -> Conditions:
        return self._lagging(None if watch.tiers is None else watch.tiers.lag_bytes(), "cloud tier")


@AlertKind(
    "SprawlSecondRegionLagging",
    Level.WARNING,
    after=900,
    expr="sprawl_tier_replica_lag_bytes > 0 and delta(sprawl_tier_replica_lag_bytes[15m]) >= 0",
    summary="$value bytes of $instance wait for their copy to the second region: see its log",
)
class SecondRegionLagging(_CopyLag):
    """Uploaded segments wait for their copy to the second region, and their size does not decrease. Clients are not
    affected. If you lose the first region now, these segments are missing. The log has the second store's error
    ([second region](tiers.md#a-second-region))."""

    def __call__(self, watch: WatchedNode) -> Conditions:
        region = None if (tier := watch.services.tiers.service) is None else tier.second_region
        return self._lagging(None if region is None else region.behind.bytes, "second region")


@AlertKind(
    "SprawlBackupOld",
    Level.WARNING,
    after=120,
    expr="sprawl_backup_age_seconds > 1800 or sprawl_backup_age_seconds < 0",
    summary="a restore from the bucket would lose $value s of the records of $instance (-1: unknown): see its log",
    check=DoctorCheck.BACKUP,
)
def backup_old(watch: WatchedNode) -> Conditions:
    """The bucket lacks a record of more than twice `sprawl.tier.backup.age.ms`, or the node does not know [the age
    of the backup](tiers.md#the-age-of-the-backup). Clients are not affected. The node's log has the store's error.
    Without one, look for a [hanging transaction](transactions.md#hanging-transactions) or too few in-sync replicas
    in the named partition."""
    backup = None if (tier := watch.services.tiers.service) is None else tier.backup
    if backup is None or backup.no_bucket or backup.target_seconds is None or not (backup.is_overdue or backup.unknown):
        return
    cause = f"a restore from the bucket would lose the last {duration_text(backup.age_seconds)} of {backup.oldest}"
    if not backup.is_overdue:
        cause = f"the age of the backup is unknown, because {backup.unknown}"
    if backup.left_out:
        cause += f". Besides, the backup leaves out {some_names(backup.left_out, 5)}"
        cause += " (no cloud tier, or uploads off or delayed)"
    step = "look for errors of the store in the node's log, and for a hanging transaction"
    yield ActiveCondition(THIS_NODE, backup.age_seconds if backup.is_overdue else -1, cause, step)


@AlertKind("SprawlBackupAtRisk", Level.WARNING, check=DoctorCheck.BACKUP)
def backup_at_risk(watch: WatchedNode) -> Conditions:
    """The [trial read of the backup](tiers.md#the-backup-is-read-each-hour) has found missing or damaged objects, or a
    lifecycle rule that will delete some. Remove that rule, and bring objects back from their older versions or from a
    second region. The alert ends within six minutes. After the loss of `cluster.json`, it stays for a day, or until the
    node restarts. It also fires while the store fails the test of a node's start."""
    backup = None if (tier := watch.services.tiers.service) is None else tier.report
    if backup is not None and backup.problems and not backup.no_bucket:
        cause = f"a restore from the bucket is at risk: {'; '.join(backup.problems)}"
        if watch.services.quorum.leading:
            cause += f". {rehearsal_text(backup.rehearsed_seconds)}"
        yield ActiveCondition(THIS_NODE, 1, cause, AT_RISK_STEP, "sprawl-admin tier verify")


@AlertKind("SprawlBucketMissing", Level.CRITICAL, headline="No backup: the bucket is missing", check=DoctorCheck.BACKUP)
def bucket_missing(watch: WatchedNode) -> Conditions:
    """The broker's store is empty, or is another bucket than the cluster's. The broker keeps serving from its disk,
    which grows, and uploads nothing. Records that are only in the bucket, and diskless partitions, are unavailable on
    it. [Correct the URL or the mount](bucket.md#a-broker-without-its-bucket), and uploads resume within 30 seconds."""
    if (tier := watch.services.tiers.service) is not None and (missing := tier.backup.no_bucket) is not None:
        yield ActiveCondition(THIS_NODE, 1, missing.cause, missing.step)


@AlertKind("SprawlDefaultsUnconfirmed", Level.WARNING)
def defaults_unconfirmed(watch: WatchedNode) -> Conditions:
    """The cluster was restored or recovered from a backup without the brokers' defaults. Nothing is compacted, and
    nothing is deleted by a default, so disks and bucket grow. [Confirm
    the defaults](tiers.md#the-defaults-of-brokers)."""
    if watch.services.quorum.leading and watch.services.present().sprawl_defaults_unconfirmed:
        cause = "retention and compaction wait, because the defaults of the former cluster are unknown"
        step = "start all nodes with the former log.retention.* and log.clean* settings, then confirm them"
        yield ActiveCondition(THIS_NODE, 1, cause, step, CONFIRM_COMMAND)


@AlertKind("SprawlBrokersDiffer", Level.WARNING, after=1800)
def brokers_differ(watch: WatchedNode) -> Conditions:
    """The brokers have different stores, or different [defaults that decide what is
    kept](tiers.md#the-defaults-of-brokers). So the fate of records depends on their leader. That is normal only while
    you change a setting node by node."""
    if watch.services.quorum.leading and (differing := differing_settings(watch.services.image())):
        values = (
            f"{name} ({some_names([f'{text} on {node}' for node, text in by_broker.items()])})"
            for name, by_broker in differing.items()
        )
        yield ActiveCondition(
            THIS_NODE, len(differing), f"the brokers differ in {', '.join(values)}", "give all the same values"
        )


@AlertKind("SprawlTierMissing", Level.CRITICAL)
def tier_missing(watch: WatchedNode) -> Conditions:
    """The node runs without a cloud tier, although topics have one. Their new records get no backup, and records that
    have left the disk cannot be read. Start the node with its former `--bucket`, or the tier's settings."""
    if watch.services.tiers.service is None and (tiered := tiered_topics(watch.services.image())):
        cause = f"this node has no cloud tier, but these topics need it: {some_names(tiered)}"
        yield ActiveCondition(THIS_NODE, len(tiered), cause, "start it with --bucket, or the tier's settings")


@AlertKind(
    "SprawlStoreNotTakingRecords",
    Level.CRITICAL,
    expr=f"sprawl_journal_waiting_seconds > {_JOURNAL_SECONDS}",
    summary="producers of diskless topics on $instance have waited for the object store for $value s: see its log",
)
def journal_waiting(watch: WatchedNode) -> Conditions:
    """The object store has taken no new records of [diskless topics](how-to/diskless.md) for 10 seconds, or takes
    them very slowly. Their producers wait, and get errors that they retry. Nothing acknowledged is lost, and other
    topics work as usual. The node's log has the store's error, for example about credentials, permissions, the clock
    or the network. Writing resumes by itself within seconds after the store is back. **Do not restart the node**: it
    could not start without the store."""
    diskless = None if (tier := watch.services.tiers.service) is None else tier.diskless
    if diskless is not None and (seconds := diskless.writer.waiting_seconds) > _JOURNAL_SECONDS:
        cause = f"new records of diskless topics have waited for the object store for {duration_text(seconds)}"
        step = "the node's log has the store's error. Check the store, its credentials and the network"
        yield ActiveCondition(THIS_NODE, seconds, f"{cause}, and so have their producers", step)


@AlertKind("SprawlFormerObjectsKept", Level.WARNING)
def former_objects_kept(watch: WatchedNode) -> Conditions:
    """A bucket has objects from before a recovery or a restore that the cluster does not use. They may have records
    that the cluster has lost, so nothing deletes them: neither retention, nor the erasure of a key. Save what you need,
    and [release them](tiers.md#objects-of-the-former-cluster)."""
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
