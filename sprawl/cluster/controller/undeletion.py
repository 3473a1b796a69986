"""Decides whether a deleted topic can be restored, and which replicas lead it. It does no I/O.

The topic keeps its former ID, so that the cloud tier, the journal and share groups find their state. A replica is only
in sync if it had all committed records and its broker confirms that it still has the log. A newer topic of the same
name is deleted in the same batch, so that no producer can create a third one in between.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.base.contract.deleted_topics import KeptLog
from sprawl.cluster.controller.topic_changes import DecisionContext, check_new_topic_name, delete_topic
from sprawl.cluster.controller.topic_rules.gate import TopicAdmission, admit
from sprawl.cluster.controller.topic_rules.outcome import Actor, JudgedTopic
from sprawl.cluster.metadata.capabilities import Capability, require, supports
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.deleted_topics import (
    DeletedPartition,
    DeletedTopic,
    mark_deletion,
    remove_marker,
    why_not_kept,
)
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage, PartitionImage, TopicImage
from sprawl.cluster.metadata.mirrors import LINKS_OWN
from sprawl.cluster.metadata.own_settings import (
    topic_settings,
)
from sprawl.cluster.metadata.records import MetadataRecord, TopicRecord
from sprawl.cluster.metadata.snapshots import partition_record
from sprawl_protocol.errors import ApiError, ErrorCode

_MAX_NAMED: Final = 5
"""Missing partitions that a message describes."""

Holdings = Mapping[int, Mapping[int, KeptLog]]
"""The kept logs of one topic, by node and partition. Has only active nodes that answered."""


@dataclass(frozen=True, slots=True)
class Undeletion:
    name: str
    """The name under which the topic comes back."""
    replace: bool = False
    """True if a topic that has the name is deleted in exchange."""


def topic_to_replace(context: DecisionContext, deleted: DeletedTopic, wanted: Undeletion) -> TopicImage | None:
    """Returns the topic that has the name now, and is deleted in exchange. Raises `ApiError` if it must stay."""
    image, broker = context.image, context.broker
    newcomer = image.topics.get(wanted.name)
    if newcomer is None:
        return None
    own = topic_settings(image, wanted.name)
    if not wanted.replace:
        raise ApiError(
            ErrorCode.TOPIC_ALREADY_EXISTS,
            f"Topic '{wanted.name}' already exists; a producer may have re-created it. Swap the two topics "
            "(--replace), or choose another name (--as).",
        )
    if not broker.delete_topic_enable:
        raise ApiError(ErrorCode.POLICY_VIOLATION, "Topic deletion is disabled: choose another name (--as).")
    obstacle = why_not_kept(image, own) if broker.sprawl_deleted_topic_retention_ms else "deleted topics are not kept"
    if obstacle:
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"The existing topic '{wanted.name}' would be lost in a swap ({obstacle}): delete it first, or choose "
            "another name (--as).",
        )
    return newcomer


def check_may_return(image: MetadataImage, deleted: DeletedTopic, name: str) -> None:
    """Checks all that depends neither on the disks nor on a topic that has the name. Raises `ApiError`."""
    if deleted.obstacle:
        raise ApiError(ErrorCode.POLICY_VIOLATION, f"Topic '{deleted.name}' cannot be undeleted: {deleted.obstacle}.")
    require(image, Capability.UNDELETE)
    if (copy := image.topics_by_id.get(deleted.id)) is not None:
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"Topic '{deleted.name}' cannot be undeleted: a link has mirrored it again as '{copy.name}', which "
            "overwrote the deleted topic's files.",
        )
    if name in STATE_TOPICS and name != deleted.name:
        raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"'{name}' is the name of an internal topic.")
    check_new_topic_name(name, image.lookalikes)


def missing_partitions(image: MetadataImage, deleted: DeletedTopic, holdings: Holdings) -> str:
    """Describes the partitions that cannot come back now; empty if all can."""
    if deleted.settings.is_diskless:
        return "" if _diskless_hosts(image) else "no active broker can lead diskless topics"
    missing = [
        (index, partition)
        for index, partition in enumerate(deleted.partitions())
        if not _longest_logs(index, partition, holdings)
    ]
    described = [f"partition {index}: {_why_missing(partition, holdings)}" for index, partition in missing[:_MAX_NAMED]]
    if len(missing) > _MAX_NAMED:
        described.append(f"and {len(missing) - _MAX_NAMED} more partitions")
    return "; ".join(described)


def copies(deleted: DeletedTopic, holdings: Holdings) -> list[list[int]]:
    """Returns the sets of brokers that can restore the partitions, each distinct set once.

    A broker that did not respond is included, because it may come back.
    """
    if deleted.obstacle or deleted.settings.is_diskless:
        return []
    holders = {
        frozenset(node for node in partition.complete if node not in holdings or index in holdings[node])
        for index, partition in enumerate(deleted.partitions())
    }
    return sorted(map(sorted, holders))


def _why_missing(partition: DeletedPartition, holdings: Holdings) -> str:
    reasons = [
        f"broker {node} no longer has its records" if node in holdings else f"broker {node} does not respond"
        for node in partition.complete
    ]
    return ", ".join(reasons) or "no replica had all records"


def _longest_logs(index: int, partition: DeletedPartition, holdings: Holdings) -> dict[int, KeptLog]:
    """Returns the complete replicas with the newest records, by node, in the order of preference.

    A shorter one may have lost unsynced records in a power failure.
    """
    logs = {
        node: holdings[node][index]
        for node in partition.replicas
        if node in partition.complete and index in holdings.get(node, {})
    }
    newest = max((log.end for log in logs.values()), default=None)
    return {node: log for node, log in logs.items() if log.end == newest}


def admit_again(context: DecisionContext, deleted: DeletedTopic, name: str) -> TopicAdmission:
    """Returns the settings with which a topic comes back, and what the operator must know about them."""
    replicas = len(next(deleted.partitions()).replicas)
    topic = JudgedTopic.new(context.image, context.broker, name, deleted.partition_count, replicas, deleted.settings)
    if name != deleted.name or topic.own.linked.link not in context.image.configured(ConfigKind.LINK):
        topic = topic.changed(dict.fromkeys(LINKS_OWN))
    return admit(None, topic, Actor.UNDELETE)


def undelete(
    context: DecisionContext, deleted: DeletedTopic, wanted: Undeletion, holdings: Holdings, now_ms: int
) -> list[MetadataRecord]:
    """Returns the records that restore a deleted topic from its remaining replicas. Raises `ApiError`."""
    image, name = context.image, wanted.name
    check_may_return(image, deleted, name)
    newcomer = topic_to_replace(context, deleted, wanted)
    if missing := missing_partitions(image, deleted, holdings):
        raise ApiError(ErrorCode.REPLICA_NOT_AVAILABLE, f"Topic '{deleted.name}' cannot be undeleted now: {missing}.")
    topic = TopicImage(name, deleted.id, (), internal=False)
    records: list[MetadataRecord] = []
    known_epoch = -1  # clients ignore leaders with lower epochs than they know for the name
    if newcomer is not None:
        records += delete_topic(context, newcomer.id) + mark_deletion(image, newcomer, now_ms)
        known_epoch = max(partition.leader_epoch for partition in newcomer.partitions)
    records.append(TopicRecord(name=name, topic_id=topic.id))
    records += admit_again(context, deleted, name).records
    hosts = _diskless_hosts(image)
    for index, former in enumerate(deleted.partitions()):
        if deleted.settings.is_diskless:
            replicas = _candidates(index, former.replicas, hosts)
            in_sync = tuple(node for node in replicas if node in hosts)
        else:
            replicas = former.replicas
            in_sync = tuple(_longest_logs(index, former, holdings))
        partition = PartitionImage(
            index=index,
            leader=in_sync[0],
            leader_epoch=max(former.leader_epoch, known_epoch) + 1,
            partition_epoch=former.partition_epoch + 1,
            replicas=replicas,
            isr=in_sync,
            directories=tuple(map(image.only_directory, replicas)),
            adding_replicas=former.adding,
            removing_replicas=former.removing,
        )
        records.append(partition_record(topic, partition))
    return records + remove_marker(deleted)


def _diskless_hosts(image: MetadataImage) -> list[int]:
    return sorted(
        broker.id for broker in image.brokers.values() if broker.active and supports(broker, Capability.DISKLESS)
    )


def _candidates(index: int, former: tuple[int, ...], hosts: Sequence[int]) -> tuple[int, ...]:
    """Returns the replicas of a diskless partition. If no former one is alive, another broker replaces the first."""
    return former if set(former) & set(hosts) else (hosts[index % len(hosts)], *former[1:])
