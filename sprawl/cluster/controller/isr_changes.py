"""Decides on the changes that brokers report: a new ISR, or replicas that they cannot serve.

The functions take an image and a request, and return records or raise `ApiError`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from uuid import UUID

from sprawl.cluster.controller.leadership import RulesOf, is_active, partition_change
from sprawl.cluster.metadata.image import LOST, OFFLINE, MetadataImage, PartitionImage, TopicImage
from sprawl.cluster.metadata.records import MetadataRecord, PartitionChangeRecord
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.primitives import NO_ID

ANY_EPOCH = -1


@dataclass(frozen=True, slots=True)
class IsrChange:
    topic_id: UUID
    partition: int
    leader_epoch: int
    partition_epoch: int
    isr: tuple[tuple[int, int], ...]
    """Pairs of broker ID and broker epoch. The epoch is `ANY_EPOCH` if the leader did not specify one."""


def alter_partition(
    image: MetadataImage, broker_id: int, request: IsrChange, rules_of: RulesOf
) -> list[MetadataRecord]:
    """Decides on AlterPartition, by which a leader asks for another ISR (KIP-497, KIP-841, KIP-903). Raises `ApiError`.

    A request contains the broker epoch, leader epoch and partition epoch that the leader knows. If one of them is out
    of date, the request is rejected and nothing changes. A set that completes a move to other replicas may end the
    leader's own term. So does a set without the leader: its disk is full, and a member of the new set leads from then
    on.
    """
    topic = image.topics_by_id.get(request.topic_id)
    if topic is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_ID, f"No topic has the ID {request.topic_id}.")
    if not 0 <= request.partition < len(topic.partitions):
        raise ApiError(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Partition {topic.name}-{request.partition} does not exist."
        )
    partition = topic.partitions[request.partition]
    _check_leader_and_epochs(topic, partition, broker_id, request)
    isr = tuple(broker for broker, _ in request.isr)
    _check_members(image, topic, partition, broker_id, request)
    record = partition_change(topic, partition, rules_of(topic), is_active(image), isr=isr)
    if record is None:
        return []
    restore_directories(image, partition, record)
    assert record.leader < 0 or record.leader == partition.leader or record.replicas or broker_id not in isr, (
        "who asks for it goes on leading"
    )
    return [record]


def _check_leader_and_epochs(topic: TopicImage, partition: PartitionImage, broker_id: int, request: IsrChange) -> None:
    name = f"{topic.name}-{partition.index}"
    if request.leader_epoch > partition.leader_epoch:
        raise ApiError(
            ErrorCode.NOT_CONTROLLER,
            f"{name} has leader epoch {partition.leader_epoch} on this controller, but the request has a newer one.",
        )
    if request.partition_epoch > partition.partition_epoch:
        raise ApiError(
            ErrorCode.NOT_CONTROLLER,
            f"{name} has partition epoch {partition.partition_epoch} on this controller, but the request has a "
            "newer one.",
        )
    if request.leader_epoch < partition.leader_epoch:
        raise ApiError(
            ErrorCode.FENCED_LEADER_EPOCH,
            f"{name} is at leader epoch {partition.leader_epoch}, but the request has an older one.",
        )
    if broker_id != partition.leader:
        raise ApiError(
            ErrorCode.INVALID_REQUEST, f"{name} is led by broker {partition.leader}, not by broker {broker_id}."
        )
    if request.partition_epoch < partition.partition_epoch:
        raise ApiError(
            ErrorCode.INVALID_UPDATE_VERSION,
            f"{name} is at partition epoch {partition.partition_epoch}, but the request has an older one.",
        )


def _check_members(
    image: MetadataImage, topic: TopicImage, partition: PartitionImage, leader: int, request: IsrChange
) -> None:
    name = f"{topic.name}-{partition.index}"
    members = [broker for broker, _ in request.isr]
    allowed = partition.replicas if leader in members else partition.isr
    if not members or len(set(members)) != len(members) or not set(members) <= set(allowed):
        raise ApiError(
            ErrorCode.INVALID_REQUEST,
            f"{members} is not a valid ISR for {name}: its leader is {leader}, and its replicas are "
            f"{partition.replicas}.",
        )
    for replica, epoch in request.isr:
        broker = image.brokers.get(replica)
        if broker is None or not broker.active or epoch not in (ANY_EPOCH, broker.epoch):
            raise ApiError(
                ErrorCode.INELIGIBLE_REPLICA,
                f"Broker {replica} cannot join the ISR of {name}: it is fenced, shutting down, or has restarted.",
            )


def assign_directory(
    image: MetadataImage, broker_id: int, directory: UUID, topic_id: UUID, index: int, rules_of: RulesOf
) -> list[MetadataRecord]:
    """Decides on AssignReplicasToDirs, by which a broker reports each replica of its own that it cannot serve
    (KIP-858). From then on the replica is not in sync and never leads.

    - **Damaged** (LOST): the replica is not eligible either. Only then does the broker truncate the damage and fetch
      the records again. The replica counts again when the leader finds it in sync.
    - **Not open** (OFFLINE), because of a full disk or too many open files, for example: the replica may have every
      record. So it stays eligible (KIP-966). It counts again when the broker reports the directory in which it opened.

    If a damaged replica was the last in-sync one, the partition has no leader, because no other replica may have some
    records. That replica leads again when it reports its directory, after a repair or `sprawl accept-loss`.

    Raises `ApiError`.
    """
    topic = image.topics_by_id.get(topic_id)
    if topic is None:
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_ID, f"No topic has the ID {topic_id}.")
    partition = image.partition(topic_id, index)
    if partition is None or broker_id not in partition.replicas:
        raise ApiError(
            ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"Broker {broker_id} has no replica of {topic.name}-{index}."
        )
    broker = image.brokers.get(broker_id)
    if directory not in (LOST, OFFLINE) and (broker is None or directory not in broker.directories):
        raise ApiError(ErrorCode.LOG_DIR_NOT_FOUND, f"Broker {broker_id} is not registered with that directory.")
    if directory not in (LOST, OFFLINE) and partition.awaits(broker_id):
        return [readmit(image, topic, partition, broker_id, rules_of)]
    if _directories(partition)[partition.replicas.index(broker_id)] in (LOST, directory):
        return []  # a replica that lost its data counts again when it is in sync, not before
    return [_directory_change(image, topic, partition, broker_id, directory, rules_of)]


def readmit(
    image: MetadataImage, topic: TopicImage, partition: PartitionImage, broker_id: int, rules_of: RulesOf
) -> PartitionChangeRecord:
    """Makes a replica that has reported a loss the only eligible one of an offline partition."""
    directories = _directories(partition)
    directories[partition.replicas.index(broker_id)] = image.only_directory(broker_id)
    eligible = replace(partition, directories=tuple(directories), eligible_leader_replicas=(broker_id,))
    record = partition_change(topic, eligible, rules_of(topic), is_active(image))
    assert record is not None, "the replica either leads now, or is no longer the last known ELR"

    if record.eligible_leader_replicas is None:
        record.eligible_leader_replicas = [broker_id]
    record.directories = record.directories or directories
    return record


def _directory_change(
    image: MetadataImage,
    topic: TopicImage,
    partition: PartitionImage,
    broker_id: int,
    directory: UUID,
    rules_of: RulesOf,
) -> PartitionChangeRecord:
    """Stores a replica's directory, and changes the leader and ISR if the replica goes offline or comes back."""
    by_replica = dict(zip(partition.replicas, _directories(partition), strict=True))
    record = None
    if OFFLINE in (by_replica[broker_id], directory) or directory == LOST:
        assigned = replace(partition, directories=tuple({**by_replica, broker_id: directory}.values()))
        record = partition_change(topic, assigned, rules_of(topic), is_active(image))
    if record is None:
        record = PartitionChangeRecord(partition_id=partition.index, topic_id=topic.id)
    replicas = record.replicas or partition.replicas
    by_replica[broker_id] = directory
    record.directories = [by_replica[replica] for replica in replicas]
    return record


def restore_directories(image: MetadataImage, partition: PartitionImage, record: PartitionChangeRecord) -> None:
    """Adds the actual directories of lost, offline or replaced replicas to the record that has them in the ISR."""
    unusable = (*partition.lost, *partition.offline)
    recovered = {
        replica for replica in record.isr or () if replica in unusable or image.has_new_disk(partition, replica)
    }
    if not recovered:
        return
    replicas = record.replicas or list(partition.replicas)
    directories = record.directories or _directories(partition)
    record.directories = [
        image.only_directory(replica) if replica in recovered else directory
        for replica, directory in zip(replicas, directories, strict=True)
    ]


def _directories(partition: PartitionImage) -> list[UUID]:
    """Returns one directory ID per replica, even if an old record had none."""
    missing = len(partition.replicas) - len(partition.directories)
    return [*partition.directories, *[NO_ID] * missing]
