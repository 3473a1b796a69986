"""The topology of a Kafka Streams application: its subtopologies, and the topics that they read and write.

Members send it when they join, and the group's log keeps it, both in the same format.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field

from sprawl.broker.groups.consumer.members import JOIN_EPOCH, MemberState
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.messages.streams_groups import CopartitionGroup, KeyValue, Subtopology, TopicInfo, Topology


@dataclass(frozen=True, slots=True)
class InternalTopic:
    """A topic that belongs to the application: a repartition topic or a changelog."""

    name: str
    partitions: int = 0
    """0 if the group's coordinator decides it."""
    replication_factor: int = 0
    """0 for the broker's default."""
    configs: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class StreamsSubtopology:
    """A part of the application whose tasks run independently of other parts."""

    name: str
    source_topics: tuple[str, ...] = ()
    """Topics that exist outside of the application."""
    repartition_sources: tuple[InternalTopic, ...] = ()
    repartition_sinks: tuple[str, ...] = ()
    changelogs: tuple[InternalTopic, ...] = ()
    copartitioned: tuple[frozenset[str], ...] = ()
    """Groups of source topics that must have the same number of partitions."""

    @property
    def inputs(self) -> tuple[str, ...]:
        return (*self.source_topics, *(topic.name for topic in self.repartition_sources))


@dataclass(frozen=True, slots=True)
class StreamsTopology:
    epoch: int
    subtopologies: tuple[StreamsSubtopology, ...] = ()

    @property
    def required_topics(self) -> frozenset[str]:
        """Topics that must exist before the application can run."""
        return frozenset(
            name
            for subtopology in self.subtopologies
            for name in (*subtopology.inputs, *(topic.name for topic in subtopology.changelogs))
        )

    @property
    def all_topics(self) -> frozenset[str]:
        return self.required_topics.union(*(subtopology.repartition_sinks for subtopology in self.subtopologies))

    @property
    def texts(self) -> Iterator[str]:
        """Yields every string that is stored in the log, possibly with duplicates."""
        yield from self.all_topics
        for subtopology in self.subtopologies:
            yield subtopology.name
            for topic in (*subtopology.repartition_sources, *subtopology.changelogs):
                for setting in topic.configs:
                    yield from setting

    @property
    def subtopology_by_input(self) -> Mapping[str, str]:
        return {topic: subtopology.name for subtopology in self.subtopologies for topic in subtopology.inputs}


def invalid_topology(problem: str) -> ApiError:
    return ApiError(ErrorCode.STREAMS_INVALID_TOPOLOGY, f"the topology cannot run: {problem}")


# The format of members and of the log


def read_topology(message: Topology) -> StreamsTopology:
    """Converts the topology that a member sent. Raises `ApiError`."""
    return StreamsTopology(
        message.epoch, tuple(_read_subtopology(subtopology) for subtopology in message.subtopologies)
    )


def _read_subtopology(message: Subtopology) -> StreamsSubtopology:
    repartition_sources = tuple(_read_topic(topic) for topic in message.repartition_source_topics)
    names = [topic.name for topic in repartition_sources]
    return StreamsSubtopology(
        name=message.subtopology_id,
        source_topics=tuple(message.source_topics),
        repartition_sources=repartition_sources,
        repartition_sinks=tuple(message.repartition_sink_topics),
        changelogs=tuple(_read_topic(topic) for topic in message.state_changelog_topics),
        copartitioned=tuple(
            frozenset(
                (
                    *_names_at(message.source_topics, group.source_topics),
                    *_names_at(names, group.repartition_source_topics),
                )
            )
            for group in message.copartition_groups
        ),
    )


def _names_at(names: Sequence[str], indexes: Iterable[int]) -> list[str]:
    requested = list(indexes)
    if not all(0 <= index < len(names) for index in requested):
        raise invalid_topology(
            f"a copartition group refers to source topics at indexes {requested}, but there are only {len(names)} "
            "source topics"
        )
    return [names[index] for index in requested]


def _read_topic(message: TopicInfo) -> InternalTopic:
    configs = tuple((config.key, config.value) for config in message.topic_configs)
    return InternalTopic(message.name, message.partitions, message.replication_factor, configs)


def topology_message(topology: StreamsTopology) -> Topology:
    return Topology(
        epoch=topology.epoch,
        subtopologies=[_subtopology_message(subtopology) for subtopology in topology.subtopologies],
    )


def _subtopology_message(subtopology: StreamsSubtopology) -> Subtopology:
    names = [topic.name for topic in subtopology.repartition_sources]
    return Subtopology(
        subtopology_id=subtopology.name,
        source_topics=list(subtopology.source_topics),
        state_changelog_topics=[topic_message(topic) for topic in subtopology.changelogs],
        repartition_sink_topics=list(subtopology.repartition_sinks),
        repartition_source_topics=[topic_message(topic) for topic in subtopology.repartition_sources],
        copartition_groups=[
            CopartitionGroup(
                source_topics=[index for index, name in enumerate(subtopology.source_topics) if name in group],
                repartition_source_topics=[index for index, name in enumerate(names) if name in group],
            )
            for group in subtopology.copartitioned
        ],
    )


def topic_message(topic: InternalTopic) -> TopicInfo:
    return TopicInfo(
        name=topic.name,
        partitions=topic.partitions,
        replication_factor=topic.replication_factor,
        topic_configs=[KeyValue(key=key, value=value) for key, value in topic.configs],
    )


TaskId = tuple[str, int]
"""Subtopology, and the partition of its source topics that the task reads."""
TaskIds = frozenset[TaskId]
TaskEpochs = Mapping[TaskId, int]
"""Active tasks of a member, each with the member epoch in which the member got it."""


@dataclass(frozen=True, slots=True)
class AssignedTasks:
    """The tasks that a member has, or should have."""

    active: TaskIds = frozenset()
    standby: TaskIds = frozenset()
    """Tasks whose state the member keeps a copy of."""


NO_TASKS = AssignedTasks()


@dataclass(frozen=True, slots=True)
class CurrentTasks:
    epoch: int = JOIN_EPOCH
    previous_epoch: int = JOIN_EPOCH
    """The previous epoch, which is still accepted in case the last response was lost."""
    state: MemberState = MemberState.STABLE
    active: TaskEpochs = field(default_factory=dict)
    standby: TaskIds = frozenset()
    revoking: TaskEpochs = field(default_factory=dict)
    """Active tasks that the member must revoke."""
    revoking_standby: TaskIds = frozenset()

    @property
    def assigned(self) -> AssignedTasks:
        return AssignedTasks(frozenset(self.active), self.standby)

    def runs(self, task: TaskId) -> bool:
        """Returns whether the member has the task in any role, including pending revocation."""
        return task in self.active or task in self.standby or task in self.revoking or task in self.revoking_standby


def all_tasks(counts: Mapping[str, int], subtopologies: Set[str] | None = None) -> list[TaskId]:
    """Returns the tasks of an application, or of some of its subtopologies. `counts` has their number by
    subtopology."""
    return [
        (subtopology, partition)
        for subtopology, count in counts.items()
        if subtopologies is None or subtopology in subtopologies
        for partition in range(count)
    ]
