"""Changes the members of a streams group and their tasks.

`sprawl.broker.groups.membership` has the rules that other kinds of groups share.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from sprawl.broker.groups.consumer.records import by_topic
from sprawl.broker.groups.membership import GroupMembership
from sprawl.broker.groups.records import encode
from sprawl.broker.groups.requests import Instant
from sprawl.broker.groups.streams.assignor import StreamsAssignorMember, assign_tasks
from sprawl.broker.groups.streams.members import (
    EndpointPartitions,
    StreamsGroupSettings,
    StreamsMemberDetails,
    TaskOffsets,
)
from sprawl.broker.groups.streams.reconciliation import reconcile_tasks
from sprawl.broker.groups.streams.records import (
    NO_TOPOLOGY,
    StreamsCurrentRecord,
    StreamsEpochRecord,
    StreamsMemberRecord,
    StreamsTargetRecord,
)
from sprawl.broker.groups.streams.state import StreamsGroupState
from sprawl.broker.groups.streams.topic_plan import TopicPlan, plan_topics
from sprawl.broker.groups.streams.topology import NO_TASKS, AssignedTasks, CurrentTasks, TaskIds
from sprawl.broker.groups.subscribed_topics import metadata_hash_of
from sprawl.cluster.metadata.image import MetadataImage
from sprawl_protocol.errors import ApiError, ErrorCode

SMALL: Final = 300
"""Maximum members plus tasks to assign on the event loop, which takes under 2 ms."""


@dataclass(frozen=True, slots=True)
class TaskAssignmentPlan:
    """The inputs for computing a streams group's target assignment.

    A large plan can run in a thread while the group keeps serving requests.
    """

    group_id: str
    epoch: int
    """The group's epoch."""
    members: Mapping[str, StreamsAssignorMember]
    targets: Mapping[str, AssignedTasks]
    """The present targets."""
    tasks: Mapping[str, int]
    """Number of tasks by subtopology. Empty if the application cannot run, so that members give up theirs."""
    stateful: frozenset[str]
    """Subtopologies with states, whose tasks have standby copies."""
    standbys: int

    def make(self) -> Sequence[StreamsTargetRecord]:
        """Returns the target assignments that change, ready for the log."""
        targets = assign_tasks(self.members, self.tasks, self.stateful, self.standbys)
        records = [
            StreamsTargetRecord(self.group_id, member_id, target)
            for member_id, target in targets.items()
            if target != self.targets.get(member_id, NO_TASKS)
        ]
        return [replace(record, encoded=encode(record)) for record in records]


class EndpointCache:
    """Caches the partitions at each member's endpoint, because every heartbeat of a rebalance needs all of them.

    An entry is valid until its member's tasks or the application's topics change.
    """

    def __init__(self) -> None:
        self._by_member: dict[str, _CachedEndpoint] = {}

    def of_group(self, state: StreamsGroupState, image: MetadataImage) -> list[EndpointPartitions]:
        """Returns an entry for each member with an endpoint. Members of one process have the same endpoint."""
        topics, previous, by_member = state.stored_epoch.metadata_hash, self._by_member, dict[str, _CachedEndpoint]()
        for member_id, details in state.members.items():
            if details.endpoint is None:
                continue
            current, cached = state.current_of(member_id), previous.get(member_id)
            if (
                cached is None
                or cached.details is not details
                or cached.current is not current
                or cached.topics != topics
            ):
                active, standby = (
                    _partitions(state, tasks, image) for tasks in (current.assigned.active, current.assigned.standby)
                )
                cached = _CachedEndpoint(
                    details, current, topics, EndpointPartitions(details.endpoint, active, standby)
                )
            by_member[member_id] = cached
        self._by_member = by_member
        return [cached.entry for cached in by_member.values()]


class _CachedEndpoint(NamedTuple):
    details: StreamsMemberDetails
    current: CurrentTasks
    topics: int
    """The hash of the application's topics."""
    entry: EndpointPartitions


def _partitions(state: StreamsGroupState, tasks: TaskIds, image: MetadataImage) -> dict[str, list[int]]:
    """Returns the partitions that tasks read. Topics with fewer partitions than others have none for some tasks."""
    inputs = {subtopology.name: subtopology.inputs for subtopology in state.topology.subtopologies}
    by_topic_name: dict[str, list[int]] = {}
    for subtopology, partitions in by_topic(tasks).items():
        for name in inputs.get(subtopology, ()):
            topic = image.topics.get(name)
            read = [partition for partition in partitions if topic is not None and partition < len(topic.partitions)]
            if read:
                by_topic_name[name] = read
    return by_topic_name


@dataclass(slots=True)
class StreamsSessions:
    """A group's unreplicated state, which drafts share and a coordinator failover resets."""

    first_assignment_ms: float = 0.0
    """Earliest time of the first assignment, by the monotonic clock."""
    endpoints_epoch: int = 0
    """Bumped whenever the tasks of a member with an endpoint change."""
    endpoints: EndpointCache = field(default_factory=EndpointCache)
    shut_down_by: str | None = None
    """The member that has asked all others to stop."""
    offsets: dict[str, TaskOffsets] = field(default_factory=dict)
    """Positions in the changelogs, as members report them."""
    end_offsets: dict[str, TaskOffsets] = field(default_factory=dict)


class StreamsMembership(GroupMembership[StreamsGroupState, StreamsGroupSettings]):
    no_target = NO_TASKS
    max_size_name = "group.streams.max.size"

    def __init__(self, state: StreamsGroupState, defaults: StreamsGroupSettings) -> None:
        super().__init__(state, defaults)
        self.sessions: Final = StreamsSessions()
        self.topic_plan = TopicPlan()

    def _plan_topics(self, image: MetadataImage) -> TopicPlan:
        """Makes a new plan when topics of the cluster have changed."""
        if not self.has_seen(image):
            self.topic_plan, self._seen_topics = plan_topics(self.state.topology, image), image.topics
        return self.topic_plan

    def check_owned_tasks(self, owned: AssignedTasks | None, image: MetadataImage) -> None:
        """Checks that the tasks that a member reports exist in the topology. Raises `ApiError`."""
        plan = self._plan_topics(image)
        if owned is None or plan.problem is not None:
            return
        for subtopology, partition in owned.active | owned.standby:
            if not 0 <= partition < plan.tasks.get(subtopology, 0):
                raise ApiError(
                    ErrorCode.INVALID_REQUEST,
                    f"group {self.state.group_id!r} has no task {partition} of subtopology {subtopology!r}",
                )

    # Members

    def put(
        self,
        member_id: str,
        details: StreamsMemberDetails,
        owned: AssignedTasks | None,
        now: Instant,
        image: MetadataImage,
    ) -> CurrentTasks:
        """Adds or changes a member, and moves it towards the target assignment. Returns its current tasks.

        `owned` are the tasks that the member reports, or None if it reports none. Raises `ApiError`.
        """
        state, previous = self.state, self.state.members.get(member_id)
        if not state.members:
            self.sessions.first_assignment_ms = now.monotonic_ms + self.settings.initial_delay_ms
        if details != previous:
            self.write(StreamsMemberRecord(state.group_id, member_id, details))
        self.follow_topics(image, changed=previous is None or not details.has_same_assignment_inputs(previous))
        self.assign(now, image)
        before = state.current_of(member_id)
        current = reconcile_tasks(state, member_id, owned)
        if current != state.current.get(member_id):
            self.write(StreamsCurrentRecord(state.group_id, member_id, current))
            self.expect_revocation(member_id, now)
        moved = details.endpoint is not None and current.assigned != before.assigned
        if moved or details.endpoint != (previous and previous.endpoint):
            self.sessions.endpoints_epoch += 1
        return current

    def fence(self, member_ids: Iterable[str], now: Instant, image: MetadataImage) -> None:
        super().fence(member_ids, now, image)
        if not self.state.members:
            self.sessions.shut_down_by = None

    def remove(self, member_id: str) -> None:
        sessions = self.sessions
        if self.state.members[member_id].endpoint is not None:
            sessions.endpoints_epoch += 1
        sessions.offsets.pop(member_id, None)
        sessions.end_offsets.pop(member_id, None)
        super().remove(member_id)

    # Target assignments

    def follow_topics(self, image: MetadataImage, *, changed: bool) -> None:
        """Bumps the group epoch if `changed`, or if the application's topics or settings have changed."""
        state, stored = self.state, self.state.stored_epoch
        ready = self._plan_topics(image).problem is None
        updated = replace(
            stored,
            metadata_hash=metadata_hash_of(state.topology.required_topics, image),
            validated_topology=state.topology.epoch if ready else NO_TOPOLOGY,
            assignment_settings=self.settings.assignment_configs,
        )
        if changed or updated != stored:
            self.write(StreamsEpochRecord(state.group_id, replace(updated, epoch=state.next_epoch)))

    def is_outdated(self, now: Instant, image: MetadataImage) -> bool:
        return now.monotonic_ms >= self.sessions.first_assignment_ms and super().is_outdated(now, image)

    def is_large(self, image: MetadataImage) -> bool:
        tasks = sum(self._plan_topics(image).tasks.values())
        return len(self.state.members) + tasks * (1 + self.settings.standby_replicas) > SMALL

    def new_plan(self, image: MetadataImage) -> TaskAssignmentPlan:
        state, members = self.state, {}
        for member_id, details in state.members.items():
            assigned, offsets = state.current_of(member_id).assigned, self.sessions.offsets.get(member_id, {})
            members[member_id] = StreamsAssignorMember(details.process_id, assigned.active, assigned.standby, offsets)
        stateful = frozenset(subtopology.name for subtopology in state.topology.subtopologies if subtopology.changelogs)
        tasks, standbys = self._plan_topics(image).tasks, self.settings.standby_replicas
        return TaskAssignmentPlan(state.group_id, state.epoch, members, dict(state.target), tasks, stateful, standbys)

    def apply_target(self, plan: TaskAssignmentPlan, targets: Iterable[StreamsTargetRecord], now: Instant) -> None:
        # The first tasks must not wait for the interval, because no member has any yet.
        super().apply_target(plan, targets, now if plan.tasks else Instant(now.monotonic_ms, 0))
