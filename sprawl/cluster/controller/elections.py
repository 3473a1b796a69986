"""Decides on leader elections (KIP-460), reassignments (KIP-455), and automatic preferred leader election
(`auto.leader.rebalance.enable`).

A partition's preferred leader is its first replica, and is only elected if it is in sync. An unclean election may lose
records, so it only happens on request, and only for offline partitions. `unclean_choice.py` chooses its leader.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence, Set
from dataclasses import dataclass
from enum import IntEnum
from functools import partial
from itertools import islice
from typing import Final

from sprawl.cluster.controller.demotion import demoted_brokers, demotions
from sprawl.cluster.controller.isr_changes import readmit
from sprawl.cluster.controller.leadership import LeadershipRules, RulesOf, all_partitions, is_active, partition_change
from sprawl.cluster.controller.unclean_choice import UncleanChoice, no_unclean_leader
from sprawl.cluster.controller.wanted_replicas import wanted_of
from sprawl.cluster.metadata.delta import apply
from sprawl.cluster.metadata.features import DISKLESS
from sprawl.cluster.metadata.image import MetadataImage, Move, PartitionImage, TopicImage
from sprawl.cluster.metadata.pinned_topics import pin_records
from sprawl.cluster.metadata.records import NO_LEADER, MetadataRecord, PartitionChangeRecord
from sprawl.cluster.metadata.replica_holds import held_replicas
from sprawl.cluster.metadata.settings import ClusterSettings
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import NO_ID

MAX_ELECTIONS_PER_ROUND: Final = 1000
"""Maximum preferred leader elections per round, as in Kafka, because each briefly pauses its clients."""
HANDED_OVER_SECONDS: Final = 5.0
"""Time after a handover during which the leader does not use its lease for that partition."""


class ElectionType(IntEnum):
    """The election types, with Kafka's numeric values."""

    PREFERRED = 0
    UNCLEAN = 1


@dataclass(frozen=True, slots=True)
class Election:
    topic: str
    partition: int
    type: ElectionType
    choice: UncleanChoice | ApiError | None = None
    """The replica for an unclean election, or why there is none. None if the replicas were not asked."""


def elect(image: MetadataImage, request: Election, rules_of: RulesOf) -> list[MetadataRecord]:
    """Returns the records for a preferred or unclean leader election. Raises `ApiError`."""
    topic, partition = find_partition(image, request.topic, request.partition)
    name, preferred = f"{topic.name}-{partition.index}", request.type is ElectionType.PREFERRED
    if (partition.leader == partition.replicas[0]) if preferred else (partition.leader != NO_LEADER):
        raise ApiError(ErrorCode.ELECTION_NOT_NEEDED, f"{name} is led by broker {partition.leader}.")
    if preferred and partition.leader != NO_LEADER and (reason := demotions(image).get(partition.replicas[0])):
        raise ApiError(
            ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
            f"Broker {partition.replicas[0]}, the preferred leader of {name}, was demoted for its {reason.text}. "
            f"Wait until it recovers, or set {reason.switch}.",
        )
    active = is_active(image)
    if preferred and partition.leader != NO_LEADER and not _can_elect_preferred(image, partition):
        record = None
    else:
        record = partition_change(topic, partition, rules_of(topic), active, prefer_first=preferred, unclean=False)
    if record is not None and record.leader >= 0:
        return [record]
    if preferred:
        raise ApiError(
            ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE,
            f"Broker {partition.replicas[0]}, the preferred leader of {name}, is offline or not in the ISR.",
        )
    if rules_of(topic).diskless_hosts is not None:
        raise no_unclean_leader(f"{name} is diskless, and no active broker has diskless.storage.system.enable=true.")
    return [_unclean_election(image, topic, partition, request.choice, rules_of)]


def _unclean_election(
    image: MetadataImage,
    topic: TopicImage,
    partition: PartitionImage,
    choice: UncleanChoice | ApiError | None,
    rules_of: RulesOf,
) -> PartitionChangeRecord:
    if isinstance(choice, ApiError):
        raise choice
    if choice is None or not choice.is_current(image, partition):
        raise no_unclean_leader(
            f"The brokers of {topic.name}-{partition.index} changed while its replicas were being compared. Retry."
        )

    if choice.leader in partition.lost:
        record = readmit(image, topic, partition, choice.leader, rules_of)
        record.leader_recovery_state = 1
        return record
    change = partition_change(topic, partition, rules_of(topic), {choice.leader}.__contains__, unclean=True)
    if change is None or change.leader != choice.leader:
        raise no_unclean_leader(f"Broker {choice.leader} cannot open {topic.name}-{partition.index}. Retry.")
    return change


def all_elections(image: MetadataImage, kind: ElectionType) -> list[Election]:
    """Returns a request for every partition."""
    return [Election(topic.name, partition.index, kind) for topic, partition in all_partitions(image)]


def move_leaders_off(image: MetadataImage, brokers: Set[int]) -> list[MetadataRecord]:
    """Moves leadership from these brokers to other in-sync replicas, where possible. They stay in the ISRs."""
    active, ineligible = is_active(image), brokers | demoted_brokers(image)
    records: list[MetadataRecord] = []
    for topic, partition in all_partitions(image):
        if partition.leader in brokers:
            for replica in partition.replicas:
                if replica in partition.isr and replica not in ineligible and active(replica):
                    records.append(
                        PartitionChangeRecord(partition_id=partition.index, topic_id=topic.id, leader=replica)
                    )
                    break
    return records


def elect_preferred_leaders(
    image: MetadataImage, rules_of: RulesOf, limit: int = MAX_ELECTIONS_PER_ROUND, excluded: Set[int] = frozenset()
) -> list[MetadataRecord]:
    """Elects the preferred leaders that are in sync, except `excluded` and demoted brokers."""
    active, ineligible = is_active(image), excluded | demoted_brokers(image)
    changes = (
        partition_change(topic, partition, rules_of(topic), active, prefer_first=True)
        for topic, partition in all_partitions(image)
        if partition.leader not in (NO_LEADER, partition.replicas[0])
        if partition.replicas[0] not in ineligible and _can_elect_preferred(image, partition)
    )
    return list(islice(filter(None, changes), limit))


def _can_elect_preferred(image: MetadataImage, partition: PartitionImage) -> bool:
    preferred = partition.replicas[0]
    return preferred in partition.isr and is_active(image)(preferred)


@dataclass(frozen=True, slots=True)
class Reassignment:
    topic: str
    partition: int
    target: Sequence[int] | None
    """The target replicas, preferred leader first. None cancels the ongoing reassignment."""
    may_change_replication_factor: bool = True
    is_manual: bool = False
    """True for a client's request, which pins the topic unless it only changes the replication factor."""


def find_partition(image: MetadataImage, name: str, index: int) -> tuple[TopicImage, PartitionImage]:
    """Looks up a partition and its topic. Raises `ApiError`."""
    topic = image.topics.get(name)
    if topic is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Topic '{name}' does not exist.")
    if not 0 <= index < len(topic.partitions):
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Partition {name}-{index} does not exist.")
    return topic, topic.partitions[index]


def reassign(image: MetadataImage, request: Reassignment, rules_of: RulesOf) -> list[MetadataRecord]:
    """Returns the records for AlterPartitionReassignments. Raises `ApiError`.

    `Move` defines when a reassignment is complete, and each later change of the partition checks that again
    (`leadership.partition_change`).
    """
    topic, partition = find_partition(image, request.topic, request.partition)
    before = Move.of(partition)
    if request.target is None:
        if not before.under_way:
            raise ApiError(
                ErrorCode.NO_REASSIGNMENT_IN_PROGRESS, f"No reassignment is in progress for {_name(request)}."
            )
        move = before.cancelled()
    else:
        _check_target(image, request, request.target, before)
        move = before.to(request.target)
    if partition.isr and not set(partition.isr) & set(move.replicas):
        raise ApiError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"{_name(request)} cannot be reassigned to {list(move.replicas)}, because only {list(partition.isr)} are "
            "in sync. Wait until the current reassignment completes, or start the brokers with the old replicas.",
        )
    record = partition_change(topic, partition, rules_of(topic), is_active(image), move=move)
    is_resize = len(move.target) != len(before.target) and move.target[0] == before.target[0]
    pin = pin_records(image, topic.id) if request.is_manual and request.target is not None and not is_resize else []
    if record is None:
        return pin
    _assign_directories(image, record)
    if len(move.target) < len(before.original):  # otherwise healing would add the removed replicas again
        return [record, *pin, *(wanted.end() for wanted in wanted_of(image, topic.id))]
    return [record, *pin]


def move_leader(image: MetadataImage, request: Reassignment, rules_of: RulesOf) -> list[MetadataRecord]:
    """Reorders a partition's replicas and elects the first one, as a single change. Raises `ApiError`."""
    records = reassign(image, request, rules_of)
    reordered = apply(image, records, offset=image.offset + len(records)) if records else image
    _, partition = find_partition(reordered, request.topic, request.partition)
    if partition.leader == partition.replicas[0]:
        return records
    return records + elect(reordered, Election(request.topic, request.partition, ElectionType.PREFERRED), rules_of)


def ongoing_reassignments(image: MetadataImage) -> Iterator[tuple[TopicImage, PartitionImage]]:
    return ((topic, partition) for topic, partition in all_partitions(image) if Move.of(partition).under_way)


def _check_target(image: MetadataImage, request: Reassignment, target: Sequence[int], before: Move) -> None:
    unknown = sorted(broker for broker in target if broker not in image.brokers)
    problem = ""
    if not target:
        problem = f"{_name(request)} needs at least one replica."
    elif len(set(target)) != len(target):
        problem = f"{list(target)} lists a broker twice."
    elif unknown:
        problem = f"{list(target)} lists broker {unknown[0]}, but no such broker is registered."
    if problem:
        raise ApiError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, problem)
    replication_factor = len(before.target)
    if not request.may_change_replication_factor and len(target) != replication_factor:
        raise ApiError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"The replication factor is changed from {replication_factor} to {len(target)}",
        )


def _assign_directories(image: MetadataImage, record: PartitionChangeRecord) -> None:
    """Assigns log directories to new replicas. The directory is known only if the broker has exactly one."""
    if record.replicas is None or record.directories is None:
        return
    record.directories = [
        image.only_directory(broker) if directory == NO_ID else directory
        for broker, directory in zip(record.replicas, record.directories, strict=True)
    ]


def _name(request: Reassignment) -> str:
    return f"{request.topic}-{request.partition}"


def leadership_rules(settings: ClusterSettings, image: MetadataImage) -> RulesOf:
    """Returns the rules by which the topics of an image get their leaders."""
    hosts = tuple(sorted(broker.id for broker in image.brokers.values() if DISKLESS in broker.features))
    slow = demoted_brokers(image)
    cache: dict[str, LeadershipRules] = {}

    def rules_of(topic: TopicImage) -> LeadershipRules:
        rules = cache.get(topic.name)
        if rules is None:  # asked for each of thousands of partitions
            config = settings.topic(image, topic.name)
            rules = cache[topic.name] = LeadershipRules(
                config.min_insync_replicas if config.has_explicit_min_isr else None,
                config.unclean_leader_election_enable,
                hosts if config.diskless_enable else None,
                slow,
                partial(held_replicas, image, topic.id),
                image.has_new_disk,
            )
        return rules

    return rules_of
