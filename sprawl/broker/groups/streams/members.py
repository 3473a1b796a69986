"""The members of a streams group, their heartbeats, and the settings that apply to them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter

from sprawl.base.config.streams_groups import (
    ASSIGNMENT_INTERVAL,
    ASSIGNOR_OFFLOAD,
    HEARTBEAT_INTERVAL,
    INITIAL_DELAY,
    RACK_TAGS,
    RECOVERY_LAG,
    SESSION_TIMEOUT,
    STANDBY_REPLICAS,
    TASK_OFFSET_INTERVAL,
)
from sprawl.broker.groups.streams.topic_plan import StatusDetail
from sprawl.broker.groups.streams.topology import AssignedTasks, InternalTopic, StreamsTopology, TaskId
from sprawl.cluster.metadata.own_settings import OwnGroupSettings

Endpoint = tuple[str, int]
"""Host and port where an application answers interactive queries."""
TaskOffsets = Mapping[TaskId, int]


@dataclass(frozen=True, slots=True)
class StreamsMemberDetails:
    client_id: str = ""
    client_host: str = ""
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int = -1
    topology_epoch: int = 0
    process_id: str = ""
    """Members of one process are threads that share a directory for states."""
    endpoint: Endpoint | None = None
    client_tags: tuple[tuple[str, str], ...] = ()

    def has_same_assignment_inputs(self, other: StreamsMemberDetails) -> bool:
        """Returns whether the fields that affect the assignment are equal."""
        inputs = attrgetter("topology_epoch", "rack_id", "process_id", "client_tags")
        return inputs(self) == inputs(other)


@dataclass(frozen=True, slots=True)
class StreamsGroupSettings:
    session_timeout_ms: int
    heartbeat_interval_ms: int
    max_size: int
    assignment_interval_ms: int
    """Minimum interval between assignments, so that members that start together cause only a few."""
    assigns_in_threads: bool
    """Large target assignments are made in a thread, so that they do not block the event loop."""
    initial_delay_ms: int
    """How long a group waits for further members before its first assignment."""
    standby_replicas: int
    rack_tags: tuple[str, ...]
    """Keys of client tags that each member must have."""
    task_offset_interval_ms: int
    acceptable_recovery_lag: int

    def of_group(self, overrides: OwnGroupSettings) -> StreamsGroupSettings:
        """Returns the settings with a group's overrides applied."""
        return replace(
            self,
            session_timeout_ms=overrides.get(SESSION_TIMEOUT, self.session_timeout_ms),
            heartbeat_interval_ms=overrides.get(HEARTBEAT_INTERVAL, self.heartbeat_interval_ms),
            assignment_interval_ms=overrides.get(ASSIGNMENT_INTERVAL, self.assignment_interval_ms),
            assigns_in_threads=overrides.get(ASSIGNOR_OFFLOAD, self.assigns_in_threads),
            initial_delay_ms=overrides.get(INITIAL_DELAY, self.initial_delay_ms),
            standby_replicas=overrides.get(STANDBY_REPLICAS, self.standby_replicas),
            rack_tags=overrides.get(RACK_TAGS, self.rack_tags),
            task_offset_interval_ms=overrides.get(TASK_OFFSET_INTERVAL, self.task_offset_interval_ms),
            acceptable_recovery_lag=overrides.get(RECOVERY_LAG, self.acceptable_recovery_lag),
        )

    @property
    def assignment_configs(self) -> tuple[tuple[str, str], ...]:
        """The settings whose change triggers a new assignment, in their stored form."""
        tags = (("rack.aware.assignment.tags", ",".join(self.rack_tags)),) if self.rack_tags else ()
        return (("num.standby.replicas", str(self.standby_replicas)), *tags)


@dataclass(frozen=True, slots=True)
class StreamsHeartbeat:
    """A member's heartbeat. A field that is None is unchanged since the previous one."""

    member_id: str
    epoch: int
    client_id: str
    client_host: str
    instance_id: str | None = None
    rack_id: str | None = None
    rebalance_timeout_ms: int | None = None
    topology: StreamsTopology | None = None
    """The topology, which only joining members send."""
    owned: AssignedTasks | None = None
    process_id: str | None = None
    endpoint: Endpoint | None = None
    client_tags: tuple[tuple[str, str], ...] | None = None
    offsets: TaskOffsets | None = None
    """Positions in the changelogs of the member's tasks."""
    end_offsets: TaskOffsets | None = None
    endpoints_epoch: int = -1
    """Epoch of the endpoint information that the member has."""
    requests_shutdown: bool = False
    """True if this member cannot continue, and requests a shutdown of the whole application."""


@dataclass(frozen=True, slots=True)
class EndpointPartitions:
    """Partitions whose records and states a member has, for interactive queries. A process has one for each thread."""

    endpoint: Endpoint
    active: Mapping[str, Sequence[int]]
    standby: Mapping[str, Sequence[int]]


@dataclass(frozen=True, slots=True)
class StreamsHeartbeatResult:
    member_id: str
    epoch: int
    settings: StreamsGroupSettings
    heartbeat_interval_ms: int = 0
    statuses: Sequence[StatusDetail] = ()
    tasks: AssignedTasks | None = None
    """None if the member's tasks are unchanged."""
    endpoints_epoch: int = 0
    endpoints: Sequence[EndpointPartitions] | None = None
    """None if the member already has the current endpoints."""
    missing_topics: Sequence[InternalTopic] = ()
    """Internal topics that must be created before the application can run."""
