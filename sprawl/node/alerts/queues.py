"""Alerts about share groups."""

from __future__ import annotations

from sprawl.base.contract.diagnosis import THIS_NODE, Level, Subject
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode


@AlertKind(
    "SprawlDeadLettersLost",
    Level.WARNING,
    expr="increase(sprawl_share_dead_letters_lost_total[15m]) > 0",
    summary="$value records of share groups on $instance were lost without a dead letter",
)
def dead_letters_lost(watch: WatchedNode) -> Conditions:
    """A share group archived records, and its [dead-letter queue](share-groups.md#the-dead-letter-queue) did not
    accept them in five attempts. The group continues with other records. The broker's log has the offsets (`without
    a dead letter`) and the reason. The records stay in their topic until retention deletes them."""
    if count := watch.services.shares.dead_letters.lost_recently():
        yield ActiveCondition(THIS_NODE, count, f"{count} records of share groups were lost without a dead letter")


@AlertKind(
    "SprawlShareGroupStuck",
    Level.WARNING,
    after=60,
    expr='sprawl_sharegroup_waiting_records{reason="key"} >= 9000',
    summary="share group $consumergroup has $value records of $topic-$partition that wait for their keys: run "
    "sprawl-admin share deliveries $consumergroup --waiting",
)
def share_group_stuck(watch: WatchedNode) -> Conditions:
    """9,000 records of a partition wait for earlier ones of their keys. One key is stuck, or gets records faster
    than one consumer handles them. Other keys go on, up to [a limit](inside/queue-limits.md#a-busy-key). The alert
    names the offset that most of them wait for. See its key and its consumer:

    ```sh
    sprawl-admin share deliveries GROUP --waiting
    ```

    Fix or stop this consumer. After a stop, another one gets the record at once. For a busy key,
    `share.key.order.mode=batch` is faster.
    """
    for (group, topic, index), key in watch.services.shares.partitions.stuck().items():
        label = f"group {group}, {topic}-{index}"
        cause = f"{label}: many records wait for {key}, and other keys may have to wait too"
        step = "`sprawl-admin share deliveries GROUP --waiting` shows this key and its consumer"
        yield ActiveCondition(Subject.group(group, topic), 1, cause, step, label=label)
