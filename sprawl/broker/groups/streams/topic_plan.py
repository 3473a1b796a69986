"""Derives the number of an application's tasks, and the internal topics that must be created.

The partition count of a repartition topic follows from the source topics of the subtopology that writes it. Those may
be repartition topics too, so the counts are resolved iteratively. Co-partitioned topics then get the same count, and a
changelog gets one partition per task. The behavior follows Kafka's `InternalTopicManager`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import dataclass, field, replace
from enum import IntEnum
from typing import Final

from sprawl.base.contract.diagnosis import counted
from sprawl.broker.groups.classic.rebalance import named
from sprawl.broker.groups.streams.topology import InternalTopic, StreamsTopology, invalid_topology
from sprawl.cluster.metadata.image import MetadataImage

_MAX_LISTED_TOPICS: Final = 3
"""Maximum number of topics that a message lists."""

CountOf = Callable[[str], int]
"""Returns the number of partitions of a topic."""


class StreamsStatus(IntEnum):
    """Non-fatal conditions that are reported to members, with Kafka's numeric values."""

    STALE_TOPOLOGY = 0
    MISSING_SOURCE_TOPICS = 1
    INCORRECTLY_PARTITIONED_TOPICS = 2
    MISSING_INTERNAL_TOPICS = 3
    SHUTDOWN_APPLICATION = 4
    ASSIGNMENT_DELAYED = 5
    MISSING_CLIENT_TAGS = 6


@dataclass(frozen=True, slots=True)
class StatusDetail:
    status: StreamsStatus
    detail: str


@dataclass(frozen=True, slots=True)
class TopicPlan:
    problem: StatusDetail | None = None
    """None if the application can run."""
    tasks: Mapping[str, int] = field(default_factory=dict)
    """Number of tasks by subtopology. Empty while the application cannot run."""
    internal: Mapping[str, int] = field(default_factory=dict)
    """Number of partitions of each internal topic, as far as it is known."""
    missing: tuple[InternalTopic, ...] = ()
    """Internal topics to create, with their numbers of partitions."""


class _PartitioningError(Exception):
    """The partition counts of the topics are inconsistent."""


def check_topology(topology: StreamsTopology) -> None:
    """Validates a topology's structure, regardless of which topics exist. Raises `ApiError`."""
    for subtopology in topology.subtopologies:
        if not subtopology.inputs:
            raise invalid_topology(f"subtopology {subtopology.name!r} has no source topics")
        for changelog in subtopology.changelogs:
            if changelog.partitions:
                raise invalid_topology(
                    f"changelog {changelog.name!r} specifies {counted(changelog.partitions, 'partition')}, "
                    "but only the broker "
                    "may set that number"
                )
    _repartition_counts(topology, lambda _: 1)


def plan_topics(topology: StreamsTopology, image: MetadataImage) -> TopicPlan:
    """Computes the task counts and internal topics of a topology that has passed `check_topology`."""
    existing = {name: len(image.topics[name].partitions) for name in topology.required_topics if name in image.topics}
    sources = {name for subtopology in topology.subtopologies for name in subtopology.source_topics}
    absent = sources - existing.keys()
    if absent:
        return _not_ready(StreamsStatus.MISSING_SOURCE_TOPICS, f"Source topics {_format_topics(absent)} are missing.")
    try:
        tasks, required = _resolve_counts(topology, existing)
    except _PartitioningError as problem:
        return _not_ready(StreamsStatus.INCORRECTLY_PARTITIONED_TOPICS, str(problem))
    internal = {name: topic.partitions for name, topic in required.items()}
    missing = tuple(required[name] for name in sorted(required.keys() - existing.keys()))
    if missing:
        detail = f"Internal topics are missing: {_format_topics(topic.name for topic in missing)}"
        return replace(_not_ready(StreamsStatus.MISSING_INTERNAL_TOPICS, detail), internal=internal, missing=missing)
    return TopicPlan(tasks=tasks, internal=internal)


def _not_ready(status: StreamsStatus, detail: str) -> TopicPlan:
    return TopicPlan(StatusDetail(status, detail))


def _resolve_counts(
    topology: StreamsTopology, existing: Mapping[str, int]
) -> tuple[dict[str, int], dict[str, InternalTopic]]:
    """Returns the number of tasks by subtopology, and all internal topics. Raises `_PartitioningError`."""
    decided = _repartition_counts(topology, existing.__getitem__)

    def count_of(topic: str) -> int:
        return existing[topic] if topic in existing else decided[topic]

    repartition = [topic for subtopology in topology.subtopologies for topic in subtopology.repartition_sources]
    fixed = {topic.name for topic in repartition if topic.partitions}
    for subtopology in topology.subtopologies:
        for group in subtopology.copartitioned:
            decided.update(_copartition(group, {topic.name for topic in repartition}, fixed, count_of))

    tasks = {subtopology.name: max(map(count_of, subtopology.inputs)) for subtopology in topology.subtopologies}
    required = {topic.name: replace(topic, partitions=topic.partitions or decided[topic.name]) for topic in repartition}
    for subtopology in topology.subtopologies:
        for changelog in subtopology.changelogs:
            required[changelog.name] = replace(changelog, partitions=tasks[subtopology.name])
    for name, topic in required.items():
        if existing.get(name, topic.partitions) != topic.partitions:
            raise _PartitioningError(
                f"Existing topic {name} has {counted(existing[name], 'partition')}, "
                f"but the application needs {topic.partitions}."
            )
    return tasks, required


def _repartition_counts(topology: StreamsTopology, count_of_source: CountOf) -> dict[str, int]:
    """Returns the number of partitions of each repartition topic. Raises `ApiError` if a number cannot be found."""
    counts = {
        topic.name: topic.partitions
        for subtopology in topology.subtopologies
        for topic in subtopology.repartition_sources
        if topic.partitions
    }
    waiting = [(sink, subtopology) for subtopology in topology.subtopologies for sink in subtopology.repartition_sinks]
    while waiting:
        unresolved = []
        for sink, subtopology in waiting:
            if sink in counts:
                continue
            known = [counts[topic.name] for topic in subtopology.repartition_sources if topic.name in counts]
            known += map(count_of_source, subtopology.source_topics)
            if known:
                counts[sink] = max(known)
            else:
                unresolved.append((sink, subtopology))
        if len(unresolved) == len(waiting):
            raise invalid_topology(
                f"repartition topics {_format_topics(sink for sink, _ in unresolved)} depend on each other"
            )
        waiting = unresolved
    unwritten = {
        topic.name
        for subtopology in topology.subtopologies
        for topic in subtopology.repartition_sources
        if topic.name not in counts
    }
    if unwritten:
        raise invalid_topology(f"no subtopology writes to repartition topics {_format_topics(unwritten)}")
    return counts


def _copartition(group: Set[str], repartition: Set[str], fixed: Set[str], count_of: CountOf) -> dict[str, int]:
    """Returns the number of partitions for the repartition topics of a copartition group.

    It is that of the other source topics, or of repartition topics whose number the application has fixed. Raises
    `_PartitioningError`.
    """
    fixed_counts = {topic: count_of(topic) for topic in sorted(group) if topic not in repartition or topic in fixed}
    if len(set(fixed_counts.values())) > 1:
        counts = ", ".join(f"{topic} ({count})" for topic, count in fixed_counts.items())
        raise _PartitioningError(f"Copartitioned topics must have the same number of partitions: {counts}")
    flexible = group & repartition
    count = next(iter(fixed_counts.values())) if fixed_counts else max(map(count_of, flexible), default=0)
    return dict.fromkeys(flexible, count)


def _format_topics(topics: Iterable[str]) -> str:
    return named(sorted(topics), _MAX_LISTED_TOPICS)
