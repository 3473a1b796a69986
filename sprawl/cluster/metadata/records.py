"""The records and batches of the metadata log and its snapshots.

Names, type numbers and fields are Kafka's, so that its tools can read the log. Each record is prefixed with three
unsigned varints: the frame version (1), the record type and the record version. An unknown type or version is an error
and is never skipped, because all later records would be applied to an incomplete state.

A data batch holds the records that were proposed together, and is applied atomically. Control batches hold the quorum's
own records (KIP-595, KIP-630, KIP-853): leader changes, voters, and the header and footer of a snapshot.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Final
from uuid import UUID

from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import (
    Struct,
    array,
    binary,
    boolean,
    field,
    float64,
    int8,
    int16,
    int32,
    int64,
    string,
    uint16,
    uuid,
)
from sprawl_protocol.messages import (
    KRaftVersionRecord,
    LeaderChangeMessage,
    SnapshotFooterRecord,
    SnapshotHeaderRecord,
    VotersRecord,
)
from sprawl_protocol.primitives import NO_ID, Buffer
from sprawl_protocol.records import Record, build_batch
from sprawl_protocol.unencodable import rejects_unencodable

FRAME_VERSION: Final = 1
NO_CHANGE: Final = -2
"""A `PartitionChangeRecord.leader` that leaves the leader as it is."""
NO_LEADER: Final = -1
Control = LeaderChangeMessage | SnapshotHeaderRecord | SnapshotFooterRecord | KRaftVersionRecord | VotersRecord
_CONTROL_TYPES: Final[dict[int, type[Control]]] = {
    2: LeaderChangeMessage,
    3: SnapshotHeaderRecord,
    4: SnapshotFooterRecord,
    5: KRaftVersionRecord,
    6: VotersRecord,
}
_TYPE_OF: Final = {kind: number for number, kind in _CONTROL_TYPES.items()}
_KEY: Final = struct.Struct(">hh")
_VERSION: Final = struct.Struct(">h")
EncodedRecord = tuple[bytes | None, bytes]
"""Key and value. Only control records have a key."""
MAX_BATCH_BYTES: Final = 64 * 1024 * 1024
"""Limit of the decompressed size of a batch. Sprawl writes batches uncompressed."""


class UnreadableRecordError(Exception):
    """A metadata record that this broker cannot apply, and must not skip."""


class NewerRecordError(UnreadableRecordError):
    """An intact record has a type or version that this broker does not support."""


RECORDS: Final[dict[int, type[MetadataRecord]]] = {}
"""All kinds of records, by their numbers."""


class MetadataRecord(Struct):
    """Base class of metadata records, which are always written in their `MAX_VERSION`."""

    RECORD_KEY: ClassVar[int]

    @classmethod
    def _declare(cls, *, key: int, **other: Any) -> None:  # type: ignore[override]
        super()._declare(**other)
        cls.RECORD_KEY = key
        RECORDS[key] = cls


class BrokerEndpoint(Struct):
    name: str = field(string, default="")
    host: str = field(string, default="")
    port: int = field(uint16, default=0)
    security_protocol: int = field(int16, default=0)


class BrokerFeature(Struct):
    name: str = field(string, default="")
    min_supported_version: int = field(int16, default=0)
    max_supported_version: int = field(int16, default=0)


class RegisterBrokerRecord(MetadataRecord, key=0, versions="0-3", flexible="0+"):
    broker_id: int = field(int32, default=0)
    is_migrating_zk_broker: bool = field(boolean, "2+", default=False)
    incarnation_id: UUID = field(uuid, default=NO_ID)
    broker_epoch: int = field(int64, default=0)
    end_points: list[BrokerEndpoint] = field(array(BrokerEndpoint), default_factory=list)
    features: list[BrokerFeature] = field(array(BrokerFeature), default_factory=list)
    rack: str | None = field(string, default=None, nullable="0+")
    fenced: bool = field(boolean, default=True)
    in_controlled_shutdown: bool = field(boolean, "1+", default=False)
    log_dirs: list[UUID] = field(array(uuid), "3+", default_factory=list, tag=0, tagged="3+")


class UnregisterBrokerRecord(MetadataRecord, key=1, versions="0", flexible="0+"):
    broker_id: int = field(int32, default=0)
    broker_epoch: int = field(int64, default=0)


class TopicRecord(MetadataRecord, key=2, versions="0", flexible="0+"):
    name: str = field(string, default="")
    topic_id: UUID = field(uuid, default=NO_ID)


class PartitionRecord(MetadataRecord, key=3, versions="0-2", flexible="0+"):
    partition_id: int = field(int32, default=-1)
    topic_id: UUID = field(uuid, default=NO_ID)
    replicas: list[int] = field(array(int32), default_factory=list)
    isr: list[int] = field(array(int32), default_factory=list)
    removing_replicas: list[int] = field(array(int32), default_factory=list)
    adding_replicas: list[int] = field(array(int32), default_factory=list)
    leader: int = field(int32, default=NO_LEADER)
    leader_recovery_state: int = field(int8, default=0, tag=0, tagged="0+")
    leader_epoch: int = field(int32, default=-1)
    partition_epoch: int = field(int32, default=-1)
    directories: list[UUID] = field(array(uuid), "1+", default_factory=list)
    eligible_leader_replicas: list[int] | None = field(
        array(int32), "2+", default=None, nullable="2+", tag=1, tagged="2+"
    )
    last_known_elr: list[int] | None = field(array(int32), "2+", default=None, nullable="2+", tag=2, tagged="2+")
    unclean_epoch: int = field(int32, default=-1, tag=100, tagged="0+")
    """A Sprawl extension that stores `PartitionImage.unclean_epoch` in snapshots.

    -1 means that any earlier epoch may have lost records.
    """


class ConfigRecord(MetadataRecord, key=4, versions="0", flexible="0+"):
    """Sets a setting, or removes it if `value` is None."""

    resource_type: int = field(int8, default=0)
    resource_name: str = field(string, default="")
    name: str = field(string, default="")
    value: str | None = field(string, default="", nullable="0+")


class PartitionChangeRecord(MetadataRecord, key=5, versions="0-2", flexible="0+"):
    """Changes a partition. None and `NO_CHANGE` leave a field unchanged. A new leader bumps the leader epoch."""

    partition_id: int = field(int32, default=-1)
    topic_id: UUID = field(uuid, default=NO_ID)
    isr: list[int] | None = field(array(int32), default=None, nullable="0+", tag=0, tagged="0+")
    leader: int = field(int32, default=NO_CHANGE, tag=1, tagged="0+")
    replicas: list[int] | None = field(array(int32), default=None, nullable="0+", tag=2, tagged="0+")
    removing_replicas: list[int] | None = field(array(int32), default=None, nullable="0+", tag=3, tagged="0+")
    adding_replicas: list[int] | None = field(array(int32), default=None, nullable="0+", tag=4, tagged="0+")
    leader_recovery_state: int = field(int8, default=-1, tag=5, tagged="0+")
    eligible_leader_replicas: list[int] | None = field(
        array(int32), "2+", default=None, nullable="2+", tag=6, tagged="2+"
    )
    last_known_elr: list[int] | None = field(array(int32), "2+", default=None, nullable="2+", tag=7, tagged="2+")
    directories: list[UUID] | None = field(array(uuid), "1+", default=None, nullable="1+", tag=8, tagged="1+")
    leader_epoch: int = field(int32, default=-1, tag=100, tagged="0+")
    """A Sprawl extension that skips leader epochs, because a mirror's must not be below its source's. -1 skips none.
    Clusters have it only after the feature `sprawl.links` is on."""


class FenceBrokerRecord(MetadataRecord, key=7, versions="0", flexible="0+"):
    id: int = field(int32, default=0)
    epoch: int = field(int64, default=0)


class UnfenceBrokerRecord(MetadataRecord, key=8, versions="0", flexible="0+"):
    id: int = field(int32, default=0)
    epoch: int = field(int64, default=0)


class RemoveTopicRecord(MetadataRecord, key=9, versions="0", flexible="0+"):
    """Deletes a topic with all its partitions and settings."""

    topic_id: UUID = field(uuid, default=NO_ID)


class DelegationTokenRecord(MetadataRecord, key=10, versions="0", flexible="0+"):
    """Issues a token, or replaces one: a renewal changes its `expiration_timestamp`."""

    owner: str = field(string, default="")
    requester: str = field(string, default="")
    renewers: list[str] = field(array(string), default_factory=list)
    issue_timestamp: int = field(int64, default=0)
    max_timestamp: int = field(int64, default=0)
    expiration_timestamp: int = field(int64, default=0)
    token_id: str = field(string, default="")


class UserScramCredentialRecord(MetadataRecord, key=11, versions="0", flexible="0+"):
    """Sets the credential of one user for one mechanism, whether there was one before or not."""

    name: str = field(string, default="")
    mechanism: int = field(int8, default=0)
    salt: Buffer = field(binary, default=b"")
    stored_key: Buffer = field(binary, default=b"")
    server_key: Buffer = field(binary, default=b"")
    iterations: int = field(int32, default=0)


class FeatureLevelRecord(MetadataRecord, key=12, versions="0", flexible="0+"):
    """Sets a feature's level. Level 0 disables it."""

    name: str = field(string, default="")
    feature_level: int = field(int16, default=0)


class QuotaEntityData(Struct):
    """One component of a quota entity. An `entity_name` of None means the default entity of this type."""

    entity_type: str = field(string, default="")
    entity_name: str | None = field(string, default=None, nullable="0+")


class ClientQuotaRecord(MetadataRecord, key=14, versions="0", flexible="0+"):
    """Sets one quota of one entity, or removes it."""

    entity: list[QuotaEntityData] = field(array(QuotaEntityData), default_factory=list)
    key: str = field(string, default="")
    value: float = field(float64, default=0.0)
    remove: bool = field(boolean, default=False)


class ProducerIdsRecord(MetadataRecord, key=15, versions="0", flexible="0+"):
    """Allocates a block of producer IDs. `next_producer_id` is the first ID of the next block."""

    broker_id: int = field(int32, default=0)
    broker_epoch: int = field(int64, default=-1)
    next_producer_id: int = field(int64, default=0)


class BrokerRegistrationChangeRecord(MetadataRecord, key=17, versions="0-2", flexible="0+"):
    """Changes a broker's state.

    `fenced` is -1 to unfence, 1 to fence, or 0 for no change. `in_controlled_shutdown` is 1 to begin a controlled
    shutdown, or 0 for no change.
    """

    broker_id: int = field(int32, default=0)
    broker_epoch: int = field(int64, default=0)
    fenced: int = field(int8, default=0, tag=0, tagged="0+")
    in_controlled_shutdown: int = field(int8, "1+", default=0, tag=1, tagged="1+")
    log_dirs: list[UUID] = field(array(uuid), "2+", default_factory=list, tag=2, tagged="2+")


class AccessControlEntryRecord(MetadataRecord, key=18, versions="0", flexible="0+"):
    id: UUID = field(uuid, default=NO_ID)
    resource_type: int = field(int8, default=0)
    resource_name: str = field(string, default="")
    pattern_type: int = field(int8, default=0)
    principal: str = field(string, default="")
    host: str = field(string, default="")
    operation: int = field(int8, default=0)
    permission_type: int = field(int8, default=0)


class RemoveAccessControlEntryRecord(MetadataRecord, key=19, versions="0", flexible="0+"):
    id: UUID = field(uuid, default=NO_ID)


class NoOpRecord(MetadataRecord, key=20, versions="0", flexible="0+"):
    """Advances the log without changing the metadata."""


class RemoveUserScramCredentialRecord(MetadataRecord, key=22, versions="0", flexible="0+"):
    name: str = field(string, default="")
    mechanism: int = field(int8, default=0)


class RemoveDelegationTokenRecord(MetadataRecord, key=26, versions="0", flexible="0+"):
    token_id: str = field(string, default="")


@rejects_unencodable
def encode(record: MetadataRecord) -> bytes:
    """Returns the value that represents the record in the log. Raises `UnencodableError`."""
    version = record.MAX_VERSION
    frame = bytes((FRAME_VERSION, record.RECORD_KEY, version))
    assert max(frame) < 0x80, "each is a varint of one byte"
    return b"".join((frame, *record.build(version)))


def decode(value: Buffer) -> MetadataRecord:
    """Parses a metadata record. Raises `UnreadableRecordError`."""
    if len(value) < 3 or max(value[0], value[1], value[2]) >= 0x80:
        raise UnreadableRecordError("it lacks a valid header (frame version, type and version)")
    frame, key, version = value[0], value[1], value[2]
    if frame != FRAME_VERSION:
        raise NewerRecordError(f"its frame has version {frame}, but this broker supports version {FRAME_VERSION}")
    kind = RECORDS.get(key)
    if kind is None:
        raise NewerRecordError(f"record kind {key} is unknown to this broker")
    if not kind.MIN_VERSION <= version <= kind.MAX_VERSION:
        raise NewerRecordError(
            f"{kind.__name__} has version {version}, but this broker supports {kind.MIN_VERSION} to {kind.MAX_VERSION}"
        )
    try:
        return kind.parse(value, version, 3)
    except ProtocolError as problem:
        raise UnreadableRecordError(f"{kind.__name__} version {version} is malformed: {problem}") from problem


@dataclass(frozen=True, slots=True)
class MetadataBatch:
    """One batch as read: either `records` or `controls`, never both."""

    base_offset: int
    last_offset: int
    epoch: int
    timestamp_ms: int
    records: list[MetadataRecord]
    controls: list[Control]


def data_batch(records: Sequence[MetadataRecord], base_offset: int, epoch: int, now_ms: int) -> bytearray:
    return encoded_batch([(None, encode(record)) for record in records], base_offset, epoch, now_ms, control=False)


def control_batch(controls: Sequence[Control], base_offset: int, epoch: int, now_ms: int) -> bytearray:
    return encoded_batch(list(map(encode_control, controls)), base_offset, epoch, now_ms, control=True)


@rejects_unencodable
def encode_control(control: Control) -> EncodedRecord:
    return _KEY.pack(0, _TYPE_OF[type(control)]), control.encode(control.version)


def encoded_batch(
    encoded: Sequence[EncodedRecord], base_offset: int, epoch: int, now_ms: int, *, control: bool
) -> bytearray:
    records = [Record(0, now_ms, key, value) for key, value in encoded]
    return build_batch(records, base_offset=base_offset, leader_epoch=epoch, control=control)


def decode_control(record: Record) -> Control:
    if record.key is None or record.value is None or len(record.key) < _KEY.size or len(record.value) < _VERSION.size:
        raise UnreadableRecordError("a control record is missing its type or version")
    _, number = _KEY.unpack_from(record.key)
    kind = _CONTROL_TYPES.get(number)
    if kind is None:
        raise NewerRecordError(f"control record type {number} is unknown to this broker")
    (version,) = _VERSION.unpack_from(record.value)
    if not kind.MIN_VERSION <= version <= kind.MAX_VERSION:
        raise NewerRecordError(
            f"{kind.__name__} has version {version}, but this broker supports {kind.MIN_VERSION} to {kind.MAX_VERSION}"
        )
    return kind.parse(record.value, version)
