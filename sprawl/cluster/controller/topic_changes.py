"""Decides how a request changes topics and partitions.

The functions take an image and a request, and return records or raise an `ApiError` with the cause and the fix. They
apply Kafka's rules and error codes, in Kafka's order. `topic_rules/gate.py` validates each result.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Protocol
from uuid import UUID

from sprawl.base.config.broker import BrokerConfig
from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.diagnosis import counted
from sprawl.base.contract.topics import WANTED_REPLICAS
from sprawl.cluster.controller.demotion import demoted_brokers, without_slow
from sprawl.cluster.controller.topic_rules import delays, diskless, tiered
from sprawl.cluster.controller.topic_rules.gate import admit, without_repeated_defaults
from sprawl.cluster.controller.topic_rules.outcome import Actor, CandidateTopic
from sprawl.cluster.controller.wanted_replicas import Shortage, WantedReplicas, default_replicas
from sprawl.cluster.metadata.cluster_state import schema_id_floor, schema_id_floor_record
from sprawl.cluster.metadata.delta import apply, metric_name
from sprawl.cluster.metadata.image import (
    INTERNAL_TOPICS,
    METADATA_TOPIC,
    SCHEMAS_TOPIC,
    BrokerImage,
    MetadataImage,
    PartitionImage,
    TopicImage,
)
from sprawl.cluster.metadata.mirrors import LINK_HISTORY_SETTINGS
from sprawl.cluster.metadata.own_settings import (
    OwnTopicSettings,
)
from sprawl.cluster.metadata.pinned_topics import pin_records, prune_pins
from sprawl.cluster.metadata.records import MetadataRecord, RemoveTopicRecord, TopicRecord
from sprawl.cluster.metadata.recoveries import schema_id_after_recovery
from sprawl.cluster.metadata.snapshots import partition_record
from sprawl_protocol.errors import ApiError, ErrorCode

DEFAULT: Final = -1
"""Selects the broker's default partition count or replication factor."""
MAX_NAME_LENGTH: Final = 249
_PARTITIONS_PER_REQUEST: Final = 10_000
"""Kafka's limit, because more cannot be written atomically."""
_MAX_PARTITIONS: Final = 1_000_000
"""Limit for the whole cluster."""
_LEGAL_NAME: Final = re.compile(r"[a-zA-Z0-9._-]+", re.ASCII)


@dataclass(frozen=True, slots=True)
class WantedTopic:
    name: str
    partitions: int = DEFAULT
    replication_factor: int = DEFAULT
    assignments: Sequence[tuple[int, Sequence[int]]] = ()
    """Manual replica assignments by partition index. If set, `partitions` and `replication_factor` must be `DEFAULT`.
    """
    configs: Mapping[str, str | None] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class NewPartitions:
    topic: str
    count: int
    """Number of partitions after the change."""
    assignments: Sequence[Sequence[int]] | None = None
    """The brokers of each additional partition; None: let the cluster choose."""


@dataclass(frozen=True, slots=True)
class DecisionContext:
    """The inputs of the controller's decisions on topics."""

    image: MetadataImage
    broker: BrokerConfig
    placement: Placement

    def topic(self, name: str) -> CandidateTopic:
        return CandidateTopic.from_image(self.image, self.broker, name)


def create_topic(
    context: DecisionContext, request: WantedTopic, topic_id: UUID, by: Actor = Actor.CLIENT
) -> list[MetadataRecord]:
    """Validates the request, places the partitions, and returns the metadata records. Raises `ApiError`."""
    image = context.image
    if request.name in image.topics:
        raise ApiError(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{request.name}' already exists.")
    check_new_topic_name(request.name, image.lookalikes)
    new = _with_settings(context, request, by)
    if request.partitions == DEFAULT and not request.assignments and (partner := delays.partner_of(new)):
        request = replace(request, partitions=len(partner.partitions))
    uses_default_factor = (
        request.replication_factor == DEFAULT and not request.assignments and not context.broker.names_replicas
    )
    grows_with_hosts = uses_default_factor and not new.own.is_diskless
    if grows_with_hosts:
        request = replace(request, replication_factor=default_replicas(image, context.broker))
    if request.assignments:
        assignments = _manual_assignments(context, request)
    else:
        assignments = _automatic_assignments(context, request, topic_id)
    _check_limits(context, len(assignments))
    topic = TopicImage(request.name, topic_id, (), request.name in INTERNAL_TOPICS)
    records: list[MetadataRecord] = [TopicRecord(name=topic.name, topic_id=topic.id)]
    records += admit(None, replace(new, partitions=len(assignments), replicas=len(assignments[0])), by).records
    records += _partition_records(context, topic, new.config, 0, assignments)
    if grows_with_hosts and request.replication_factor < WANTED_REPLICAS and not topic.is_own:
        records.append(WantedReplicas(topic_id, WANTED_REPLICAS, Shortage.MACHINES).to_record())
    if request.assignments:
        records += pin_records(image, topic_id)
    return records


def create_partitions(
    context: DecisionContext, request: NewPartitions, by: Actor = Actor.CLIENT
) -> list[MetadataRecord]:
    """Adds partitions to a topic, and grows its delay topics to the same count. Raises `ApiError`."""
    records = _add_partitions(context, request, by)
    for delay_topic in delays.delay_topics_of(context.image, request.topic):
        if len(delay_topic.partitions) < request.count:
            grown = replace(context, image=apply(context.image, records, offset=context.image.offset))
            records += _add_partitions(grown, NewPartitions(delay_topic.name, request.count), by)
    return records


def _add_partitions(context: DecisionContext, request: NewPartitions, by: Actor) -> list[MetadataRecord]:
    """Returns the records that add partitions to one topic. Raises `ApiError`."""
    topic = context.image.topics.get(request.topic)
    if topic is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Topic '{request.topic}' does not exist.")
    current_count = len(topic.partitions)
    if request.count == current_count:
        raise ApiError(ErrorCode.INVALID_PARTITIONS, f"Topic '{topic.name}' already has {current_count} partition(s).")
    if request.count < current_count:
        raise ApiError(
            ErrorCode.INVALID_PARTITIONS,
            f"Topic '{topic.name}' currently has {current_count} partition(s), which is higher than the requested "
            f"{request.count}. You can only add partitions.",
        )
    if topic.internal:
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            f"Cannot add partitions to '{topic.name}', because the partition count determines where its records are "
            "stored.",
        )
    additional = request.count - current_count
    _check_limits(context, additional)
    before = context.topic(topic.name)
    admit(before, replace(before, partitions=request.count), by)
    replication_factor = before.replicas
    if request.assignments is None:
        assignments = context.placement.propose(
            topic.id, range(current_count, request.count), replication_factor, list(context.image.brokers.values())
        )
    else:
        if len(request.assignments) != additional:
            only = "only " if len(request.assignments) < additional else ""
            raise ApiError(
                ErrorCode.INVALID_REPLICA_ASSIGNMENT,
                f"Attempted to add {additional} additional partition(s), but {only}{len(request.assignments)} "
                "assignment(s) were specified.",
            )
        assignments = [tuple(brokers) for brokers in request.assignments]
        for brokers in assignments:
            _check_assignment(context.image, brokers, replication_factor)
    records = _partition_records(context, topic, before.config, current_count, assignments)
    return records if request.assignments is None else records + pin_records(context.image, topic.id)


def delete_topic(context: DecisionContext, topic_id: UUID) -> list[MetadataRecord]:
    """Validates a topic deletion, and returns its metadata records. Raises `ApiError`."""
    image = context.image
    topic = image.topics_by_id.get(topic_id)
    if topic is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_ID, f"No topic has the ID {topic_id}.")
    admit(context.topic(topic.name), None, Actor.CLIENT)
    records: list[MetadataRecord] = [RemoveTopicRecord(topic_id=topic_id), *prune_pins(image, topic_id)]
    if topic.name == SCHEMAS_TOPIC:
        records.append(schema_id_floor_record(schema_id_after_recovery(schema_id_floor(image))))
    return records


def _with_settings(context: DecisionContext, request: WantedTopic, by: Actor) -> CandidateTopic:
    """Returns the new topic, still without partitions. Raises `ApiError`."""
    missing = sorted(name for name, value in request.configs.items() if value is None)
    if missing:
        raise ApiError(ErrorCode.INVALID_CONFIG, f"Null value not supported for topic configs: {', '.join(missing)}.")
    # A client may send a copy of the settings of a promoted topic. Its history does not concern the new topic.
    ignored = LINK_HISTORY_SETTINGS if by is Actor.CLIENT else ()
    configs = {name: value for name, value in request.configs.items() if value is not None and name not in ignored}
    empty = CandidateTopic.new(context.image, context.broker, request.name, 0, 0, OwnTopicSettings.parse({}))
    configs = without_repeated_defaults(context.broker, empty.own, configs)
    new = empty.changed(configs)
    initial = {**tiered.initial_settings(new), **delays.initial_settings(new), **diskless.initial_settings(new)}
    return empty.changed(initial | configs) if initial else new


def _automatic_assignments(context: DecisionContext, request: WantedTopic, topic_id: UUID) -> list[tuple[int, ...]]:
    if request.replication_factor == 0 or request.replication_factor < DEFAULT:
        raise ApiError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"The replication factor must be at least 1, or -1 for the default; it is {request.replication_factor}.",
        )
    if request.partitions == 0 or request.partitions < DEFAULT:
        raise ApiError(
            ErrorCode.INVALID_PARTITIONS,
            f"The number of partitions must be at least 1, or -1 for the default; it is {request.partitions}.",
        )
    count = context.broker.num_partitions if request.partitions == DEFAULT else request.partitions
    replication_factor = (
        context.broker.default_replication_factor
        if request.replication_factor == DEFAULT
        else request.replication_factor
    )
    if replication_factor < 1:
        raise ApiError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"default.replication.factor is {replication_factor} on the controller, but a topic needs at least 1 "
            "replica: specify a replication factor.",
        )
    _check_limits(context, count)
    return context.placement.propose(topic_id, range(count), replication_factor, list(context.image.brokers.values()))


def _manual_assignments(context: DecisionContext, request: WantedTopic) -> list[tuple[int, ...]]:
    if request.replication_factor != DEFAULT or request.partitions != DEFAULT:
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            "With a manual assignment of replicas, the number of partitions and the replication factor must be -1.",
        )
    assignments: dict[int, tuple[int, ...]] = {}
    for index, brokers in request.assignments:
        if index in assignments:
            raise ApiError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, f"Partition {index} is assigned twice.")
        first = next(iter(assignments.values()), None)
        _check_assignment(context.image, brokers, None if first is None else len(first))
        assignments[index] = tuple(brokers)
    if sorted(assignments) != list(range(len(assignments))):
        raise ApiError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT,
            f"The assignment has {sorted(assignments)}, but partitions should be a consecutive 0-based "
            "integer sequence.",
        )
    return [assignments[index] for index in range(len(assignments))]


def _check_assignment(image: MetadataImage, brokers: Sequence[int], replication_factor: int | None) -> None:
    problem = ""
    unknown = sorted(broker for broker in brokers if broker not in image.brokers)
    if not brokers:
        problem = "The manual assignment has an empty list of replicas."
    elif len(set(brokers)) != len(brokers):
        problem = f"The manual assignment {list(brokers)} lists a broker twice."
    elif unknown:
        problem = f"The manual assignment lists broker {unknown[0]}, but no such broker is registered."
    elif replication_factor is not None and len(brokers) != replication_factor:
        problem = (
            f"The manual assignment has a partition with {len(brokers)} replica(s), while the others have "
            f"{replication_factor}."
        )
    elif not any(image.brokers[broker].active for broker in brokers):
        problem = f"All brokers of the manual assignment {list(brokers)} are fenced or shutting down."
    if problem:
        raise ApiError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, problem)


def _check_limits(context: DecisionContext, added: int) -> None:
    if added > _PARTITIONS_PER_REQUEST:
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"{added} partitions exceed the limit of one request: add at most {_PARTITIONS_PER_REQUEST} at a time.",
        )
    remaining = _MAX_PARTITIONS - context.image.partition_count
    if added > remaining:
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"{counted(added, 'more partition')} would exceed the cluster's limit of {_MAX_PARTITIONS}; "
            f"only {remaining} can be added.",
        )


def _partition_records(
    context: DecisionContext, topic: TopicImage, config: TopicConfig, first: int, assignments: Sequence[tuple[int, ...]]
) -> list[MetadataRecord]:
    """Returns the records of new partitions.

    Replicas on inactive brokers are eligible leaders if the ISR is too small to commit records without them.
    """
    brokers = context.image.brokers
    slow = frozenset() if config.diskless_enable else demoted_brokers(context.image)
    records: list[MetadataRecord] = []
    for index, replicas in enumerate(assignments, first):
        isr = tuple(broker for broker in replicas if brokers[broker].active)
        if not isr:
            raise ApiError(
                ErrorCode.INVALID_REPLICATION_FACTOR,
                f"All brokers for partition {index} are fenced or shutting down. Try again later.",
            )
        min_isr = config.min_insync_replicas_for(len(replicas))
        isr = without_slow(isr, slow, min_isr)
        can_commit = config.diskless_enable or len(isr) >= min(min_isr, len(replicas))
        partition = PartitionImage(
            index=index,
            leader=isr[0],
            leader_epoch=0,
            partition_epoch=0,
            replicas=replicas,
            isr=isr,
            eligible_leader_replicas=() if can_commit else tuple(replica for replica in replicas if replica not in isr),
            directories=tuple(context.image.only_directory(broker) for broker in replicas),
        )
        records.append(partition_record(topic, partition))
    return records


def check_topic_name(name: str) -> None:
    """Validates a topic name. Raises `ApiError(INVALID_TOPIC_EXCEPTION)`."""
    problem = _name_problem(name)
    if problem:
        raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)


def is_topic_name(name: str) -> bool:
    return not _name_problem(name)


def _name_problem(name: str) -> str | None:
    if not name:
        return "A topic name cannot be empty."
    if name in (".", ".."):
        return f"A topic name cannot be {name!r}, because '.' and '..' are reserved directory names."
    if len(name) > MAX_NAME_LENGTH:
        return f"A topic name cannot be longer than {MAX_NAME_LENGTH} characters; this one has {len(name)}."
    if not _LEGAL_NAME.fullmatch(name):
        return f"Topic name {name!r} may contain only ASCII letters, digits, '.', '_' and '-'."
    return None


def check_new_topic_name(name: str, lookalikes: Mapping[str, frozenset[str]]) -> None:
    """Checks a new name. Two topics must not differ only in '.' and '_', which metrics cannot tell apart.

    Raises `ApiError`.
    """
    check_topic_name(name)
    if name == METADATA_TOPIC:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Creation of internal topic {name} is prohibited.")
    colliding = lookalikes.get(metric_name(name), frozenset()) - {name}
    if colliding:
        raise ApiError(
            ErrorCode.INVALID_TOPIC_EXCEPTION,
            f"Topic {name!r} collides with the existing topic {min(colliding)!r}: they differ only in '.' and '_'.",
        )


class Placement(Protocol):
    """Proposes brokers for new partitions. The controller decides and commits the proposal."""

    def propose(
        self, topic_id: UUID, partitions: range, replication_factor: int, brokers: Sequence[BrokerImage]
    ) -> list[tuple[int, ...]]:
        """Returns distinct broker IDs for each partition, with the preferred leader first.

        Raises `ApiError(INVALID_REPLICATION_FACTOR)` if that many replicas cannot be placed.
        """


def placeable(brokers: Sequence[BrokerImage], replication_factor: int) -> list[BrokerImage]:
    """Returns the brokers that can be given replicas, in order of their ids. Raises `ApiError` if there are too few.

    A broker that shuts down is among them only if there are too few others. Applications can then create topics while
    a broker restarts.
    """
    registered = sorted(brokers, key=lambda broker: broker.id)
    candidates = [broker for broker in registered if not broker.shutting_down]
    headline = f"Unable to replicate the partition {replication_factor} time(s)"
    if not any(candidate.active for candidate in candidates):
        raise ApiError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"{headline}: all brokers are fenced or shutting down. Try again later.",
        )
    if replication_factor > len(candidates):
        candidates = registered
    if replication_factor > len(candidates):
        raise ApiError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"{headline}: only {len(candidates)} broker(s) are registered. Use a replication factor of at most "
            f"{len(candidates)}, or add brokers.",
        )
    return candidates
