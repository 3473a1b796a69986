"""Alerts about partitions and replicas."""

from __future__ import annotations

from sprawl.base.contract.diagnosis import THIS_NODE, WHOLE_CLUSTER, DoctorCheck, Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.brokers import one_of
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode


@AlertKind(
    "SprawlPartitionsLeaderless",
    Level.CRITICAL,
    after=30,
    expr="sum(kafka_controller_kafkacontroller_offlinepartitionscount) > 0",
    summary="$value partitions have no leader: clients cannot write or read them; start the brokers that are down",
    check=DoctorCheck.OFFLINE,
    wording="{cause}; {step}{run}",
)
def leaderless(watch: WatchedNode) -> Conditions:
    """Clients cannot write to or read these partitions. All replicas that are sure to have every record are down or
    damaged.

    ```sh
    sprawl-admin partition list --offline
    ```

    The column `replicas` shows the nodes of each partition. **Start one of these nodes**, preferably the one that
    stopped last. The partitions then get a leader within seconds. If a node is running but its replica does not
    open, its log has the reason ([damage](operations.md#a-replica-is-damaged)).

    If these nodes are gone for good, you can make another replica the leader. **You lose all records that this
    replica does not have.**

    ```text
    sprawl-admin partition elect orders 0 --unclean
    ```

    The command asks for confirmation.
    """
    if not (partitions := watch.cluster.leaderless()):
        return
    homes = [broker for broker in watch.cluster.lost() if any(broker in part.replicas for part in partitions)]
    step = "their replicas do not open, see the logs of their brokers"
    if homes:
        step = f"start {one_of(homes)}, after you have ended its process if it hangs"
    counted = "1 partition has" if len(partitions) == 1 else f"{len(partitions)} partitions have"
    cause = f"{counted} no leader: clients cannot write or read there"
    yield ActiveCondition(WHOLE_CLUSTER, len(partitions), cause, step)


@AlertKind(
    "SprawlPartitionsUnderMinIsr",
    Level.CRITICAL,
    after=60,
    expr="kafka_server_replicamanager_underminisrpartitioncount > 0",
    summary="$value partitions led by $instance have too few in-sync replicas, so acks=all fails: start the missing "
    "brokers",
    check=DoctorCheck.UNDER_REPLICATED,
)
def under_min_isr(watch: WatchedNode) -> Conditions:
    """Fewer replicas are in sync than `min.insync.replicas` requires. The broker refuses producers with `acks=all`
    (`NOT_ENOUGH_REPLICAS`), and consumers get no new records. Nothing is lost.

    ```sh
    sprawl-admin partition list --under-replicated
    ```

    Start the missing node. If this takes long and producers cannot wait, lower the limit for that time, and restore
    it later:

    ```sh
    sprawl-admin config alter topic orders --set min.insync.replicas=1
    sprawl-admin config alter topic orders --unset min.insync.replicas
    ```
    """
    if count := watch.ailments.under_min_isr:
        cause = f"{count} partitions led by this node have fewer in-sync replicas than min.insync.replicas"
        yield ActiveCondition(THIS_NODE, count, f"{cause}: acks=all fails")


@AlertKind(
    "SprawlPartitionsUnderReplicated",
    Level.WARNING,
    after=300,
    expr="kafka_server_replicamanager_underreplicatedpartitions > 0",
    summary="$value partitions led by $instance have replicas out of sync: check the brokers of these replicas",
    check=DoctorCheck.UNDER_REPLICATED,
)
def under_replicated(watch: WatchedNode) -> Conditions:
    """Partitions are under-replicated (URP): replicas have been down or out of the ISR for more than five minutes.
    Clients are not affected.

    - If `broker list` shows a missing node, [it died](operations.md#a-node-died).
    - If all nodes are active, find the node that all these partitions have in common. Its disk or network is slow,
      or it is still catching up after a start.
    - While the cluster moves or rebuilds replicas (`sprawl-admin partition moves`), this alert is normal.
    """
    if count := watch.ailments.under_replicated:
        yield ActiveCondition(THIS_NODE, count, f"{count} partitions led by this node have replicas out of sync")


@AlertKind(
    "SprawlReplicasOffline",
    Level.WARNING,
    after=120,
    expr="kafka_server_replicamanager_offlinereplicacount > 0",
    summary="$value replicas of $instance do not open or are damaged: see its log",
    check=DoctorCheck.DAMAGE,
)
def replicas_offline(watch: WatchedNode) -> Conditions:
    """This node has replicas that do not open or are damaged. Other nodes serve these partitions. See [a replica is
    damaged](operations.md#a-replica-is-damaged)."""
    if count := watch.ailments.offline:
        yield ActiveCondition(THIS_NODE, count, f"{count} replicas of this node cannot be opened or are damaged")


@AlertKind(
    "SprawlTooFewReplicas",
    Level.WARNING,
    after=60,
    expr="sum(sprawl_topics_with_too_few_replicas) > 0",
    summary="$value topics have fewer replicas than their min.insync.replicas: lower it, or add replicas",
    check=DoctorCheck.SETTINGS,
)
def too_few_replicas(watch: WatchedNode) -> Conditions:
    """The `min.insync.replicas` of a topic is higher than its number of replicas. So the broker refuses `acks=all`
    when one node is down. See [a setting is at risk](operations.md#a-setting-is-at-risk)."""
    for topic, (least, width) in watch.cluster.too_few_replicas().items():
        cause = f"topic {topic} has min.insync.replicas={least}, but {width} replicas"
        yield ActiveCondition(Subject.topic(topic), least, cause, "lower it, or add replicas")


@AlertKind(
    "SprawlTransactionLate",
    Level.WARNING,
    after=60,
    expr="kafka_server_replicamanager_partitionswithlatetransactionscount > 0",
    summary="$value partitions of $instance have a hanging transaction, and read_committed consumers wait: run "
    "sprawl-admin txn hanging",
)
def transaction_late(watch: WatchedNode) -> Conditions:
    """A partition has an open transaction that the coordinator should have aborted long ago. Consumers with
    `isolation.level=read_committed` cannot read past it.

    ```sh
    sprawl-admin txn hanging                        # topic, partition, and first offset of the transaction
    sprawl-admin txn abort --hanging orders:0:1234  # shows the plan; --yes aborts the transaction
    ```

    If `txn hanging` lists nothing, the coordinator knows the transaction but cannot write its marker. The
    coordinator's log has the reason. See [hanging transactions](transactions.md#hanging-transactions).
    """
    for (topic, index), seconds in watch.transactions.late().items():
        cause = f"{topic}-{index}: a transaction has been open for {duration_text(seconds)}"
        cause += ", and read_committed consumers wait there"
        yield ActiveCondition(Subject.partition(topic, index), seconds, cause, "abort it", "sprawl-admin txn hanging")
