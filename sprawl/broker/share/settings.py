"""The settings of the share coordinator's topic, and the group settings that control delivery."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Final

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.groups import duration_ms
from sprawl.base.config.share_groups import (
    DEAD_LETTER_QUEUE,
    DEFAULT_MAX_BACKOFF_MS,
    DELIVERY_LIMIT,
    KEY_ORDER,
    LOCK_DURATION,
    MAX_HOLD_MS,
    MAX_LOCKS,
    MAX_RELEASE_BACKOFF,
    RELEASE_BACKOFF,
    RELEASE_BACKOFF_MODE,
)
from sprawl.broker.coordinators.led_partitions import CoordinatorTopicSettings
from sprawl.broker.share.record_states import DeliverySettings, KeyOrderMode, QueueSettings, ReleaseBackoff
from sprawl.cluster.metadata.own_settings import OwnGroupSettings

TOPIC: Final = "__share_group_state"
_BY_DURATION: Final = "by_duration:"


class ResetPoint(Enum):
    LATEST = auto()
    EARLIEST = auto()
    BY_DURATION = auto()


@dataclass(frozen=True, slots=True)
class OffsetReset:
    """The position at which a group starts to consume a new topic (`share.auto.offset.reset`)."""

    point: ResetPoint = ResetPoint.LATEST
    duration_ms: int = 0
    """Age of the first record to deliver, for `BY_DURATION`."""

    @classmethod
    def parse(cls, text: str) -> OffsetReset:
        """Parses the setting, which was validated when it was set."""
        if text.startswith(_BY_DURATION):
            return cls(ResetPoint.BY_DURATION, duration_ms(text.removeprefix(_BY_DURATION)) or 0)
        return cls(ResetPoint[text.upper()])


@dataclass(frozen=True, slots=True)
class ShareSettings:
    delivery: DeliverySettings = field(default_factory=DeliverySettings)
    reset: OffsetReset = field(default_factory=OffsetReset)
    read_committed: bool = False
    max_backoff_ms: int = MAX_HOLD_MS
    """The broker's limit on the backoff of a record after a failed delivery."""

    @classmethod
    def of(cls, config: BrokerConfig) -> ShareSettings:
        return cls(
            DeliverySettings(
                lock_ms=config.group_share_record_lock_duration_ms,
                delivery_limit=config.group_share_delivery_count_limit,
                max_locks=config.group_share_partition_max_record_locks,
            ),
            max_backoff_ms=config.group_share_max_release_backoff_ms,
        )

    def of_group(self, own: OwnGroupSettings, *, has_dead_letters: bool) -> ShareSettings:
        """Returns the settings with a group's overrides. `has_dead_letters` is True if the cluster supports them."""
        delivery, read_committed = self.delivery, own.get("share.isolation.level", "") == "read_committed"
        order, backoff = KeyOrderMode(own.get(KEY_ORDER, KeyOrderMode.OFF)), self._backoff(own)
        has_queue = order is not KeyOrderMode.OFF or backoff is not None
        return replace(
            self,
            delivery=replace(
                delivery,
                lock_ms=own.get(LOCK_DURATION, delivery.lock_ms),
                delivery_limit=own.get(DELIVERY_LIMIT, delivery.delivery_limit),
                max_locks=own.get(MAX_LOCKS, delivery.max_locks),
                may_renew=own.get("share.renew.acknowledge.enable", True),
                has_dead_letter_queue=has_dead_letters and bool(own.get(DEAD_LETTER_QUEUE, "")),
                queue=QueueSettings(order, read_committed, backoff) if has_queue else None,
            ),
            reset=OffsetReset.parse(own.get("share.auto.offset.reset", "latest")),
            read_committed=read_committed,
        )

    def _backoff(self, own: OwnGroupSettings) -> ReleaseBackoff | None:
        mode = own.get(RELEASE_BACKOFF_MODE, "off")
        if mode == "off":
            return None
        first_ms = own.get(RELEASE_BACKOFF, 2_000)
        max_ms = own.get(MAX_RELEASE_BACKOFF, min(max(DEFAULT_MAX_BACKOFF_MS, first_ms), self.max_backoff_ms))
        return ReleaseBackoff(min(first_ms, max_ms), max_ms, grows=mode == "exponential")


@dataclass(frozen=True, slots=True)
class ShareStateSettings:
    partitions: int = 50
    """Partitions of `__share_group_state` when it is created."""
    replication_factor: int = 3
    min_in_sync: int = 2
    segment_bytes: int = 100 * 1024 * 1024
    write_timeout_ms: int = 5_000

    @classmethod
    def of(cls, config: BrokerConfig) -> ShareStateSettings:
        return cls(
            partitions=config.share_coordinator_state_topic_num_partitions,
            replication_factor=config.share_coordinator_state_topic_replication_factor,
            min_in_sync=config.share_coordinator_state_topic_min_isr,
            segment_bytes=config.share_coordinator_state_topic_segment_bytes,
            write_timeout_ms=config.share_coordinator_write_timeout_ms,
        )

    @property
    def topic(self) -> CoordinatorTopicSettings:
        """Describes `__share_group_state` as Kafka creates it."""
        config = {
            "cleanup.policy": "delete",
            "compression.type": "producer",
            "min.insync.replicas": str(self.min_in_sync),
            "retention.ms": "-1",
            "segment.bytes": str(self.segment_bytes),
        }
        return CoordinatorTopicSettings(TOPIC, self.partitions, self.replication_factor, config)
