"""Alerts about share groups."""

from __future__ import annotations

import shlex
from typing import Final

from sprawl.base.contract.client_facts import ClientFactKind
from sprawl.base.contract.diagnosis import Level, Subject, counted
from sprawl.base.reporting.alerts import ActiveCondition
from sprawl.base.runtime.durations import duration_text
from sprawl.node.alerts.rule import AlertKind, Conditions, WatchedNode

_STATE_LOSS_ALERT_MS: Final = 24 * 3_600_000
_MIN_EXPIRIES: Final = 3
_EXPIRY_ALERT_SECONDS: Final = 300.0
_MIN_EXPIRY_SPAN_SECONDS: Final = 50.0


@AlertKind("SprawlNewDeadLetters", Level.WARNING, headline="Share group {name} has new dead letters")
def new_dead_letters(watch: WatchedNode) -> Conditions:
    """A share group's workers have rejected records, or have used up their attempts. List the records with
    `sprawl-admin topic letters`, fix the cause, and send them back with `sprawl-admin topic redrive`. The alert ends 15
    minutes after the latest dead letter, or when the broker that wrote it restarts. A redrive does not end it."""
    for letters in watch.services.shares.dead_letters.recent():
        cause = f"it has written at least {counted(letters.records, 'record')} to {letters.topic}"
        command = shlex.join(["sprawl-admin", "topic", "letters", letters.topic])
        step = "fix the cause, and redrive those that are not redriven yet"
        yield ActiveCondition(Subject.group(letters.group_id), letters.records, cause, step, command)


@AlertKind("SprawlLocksExpiring", Level.WARNING, headline="Locks of share group {name} keep expiring in {part}")
def locks_expiring(watch: WatchedNode) -> Conditions:
    """Locks keep expiring before their records are acknowledged, so jobs run again even if they have succeeded. Either
    workers keep crashing, or they hold records for longer than `share.record.lock.duration.ms`. Use a
    [worker that renews its locks](how-to/work-queue.md). For a share consumer, set `max.poll.records=1`, and a lock
    that outlasts the longest job."""
    for entry in watch.services.metadata.client_counters.facts():
        fact = entry.fact
        if fact.kind is not ClientFactKind.LOCK_EXPIRED or entry.count < _MIN_EXPIRIES:
            continue
        lock_seconds = watch.services.shares.partitions.settings(fact.group).delivery.lock_ms / 1000
        # All locks of a single crashed worker expire within one lock's duration.
        is_repeated = entry.first_seconds_ago - entry.last_seconds_ago > max(lock_seconds, _MIN_EXPIRY_SPAN_SECONDS)
        if is_repeated and entry.last_seconds_ago < _EXPIRY_ALERT_SECONDS:
            cause = f"{entry.count:,} locks of {duration_text(lock_seconds)} have expired "
            cause += f"in {duration_text(entry.first_seconds_ago)}"
            step = "renew the locks, take fewer records at a time, or raise share.record.lock.duration.ms"
            command = shlex.join(["sprawl-admin", "share", "deliveries", fact.group])
            yield ActiveCondition(Subject.group(fact.group, fact.topic), entry.count, cause, step, command)


@AlertKind(
    "SprawlDeadLettersBlocked",
    Level.WARNING,
    headline="Share group {name} cannot write its dead letters",
    after=30,
    expr="sprawl_share_dead_letters_blocked > 0",
    summary="$value records of share group $consumergroup wait for its dead-letter queue to accept them.",
)
def dead_letters_blocked(watch: WatchedNode) -> Conditions:
    """A share group's [dead-letter queue](share-groups.md#the-dead-letter-queue) rejects its records, for the reason in
    the alert. The broker keeps retrying, and the group stops once too many records wait. Repair the queue's topic, or
    unset the group's `errors.deadletterqueue.topic.name` to archive the records without a dead letter."""
    for group_id, records, reason in watch.services.shares.dead_letters.blocked():
        cause = f"the dead-letter queue does not accept {counted(records, 'record')}: {reason}"
        yield ActiveCondition(Subject.group(group_id), records, cause, "repair the dead-letter topic")


@AlertKind(
    "SprawlShareGroupStuck",
    Level.WARNING,
    headline="Share group {name} is blocked by a key in {part}",
    after=60,
    expr='sprawl_sharegroup_waiting_records{reason="key"} >= 9000',
    summary="Share group $consumergroup has $value records of $topic-$partition that are blocked by earlier "
    "records with the same key. Run sprawl-admin share deliveries $consumergroup --waiting.",
)
def share_group_stuck(watch: WatchedNode) -> Conditions:
    """9,000 records of a partition are waiting for earlier records with the same key. One key is stuck, or receives
    records faster than one consumer can process them. Other keys continue, up to [a
    limit](share-groups.md#a-busy-key). The alert also fires once more than 100,000 records are in backoff.
    It shows the offset that blocks most records. To see its key
    and its consumer, run:

    ```sh
    sprawl-admin share deliveries GROUP --waiting
    ```

    Fix or stop that consumer. Once it stops, another consumer receives the record immediately. For a busy key,
    `share.key.order.mode=batch` is faster.
    """
    for (group, topic, index), key in watch.services.shares.partitions.stuck().items():
        cause = f"many records of {topic}-{index} are waiting for {key}, which may delay other keys too"
        command = shlex.join(["sprawl-admin", "share", "deliveries", group, "--waiting"])
        step = "fix or stop the consumer that holds this key"
        yield ActiveCondition(Subject.group(group, topic), 1, cause, step, command, f"group {group}, {topic}-{index}")


@AlertKind("SprawlShareGroupStateLost", Level.WARNING, headline="Share group {name} lost its progress in {part}")
def share_group_state_lost(watch: WatchedNode) -> Conditions:
    """A share group's progress is missing from `__share_group_state`, for example after an unclean election or a quorum
    recovery. The affected partitions [restart at the log start](share-groups.md#lost-state), so the group skips
    nothing, but may receive records that it has already acknowledged. If your consumers tolerate duplicates, let them
    catch up. Otherwise, use `sprawl-admin share seek` with `--live` and `--to-datetime` to move the group to a time up
    to which it had processed all records. The alert ends after 24 hours, or when you reset or delete the group's
    offsets for the topic."""
    for group, topic, age_ms in watch.services.groups.service.coordinator.share_state_losses():
        if age_ms < _STATE_LOSS_ALERT_MS:
            cause = "its state was missing from __share_group_state, so records are redelivered from the log start"
            step = "check its lag, and reset its offsets if its consumers cannot handle duplicates"
            command = shlex.join(["sprawl-admin", "share", "describe", group])
            yield ActiveCondition(Subject.group(group, topic), 1, cause, step, command)
