"""Alerts about partitions and replicas."""

from __future__ import annotations

from typing import Final

from sprawl.base.contract.diagnosis import THIS_NODE, WHOLE_CLUSTER, DoctorCheck, Level, Subject, counted
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.brokers import one_of
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_LIST_UNDER_REPLICATED: Final = "sprawl-admin partition list --under-replicated"


@AlertKind(
    "SprawlPartitionsLeaderless",
    Level.CRITICAL,
    headline="Partitions are offline",
    after=30,
    expr="sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0",
    summary="$value partitions are offline, so clients cannot produce to or consume from them. Start the brokers "
    "that are offline, and run sprawl-admin cluster doctor.",
    check=DoctorCheck.OFFLINE,
)
def leaderless(watch: WatchedNode) -> Conditions:
    """Clients cannot produce to or consume from these partitions, because every replica that is known to have all
    records is offline, damaged or lost.

    ```sh
    sprawl-admin partition list --offline
    ```

    The `replicas` column shows the brokers of each partition. **Start those that are offline.** If the partitions do
    not get a leader within seconds, `sprawl-admin cluster doctor` reports
    [the cause and the safest command](operations.md#under-replicated-or-offline-partitions) for each.
    """
    if not (partitions := watch.cluster.leaderless()):
        return
    homes = [broker for broker in watch.cluster.lost() if any(broker in part.replicas for part in partitions)]
    cause = f"clients cannot produce to or consume from {counted(len(partitions), 'partition')} without a leader"
    if homes:
        yield ActiveCondition(
            WHOLE_CLUSTER, len(partitions), cause, f"start {one_of(homes)}, or restart it if it hangs"
        )
    else:
        step = "get the cause and the safest step for each partition"
        yield ActiveCondition(WHOLE_CLUSTER, len(partitions), cause, step, "sprawl-admin cluster doctor")


@AlertKind(
    "SprawlPartitionsUnderMinIsr",
    Level.CRITICAL,
    headline="Partitions are below min.insync.replicas",
    after=60,
    expr="kafka_server_replicamanager_underminisrpartitioncount > 0",
    summary="$value partitions led by $instance have too few in-sync replicas, so acks=all fails. Start the "
    "missing brokers.",
    check=DoctorCheck.UNDER_REPLICATED,
)
def under_min_isr(watch: WatchedNode) -> Conditions:
    """Fewer replicas are in sync than `min.insync.replicas` requires. Writes with `acks=all` fail with
    `NOT_ENOUGH_REPLICAS`, and consumers get no new records. No data is lost.

    ```sh
    sprawl-admin partition list --under-replicated
    ```

    Start the missing broker. Lowering the minimum would let a single disk hold the only copy of acknowledged records.
    """
    if count := watch.ailments.under_min_isr:
        cause = f"producers with acks=all are rejected by {counted(count, 'partition')}"
        yield ActiveCondition(THIS_NODE, count, cause, "start the missing brokers", _LIST_UNDER_REPLICATED)


@AlertKind(
    "SprawlPartitionsUnderReplicated",
    Level.WARNING,
    headline="Partitions are under-replicated",
    after=300,
    expr="kafka_server_replicamanager_underreplicatedpartitions > 0",
    summary="$value partitions led by $instance are under-replicated. Check the brokers of the missing replicas.",
    check=DoctorCheck.UNDER_REPLICATED,
)
def under_replicated(watch: WatchedNode) -> Conditions:
    """Replicas have been offline or out of the ISR for more than five minutes. Clients are not affected by these
    under-replicated partitions (URP).

    - If `broker list` shows a fenced broker, see [a broker is down](operations.md#a-broker-is-down).
    - If all brokers are active, find the broker that these partitions have in common. Its disk or network is slow, or
      it is still catching up after a restart.
    - The alert is normal while the cluster reassigns or rebuilds replicas (`sprawl-admin partition moves`).
    """
    if count := watch.ailments.under_replicated:
        cause = f"replicas are out of sync in {counted(count, 'partition')}"
        yield ActiveCondition(THIS_NODE, count, cause, "check the brokers of those replicas", _LIST_UNDER_REPLICATED)


@AlertKind(
    "SprawlReplicasOffline",
    Level.WARNING,
    headline="Replicas are damaged",
    after=120,
    expr="kafka_server_replicamanager_offlinereplicacount > 0",
    summary="$value replicas on $instance cannot be opened or are damaged. See the broker's log.",
    check=DoctorCheck.DAMAGE,
)
def replicas_offline(watch: WatchedNode) -> Conditions:
    """The broker has replicas that are damaged or cannot be opened. Other brokers serve these partitions. See [a
    replica is damaged](operations.md#a-replica-is-damaged)."""
    if count := watch.ailments.offline:
        cause = f"the broker cannot use {counted(count, 'replica')}"
        yield ActiveCondition(THIS_NODE, count, cause, "find the reason in the broker's log")


@AlertKind("SprawlLogMaintenanceFailing", Level.WARNING, headline="Maintenance of {name}-{part} fails", local=True)
def log_maintenance_failing(watch: WatchedNode) -> Conditions:
    """Compaction, retention or other background work on one replica has failed unexpectedly. The broker still serves
    the partition and retries the work, but the log may grow and keep deleted values. Report the traceback in the
    broker's log as a bug."""
    for log in watch.services.logs.logs:
        if log.maintenance_faults:
            cause = "; ".join(f"{work} failed with {error}" for work, error in log.maintenance_faults.items())
            step = "report the traceback in the broker's log as a bug"
            yield ActiveCondition(Subject.partition(log.topic, log.partition), 1, cause, step)


@AlertKind("SprawlRecordsMissing", Level.CRITICAL, headline="Records of {name}-{part} are missing", after=10)
def records_missing(watch: WatchedNode) -> Conditions:
    """The cluster cannot restore committed records by itself, and discards nothing until you decide. The alert lists
    their offsets.

    - **No complete replica.** The partition's only replica, or its last in-sync one, is damaged, and its broker has not
      found the records in any other copy yet. `sprawl-admin cluster doctor` shows
      [the next step](operations.md#a-replica-is-damaged).
    - **Two histories.** The leader lost its newest records undetected, and committed others at their offsets before a
      follower rejoined. That follower keeps the original records, and stays out of sync. To continue with the leader's
      records, run `sprawl-admin topic accept-loss` for the topic. The follower first saves its records for
      [import](import.md), and logs their location.
    """
    for partition in watch.ailments.incomplete:
        subject = Subject.partition(partition.topic, partition.index)
        replica = partition.replica
        if partition.log.damaged is not None:
            offsets = partition.log.damage.describe_offsets()
            cause = f"{offsets} of {partition} are damaged or missing in its last in-sync replica"
            step = "follow the doctor's advice for this partition, which considers the other replicas"
            yield ActiveCondition(subject, 1, cause, step, "sprawl-admin cluster doctor")
        elif replica.disputed is not None:
            start, end = replica.disputed
            cause = f"leader {replica.leader} lacks the committed offsets {start} to {end - 1} of {partition}"
            step = "to continue with the leader's records, accept the loss"
            command = f"sprawl-admin topic accept-loss {partition.topic}"
            yield ActiveCondition(subject, end - start, cause, step, command)


@AlertKind(
    "SprawlTooFewReplicas",
    Level.WARNING,
    headline="Topic {name} has too few replicas",
    after=60,
    expr="sum(sprawl_topics_with_too_few_replicas) > 0",
    summary="$value topics have fewer replicas than their min.insync.replicas. Lower that setting, or add replicas.",
    check=DoctorCheck.SETTINGS,
)
def too_few_replicas(watch: WatchedNode) -> Conditions:
    """A topic's `min.insync.replicas` exceeds its replication factor, so producers with `acks=all` are rejected as
    soon as one broker is offline. See [risky settings](operations.md#risky-settings)."""
    for topic, (min_isr, replicas) in watch.cluster.too_few_replicas().items():
        cause = f"topic {topic} has min.insync.replicas={min_isr}, but {counted(replicas, 'replica')}"
        yield ActiveCondition(Subject.topic(topic), min_isr, cause, "lower min.insync.replicas, or add replicas")


@AlertKind(
    "SprawlTransactionLate",
    Level.WARNING,
    headline="Hanging transaction in {name}-{part}",
    after=60,
    expr="kafka_server_replicamanager_partitionswithlatetransactionscount > 0",
    summary="$value partitions on $instance have a hanging transaction, which blocks read_committed consumers. "
    "Run sprawl-admin txn hanging.",
)
def transaction_late(watch: WatchedNode) -> Conditions:
    """A partition has an open transaction that the coordinator should have aborted long ago. Consumers with
    `isolation.level=read_committed` cannot read past it.

    ```sh
    sprawl-admin txn hanging                        # topic, partition, and first offset of the transaction
    sprawl-admin txn abort --hanging orders:0:1234  # shows the plan; --yes aborts the transaction
    ```

    If `txn hanging` lists nothing, the coordinator is tracking the transaction but cannot write its marker. The
    coordinator's log shows the reason. See [hanging transactions](transactions.md#hanging-transactions).
    """
    for (topic, index), seconds in watch.transactions.late().items():
        cause = f"a transaction has been open for {duration_text(seconds)}, and blocks read_committed consumers"
        yield ActiveCondition(Subject.partition(topic, index), seconds, cause, "abort it", "sprawl-admin txn hanging")
