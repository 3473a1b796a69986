"""The metadata log and its snapshots, as voters and followers fetch them from the quorum's leader."""

from __future__ import annotations

from random import Random
from typing import Final
from uuid import UUID

from sprawl.cluster.metadata.delta import DeltaError, apply
from sprawl.cluster.metadata.image import ConfigKind, MetadataImage
from sprawl.cluster.metadata.log_batches import read_batches
from sprawl.cluster.metadata.records import (
    RECORDS,
    AccessControlEntryRecord,
    BrokerEndpoint,
    BrokerFeature,
    ClientQuotaRecord,
    ConfigRecord,
    DelegationTokenRecord,
    FeatureLevelRecord,
    MetadataRecord,
    PartitionRecord,
    ProducerIdsRecord,
    QuotaEntityData,
    RegisterBrokerRecord,
    TopicRecord,
    UnreadableRecordError,
    UserScramCredentialRecord,
    control_batch,
    data_batch,
)
from sprawl.cluster.metadata.snapshots import MetadataSnapshotId, Snapshot, read_snapshot, write_snapshot
from sprawl_protocol.messages import LeaderChangeMessage, VotersRecord
from tools.fuzz.arbitrary_messages import message
from tools.fuzz.targets.batches import NOW_MS, with_checksums
from tools.fuzz.verdicts import FuzzTarget

_EMPTY: Final = MetadataImage("cluster")
_ID: Final = MetadataSnapshotId(100, 7)


def _read_log(data: bytes) -> None:
    image = _EMPTY
    for batch in read_batches(with_checksums(data)):
        image = apply(image, batch.records, offset=batch.last_offset, epoch=batch.epoch)


def _read_snapshot(data: bytes) -> None:
    snapshot = read_snapshot(with_checksums(data), _ID, "cluster")
    again = read_snapshot(write_snapshot(snapshot, NOW_MS), _ID, "cluster")
    assert repr(again.image) == repr(snapshot.image), "a node can write a snapshot of all that it reads"


# -- samples -----------------------------------------------------------------------------------------------------


def _records(rng: Random) -> list[MetadataRecord]:
    """Returns records that follow each other without contradiction."""
    topics = [(f"topic-{number}", UUID(int=2**80 + number)) for number in range(rng.randrange(1, 4))]
    return [
        FeatureLevelRecord(name="metadata.version", feature_level=20),
        *(_broker(number) for number in (1, 2)),
        *(TopicRecord(name=name, topic_id=topic_id) for name, topic_id in topics),
        *(
            PartitionRecord(partition_id=index, topic_id=topic_id, replicas=[1, 2], isr=[1], leader=1)
            for _, topic_id in topics
            for index in range(rng.randrange(3))
        ),
        ConfigRecord(resource_type=ConfigKind.TOPIC, resource_name="topic-0", name="retention.ms", value="5"),
        ProducerIdsRecord(broker_id=1, broker_epoch=1, next_producer_id=1000),
        AccessControlEntryRecord(
            id=UUID(int=5),
            resource_type=2,
            resource_name="topic-0",
            pattern_type=3,
            principal="User:alice",
            host="*",
            operation=3,
            permission_type=3,
        ),
        UserScramCredentialRecord(
            name="alice", mechanism=1, salt=b"salt", stored_key=bytes(32), server_key=bytes(32), iterations=4096
        ),
        ClientQuotaRecord(
            entity=[QuotaEntityData(entity_type="user", entity_name=rng.choice((None, "alice")))],
            key="producer_byte_rate",
            value=1e6,
        ),
        DelegationTokenRecord(token_id="token", owner="User:alice", requester="User:alice", renewers=["User:bob"]),
    ]


def _broker(number: int) -> RegisterBrokerRecord:
    return RegisterBrokerRecord(
        broker_id=number,
        incarnation_id=UUID(int=number),
        broker_epoch=number,
        end_points=[BrokerEndpoint(name="PLAINTEXT", host="localhost", port=9092, security_protocol=0)],
        features=[BrokerFeature(name="metadata.version", min_supported_version=1, max_supported_version=20)],
        rack="rack",
    )


def _sample_log(rng: Random) -> bytes:
    records = _records(rng)
    leader = LeaderChangeMessage(version=0, leader_id=1)
    return bytes(control_batch([leader], 0, 1, NOW_MS) + data_batch(records, 1, 1, NOW_MS))


def _sample_any_records(rng: Random) -> bytes:
    """Returns records of any kind, which fit no image."""
    kinds = rng.choices(list(RECORDS.values()), k=rng.randrange(1, 4))
    return bytes(data_batch([message(rng, kind, kind.MAX_VERSION) for kind in kinds], 0, 1, NOW_MS))


def _read_records(data: bytes) -> None:
    for _ in read_batches(with_checksums(data)):
        pass


def _sample_snapshot(rng: Random) -> bytes:
    image = apply(_EMPTY, _records(rng), offset=_ID.end_offset - 1, epoch=_ID.epoch)
    return write_snapshot(Snapshot(image, VotersRecord()), NOW_MS)


TARGETS: Final = (
    FuzzTarget("metadata-records", _read_records, (UnreadableRecordError,), _sample_any_records),
    FuzzTarget("metadata-log", _read_log, (UnreadableRecordError, DeltaError), _sample_log),
    FuzzTarget("metadata-snapshots", _read_snapshot, (UnreadableRecordError,), _sample_snapshot),
)
