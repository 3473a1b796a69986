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
"""Settings that a single group may have too. A broker's have the prefix `group.`."""
KEY_ORDER: Final = "share.key.order.mode"
"""Setting of a group: the order of records with the same key."""
RELEASE_BACKOFF_MODE: Final = "share.release.backoff.mode"
RELEASE_BACKOFF: Final = "share.release.backoff.ms"
MAX_RELEASE_BACKOFF: Final = "share.release.backoff.max.ms"
"""Settings of a group: the pause of a record after a delivery that failed (KIP-1395)."""
DEAD_LETTER_QUEUE: Final = "errors.deadletterqueue.topic.name"
"""Setting of a group: the topic for dead letters."""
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
        INT, 45_000, "Time without a heartbeat after which a member is removed from its share group.", at_least(1)
    )
    group_share_min_session_timeout_ms: int = lowest(45_000, SESSION_TIMEOUT)
    group_share_max_session_timeout_ms: int = highest(60_000, SESSION_TIMEOUT)
    group_share_heartbeat_interval_ms: int = setting(
        INT, 5_000, "Time between two heartbeats of a member of a share group.", at_least(1)
    )
    group_share_min_heartbeat_interval_ms: int = lowest(5_000, HEARTBEAT_INTERVAL)
    group_share_max_heartbeat_interval_ms: int = highest(15_000, HEARTBEAT_INTERVAL)
    group_share_assignment_interval_ms: int = setting(
        INT, 1_000, "Shortest time between two assignments of a share group.", at_least(0), dynamic=True
    )
    group_share_min_assignment_interval_ms: int = lowest(0, ASSIGNMENT_INTERVAL, at_least(0))
    group_share_max_assignment_interval_ms: int = highest(15_000, ASSIGNMENT_INTERVAL, at_least(0))
    group_share_max_size: int = setting(INT, 200, "Largest number of members of a share group.", between(1, 1_000))
    group_share_max_share_sessions: int = setting(
        INT,
        2_000,
        "Largest number of share sessions of a broker. Each member that fetches from it has one.",
        at_least(1),
    )
    group_share_delivery_count_limit: int = setting(
        INT,
        5,
        "Number of deliveries after which the broker archives a record, so that no member gets it again.",
        between(2, 10),
    )
    group_share_min_delivery_count_limit: int = lowest(2, DELIVERY_LIMIT, between(2, 5))
    group_share_max_delivery_count_limit: int = highest(10, DELIVERY_LIMIT, between(5, 25))
    group_share_record_lock_duration_ms: int = setting(
        INT, 30_000, "Time in which a member must acknowledge a record.", between(1_000, 3_600_000)
    )
    group_share_min_record_lock_duration_ms: int = lowest(15_000, LOCK_DURATION, between(1_000, 30_000))
    group_share_max_record_lock_duration_ms: int = highest(60_000, LOCK_DURATION, between(30_000, 3_600_000))
    group_share_partition_max_record_locks: int = setting(
        INT,
        2_000,
        "Largest number of records of a partition that are being delivered to a share group.",
        between(100, 10_000),
    )
    group_share_min_partition_max_record_locks: int = lowest(100, MAX_LOCKS, between(100, 2_000))
    group_share_max_partition_max_record_locks: int = highest(4_000, MAX_LOCKS, between(2_000, 10_000))
    group_share_max_release_backoff_ms: int = setting(
        INT,
        60_000,
        "The longest pause before a record is delivered again: the greatest `share.release.backoff.max.ms` of a group.",
        at_least(1),
    )
    group_share_initialize_retry_interval_ms: int = setting(
        INT,
        30_000,
        "Time after which the broker repeats the request for the state of a new share partition.",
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
        SHORT, 3, "Replicas of `__share_group_state`: this many, or as many as there are nodes.", at_least(1)
    )
    share_coordinator_state_topic_min_isr: int = setting(
        SHORT,
        2,
        "`min.insync.replicas` of `__share_group_state`: this many, or fewer if it has fewer replicas.",
        at_least(1),
    )
    share_coordinator_state_topic_segment_bytes: int = setting(
        INT, 100 * MIB, "Segment size of `__share_group_state`.", at_least(MIB)
    )
    share_coordinator_write_timeout_ms: int = setting(
        INT, 5_000, "Longest time for replicating an acknowledgement. Then the acknowledgement fails.", at_least(1)
    )

    errors_deadletterqueue_topic_name_prefix: str = setting(
        STRING, "dlq.", "Prefix that the name of a dead-letter queue must have.", dynamic=True
    )
    errors_deadletterqueue_auto_create_topics_enable: bool = setting(
        BOOLEAN, False, "Creates the dead-letter queue of a share group when the first record needs it.", dynamic=True
    )

    def share_group_problem(self, own: Mapping[str, str] = MappingProxyType({})) -> tuple[str, str] | None:
        """Returns the first setting outside of its limits, and the reason.

        `own` are the settings of one group, by their names without `group.`.
        """
        return self._out_of_limits(own, *_BOUNDED) or self._rare_heartbeats(own, "share") or self._long_pause(own)

    def _long_pause(self, own: Mapping[str, str]) -> tuple[str, str] | None:
        limit = self.group_share_max_release_backoff_ms
        maximum = int(own.get(MAX_RELEASE_BACKOFF, limit))
        if maximum > limit:
            return MAX_RELEASE_BACKOFF, f"must be at most group.share.max.release.backoff.ms ({limit})."
        if int(own.get(RELEASE_BACKOFF, 0)) > maximum:
            return RELEASE_BACKOFF, f"must be at most {MAX_RELEASE_BACKOFF} ({maximum})."
        return None
