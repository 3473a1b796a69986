"""Encodes transactional IDs as records of `__transaction_state`, in Apache Kafka's formats.

Kafka's tools decode these records (`kafka-dump-log --transaction-log-decoder`), and records written by Kafka can be
read. Keys and values begin with a two-byte version; the version of a key also tells the kind of record.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final
from uuid import UUID

from sprawl.broker.transactions.metadata import (
    LAST_EPOCH,
    NO_EPOCH,
    NO_PRODUCER_ID,
    TransactionMetadata,
    TransactionPartition,
    TransactionProtocol,
    TransactionStatus,
)
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import StoredRecord, Struct, array, field, int8, int16, int32, int64, string, uuid
from sprawl_protocol.primitives import NO_ID
from sprawl_protocol.unencodable import rejects_unencodable


class TransactionLogKey(StoredRecord, versions="0", flexible="none"):
    transactional_id: str = field(string, default="")


class OwedMarkersKey(StoredRecord, versions="1000", flexible="none"):
    """Sprawl's own kind of record. Its value is the `TransactionLogValue` of a decided transaction."""

    transactional_id: str = field(string, default="")
    topic_id: UUID = field(uuid, default=NO_ID)


class TransactionLogPartitions(Struct):
    topic: str = field(string, default="")
    partition_ids: list[int] = field(array(int32), default_factory=list)
    topic_id: UUID = field(uuid, "1+", default=NO_ID, tagged="1+", tag=100, ignorable=True)
    """Sprawl's own field, which other readers skip."""


class TransactionLogValue(StoredRecord, versions="0-1", flexible="1+"):
    producer_id: int = field(int64, default=0)
    previous_producer_id: int = field(int64, "1+", default=-1, tagged="1+", tag=0, ignorable=True)
    next_producer_id: int = field(int64, "1+", default=-1, tagged="1+", tag=1, ignorable=True)
    producer_epoch: int = field(int16, default=0)
    next_producer_epoch: int = field(int16, "1+", default=-1, tagged="1+", tag=3, ignorable=True)
    transaction_timeout_ms: int = field(int32, default=0)
    transaction_status: int = field(int8, default=0)
    transaction_partitions: list[TransactionLogPartitions] | None = field(
        array(TransactionLogPartitions), nullable="0+", default=None
    )
    transaction_last_update_timestamp_ms: int = field(int64, default=0)
    transaction_start_timestamp_ms: int = field(int64, default=0)
    client_transaction_version: int = field(int16, "1+", default=0, tagged="1+", tag=2, ignorable=True)


@dataclass(frozen=True, slots=True)
class TransactionRecord:
    transactional_id: str
    metadata: TransactionMetadata | None
    """None deletes the record."""
    owed_to: UUID | None = None
    """Set if the record stores an outcome whose markers are still owed to this deleted topic."""


_KEY_VERSION: Final = 0
_OWED_KEY_VERSION: Final = 1000
_VALUE_WRITTEN: Final = 1


@rejects_unencodable
def encode(record: TransactionRecord) -> tuple[bytes, bytes | None]:
    if record.owed_to is None:
        key = TransactionLogKey(transactional_id=record.transactional_id).stored(_KEY_VERSION)
    else:
        owed = OwedMarkersKey(transactional_id=record.transactional_id, topic_id=record.owed_to)
        key = owed.stored(_OWED_KEY_VERSION)
    if record.metadata is None:
        return key, None
    return key, _value_of(record.metadata).stored(_VALUE_WRITTEN)


def decode(key: bytes, value: bytes | None) -> TransactionRecord | None:
    """Parses a record, or returns None if its type is unknown. Raises `ProtocolError` if it is corrupt."""
    kind = StoredRecord.version_of(key)
    if kind == _KEY_VERSION:
        tombstone = TransactionRecord(TransactionLogKey.restore(key).transactional_id, None)
    elif kind == _OWED_KEY_VERSION:
        owed = OwedMarkersKey.restore(key)
        tombstone = TransactionRecord(owed.transactional_id, None, owed.topic_id)
    else:
        return None
    if value is None:
        return tombstone
    if not TransactionLogValue.MIN_VERSION <= StoredRecord.version_of(value) <= TransactionLogValue.MAX_VERSION:
        return None
    return replace(tombstone, metadata=_metadata_of(TransactionLogValue.restore(value)))


def _value_of(metadata: TransactionMetadata) -> TransactionLogValue:
    topics: dict[tuple[str, UUID], list[int]] = {}
    for name, index, topic_id in sorted(metadata.partitions):
        topics.setdefault((name, topic_id), []).append(index)
    is_empty = metadata.status is TransactionStatus.EMPTY
    return TransactionLogValue(
        producer_id=metadata.producer_id,
        previous_producer_id=metadata.previous_producer_id,
        next_producer_id=metadata.next_producer_id,
        producer_epoch=metadata.epoch,
        transaction_timeout_ms=metadata.timeout_ms,
        transaction_status=int(metadata.status),
        transaction_partitions=None
        if is_empty
        else [
            TransactionLogPartitions(topic=name, partition_ids=indexes, topic_id=topic_id)
            for (name, topic_id), indexes in topics.items()
        ],
        transaction_last_update_timestamp_ms=metadata.updated_ms,
        transaction_start_timestamp_ms=metadata.started_ms,
        client_transaction_version=int(metadata.protocol),
    )


def _metadata_of(value: TransactionLogValue) -> TransactionMetadata:
    try:
        status = TransactionStatus(value.transaction_status)
    except ValueError as problem:
        raise ProtocolError(f"{value.transaction_status} is not a valid transaction state") from problem
    protocol = (
        TransactionProtocol.V2 if value.client_transaction_version >= TransactionProtocol.V2 else TransactionProtocol.V1
    )
    return TransactionMetadata(
        producer_id=value.producer_id,
        epoch=value.producer_epoch,
        timeout_ms=value.transaction_timeout_ms,
        status=status,
        updated_ms=value.transaction_last_update_timestamp_ms,
        started_ms=value.transaction_start_timestamp_ms,
        partitions=frozenset(
            TransactionPartition(partition.topic, index, partition.topic_id)
            for partition in value.transaction_partitions or ()
            for index in partition.partition_ids
        ),
        protocol=protocol,
        previous_producer_id=value.previous_producer_id,
        next_producer_id=value.next_producer_id,
        previous_epoch=_previous_epoch(value, status, protocol),
    )


def _previous_epoch(value: TransactionLogValue, status: TransactionStatus, protocol: TransactionProtocol) -> int:
    """Derives the previous epoch, so that a retried EndTxn is recognized after loading.

    In V2, each completed transaction bumps the epoch by one.
    """
    if protocol is TransactionProtocol.V1 or status in (TransactionStatus.EMPTY, TransactionStatus.ONGOING):
        return NO_EPOCH
    if value.producer_epoch > 0:
        return value.producer_epoch - 1
    return NO_EPOCH if value.previous_producer_id == NO_PRODUCER_ID else LAST_EPOCH
