"""Decides where a paused group resumes in partitions without a committed offset (decision 68). No I/O.

A member's position in such a partition exists only in its client, which discards it on revocation. The coordinator
therefore saves the log end at which the member started, as a saved offset of one of two kinds:

    kind            written when                                     replaced when
    MEMBER_START    a member's OffsetFetch finds no commit           a later generation fetches, or a pause begins
    PAUSED_START    the group is paused, for each such partition     the group commits, or its members have reset

Only a `PAUSED_START` has an effect: it limits `latest` for the members (`sprawl/node/wiring/pause_starts.py`). It is
never committed, because consumers with `auto.offset.reset=earliest` would skip their backlog.

Every new group writes member starts, so they have a compact format (`sprawl/broker/groups/member_starts.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Final

from sprawl.base.contract.fields import with_fields
from sprawl.base.contract.pauses import StartOffset
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.coordinator.pauses import has_resumed, unpausable_reason
from sprawl.broker.groups.coordinator.shard import Shard, topics_of
from sprawl.broker.groups.member_starts import (
    MemberStart,
    MemberStartsRecord,
    StartRecord,
    can_pack_starts,
    start_records,
)
from sprawl.broker.groups.offsets import CommittedOffset
from sprawl.broker.groups.saved_offsets import NO_OFFSET, SavedOffsetRecord, SavedPartition, SaveReason
from sprawl.cluster.metadata.deleted_topics import find_kept, is_live_or_kept
from sprawl.cluster.metadata.image import MetadataImage, TopicIdPartition

RESET_SECONDS: Final = 300.0
"""Time that members get to reset their positions after a pause. Some clients do that only in `poll()`, so this is the
default of `max.poll.interval.ms`."""


class GroupStartOffsets:
    """A view of one group's start offsets."""

    def __init__(self, shard: Shard, group_id: str, image: MetadataImage) -> None:
        self._shard = shard
        self._group_id = group_id
        self._image = image
        self._group = shard.committing_group(group_id)
        self._offsets = shard.offsets(group_id)

    # While the group runs

    def needs_log_end(self, partition: TopicIdPartition) -> bool:
        return any(self._needing_log_end([partition]))

    def _needing_log_end(self, partitions: Iterable[TopicIdPartition]) -> Iterator[TopicIdPartition]:
        """Yields the partitions that have neither a start for the current generation nor a held start."""
        if self._group is None or unpausable_reason(self._group) or self._group_id in self._shard.pauses:
            return

        generation = self._generation()
        starts = self._shard.member_starts(self._group_id)
        may_be_held = self._shard.has_saved(self._group_id)
        for partition in partitions:
            start = starts.get(partition)
            is_current = start is not None and start.generation == generation
            is_held = may_be_held and self._paused_start(partition) is not None
            if not is_current and not is_held:
                yield partition

    def has_member_start(self, partition: TopicIdPartition) -> bool:
        return partition in self._shard.member_starts(self._group_id)

    def partitions_of_sole_member(self) -> Iterator[TopicIdPartition]:
        """Yields the subscribed partitions if the group has exactly one member."""
        if self._group is not None and len(self._group.members) == 1:
            yield from self._subscribed_partitions()

    def member_starts(
        self, partitions: Iterable[TopicIdPartition], ends: Mapping[TopicIdPartition, int], now_ms: int
    ) -> list[StartRecord]:
        """Returns records that save the log ends of those `partitions` that still need one."""
        if self._group is None:
            return []

        generation = self._generation()
        starts = {key: MemberStart(ends[key], generation, now_ms) for key in self._needing_log_end(partitions)}
        return start_records(self._group_id, starts, packed=can_pack_starts(self._image))

    # During a pause

    def partitions_to_hold(self) -> Iterator[TopicIdPartition]:
        """Yields the subscribed partitions, and those of members that have left."""
        yield from self._subscribed_partitions()
        yield from self.partitions(SaveReason.MEMBER_START)

    def needs_hold(self, partition: TopicIdPartition) -> bool:
        return (
            self._group_id in self._shard.pauses
            and self._group is not None
            and self.is_uncommitted(partition)
            and self._paused_start(partition) is None
        )

    def holds(
        self, partitions: Iterable[TopicIdPartition], image_at_pause: MetadataImage
    ) -> Iterator[SavedOffsetRecord]:
        """Returns the records that hold the starts for a pause.

        Without a saved log end, the start is 0 in a new partition, and otherwise the time of the pause.
        """
        for partition in filter(self.needs_hold, partitions):
            if (member_start := self._shard.member_starts(self._group_id).get(partition)) is not None:
                start = member_start.as_saved()
            else:
                offset = 0 if _is_new(partition, image_at_pause) else NO_OFFSET
                start = CommittedOffset(offset, -1, "", self._shard.pauses[self._group_id].pause.since)
            yield self._record(SaveReason.PAUSED_START, partition, start)

    def held(self, partition: TopicIdPartition) -> StartOffset | None:
        """Returns the held start offset, which the members get instead of the log end if they reset to `latest`."""
        start = self._paused_start(partition)
        if start is None or not self.is_uncommitted(partition):
            return None
        return StartOffset(*partition, None if start.offset == NO_OFFSET else start.offset, start.committed_ms)

    # After a pause

    def is_obsolete(self, partition: TopicIdPartition) -> bool:
        """Returns whether a held start is obsolete.

        A commit counts only after the pause, because the operator may still undo a seek.
        """
        if self._group_id in self._shard.pauses:
            return False
        is_soft_deleted = find_kept(self._image, partition[0]) is not None
        return self._group is None or not (is_soft_deleted or self.is_uncommitted(partition))

    def can_reset(self, partition: TopicIdPartition) -> bool:
        """Returns True if members can reset their position, because the group is stable and the partition is online."""
        topic = self._image.topics_by_id.get(partition[0])
        return (
            self._group_id not in self._shard.pauses
            and self._group is not None
            and has_resumed(self._group)
            and topic is not None
            and topic.partitions[partition[1]].leader >= 0
        )

    def releases(self, partitions: Iterable[TopicIdPartition]) -> Iterator[SavedOffsetRecord]:
        """Returns the records that release held starts.

        Without a commit, the start remains the member's position, which the next pause needs.
        """
        for partition in partitions:
            start = self._paused_start(partition)
            if start is not None and self._group_id not in self._shard.pauses:
                position = None if self.is_obsolete(partition) else with_fields(start, metadata=self._generation())
                yield self._record(SaveReason.MEMBER_START, partition, position)
                yield self._record(SaveReason.PAUSED_START, partition, None)

    # Cleanup

    def expiry(self, limit: int) -> list[StartRecord]:
        """Returns records that delete obsolete member starts. They list at most `limit` partitions."""
        starts = self._shard.member_starts(self._group_id)
        if not starts or self._group_id in self._shard.pauses:
            return []
        if self._group is None or self._group.is_empty:
            return self.deletion(limit)

        obsolete = islice(filter(self.is_obsolete, starts), limit)
        return start_records(self._group_id, dict.fromkeys(obsolete), packed=can_pack_starts(self._image))

    def deletion(self, limit: int | None = None) -> list[StartRecord]:
        """Returns one tombstone for all member starts. Older brokers need one per partition, up to `limit`."""
        starts = self._shard.member_starts(self._group_id)
        if starts and can_pack_starts(self._image):
            return [MemberStartsRecord(self._group_id, None)]
        return start_records(self._group_id, dict.fromkeys(islice(starts, limit)), packed=False)

    # Lookups

    def partitions(self, kind: SaveReason) -> list[TopicIdPartition]:
        if kind is SaveReason.MEMBER_START:
            return list(self._shard.member_starts(self._group_id))
        return self._shard.saved_partitions(self._group_id, kind)

    def is_uncommitted(self, partition: TopicIdPartition) -> bool:
        """Returns True if the topic exists, and the group has no committed offset in the partition."""
        topic = self._image.topics_by_id.get(partition[0])
        return topic is not None and self._offsets.get(topic.name, partition[1], topic.id) is None

    def _subscribed_partitions(self) -> Iterator[TopicIdPartition]:
        for name in () if self._group is None else sorted(topics_of(self._group)):
            if (topic := self._image.topics.get(name)) is not None:
                yield from ((topic.id, partition.index) for partition in topic.partitions)

    def _generation(self) -> str:
        assert self._group is not None, "only existing groups get start offsets"
        return str(self._group.generation if isinstance(self._group, ClassicGroup) else self._group.state.epoch)

    def _paused_start(self, partition: TopicIdPartition) -> CommittedOffset | None:
        return self._shard.saved_at(self._group_id, SavedPartition(SaveReason.PAUSED_START, *partition))

    def _record(self, kind: SaveReason, key: TopicIdPartition, start: CommittedOffset | None) -> SavedOffsetRecord:
        return SavedOffsetRecord(self._group_id, SavedPartition(kind, *key), start)


def _is_new(partition: TopicIdPartition, image_at_pause: MetadataImage) -> bool:
    topic_id, index = partition
    topic = image_at_pause.topics_by_id.get(topic_id)
    return not is_live_or_kept(image_at_pause, topic_id) if topic is None else index >= len(topic.partitions)


class ResetTimers:
    """Measures for how long the members of one group have been able to reset each partition, without interruption."""

    def __init__(self) -> None:
        self._since: dict[TopicIdPartition, float] = {}

    def has_expired(self, partition: TopicIdPartition, now: float, *, can_reset: bool) -> bool:
        if not can_reset:
            self._since.pop(partition, None)
            return False
        return now - self._since.setdefault(partition, now) >= RESET_SECONDS
