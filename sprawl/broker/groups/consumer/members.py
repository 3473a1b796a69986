"""The members of a consumer group: their subscription, and the partitions that they have now."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from enum import IntEnum

from sprawl.base.config.consumer_groups import (
    ASSIGNMENT_INTERVAL,
    ASSIGNOR_OFFLOAD,
    HEARTBEAT_INTERVAL,
    SESSION_TIMEOUT,
)
from sprawl.broker.groups.requests import Strategy
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.cluster.metadata.own_settings import OwnGroupSettings

Partitions = frozenset[TopicIdPartition]
PartitionEpochs = Mapping[TopicIdPartition, int]
"""Partitions of a member, each with the member epoch in which the member got it."""

JOIN_EPOCH = 0
LEAVE_EPOCH = -1
STATIC_LEAVE_EPOCH = -2
"""The epoch of a static member that leaves temporarily and keeps its assignment."""


class MemberState(IntEnum):
    """A member's reconciliation state, with Kafka's numeric values."""

    STABLE = 0
    UNREVOKED_PARTITIONS = 1
    """The member must revoke partitions before it gets others."""
    UNRELEASED_PARTITIONS = 2
    """The member waits for partitions that other members still have."""
    UNKNOWN = 127
    """A state that a later version of Kafka wrote. The member is fenced, and must rejoin."""


@dataclass(frozen=True, slots=True)
class ClassicMember:
    """A member that still uses JoinGroup, SyncGroup and Heartbeat."""

    session_timeout_ms: int
    strategies: tuple[Strategy, ...]
    """In order of preference. The member gets its assignments by the first one."""


@dataclass(frozen=True, slots=True)
class MemberDetails:
    client_id: str = ""
    client_host: str = ""
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    topics: frozenset[str] = frozenset()
    regex: str = ""
    """Empty if the member subscribes to names only."""
    assignor: str | None = None
    classic: ClassicMember | None = None
    """None if the member uses the consumer protocol."""


@dataclass(frozen=True, slots=True)
class CurrentAssignment:
    epoch: int = JOIN_EPOCH
    previous_epoch: int = JOIN_EPOCH
    """The previous epoch, which is still accepted in case the last response was lost."""
    state: MemberState = MemberState.STABLE
    assigned: PartitionEpochs = field(default_factory=dict)
    revoking: PartitionEpochs = field(default_factory=dict)
    """Partitions that the member must revoke."""


@dataclass(frozen=True, slots=True)
class ResolvedRegex:
    topics: frozenset[str]
    version: int
    """Offset of the metadata image whose topics were matched."""
    resolved_ms: int


@dataclass(frozen=True, slots=True)
class ConsumerGroupSettings:
    session_timeout_ms: int
    heartbeat_interval_ms: int
    assignors: tuple[str, ...]
    """The first one is used unless members ask for another."""
    max_size: int
    assignment_interval_ms: int
    """Minimum interval between target assignments, so that members that start together cause only a few."""
    assigns_in_threads: bool
    """Large target assignments are made in a thread, so that they do not block the event loop."""
    regex_refresh_interval_ms: int

    def of_group(self, overrides: OwnGroupSettings) -> ConsumerGroupSettings:
        """Returns the settings with a group's overrides applied."""
        return replace(
            self,
            session_timeout_ms=overrides.get(SESSION_TIMEOUT, self.session_timeout_ms),
            heartbeat_interval_ms=overrides.get(HEARTBEAT_INTERVAL, self.heartbeat_interval_ms),
            assignment_interval_ms=overrides.get(ASSIGNMENT_INTERVAL, self.assignment_interval_ms),
            assigns_in_threads=overrides.get(ASSIGNOR_OFFLOAD, self.assigns_in_threads),
        )


@dataclass(frozen=True, slots=True)
class ConsumerHeartbeat:
    """A member's heartbeat. A field that is None is unchanged since the previous one."""

    member_id: str
    epoch: int
    client_id: str
    client_host: str
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int | None = None
    topics: frozenset[str] | None = None
    regex: str | None = None
    assignor: str | None = None
    owned: Partitions | None = None

    @property
    def is_full(self) -> bool:
        """True for a full heartbeat, whose response must include the assignment."""
        subscribes = self.topics is not None or self.regex is not None
        return self.rebalance_timeout_ms is not None and subscribes and self.owned is not None


@dataclass(frozen=True, slots=True)
class HeartbeatResult:
    member_id: str
    epoch: int
    heartbeat_interval_ms: int
    assigned: PartitionEpochs | None = None
    """None if the assignment is unchanged."""
