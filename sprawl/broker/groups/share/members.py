"""The members of a share group, and the share partitions that the group reads."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from uuid import UUID

from sprawl.base.config.share_groups import (
    ASSIGNMENT_INTERVAL,
    HEARTBEAT_INTERVAL,
    KEY_ORDER,
    RELEASE_BACKOFF_MODE,
    SESSION_TIMEOUT,
)
from sprawl.broker.groups.consumer.members import JOIN_EPOCH, Partitions
from sprawl.cluster.metadata.own_settings import OwnGroupSettings


@dataclass(frozen=True, slots=True)
class ShareMemberDetails:
    client_id: str = ""
    client_host: str = ""
    rack_id: str | None = None
    topics: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class ShareAssignment:
    epoch: int = JOIN_EPOCH
    previous_epoch: int = JOIN_EPOCH
    """The previous epoch, which is still accepted in case the last response was lost."""
    partitions: Partitions = frozenset()


@dataclass(frozen=True, slots=True)
class StoredStates:
    """The share partitions that have a state at the share coordinator, or soon will have one."""

    initializing: Partitions = frozenset()
    initialized: Partitions = frozenset()
    deleting: frozenset[UUID] = frozenset()
    """Topics whose states are being deleted."""
    names: Mapping[UUID, str] = field(default_factory=dict)
    """Names of these topics, for Kafka's tools."""
    lost_ms: Mapping[UUID, int] = field(default_factory=dict)
    """The time at which a state of each topic was last found missing. Resetting the topic's offsets removes it."""


@dataclass(frozen=True, slots=True)
class ShareGroupSettings:
    session_timeout_ms: int
    heartbeat_interval_ms: int
    max_size: int
    assignment_interval_ms: int
    """Minimum interval between assignments, so that members that start together cause only a few."""
    initialize_retry_ms: int
    is_queue: bool = False
    """True for a group with key order or backoff."""

    def of_group(self, overrides: OwnGroupSettings) -> ShareGroupSettings:
        """Returns the settings with a group's overrides applied."""
        return replace(
            self,
            session_timeout_ms=overrides.get(SESSION_TIMEOUT, self.session_timeout_ms),
            heartbeat_interval_ms=overrides.get(HEARTBEAT_INTERVAL, self.heartbeat_interval_ms),
            assignment_interval_ms=overrides.get(ASSIGNMENT_INTERVAL, self.assignment_interval_ms),
            is_queue=any(overrides.get(name, "off") != "off" for name in (KEY_ORDER, RELEASE_BACKOFF_MODE)),
        )


@dataclass(frozen=True, slots=True)
class ShareHeartbeat:
    """A member's heartbeat. A field that is None is unchanged since the previous one."""

    member_id: str
    epoch: int
    client_id: str
    client_host: str
    rack_id: str | None = None
    topics: frozenset[str] | None = None


@dataclass(frozen=True, slots=True)
class ShareHeartbeatResult:
    member_id: str
    epoch: int
    heartbeat_interval_ms: int
    assigned: Partitions | None = None
    """None if the assignment is unchanged."""
