"""A broker's settings for share groups (KIP-932), by Kafka's names."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final

from sprawl.base.config.consumer_groups import GroupSettingChecks, highest, lowest
from sprawl.base.config.definitions import BOOLEAN, INT, MIB, SHORT, STRING, at_least, between, setting

SESSION_TIMEOUT: Final = "share.session.timeout.ms"
HEARTBEAT_INTERVAL: Final = "share.heartbeat.interval.ms"
ASSIGNMENT_INTERVAL: Final = "share.assignment.interval.ms"
DELIVERY_LIMIT: Final = "share.delivery.count.limit"
LOCK_DURATION: Final = "share.record.lock.duration.ms"
MAX_LOCKS: Final = "share.partition.max.record.locks"
"""Settings that a group can override. The broker-level keys have the prefix `group.`."""
KEY_ORDER: Final = "share.key.order.mode"
"""Setting of a group: the order of records with the same key."""
RELEASE_BACKOFF_MODE: Final = "share.release.backoff.mode"
RELEASE_BACKOFF: Final = "share.release.backoff.ms"
MAX_RELEASE_BACKOFF: Final = "share.release.backoff.max.ms"
"""Group settings for a record's backoff after a failed delivery (KIP-1395)."""
DEAD_LETTER_QUEUE: Final = "errors.deadletterqueue.topic.name"
"""Setting of a group: the topic for dead letters."""
MAX_HOLD_MS: Final = 12 * 3_600_000
"""The longest lock or backoff."""
DEFAULT_MAX_BACKOFF_MS: Final = 60_000
_MAX_DELIVERIES: Final = 1_000
_BOUNDED: Final = (
    SESSION_TIMEOUT,
    HEARTBEAT_INTERVAL,
    ASSIGNMENT_INTERVAL,
    DELIVERY_LIMIT,
    LOCK_DURATION,
    MAX_LOCKS,
)


@dataclass(frozen=True, kw_only=True)
class ShareGroupConfig(GroupSettingChecks):
    group_share_session_timeout_ms: int = setting(
        INT,
        45_000,
        "Time without a heartbeat, in ms, after which a member is removed from its share group.",
        at_least(1),
    )
    group_share_min_session_timeout_ms: int = lowest(45_000, SESSION_TIMEOUT)
    group_share_max_session_timeout_ms: int = highest(60_000, SESSION_TIMEOUT)
    group_share_heartbeat_interval_ms: int = setting(
        INT, 5_000, "Heartbeat interval, in ms, for members of share groups.", at_least(1)
    )
    group_share_min_heartbeat_interval_ms: int = lowest(5_000, HEARTBEAT_INTERVAL)
    group_share_max_heartbeat_interval_ms: int = highest(15_000, HEARTBEAT_INTERVAL)
    group_share_assignment_interval_ms: int = setting(
        INT,
        1_000,
        "Minimum interval, in ms, between assignment computations for a share group.",
        at_least(0),
        dynamic=True,
    )
    group_share_min_assignment_interval_ms: int = lowest(0, ASSIGNMENT_INTERVAL, at_least(0))
    group_share_max_assignment_interval_ms: int = highest(15_000, ASSIGNMENT_INTERVAL, at_least(0))
    group_share_max_size: int = setting(INT, 200, "Maximum number of members in a share group.", between(1, 1_000))
    group_share_max_share_sessions: int = setting(
        INT,
        2_000,
        "Maximum number of share sessions on a broker. Each member that fetches from the broker uses one.",
        at_least(1),
    )
    group_share_delivery_count_limit: int = setting(
        INT,
        5,
        "Maximum number of delivery attempts in a share group, after which a record is archived and not delivered "
        "again.",
        between(2, _MAX_DELIVERIES),
    )
    group_share_min_delivery_count_limit: int = lowest(2, DELIVERY_LIMIT, between(2, 5))
    group_share_max_delivery_count_limit: int = highest(_MAX_DELIVERIES, DELIVERY_LIMIT, between(5, _MAX_DELIVERIES))
    group_share_record_lock_duration_ms: int = setting(
        INT,
        30_000,
        "How long a member of a share group has to acknowledge a record before the record's lock expires, in ms.",
        between(1_000, MAX_HOLD_MS),
    )
    group_share_min_record_lock_duration_ms: int = lowest(15_000, LOCK_DURATION, between(1_000, 30_000))
    group_share_max_record_lock_duration_ms: int = highest(MAX_HOLD_MS, LOCK_DURATION, between(30_000, MAX_HOLD_MS))
    group_share_partition_max_record_locks: int = setting(
        INT,
        2_000,
        "Maximum number of in-flight records per partition for a share group.",
        between(100, 10_000),
    )
    group_share_min_partition_max_record_locks: int = lowest(100, MAX_LOCKS, between(100, 2_000))
    group_share_max_partition_max_record_locks: int = highest(4_000, MAX_LOCKS, between(2_000, 10_000))
    group_share_max_release_backoff_ms: int = setting(
        INT,
        MAX_HOLD_MS,
        "Maximum backoff, in ms, before a record is redelivered. Limits `share.release.backoff.max.ms` of every "
        "share group.",
        at_least(1),
    )
    group_share_initialize_retry_interval_ms: int = setting(
        INT,
        30_000,
        "Interval, in ms, at which the broker retries initializing the state of a new share partition.",
        at_least(1),
        internal=True,
    )
    share_coordinator_state_topic_num_partitions: int = setting(
        INT,
        50,
        "Number of partitions of `__share_group_state`. It cannot change after the topic is created.",
        at_least(1),
    )
    share_coordinator_state_topic_replication_factor: int = setting(
        SHORT, 3, "Replication factor of `__share_group_state`, capped at the number of brokers.", at_least(1)
    )
    share_coordinator_state_topic_min_isr: int = setting(
        SHORT,
        2,
        "`min.insync.replicas` of `__share_group_state`, capped at its replication factor.",
        at_least(1),
    )
    share_coordinator_state_topic_segment_bytes: int = setting(
        INT, 100 * MIB, "Segment size of `__share_group_state` in bytes.", at_least(MIB)
    )
    share_coordinator_write_timeout_ms: int = setting(
        INT,
        5_000,
        "Timeout, in ms, for replicating a share group's acknowledgment, after which the acknowledgment fails.",
        at_least(1),
    )

    errors_deadletterqueue_topic_name_prefix: str = setting(
        STRING, "dlq.", "Required prefix for the topic names of dead-letter queues.", dynamic=True
    )
    errors_deadletterqueue_auto_create_topics_enable: bool = setting(
        BOOLEAN, False, "Creates a share group's dead-letter queue automatically when it is first needed.", dynamic=True
    )

    def share_group_problem(self, own: Mapping[str, str] = MappingProxyType({})) -> tuple[str, str] | None:
        """Returns the first setting outside of its limits, and the reason.

        `own` are the settings of one group, by their names without `group.`.
        """
        return self._out_of_limits(own, *_BOUNDED) or self._rare_heartbeats(own, "share") or self._long_pause(own)

    def _long_pause(self, own: Mapping[str, str]) -> tuple[str, str] | None:
        limit = self.group_share_max_release_backoff_ms
        maximum = int(own.get(MAX_RELEASE_BACKOFF, min(DEFAULT_MAX_BACKOFF_MS, limit)))
        if maximum > limit:
            return MAX_RELEASE_BACKOFF, f"must be at most group.share.max.release.backoff.ms ({limit})."
        if int(own.get(RELEASE_BACKOFF, 0)) > maximum:
            return RELEASE_BACKOFF, f"must be at most {MAX_RELEASE_BACKOFF} ({maximum})."
        return None
