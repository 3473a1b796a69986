"""Stores the log ends at which a group's members started in `__consumer_offsets`, many partitions per record.

`coordinator/start_offsets.py` decides what to store. There are two formats, which change the same state in log order:

    record                 content                                            written
    MemberStartsRecord     changes to many partitions, or a deletion of all   once every broker can read it
    SavedOffsetRecord      one partition, with the reason `MEMBER_START`      beside older brokers, and after a pause

A `MemberStartsRecord` is a delta, so that each member writes only its own partitions. All deltas of a group share one
key. That is safe because the log cleaner removes only records that precede a complete snapshot.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final
from uuid import UUID

import msgspec

from sprawl.broker.groups.offsets import UNKNOWN_TOPIC_ID, CommittedOffset
from sprawl.broker.groups.saved_offsets import SavedOffsetRecord, SavedPartition, SaveReason
from sprawl.cluster.metadata.capabilities import Capability, brokers_without
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.message import StoredRecord, Struct, array, field, int32, int64, string, uuid

STARTS_PER_WRITE: Final = 250
"""Limits a write that has one record per partition."""
STARTS_PER_RECORD: Final = 2000
_TOPICS_PER_RECORD: Final = 250
"""With these limits, a write takes a few milliseconds to build."""


class MemberStart(msgspec.Struct, frozen=True, gc=False):
    offset: int
    generation: str
    saved_ms: int

    @classmethod
    def from_saved(cls, saved: CommittedOffset) -> MemberStart:
        return cls(saved.offset, saved.metadata, saved.committed_ms)

    def as_saved(self) -> CommittedOffset:
        return CommittedOffset(self.offset, -1, self.generation, self.saved_ms)


StartChanges = Mapping[TopicIdPartition, MemberStart | None]
"""None deletes the start of a partition."""


@dataclass(frozen=True, slots=True)
class MemberStartsRecord:
    group_id: str
    changes: StartChanges | None
    """None deletes all member starts of the group, in both formats."""


StartRecord = MemberStartsRecord | SavedOffsetRecord


def can_pack_starts(image: MetadataImage) -> bool:
    """Returns True if every broker that may become the coordinator can read a `MemberStartsRecord`."""
    return not brokers_without(image, Capability.PACKED_START_OFFSETS)


def start_batches(partitions: Iterable[TopicIdPartition], *, packed: bool) -> Iterator[list[TopicIdPartition]]:
    """Splits the partitions into batches that each fit one write."""
    max_size = STARTS_PER_RECORD if packed else STARTS_PER_WRITE
    batch: list[TopicIdPartition] = []
    topics: set[UUID] = set()
    for partition in partitions:
        topics.add(partition[0])
        if len(batch) == max_size or len(topics) > _TOPICS_PER_RECORD:
            yield batch
            batch = []
            topics = {partition[0]}
        batch.append(partition)

    if batch:
        yield batch


def start_records(group_id: str, changes: StartChanges, *, packed: bool) -> list[StartRecord]:
    """Returns the records for one batch of changes."""
    if packed and changes:
        return [MemberStartsRecord(group_id, changes)]
    return [
        SavedOffsetRecord(
            group_id, SavedPartition(SaveReason.MEMBER_START, *partition), None if start is None else start.as_saved()
        )
        for partition, start in changes.items()
    ]


class SavedTopicStarts(Struct):
    """The starts in one topic that were saved together. `partitions` and `offsets` are parallel arrays."""

    topic_id: UUID = field(uuid, default=UNKNOWN_TOPIC_ID)
    generation: str = field(string, default="")
    saved_ms: int = field(int64, default=0)
    partitions: list[int] = field(array(int32), default_factory=list)
    offsets: list[int] = field(array(int64), default_factory=list)


class DeletedTopicStarts(Struct):
    topic_id: UUID = field(uuid, default=UNKNOWN_TOPIC_ID)
    partitions: list[int] = field(array(int32), default_factory=list)


class MemberStartsValue(StoredRecord, versions="0", flexible="0+"):
    saved: list[SavedTopicStarts] = field(array(SavedTopicStarts), default_factory=list)
    deleted: list[DeletedTopicStarts] = field(array(DeletedTopicStarts), default_factory=list)


def encode_start_changes(changes: StartChanges) -> bytes:
    saved: defaultdict[tuple[UUID, str, int], dict[int, int]] = defaultdict(dict)
    deleted: defaultdict[UUID, list[int]] = defaultdict(list)
    for (topic_id, index), start in changes.items():
        if start is None:
            deleted[topic_id].append(index)
        else:
            saved[topic_id, start.generation, start.saved_ms][index] = start.offset

    return MemberStartsValue(
        saved=[
            SavedTopicStarts(
                topic_id=topic_id,
                generation=generation,
                saved_ms=saved_ms,
                partitions=list(offsets),
                offsets=list(offsets.values()),
            )
            for (topic_id, generation, saved_ms), offsets in saved.items()
        ],
        deleted=[DeletedTopicStarts(topic_id=topic_id, partitions=indexes) for topic_id, indexes in deleted.items()],
    ).stored()


def decode_start_changes(value: bytes) -> StartChanges:
    """Parses the value of a `MemberStartsRecord`. Raises `ProtocolError`."""
    stored = MemberStartsValue.restore(value)
    changes: dict[TopicIdPartition, MemberStart | None] = {
        (topic.topic_id, index): None for topic in stored.deleted for index in topic.partitions
    }

    for topic in stored.saved:
        if len(topic.partitions) != len(topic.offsets):
            raise ProtocolError(f"{len(topic.partitions)} partitions have {len(topic.offsets)} start offsets")
        for index, offset in zip(topic.partitions, topic.offsets, strict=True):
            changes[topic.topic_id, index] = MemberStart(offset, topic.generation, topic.saved_ms)
    return changes
