"""The broker settings that apply to groups and their coordinator."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.consumer_groups import MigrationPolicy
from sprawl.broker.coordinators.led_partitions import CoordinatorTopicSettings
from sprawl.broker.groups.consumer.members import ConsumerGroupSettings
from sprawl.broker.groups.records import TOPIC
from sprawl.broker.groups.requests import GroupLimits
from sprawl.broker.groups.share.members import ShareGroupSettings
from sprawl.broker.groups.streams.members import StreamsGroupSettings

_MINUTE_MS: Final = 60_000


@dataclass(frozen=True, slots=True)
class GroupSettings:
    limits: GroupLimits
    consumers: ConsumerGroupSettings
    migration_policy: MigrationPolicy
    shares: ShareGroupSettings
    streams: StreamsGroupSettings
    offset_metadata_max_bytes: int
    offsets_retention_ms: int
    retention_check_interval_ms: int
    commit_timeout_ms: int
    topic: CoordinatorTopicSettings
    """`__consumer_offsets` as Kafka creates it."""

    @classmethod
    def of(cls, config: BrokerConfig) -> GroupSettings:
        session_timeout_ms, heartbeat_interval_ms = config.consumer_group_timeouts
        return cls(
            limits=GroupLimits(
                min_session_timeout_ms=config.group_min_session_timeout_ms,
                max_session_timeout_ms=config.group_max_session_timeout_ms,
                initial_rebalance_delay_ms=config.group_initial_rebalance_delay_ms,
                max_size=config.group_max_size,
            ),
            consumers=ConsumerGroupSettings(
                session_timeout_ms=session_timeout_ms,
                heartbeat_interval_ms=heartbeat_interval_ms,
                assignors=config.consumer_group_assignors,
                max_size=config.group_consumer_max_size,
                assignment_interval_ms=config.group_consumer_assignment_interval_ms,
                assigns_in_threads=config.group_consumer_assignor_offload_enable,
                regex_refresh_interval_ms=config.group_consumer_regex_refresh_interval_ms,
            ),
            shares=ShareGroupSettings(
                session_timeout_ms=config.group_share_session_timeout_ms,
                heartbeat_interval_ms=config.group_share_heartbeat_interval_ms,
                max_size=config.group_share_max_size,
                assignment_interval_ms=config.group_share_assignment_interval_ms,
                initialize_retry_ms=config.group_share_initialize_retry_interval_ms,
            ),
            streams=StreamsGroupSettings(
                session_timeout_ms=config.group_streams_session_timeout_ms,
                heartbeat_interval_ms=config.group_streams_heartbeat_interval_ms,
                max_size=config.group_streams_max_size,
                assignment_interval_ms=config.group_streams_assignment_interval_ms,
                assigns_in_threads=config.group_streams_assignor_offload_enable,
                initial_delay_ms=config.group_streams_initial_rebalance_delay_ms,
                standby_replicas=config.group_streams_num_standby_replicas,
                rack_tags=config.group_streams_rack_aware_assignment_tags,
                task_offset_interval_ms=config.group_streams_task_offset_interval_ms,
                acceptable_recovery_lag=config.group_streams_acceptable_recovery_lag,
            ),
            migration_policy=MigrationPolicy(config.group_consumer_migration_policy.lower()),
            offset_metadata_max_bytes=config.offset_metadata_max_bytes,
            offsets_retention_ms=config.offsets_retention_minutes * _MINUTE_MS,
            retention_check_interval_ms=config.offsets_retention_check_interval_ms,
            commit_timeout_ms=config.offsets_commit_timeout_ms,
            topic=CoordinatorTopicSettings(
                topic=TOPIC,
                partitions=config.offsets_topic_num_partitions,
                replication_factor=config.offsets_topic_replication_factor,
                config={
                    "cleanup.policy": "compact",
                    "compression.type": "producer",
                    "segment.bytes": str(config.offsets_topic_segment_bytes),
                },
            ),
        )
