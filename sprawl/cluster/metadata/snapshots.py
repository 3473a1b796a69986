"""Encodes and decodes metadata snapshots (KIP-630), so that startup does not replay the whole log.

A snapshot contains everything below its end offset, as a file of record batches: a header, the voters, the records that
build the image, and a footer. As in Kafka, it is named `<end offset>-<epoch>.checkpoint` and stored next to the log's
segments. A file with a missing footer or a wrong checksum is not a valid snapshot.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

from sprawl.cluster.metadata.delta import DeltaError, apply
from sprawl.cluster.metadata.image import BrokerImage, MetadataImage, PartitionImage, TopicImage
from sprawl.cluster.metadata.log_batches import read_batches
from sprawl.cluster.metadata.records import (
    BrokerEndpoint,
    BrokerFeature,
    ConfigRecord,
    FeatureLevelRecord,
    MetadataRecord,
    PartitionRecord,
    ProducerIdsRecord,
    RegisterBrokerRecord,
    TopicRecord,
    UnreadableRecordError,
    control_batch,
    data_batch,
)
from sprawl.cluster.metadata.security_image import records_of_security
from sprawl.cluster.metadata.voters import KRAFT_VERSION
from sprawl_protocol.messages import KRaftVersionRecord, SnapshotFooterRecord, SnapshotHeaderRecord, VotersRecord

_NAME: Final = re.compile(r"([0-9]{20})-([0-9]{10})\.checkpoint", re.ASCII)
_RECORDS_PER_BATCH: Final = 1024


@dataclass(frozen=True, slots=True, order=True)
class MetadataSnapshotId:
    end_offset: int
    """Exclusive."""
    epoch: int

    @property
    def file_name(self) -> str:
        return f"{self.end_offset:020d}-{self.epoch:010d}.checkpoint"

    @classmethod
    def of_file(cls, name: str) -> MetadataSnapshotId | None:
        match = _NAME.fullmatch(name)
        return None if match is None else cls(int(match[1]), int(match[2]))


@dataclass(frozen=True, slots=True)
class Snapshot:
    image: MetadataImage
    voters: VotersRecord


def write_snapshot(snapshot: Snapshot, now_ms: int) -> bytes:
    """Encodes a snapshot. Any thread may do this, because an image never changes. Takes long for a large image."""
    epoch = snapshot.image.epoch
    header = SnapshotHeaderRecord(last_contained_log_timestamp=now_ms)
    parts = [control_batch([header], 0, epoch, now_ms)]
    parts.append(control_batch([KRaftVersionRecord(k_raft_version=KRAFT_VERSION), snapshot.voters], 1, epoch, now_ms))
    offset, records = 3, records_of_image(snapshot.image)
    while chunk := list(islice(records, _RECORDS_PER_BATCH)):
        parts.append(data_batch(chunk, offset, epoch, now_ms))
        offset += len(chunk)
    parts.append(control_batch([SnapshotFooterRecord()], offset, epoch, now_ms))
    return b"".join(parts)


def read_snapshot(data: bytes, snapshot_id: MetadataSnapshotId, cluster_id: str) -> Snapshot:
    """Parses a snapshot into its image and voters. Raises `UnreadableRecordError`."""
    voters: VotersRecord | None = None
    records: list[MetadataRecord] = []
    has_header = has_footer = False
    for batch in read_batches(data):
        if has_footer or not (has_header or batch.controls):
            raise UnreadableRecordError("the snapshot has records before its header or after its footer")
        records += batch.records
        for control in batch.controls:
            if isinstance(control, VotersRecord):
                voters = control
            has_header |= isinstance(control, SnapshotHeaderRecord)
            has_footer |= isinstance(control, SnapshotFooterRecord)
    if not (has_header and has_footer) or voters is None:
        raise UnreadableRecordError("the snapshot is incomplete: its header, voters or footer are missing")
    try:
        image = apply(MetadataImage(cluster_id), records, offset=snapshot_id.end_offset - 1, epoch=snapshot_id.epoch)
    except DeltaError as problem:
        raise UnreadableRecordError(f"the snapshot is inconsistent: {problem}") from problem
    return Snapshot(image, voters)


def records_of_image(image: MetadataImage) -> Iterator[MetadataRecord]:
    """Yields the minimal records that rebuild `image`, in an order in which they can be applied."""
    for name, level in image.features.items():
        yield FeatureLevelRecord(name=name, feature_level=level)
    for broker in image.brokers.values():
        yield broker_record(broker)
    for topic in image.topics.values():
        yield TopicRecord(name=topic.name, topic_id=topic.id)
        for partition in topic.partitions:
            yield partition_record(topic, partition)
    for kind, resources in image.configs.items():
        for resource, settings in resources.items():
            for name, value in settings.items():
                yield ConfigRecord(resource_type=kind, resource_name=resource, name=name, value=value)
    if image.next_producer_id:
        yield ProducerIdsRecord(broker_id=-1, broker_epoch=-1, next_producer_id=image.next_producer_id)
    yield from records_of_security(image.security)


def broker_record(broker: BrokerImage) -> RegisterBrokerRecord:
    return RegisterBrokerRecord(
        broker_id=broker.id,
        incarnation_id=broker.incarnation,
        broker_epoch=broker.epoch,
        end_points=[
            BrokerEndpoint(
                name=listener.name, host=listener.host, port=listener.port, security_protocol=listener.security_protocol
            )
            for listener in broker.listeners
        ],
        features=[
            BrokerFeature(name=name, min_supported_version=minimum, max_supported_version=maximum)
            for name, (minimum, maximum) in broker.features.items()
        ],
        rack=broker.rack,
        fenced=broker.fenced,
        in_controlled_shutdown=broker.shutting_down,
        log_dirs=list(broker.directories),
    )


def partition_record(topic: TopicImage, partition: PartitionImage) -> PartitionRecord:
    return PartitionRecord(
        partition_id=partition.index,
        topic_id=topic.id,
        replicas=list(partition.replicas),
        isr=list(partition.isr),
        removing_replicas=list(partition.removing_replicas),
        adding_replicas=list(partition.adding_replicas),
        leader=partition.leader,
        leader_recovery_state=int(partition.recovering),
        leader_epoch=partition.leader_epoch,
        partition_epoch=partition.partition_epoch,
        directories=list(partition.directories),
        eligible_leader_replicas=list(partition.eligible_leader_replicas) or None,
        last_known_elr=list(partition.last_known_elr) or None,
        unclean_epoch=partition.unclean_epoch,
    )
