"""The built-in alert conditions and rules.

The Prometheus rules in deploy/prometheus express the same conditions with metrics; a test compares their names.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Final

from sprawl.reporting.alerts import CLUSTER, NODE, ActiveCondition, AlertCondition, AlertRule, Readings, Severity
from sprawl.reporting.backup import left_out_sentence
from sprawl.reporting.client_harm import HarmKind
from sprawl.reporting.node_load import BUSY_SECONDS, OVERLOADED, overload_text
from sprawl.reporting.slow_disk import sync_time_text
from sprawl.runtime.durations import duration_text

WARNING, CRITICAL = Severity
DAY: Final = 86_400.0
_NO_CONTROLLER_SECONDS: Final = 10.0
_LEAST_FREE_PART: Final = 0.05
_LATE_LOOP_SECONDS: Final = 0.25
_SLOW_SYNC_MS: Final = 250.0
_RELIEVED: Final = 0.8
"""Fullness below which an overload is over, so that the alert does not come and go."""
_LATE_TABLE_FACTOR: Final = 10.0
"""Records may wait for their table this many times longer than its target."""
_LATE_LINK_SECONDS: Final = 60.0
_JOURNAL_SECONDS: Final = 10.0
_HOT_PARTITION_CORE: Final = 0.7
"""Part of a core. A leader has one core, and a partition cannot be split."""
_CERTIFICATE_DAYS: Final = 14.0
_SAMPLE_SECONDS: Final = 60.0
_SAMPLES: Final = 360
"""Six hours of free disk space."""
_HISTORY_SECONDS: Final = 3 * 3600.0
_RECENT_SECONDS: Final = 3600.0


def counted(count: Callable[[Readings], int], text: str) -> AlertCondition:
    """Returns a condition that holds on a node if a count is above zero."""

    def holds(readings: Readings) -> Iterator[ActiveCondition]:
        if (found := count(readings)) > 0:
            yield ActiveCondition(NODE, found, text.format(found))

    return holds


def quorum_at_risk(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if metadata changes stop as soon as one more voter fails. A quorum of one voter never is at risk."""
    margin = readings.quorum_margin
    if margin is not None and margin <= 0 and readings.quorum_voters > 1:
        state = "no voter may fail" if margin == 0 else "too few voters are up"
        text = f"metadata quorum of {readings.quorum_voters}: {state}: start the voters that are down"
        yield ActiveCondition(CLUSTER, margin, text)


def leaderless(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if partitions have no leader. Names the brokers whose start would give them one."""
    count, homes = readings.leaderless, readings.homes_of_leaderless
    if count:
        remedy = "their replicas do not open, see the logs of their brokers"
        if homes:
            remedy = f"start {_brokers(homes)}, after you have ended its process if it hangs"
        subject = "1 partition has" if count == 1 else f"{count} partitions have"
        text = f"{subject} no leader: clients cannot write or read there; {remedy}"
        yield ActiveCondition(CLUSTER, count, text)


def no_controller(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if this node does not reach an active controller: there is none, or the network is cut."""
    silent = readings.without_controller
    if silent is not None and silent > _NO_CONTROLLER_SECONDS:
        told = f"this node has reached no controller for {duration_text(silent)} and learns of no new leaders or topics"
        remedy = (
            "start voters until a majority runs, or repair the network between them and this node. If most voters are "
            "lost for good, use `sprawl recover-quorum`"
        )
        if readings.quorum_voters == 1:
            remedy = "start the only voter. If it is this node, check its disk or, without one, its object store"
        text = f"{told}: {remedy}"
        yield ActiveCondition(NODE, silent, text)


def not_started(readings: Readings) -> Iterator[ActiveCondition]:
    if readings.start_step:
        yield ActiveCondition(NODE, 1, f"this node does not serve clients yet: {readings.start_step}")


def broker_lost(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds for each broker that is registered and has no session."""
    for broker in readings.lost_brokers:
        command = f"sprawl-admin broker unregister {broker}"
        text = (
            f"broker {broker} has stopped, hangs, or cannot reach the controller: end its process if it hangs and "
            f"start it, or remove it for good (`{command}`)"
        )
        yield ActiveCondition(f"broker {broker}", broker, text, command)


def network_cut(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds for each broker that gives up its leaderships, because it does not reach all others."""
    for broker, others in readings.cut_off.items():
        text = (
            f"broker {broker} runs, but cannot exchange data with {_brokers(others)}, so other replicas lead its "
            "partitions: check firewalls, routes and the MTU between their machines"
        )
        yield ActiveCondition(f"broker {broker}", broker, text)


def client_throttled(readings: Readings) -> Iterator[ActiveCondition]:
    for client, seconds in readings.throttled.items():
        text = f"{client} is used up for {duration_text(seconds)}, and the client waits: raise it, or use less"
        yield ActiveCondition(client, seconds, text)


def too_few_replicas(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds for each topic that cannot have as many in-sync replicas as its setting demands."""
    for topic, (least, width) in readings.too_few_replicas.items():
        text = f"topic {topic} has min.insync.replicas={least}, but {width} replicas: lower it, or add replicas"
        yield ActiveCondition(topic, least, text)


def clock_wrong(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds while the node's clock differs from those of the other nodes."""
    if not readings.clock_in_doubt:
        return
    ahead = readings.clock_ahead_ms
    if ahead is None:
        text = (
            "the clocks of the nodes differ without a majority, or the others are down: this node deletes no "
            "records by age; start or unregister nodes that are down"
        )
    elif readings.clock_alone:
        text = (
            f"this node's clock has jumped {duration_text(ahead / 1000)} ahead. After as long a time, at most a "
            "week, the node believes the clock and deletes records by age"
        )
    else:
        text = (
            f"this node's clock is {duration_text(abs(ahead) / 1000)} {'ahead' if ahead > 0 else 'behind'}: it "
            "deletes no records by age, and other replicas lead its partitions"
        )
    yield ActiveCondition(NODE, (ahead or 0) / 1000, f"{text}; set the clock, and let NTP keep it")


def disk_full(readings: Readings) -> Iterator[ActiveCondition]:
    if readings.disk_full:
        text = "the disk is full, and writes are refused: trim topics, shorten their retention, or enlarge the disk"
        yield ActiveCondition(NODE, readings.free_bytes or 0, text)


def disk_nearly_full(readings: Readings) -> Iterator[ActiveCondition]:
    free, total = readings.free_bytes, readings.total_bytes
    if free is not None and total and free < _LEAST_FREE_PART * total:
        text = f"{free / total:.1%} of the disk is free: free or add disk space before writes are refused"
        yield ActiveCondition(NODE, free / total, text)


def disk_slow(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds for each disk that is far slower than the others, until its broker has returned."""
    for disk in readings.slow_disks:
        if disk.stepped_aside_ms is None:
            state = "The broker has not stepped aside, which needs a working quorum and no brokers before version 0.3.0"
        else:
            state = f"The broker stepped aside at {sync_time_text(disk.stepped_aside_ms)}, and returns when it is well"
        text = f"{disk.times_text()}. {state}: check the disk of broker {disk.node}, and replace it if it stays slow"
        yield ActiveCondition(f"broker {disk.node}", (disk.sync_ms or disk.stepped_aside_ms or 0) / 1000, text)


def syncs_slow(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if syncs are slow, but the node cannot step aside: it is alone, or most other disks are slow, too."""
    if readings.sync_ms is not None and readings.sync_ms >= _SLOW_SYNC_MS:
        cause = f"syncs on this node's disk take {sync_time_text(readings.sync_ms)}, and producers wait for them"
        yield ActiveCondition(
            NODE, readings.sync_ms / 1000, f"{cause}: check the disk and its load, or use a faster one"
        )


class DiskFilling:
    """Holds if the disk will be full in fewer than `days`, at the rate of the last hours.

    The forecast needs three hours of history, because a start, an import or a burst says nothing about the next days.
    """

    def __init__(self, days: float = 3.0) -> None:
        self._days = days
        self._seen: deque[tuple[float, int]] = deque(maxlen=_SAMPLES)

    def __call__(self, readings: Readings) -> Iterator[ActiveCondition]:
        if readings.free_bytes is None:
            return
        if not self._seen or readings.now - self._seen[-1][0] >= _SAMPLE_SECONDS:
            self._seen.append((readings.now, readings.free_bytes))
        left = self.days_left()
        if left is not None and left < self._days:
            yield ActiveCondition(
                NODE, left, f"disk full in {left:.1f} days at the rate of the last hours: free or add disk space"
            )

    def days_left(self) -> float | None:
        """Returns None if the history is too short, and infinity if the free space does not shrink.

        Takes the slower of two rates, that of all samples and that of the last hour: a burst that is over does not
        count, and neither does one that has just begun.
        """
        if not self._seen or self._seen[-1][0] - self._seen[0][0] < _HISTORY_SECONDS:
            return None
        newest, free = self._seen[-1]
        recent = [each for each in self._seen if newest - each[0] <= _RECENT_SECONDS]
        rate = max(_slope(self._seen), _slope(recent))
        return math.inf if rate >= 0 else free / -rate / DAY


def loop_late(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if the event loop runs late, because there is too much work for one core or something blocks it."""
    late = readings.loop_lag
    if late is not None and late > _LATE_LOOP_SECONDS:
        yield ActiveCondition(NODE, late, f"event loop runs {late * 1000:.0f} ms late: this node is overloaded")


class Overloaded:
    """Holds from when the node is full (`fullness.py`) until it has room again. A node's start does not count."""

    def __init__(self) -> None:
        self._serving_since: float | None = None
        self._holds = False

    def __call__(self, readings: Readings) -> Iterator[ActiveCondition]:
        load = readings.load
        if load is None or load.full is None:
            return
        if self._serving_since is None:
            self._serving_since = readings.now
        has_started = readings.now - self._serving_since >= BUSY_SECONDS
        self._holds = has_started and load.full >= (_RELIEVED if self._holds else OVERLOADED)
        if self._holds:
            yield ActiveCondition(NODE, load.full, overload_text(load, readings.small_batches))


def of_applications(name: str) -> AlertRule:
    """Returns a rule that fires at once, because `sprawl.groups.health` or `client_harm.py` has waited for evidence."""
    return AlertRule(name, WARNING, 0.0, lambda readings: iter(readings.applications.get(name, ())))


def transaction_late(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if a partition has a transaction that its coordinator should have aborted."""
    for (topic, partition), seconds in readings.late_transactions.items():
        yield ActiveCondition(
            f"{topic}/{partition}",
            seconds,
            f"{topic}-{partition}: a transaction has been open for {duration_text(seconds)}, and read_committed "
            "consumers wait there: abort it (`sprawl-admin txn hanging`)",
            "sprawl-admin txn hanging",
        )


class CopyLagging:
    """Holds if bytes wait to be copied and do not become fewer."""

    def __init__(self, waiting: Callable[[Readings], int | None], where: str) -> None:
        self._waiting = waiting
        self._where = where
        self._before: int | None = None

    def __call__(self, readings: Readings) -> Iterator[ActiveCondition]:
        lag = self._waiting(readings)
        before, self._before = self._before, lag
        if lag and before is not None and lag >= before:
            yield ActiveCondition(
                NODE,
                lag,
                f"{lag} bytes wait for their copy to the {self._where}, and their number does not decrease: see "
                "the node's log",
            )


def backup_old(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if the backup's age is overdue or unknown."""
    backup = readings.backup
    if backup is None or backup.target_seconds is None or not (backup.is_overdue or backup.unknown):
        return
    told = f"a restore from the bucket would lose the last {duration_text(backup.age_seconds)} of {backup.oldest}"
    if not backup.is_overdue:
        told = f"the age of the backup is unknown, because {backup.unknown}"
    besides = f". Besides, {left_out_sentence(backup.left_out)}" if backup.left_out else ""
    remedy = "look for errors of the store in the node's log, and for a hanging transaction"
    yield ActiveCondition(NODE, backup.age_seconds if backup.is_overdue else -1, f"{told}{besides}: {remedy}")


def table_late(readings: Readings) -> Iterator[ActiveCondition]:
    for topic, (waiting, target) in readings.table_lags.items():
        if waiting > _LATE_TABLE_FACTOR * target:
            text = f"records of {topic} have waited for {duration_text(waiting)} to be in its table: see the node's log"
            yield ActiveCondition(topic, waiting, text)


def link_lagging(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if records of another cluster have been missing for long, here or on the way back."""
    for link, seconds in readings.link_lags.items():
        if seconds > _LATE_LINK_SECONDS:
            text = (
                f"records of the link {link} have been missing for {duration_text(seconds)}, here or on the way back: "
                f"`sprawl-admin link describe {link}` shows the reason"
            )
            yield ActiveCondition(link, seconds, text, f"sprawl-admin link describe {link}")


def link_stopped(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if a topic no longer follows another cluster, or may have missed deletions."""
    for topic, (link, reason) in readings.stopped_mirrors.items():
        step = f"sprawl-admin link verify {link} --topics {topic} --quick"
        text = f"{topic} differs from its source: {reason}. `{step}` names the remedy"
        yield ActiveCondition(topic, 1, text, step)


def link_differs(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if something of another cluster is not copied, and will not be without an operator."""
    for link, findings in readings.link_findings.items():
        if findings:
            others = f" and {len(findings) - 1} more" if len(findings) > 1 else ""
            text = f"{findings[0]}. `sprawl-admin link verify {link}` shows this finding{others}"
            yield ActiveCondition(link, len(findings), text, f"sprawl-admin link verify {link}")


def link_left_behind(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if a promoted topic no longer gets its records at its former source."""
    for (topic, partition), (link, reason) in readings.left_behind.items():
        text = (
            f"new records of {topic}-{partition} no longer reach the former source, because {reason}. `sprawl-admin "
            f"link describe {link}` shows the next step"
        )
        yield ActiveCondition(f"{topic}-{partition}", 1, text, f"sprawl-admin link describe {link}")


def share_group_stuck(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if one key holds up many records of a share group."""
    for subject, place in readings.stuck_share_groups.items():
        text = (
            f"{subject}: many records wait for {place}, and other keys may have to wait too: "
            "`sprawl-admin share deliveries GROUP --waiting` shows this key and its consumer"
        )
        yield ActiveCondition(subject, 1, text)


def delivery_late(readings: Readings) -> Iterator[ActiveCondition]:
    for topic, cause in readings.late_deliveries.items():
        command = f"sprawl-admin topic due {topic}"
        yield ActiveCondition(topic, 1, f"delay topic {topic}: {cause}; see `{command}`", command)


def journal_waiting(readings: Readings) -> Iterator[ActiveCondition]:
    waits = readings.journal_waits
    if waits > _JOURNAL_SECONDS:
        yield ActiveCondition(
            NODE,
            waits,
            f"new records of diskless topics have waited for the object store for {duration_text(waits)}, and so have "
            "their producers: the node's log has the store's error. Check the store, its credentials and the network",
        )


def partition_hot(readings: Readings) -> Iterator[ActiveCondition]:
    for (topic, partition), share in readings.partition_cores.items():
        if share > _HOT_PARTITION_CORE:
            text = f"partition {partition} of {topic} alone is expected to need {share:.0%} of its leader's core"
            yield ActiveCondition(f"{topic}/{partition}", share, f"{text}: give the topic more partitions")


def certificate_expiring(readings: Readings) -> Iterator[ActiveCondition]:
    for listener, seconds in readings.certificates.items():
        left = seconds / DAY
        if left < _CERTIFICATE_DAYS:
            state = f"expires in {left:.1f} days" if left > 0 else "has expired: clients refuse it"
            yield ActiveCondition(
                listener,
                left,
                f"certificate of listener {listener} {state}: replace its file, without a restart",
            )


def certificate_refused(readings: Readings) -> Iterator[ActiveCondition]:
    for listener, problem in readings.refused_certificates.items():
        yield ActiveCondition(
            listener, 1, f"listener {listener} keeps its certificate and refuses the new one: {problem}"
        )


def connections_full(readings: Readings) -> Iterator[ActiveCondition]:
    if readings.connections_full:
        yield ActiveCondition(NODE, 1, f"{readings.connections_full}; raise it, or close connections")


def size_advised(readings: Readings) -> Iterator[ActiveCondition]:
    """Holds if the cluster needs more nodes. Advice to remove nodes is no alert, because nothing suffers from them."""
    size = readings.size
    if size is not None and size.now < size.advised:
        yield ActiveCondition(
            CLUSTER, size.advised, f"{size.advised} nodes are advised, {size.now} exist: {size.reason}"
        )


def built_in(filling: DiskFilling | None = None) -> list[AlertRule]:
    """Returns new rules, because some conditions keep earlier readings."""
    return [
        AlertRule("SprawlPartitionsLeaderless", CRITICAL, 30.0, leaderless),
        AlertRule(
            "SprawlPartitionsUnderMinIsr",
            CRITICAL,
            60.0,
            counted(
                lambda now: now.under_min_isr,
                "{} partitions led by this node have fewer in-sync replicas than min.insync.replicas: acks=all fails",
            ),
        ),
        AlertRule(
            "SprawlPartitionsUnderReplicated",
            WARNING,
            300.0,
            counted(lambda now: now.under_replicated, "{} partitions led by this node have replicas out of sync"),
        ),
        AlertRule(
            "SprawlReplicasOffline",
            WARNING,
            120.0,
            counted(lambda now: now.offline_replicas, "{} replicas of this node cannot be opened or are damaged"),
        ),
        AlertRule(
            "SprawlDeadLettersLost",
            WARNING,
            0.0,
            counted(lambda now: now.lost_letters, "{} records of share groups were lost without a dead letter"),
        ),
        AlertRule("SprawlQuorumAtRisk", WARNING, 60.0, quorum_at_risk),
        AlertRule("SprawlNoController", CRITICAL, 60.0, no_controller),
        AlertRule("SprawlNotStarted", CRITICAL, 300.0, not_started),
        AlertRule("SprawlBrokerLost", CRITICAL, 120.0, broker_lost),
        AlertRule("SprawlNetworkCut", CRITICAL, 0.0, network_cut),
        AlertRule("SprawlClientThrottled", WARNING, 300.0, client_throttled),
        AlertRule("SprawlTooFewReplicas", WARNING, 60.0, too_few_replicas),
        AlertRule("SprawlClockWrong", CRITICAL, 30.0, clock_wrong),
        AlertRule("SprawlDiskFull", CRITICAL, 0.0, disk_full),
        AlertRule("SprawlDiskNearlyFull", WARNING, 60.0, disk_nearly_full),
        AlertRule("SprawlDiskFilling", WARNING, 600.0, filling or DiskFilling()),
        AlertRule("SprawlDiskSlow", WARNING, 0.0, disk_slow),
        AlertRule("SprawlSyncsSlow", WARNING, 60.0, syncs_slow),
        AlertRule("SprawlNodeOverloaded", WARNING, 0.0, Overloaded()),
        AlertRule("SprawlLoopLate", WARNING, 60.0, loop_late),
        AlertRule("SprawlCertificateExpiring", WARNING, 60.0, certificate_expiring),
        AlertRule("SprawlCertificateRefused", WARNING, 60.0, certificate_refused),
        AlertRule("SprawlConnectionsFull", CRITICAL, 10.0, connections_full),
        AlertRule("SprawlPartitionHot", WARNING, 300.0, partition_hot),
        AlertRule("SprawlSizeAdvised", WARNING, 60.0, size_advised),
        AlertRule("SprawlTierLagging", WARNING, 900.0, CopyLagging(lambda now: now.tier_lag, "cloud tier")),
        AlertRule("SprawlBackupOld", WARNING, 120.0, backup_old),
        AlertRule("SprawlStoreNotTakingRecords", CRITICAL, 0.0, journal_waiting),
        AlertRule(
            "SprawlSecondRegionLagging",
            WARNING,
            900.0,
            CopyLagging(lambda now: now.second_region_lag, "second region"),
        ),
        AlertRule("SprawlLinkLagging", WARNING, 60.0, link_lagging),
        AlertRule("SprawlLinkStopped", WARNING, 0.0, link_stopped),
        AlertRule("SprawlLinkLeftBehind", WARNING, 0.0, link_left_behind),
        AlertRule("SprawlLinkDiffers", WARNING, 0.0, link_differs),
        AlertRule("SprawlTableLate", WARNING, 60.0, table_late),
        of_applications("SprawlLagGrowing"),
        of_applications("SprawlConsumerStuck"),
        of_applications("SprawlUnreadRecordsExpiring"),
        of_applications("SprawlUnreadRecordsLost"),
        *(of_applications(kind.value) for kind in HarmKind),
        AlertRule("SprawlShareGroupStuck", WARNING, 60.0, share_group_stuck),
        AlertRule("SprawlDeliveryLate", WARNING, 60.0, delivery_late),
        AlertRule("SprawlTransactionLate", WARNING, 60.0, transaction_late),
    ]


def _brokers(ids: Sequence[int]) -> str:
    return f"broker {ids[0]}" if len(ids) == 1 else f"one of the brokers {', '.join(map(str, ids))}"


def _slope(points: Collection[tuple[float, int]]) -> float:
    """Returns the slope of the least-squares line through the points."""
    count = len(points)
    mean_x = sum(x for x, _ in points) / count
    mean_y = sum(y for _, y in points) / count
    spread = sum((x - mean_x) ** 2 for x, _ in points)
    return sum((x - mean_x) * (y - mean_y) for x, y in points) / spread if spread else 0.0
