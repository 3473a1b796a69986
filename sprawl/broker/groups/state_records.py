"""Encodes the state of consumer, share and streams groups as records of `__consumer_offsets`.

Each record replaces one part of a group's state; without a value it deletes that part. Its fields before `value` are
its key. Every kind of group lists a `RecordFormat` for each part (`consumer/records.py`, `share/records.py`), and
`sprawl.broker.groups.records` encodes all of them.
"""

from __future__ import annotations

from collections.abc import Callable, MutableMapping
from dataclasses import dataclass, fields
from typing import Any

from sprawl.broker.internal_topics.keyed_log import KeyValue
from sprawl_protocol.message import StoredRecord, field, int32, int64, string
from sprawl_protocol.primitives import Buffer


@dataclass(frozen=True, slots=True)
class GroupEpoch:
    epoch: int
    metadata_hash: int
    """Hash of the subscribed topics: if it changes, the group needs another assignment."""


@dataclass(frozen=True, slots=True)
class TargetEpoch:
    epoch: int
    assigned_ms: int
    """Time of the assignment; 0 if the group is empty."""


@dataclass(frozen=True, slots=True)
class GroupPart[V]:
    """A record with one part of a group's state."""

    group_id: str
    value: V | None


@dataclass(frozen=True, slots=True)
class MemberPart[V]:
    """A record with one part of the state of a member."""

    group_id: str
    member_id: str
    value: V | None


class GroupKey(StoredRecord, versions="0", flexible="none"):
    group_id: str = field(string, default="")


class GroupPartKey(StoredRecord, versions="0", flexible="none"):
    group_id: str = field(string, default="")
    part: str = field(string, default="")
    """A member ID or a regular expression."""


class TargetAssignmentMetadataValue(StoredRecord, versions="0", flexible="0+"):
    assignment_epoch: int = field(int32, default=0)
    assignment_timestamp: int = field(int64, default=0, tagged="0+", tag=0)


@dataclass(frozen=True, slots=True)
class RecordFormat[V, S: StoredRecord]:
    key_type: int
    """Kafka's number for this kind of record. The key begins with it."""
    record: type[Any]
    """The record's dataclass. Its fields are `group_id`, an optional key such as a member ID, and `value`."""
    schema: type[S]
    write: Callable[[V], S]
    read: Callable[[S], V]


def epoch_format(key_type: int, record: type[Any], schema: type[Any]) -> RecordFormat[GroupEpoch, Any]:
    """Returns the format of a group epoch record, whose field names are the same for all group types."""
    return RecordFormat(
        key_type,
        record,
        schema,
        lambda value: schema(epoch=value.epoch, metadata_hash=value.metadata_hash),
        lambda value: GroupEpoch(value.epoch, value.metadata_hash),
    )


def target_epoch_format(key_type: int, record: type[Any]) -> RecordFormat[TargetEpoch, TargetAssignmentMetadataValue]:
    return RecordFormat(
        key_type,
        record,
        TargetAssignmentMetadataValue,
        lambda value: TargetAssignmentMetadataValue(
            assignment_epoch=value.epoch, assignment_timestamp=value.assigned_ms
        ),
        lambda value: TargetEpoch(value.assignment_epoch, value.assignment_timestamp),
    )


class RecordFormats[R]:
    def __init__(self, *formats: RecordFormat[Any, Any]) -> None:
        named = [(record_format, _part_name(record_format.record)) for record_format in formats]
        self._by_record = {record_format.record: (record_format, part_name) for record_format, part_name in named}
        self._by_key_type = {record_format.key_type: (record_format, part_name) for record_format, part_name in named}

    def __contains__(self, key_type: int) -> bool:
        return key_type in self._by_key_type

    def encode(self, record: R) -> KeyValue:
        record_format, part_name = self._by_record[type(record)]
        untyped: Any = record
        if part_name is None:
            key: StoredRecord = GroupKey(group_id=untyped.group_id)
        else:
            key = GroupPartKey(group_id=untyped.group_id, part=getattr(record, part_name))
        value = None if untyped.value is None else record_format.write(untyped.value).stored()
        return key.stored(kind=record_format.key_type), value

    def decode(self, key_type: int, key: Buffer, value: Buffer | None) -> R:
        """Decodes a record whose type is one of these formats. Raises `ProtocolError`."""
        record_format, part_name = self._by_key_type[key_type]
        content = None if value is None else record_format.read(record_format.schema.restore(value, 0))
        if part_name is None:
            record = record_format.record(GroupKey.restore(key, 0).group_id, content)
        else:
            names = GroupPartKey.restore(key, 0)
            record = record_format.record(names.group_id, names.part, content)
        decoded: R = record
        return decoded


def _part_name(record: type[Any]) -> str | None:
    """Returns the name of the field between `group_id` and `value`, or None if there is none."""
    name = fields(record)[1].name
    return None if name == "value" else name


def put_or_delete[K, V](entries: MutableMapping[K, V], key: K, value: V | None) -> None:
    """Stores the value, or deletes the key if the value is None (a tombstone)."""
    if value is None:
        entries.pop(key, None)
    else:
        entries[key] = value
