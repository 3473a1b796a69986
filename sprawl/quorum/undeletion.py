"""Decides whether a deleted topic can come back, and which replicas lead it then.

The topic gets its former id, so that the cloud tier, the journal and share groups find their state. Only a replica that
had all committed records, and whose node confirms that it still has its log, may be in sync. All others follow the
leader. Pure: an image and the nodes' answers in, records out, or an `ApiError`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from sprawl.quorum.delay_topics import partitions_of_partner
from sprawl.quorum.deleted_topics import DeletedPartition, DeletedTopic, end_note
from sprawl.quorum.features import DISKLESS, without_undelete
from sprawl.quorum.image import INTERNAL_TOPICS, ConfigKind, MetadataImage, PartitionImage, TopicImage
from sprawl.quorum.mirrors import LINKS_OWN, LinkedTopic
from sprawl.quorum.records import ConfigRecord, MetadataRecord, TopicRecord
from sprawl.quorum.snapshots import partition_record
from sprawl.quorum.topic_changes import check_new_topic_name
from sprawl.storage.kept_logs import KeptLog
from sprawl_protocol.errors import ApiError, ErrorCode

TABLE_MODE: Final = "sprawl.table.mode"
_NAMED_MOST: Final = 5
"""Missing partitions that a message describes."""

Holdings = Mapping[int, Mapping[int, KeptLog]]
"""The kept logs of one topic, by node and partition. Has only active nodes that answered."""


def check_may_return(image: MetadataImage, deleted: DeletedTopic, name: str) -> None:
    """Checks all that does not depend on the disks. Raises `ApiError`."""
    if deleted.obstacle:
        raise ApiError(ErrorCode.POLICY_VIOLATION, f"Topic '{deleted.name}' cannot be undeleted: {deleted.obstacle}.")
    if older := without_undelete(image.brokers.values()):
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, f"Broker {older[0]} runs an older version: upgrade it first.")
    if (copy := image.topics_by_id.get(deleted.id)) is not None:
        raise ApiError(
            ErrorCode.POLICY_VIOLATION,
            f"Topic '{deleted.name}' cannot be undeleted: a link has copied it again as '{copy.name}', over its files.",
        )
    if name in image.topics:
        raise ApiError(
            ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{name}' exists: delete it first, or choose another name (--as)."
        )
    if name in INTERNAL_TOPICS:
        raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, f"'{name}' is the name of an internal topic.")
    check_new_topic_name(name, image.lookalikes)
    partitions_of_partner(image, name, {}, deleted.partition_count)


def missing_partitions(image: MetadataImage, deleted: DeletedTopic, holdings: Holdings) -> str:
    """Describes the partitions that cannot come back now; empty if all can."""
    if deleted.diskless:
        return "" if _diskless_hosts(image) else "no active broker can lead diskless topics"
    missing = [
        (index, partition)
        for index, partition in enumerate(deleted.partitions())
        if not _longest_logs(index, partition, holdings)
    ]
    described = [
        f"partition {index}: {_why_missing(partition, holdings)}" for index, partition in missing[:_NAMED_MOST]
    ]
    if len(missing) > _NAMED_MOST:
        described.append(f"and {len(missing) - _NAMED_MOST} more partitions")
    return "; ".join(described)


def _why_missing(partition: DeletedPartition, holdings: Holdings) -> str:
    reasons = [
        f"node {node} no longer has its records" if node in holdings else f"node {node} does not answer"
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


def undelete(image: MetadataImage, deleted: DeletedTopic, name: str, holdings: Holdings) -> list[MetadataRecord]:
    """Raises `ApiError`."""
    check_may_return(image, deleted, name)
    if missing := missing_partitions(image, deleted, holdings):
        raise ApiError(ErrorCode.REPLICA_NOT_AVAILABLE, f"Topic '{deleted.name}' cannot be undeleted now: {missing}.")
    topic = TopicImage(name, deleted.id, (), internal=False)
    has_link = name == deleted.name and image.config(ConfigKind.LINK, LinkedTopic.of(deleted.settings()).link)
    left_out = {TABLE_MODE} if has_link else {TABLE_MODE, *LINKS_OWN}
    records: list[MetadataRecord] = [TopicRecord(name=name, topic_id=topic.id)]
    records += [
        ConfigRecord(resource_type=ConfigKind.TOPIC, resource_name=name, name=key, value=value)
        for key, value in deleted.settings().items()
        if key not in left_out
    ]
    hosts = _diskless_hosts(image)
    for index, former in enumerate(deleted.partitions()):
        if deleted.diskless:
            replicas = _candidates(index, former.replicas, hosts)
            in_sync = tuple(node for node in replicas if node in hosts)
        else:
            replicas = former.replicas
            in_sync = tuple(_longest_logs(index, former, holdings))
        partition = PartitionImage(
            index=index,
            leader=in_sync[0],
            leader_epoch=former.leader_epoch + 1,
            partition_epoch=former.partition_epoch + 1,
            replicas=replicas,
            isr=in_sync,
            directories=tuple(map(image.only_directory, replicas)),
            adding_replicas=former.adding,
            removing_replicas=former.removing,
        )
        records.append(partition_record(topic, partition))
    return records + end_note(deleted)


def _diskless_hosts(image: MetadataImage) -> list[int]:
    return sorted(broker.id for broker in image.brokers.values() if broker.active and DISKLESS in broker.features)


def _candidates(index: int, former: tuple[int, ...], hosts: Sequence[int]) -> tuple[int, ...]:
    """Returns the replicas of a diskless partition. If no former one is alive, another broker replaces the first."""
    return former if set(former) & set(hosts) else (hosts[index % len(hosts)], *former[1:])
