"""Encodes groups and offsets as records of `__consumer_offsets`, in Apache Kafka's formats.

Kafka's tools decode these records (`kafka-dump-log --offsets-decoder`, the console consumer's formatters), and records
written by Kafka can be read. Keys and values begin with a two-byte version; the version of a key also tells the kind of
record.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from sys import intern
from typing import Final
from uuid import UUID

import msgspec

from sprawl.base.contract.pauses import GroupPause
from sprawl.broker.groups.consumer.records import CONSUMER_FORMATS, ConsumerGroupRecord, TargetRecord
from sprawl.broker.groups.history import GroupHistory, HistoryRecord
from sprawl.broker.groups.offsets import UNKNOWN_TOPIC_ID, CommittedOffset, OffsetOrigin
from sprawl.broker.groups.requests import StoredGroup, StoredMember
from sprawl.broker.groups.saved_offsets import SavedOffsetRecord, SavedPartition, SaveReason
from sprawl.broker.groups.share.records import SHARE_FORMATS, ShareGroupRecord
from sprawl.broker.groups.state_records import RecordFormats
from sprawl.broker.groups.streams.records import STREAMS_FORMATS, StreamsGroupRecord, StreamsTargetRecord
from sprawl.broker.internal_topics.keyed_log import KeyValue
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import (
    StoredRecord,
    Struct,
    array,
    binary,
    boolean,
    field,
    int8,
    int32,
    int64,
    string,
    uuid,
)
from sprawl_protocol.primitives import Buffer
from sprawl_protocol.unencodable import rejects_unencodable

TOPIC: Final = "__consumer_offsets"


class OffsetCommitKey(StoredRecord, versions="0-1", flexible="none"):
    group: str = field(string, default="")
    topic: str = field(string, default="")
    partition: int = field(int32, default=0)


class OffsetCommitValue(StoredRecord, versions="0-4", flexible="4+"):
    offset: int = field(int64, default=0)
    leader_epoch: int = field(int32, "3+", default=-1, ignorable=True)
    metadata: str = field(string, default="")
    commit_timestamp: int = field(int64, default=0)
    expire_timestamp: int = field(int64, "1", default=-1, ignorable=True)
    topic_id: UUID = field(uuid, "4+", default=UNKNOWN_TOPIC_ID, tagged="4+", tag=0, ignorable=True)
    copied: bool = field(boolean, "4+", default=False, tagged="4+", tag=100, ignorable=True)
    """Sprawl's own field, which other readers skip: a link has written the offset."""
    sent: bool = field(boolean, "4+", default=False, tagged="4+", tag=101, ignorable=True)
    """Sprawl's own field, too: a link has seen a client's offset at its source."""


class SavedOffsetKey(StoredRecord, versions="1000", flexible="none"):
    """Sprawl's own kind of record. Its value is an `OffsetCommitValue`."""

    group: str = field(string, default="")
    reason: int = field(int8, default=0)
    topic_id: UUID = field(uuid, default=UNKNOWN_TOPIC_ID)
    partition: int = field(int32, default=0)


class GroupHistoryKey(StoredRecord, versions="1001", flexible="none"):
    """Sprawl's own kind of record. Its value is a `GroupHistory` as JSON."""

    group: str = field(string, default="")


class GroupPauseKey(StoredRecord, versions="1002", flexible="none"):
    """Sprawl's own kind of record. Its value is a `StoredPause` as JSON."""

    group: str = field(string, default="")


class StoredPause(msgspec.Struct, frozen=True, omit_defaults=True):
    """A group's stored pause. `coordinator/pauses.py` describes its states."""

    pause: GroupPause
    move_id: str = ""
    """The ID of the offset reset that paused the group. Empty if an operator paused it directly."""
    has_moved: bool = False
    resumed_ms: int | None = None

    @property
    def is_paused(self) -> bool:
        return self.resumed_ms is None


class GroupMetadataKey(StoredRecord, versions="2", flexible="none"):
    group: str = field(string, default="")


class MemberMetadata(Struct):
    member_id: str = field(string, default="")
    group_instance_id: str | None = field(string, "3+", nullable="3+", default=None, ignorable=True)
    client_id: str = field(string, default="")
    client_host: str = field(string, default="")
    rebalance_timeout: int = field(int32, "1+", default=-1, ignorable=True)
    session_timeout: int = field(int32, default=0)
    subscription: Buffer = field(binary, default=b"")
    assignment: Buffer = field(binary, default=b"")


class GroupMetadataValue(StoredRecord, versions="0-4", flexible="4+"):
    protocol_type: str = field(string, default="")
    generation: int = field(int32, default=0)
    protocol: str | None = field(string, nullable="0+", default=None)
    leader: str | None = field(string, nullable="0+", default=None)
    current_state_timestamp: int = field(int64, "2+", default=-1, ignorable=True)
    members: list[MemberMetadata] = field(array(MemberMetadata), default_factory=list)


class OffsetRecord(msgspec.Struct, frozen=True):
    group_id: str
    topic: str
    partition: int
    committed: CommittedOffset | None
    """None deletes the offset."""


@dataclass(frozen=True, slots=True)
class GroupRecord:
    group_id: str
    stored: StoredGroup | None
    """None deletes the group."""


@dataclass(frozen=True, slots=True)
class PauseRecord:
    group_id: str
    stored: StoredPause | None


StateRecord = ConsumerGroupRecord | ShareGroupRecord | StreamsGroupRecord
"""A record with part of the state of a consumer, share or streams group."""
GroupsRecord = OffsetRecord | SavedOffsetRecord | HistoryRecord | PauseRecord | GroupRecord | StateRecord

_STATE_FORMATS: Final = RecordFormats[StateRecord](*CONSUMER_FORMATS, *SHARE_FORMATS, *STREAMS_FORMATS)

_OFFSET_KEYS: Final = (0, 1)
_GROUP_KEY: Final = 2
SAVED_OFFSET_KEY: Final = 1000
HISTORY_KEY: Final = 1001
PAUSE_KEY: Final = 1002
_MEMBER_STARTS_KEY: Final = 1003
_MEMBER_START_REASON: Final = 2
_OFFSET_KEY_WRITTEN: Final = 1
_OFFSET_VALUE_WRITTEN: Final = 4
"""The first version with a topic ID; Kafka reads it since 3.5 (KIP-915)."""
_OFFSET_VALUE_WITH_EXPIRY: Final = 1
"""The only version with a retention time chosen by the client."""
_GROUP_VALUE_WRITTEN: Final = 3
_OFFSET: Final = struct.Struct(">q")
_OFFSET_AT: Final = 2
"""In every version of `OffsetCommitValue`, the offset follows the version number."""


@rejects_unencodable
def encode(record: GroupsRecord) -> KeyValue:
    if isinstance(record, OffsetRecord):
        return _key_of(record), None if record.committed is None else _encode_offset(record.committed)
    if isinstance(record, SavedOffsetRecord):
        place = record.place
        key = SavedOffsetKey(
            group=record.group_id, reason=place.reason, topic_id=place.topic_id, partition=place.partition
        )
        return key.stored(SAVED_OFFSET_KEY), None if record.committed is None else _encode_offset(record.committed)
    if isinstance(record, HistoryRecord):
        value = None if record.history is None else msgspec.json.encode(record.history)
        return GroupHistoryKey(group=record.group_id).stored(HISTORY_KEY), value
    if isinstance(record, PauseRecord):
        value = None if record.stored is None else msgspec.json.encode(record.stored)
        return GroupPauseKey(group=record.group_id).stored(PAUSE_KEY), value
    if isinstance(record, TargetRecord | StreamsTargetRecord) and record.encoded is not None:
        return record.encoded
    if not isinstance(record, GroupRecord):
        return _STATE_FORMATS.encode(record)
    group_key = GroupMetadataKey(group=record.group_id).stored(_GROUP_KEY)
    if record.stored is None:
        return group_key, None
    return group_key, _metadata_of(record.stored).stored(_GROUP_VALUE_WRITTEN)


@rejects_unencodable
def encode_all(records: Iterable[GroupsRecord]) -> list[KeyValue]:
    """Encodes each record like `encode`.

    The values of one commit usually differ only in their offsets, and copying the rest takes a fifth of the time.
    """
    encoded: list[KeyValue] = []
    template: CommittedOffset | None = None
    head = tail = b""
    for record in records:
        if not isinstance(record, OffsetRecord) or (committed := record.committed) is None:
            encoded.append(encode(record))
            continue

        if template is None or not committed.differs_only_in_offset(template):
            template = committed
            value = _encode_offset(committed)
            head, tail = value[:_OFFSET_AT], value[_OFFSET_AT + _OFFSET.size :]
        encoded.append((_key_of(record), head + _OFFSET.pack(committed.offset) + tail))
    return encoded


def _key_of(record: OffsetRecord) -> bytes:
    make_key = _cached_offset_key if len(record.group_id) <= _MAX_CACHED_ID_LENGTH else _offset_key
    return make_key(record.group_id, record.topic, record.partition)


def _offset_key(group_id: str, topic: str, partition: int) -> bytes:
    return OffsetCommitKey(group=group_id, topic=topic, partition=partition).stored(_OFFSET_KEY_WRITTEN)


_cached_offset_key: Final = lru_cache(maxsize=4096)(_offset_key)
"""Cached, because consumers commit the same partitions repeatedly."""
_MAX_CACHED_ID_LENGTH: Final = 256
"""Maximum length of a cached group ID, because clients choose the IDs."""


def decode(key: bytes, value: bytes | None) -> GroupsRecord | None:
    """Parses a record, or returns None if its type is unknown. Raises `ProtocolError` if it is corrupt."""
    kind = StoredRecord.version_of(key)
    if kind in _OFFSET_KEYS:
        offset_key = OffsetCommitKey.restore(key, kind)
        committed = None if value is None else _decode_offset(value)
        return OffsetRecord(offset_key.group, intern(offset_key.topic), offset_key.partition, committed)
    if kind == _GROUP_KEY:
        group_key = GroupMetadataKey.restore(key, kind)
        return GroupRecord(group_key.group, None if value is None else _decode_group(value))
    if kind == SAVED_OFFSET_KEY:
        return _decode_saved(SavedOffsetKey.restore(key, kind), value)
    if kind == HISTORY_KEY:
        return HistoryRecord(GroupHistoryKey.restore(key, kind).group, _decode_json(value, GroupHistory, "history"))
    if kind == PAUSE_KEY:
        return PauseRecord(GroupPauseKey.restore(key, kind).group, _decode_json(value, StoredPause, "pause"))
    return _STATE_FORMATS.decode(kind, key, value) if kind in _STATE_FORMATS else None


def is_obsolete(key: bytes) -> bool:
    """Returns True for the members' start offsets in formats 10 to 13, which the next snapshot drops."""
    kind = StoredRecord.version_of(key)
    if kind == SAVED_OFFSET_KEY:
        return SavedOffsetKey.restore(key, kind).reason == _MEMBER_START_REASON
    return kind == _MEMBER_STARTS_KEY


def _decode_json[T](value: bytes | None, kind: type[T], noun: str) -> T | None:
    try:
        return None if value is None else msgspec.json.decode(value, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as problem:
        raise ProtocolError(f"the {noun} of a group is damaged: {problem}") from None


def _decode_saved(key: SavedOffsetKey, value: bytes | None) -> SavedOffsetRecord | None:
    if key.reason not in tuple(SaveReason):
        return None
    place = SavedPartition(SaveReason(key.reason), key.topic_id, key.partition)
    return SavedOffsetRecord(key.group, place, None if value is None else _decode_offset(value))


def _encode_offset(committed: CommittedOffset) -> bytes:
    value = OffsetCommitValue(
        offset=committed.offset,
        leader_epoch=committed.leader_epoch,
        metadata=committed.metadata,
        commit_timestamp=committed.committed_ms,
        expire_timestamp=-1 if committed.expires_ms is None else committed.expires_ms,
        topic_id=committed.topic_id,
        copied=committed.origin is OffsetOrigin.LINK,
        sent=committed.origin is OffsetOrigin.SENT,
    )
    return value.stored(_OFFSET_VALUE_WRITTEN if committed.expires_ms is None else _OFFSET_VALUE_WITH_EXPIRY)


@lru_cache(maxsize=4096)
def _shared_topic_id(topic_id: UUID) -> UUID:
    """Returns one object for equal IDs, because an ID takes as much memory as the rest of an offset."""
    return topic_id


def _decode_offset(value: bytes) -> CommittedOffset:
    stored = OffsetCommitValue.restore(value)
    return CommittedOffset(
        offset=stored.offset,
        leader_epoch=stored.leader_epoch,
        metadata=stored.metadata,
        committed_ms=stored.commit_timestamp,
        expires_ms=None if stored.expire_timestamp < 0 else stored.expire_timestamp,
        topic_id=_shared_topic_id(stored.topic_id),
        origin=OffsetOrigin.LINK if stored.copied else OffsetOrigin.SENT if stored.sent else OffsetOrigin.CLIENT,
    )


def _metadata_of(stored: StoredGroup) -> GroupMetadataValue:
    return GroupMetadataValue(
        protocol_type=stored.protocol_type,
        generation=stored.generation,
        protocol=stored.protocol_name,
        leader=stored.leader,
        current_state_timestamp=stored.since_ms,
        members=[
            MemberMetadata(
                member_id=member.member_id,
                group_instance_id=member.instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                rebalance_timeout=member.rebalance_timeout_ms,
                session_timeout=member.session_timeout_ms,
                subscription=member.subscription,
                assignment=member.assignment,
            )
            for member in stored.members
        ],
    )


def _decode_group(value: bytes) -> StoredGroup:
    stored = GroupMetadataValue.restore(value)
    return StoredGroup(
        protocol_type=stored.protocol_type,
        generation=stored.generation,
        protocol_name=stored.protocol,
        leader=stored.leader,
        since_ms=stored.current_state_timestamp,
        members=tuple(
            StoredMember(
                member_id=member.member_id,
                instance_id=member.group_instance_id,
                client_id=member.client_id,
                client_host=member.client_host,
                rebalance_timeout_ms=(
                    member.rebalance_timeout if member.rebalance_timeout >= 0 else member.session_timeout
                ),
                session_timeout_ms=member.session_timeout,
                subscription=bytes(member.subscription),
                assignment=bytes(member.assignment),
            )
            for member in stored.members
        ),
    )
