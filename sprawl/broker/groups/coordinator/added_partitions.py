"""Commits offset 0 for each partition that is added to a topic, in the groups that consume the topic.

Producers may discover a new partition minutes before consumers do. Without this offset, a consumer with
`auto.offset.reset=latest` would skip the records written in between.

Every broker tracks recent additions, because it may become a group's coordinator before the offset is written. Share
groups do not need this, because `share/group.py` starts added partitions at 0.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from sprawl.base.config.delays import PROGRESS_GROUP
from sprawl.base.security.reserved_names import TABLE_GROUP
from sprawl.broker.groups.classic.classic import ClassicGroup
from sprawl.broker.groups.coordinator.shard import Shard, topics_of
from sprawl.broker.groups.offsets import CommittedOffset, OffsetOrigin
from sprawl.broker.groups.records import OffsetRecord
from sprawl.broker.groups.requests import Instant
from sprawl.broker.groups.subscription import SUBSCRIBING_PROTOCOL_TYPES
from sprawl.cluster.metadata.image import MetadataImage, TopicImage

ADDITION_RETENTION_MS: Final = 3_600_000


@dataclass(frozen=True, slots=True)
class PartitionAddition:
    topic_id: UUID
    partitions: range
    at_ms: float
    """Monotonic time at which this node learned of it."""


class RecentAdditions:
    """The additions of the last hour, as this node has seen them in the metadata."""

    def __init__(self) -> None:
        self._additions: list[PartitionAddition] = []

    def image_changed(self, old: MetadataImage, new: MetadataImage, now_ms: float) -> bool:
        """Returns True if partitions were added to a topic."""
        count = len(self._additions)
        for name in new.changed_topics(old):
            before, after = old.topics.get(name), new.topics.get(name)
            if before and after and before.id == after.id and len(before.partitions) < len(after.partitions):
                added = range(len(before.partitions), len(after.partitions))
                self._additions.append(PartitionAddition(after.id, added, now_ms))
        return len(self._additions) > count

    def at(self, now_ms: float) -> list[PartitionAddition]:
        if self._additions and now_ms - self._additions[0].at_ms >= ADDITION_RETENTION_MS:
            self._additions = [
                addition for addition in self._additions if now_ms - addition.at_ms < ADDITION_RETENTION_MS
            ]
        return self._additions


class AddedPartitionStarts:
    """The start offsets in added partitions that one `__consumer_offsets` partition must still commit."""

    def __init__(self, shard: Shard, recent: RecentAdditions) -> None:
        self._shard = shard
        self._recent = recent
        self._readers: dict[PartitionAddition, set[str]] = {}
        """Groups that consumed the topic when this broker saw the addition, and may still need a start offset."""
        self._first_members: dict[PartitionAddition, dict[str, set[str]]] = {}
        """Each group's members at the time when it first received uncommitted start offsets."""

    def groups(self, image: MetadataImage, now: Instant) -> list[str]:
        """Returns the groups that may still need a start offset."""
        self._refresh(image, now)
        return sorted(set[str]().union(*self._readers.values()))

    def missing(self, group_id: str, image: MetadataImage, now: Instant) -> Iterator[OffsetRecord]:
        """Yields the start offsets that a group has not committed yet."""
        self._refresh(image, now)
        for addition, readers in self._readers.items():
            topic = image.topics_by_id.get(addition.topic_id)
            if group_id not in readers or topic is None:
                continue
            offsets = self._shard.offsets(group_id)
            pending = {at.partition for at in self._shard.pending_offsets(group_id) if at.topic == topic.name}
            uncommitted = [index for index in addition.partitions if offsets.get(topic.name, index, topic.id) is None]
            if not uncommitted or self._shard.committing_group(group_id) is None:
                readers.remove(group_id)
                continue
            start = CommittedOffset(0, -1, "", now.wall_ms, topic_id=topic.id)
            yield from (
                OffsetRecord(group_id, topic.name, index, start) for index in uncommitted if index not in pending
            )

    def unstored(self, group_id: str, image: MetadataImage, now: Instant) -> list[OffsetRecord]:
        """Returns the start offsets to report to a group that has no commits.

        They apply only until one of its members leaves, because the next owner would reread the partition.
        """
        self._refresh(image, now)
        group = self._shard.committing_group(group_id)
        for addition, readers in self._readers.items():
            if group is not None and group_id in readers:
                if isinstance(group, ClassicGroup):
                    members = {member.member_id for member in group.members}
                else:
                    members = set(group.members)
                first_members = self._first_members.setdefault(addition, {})
                first_members[group_id] = first_members.get(group_id) or members
                if not first_members[group_id] <= members:
                    readers.remove(group_id)
        return list(self.missing(group_id, image, now))

    def is_worth_storing(self, position: OffsetRecord) -> bool:
        """Returns whether to commit a start offset, which requires that the group has other commits in the topic.

        A group that never commits would otherwise reread the partition after each restart.
        """
        return bool(self._shard.offsets(position.group_id).partitions(position.topic))

    def _refresh(self, image: MetadataImage, now: Instant) -> None:
        additions = self._recent.at(now.monotonic_ms)
        if not additions and not self._readers:
            return
        self._first_members = {
            addition: first_members for addition, first_members in self._first_members.items() if addition in additions
        }
        previous, self._readers = self._readers, {}
        for addition in additions:
            self._readers[addition] = previous[addition] if addition in previous else self._readers_of(addition, image)

    def _readers_of(self, addition: PartitionAddition, image: MetadataImage) -> set[str]:
        topic = image.topics_by_id.get(addition.topic_id)
        if topic is None:
            return set()
        earlier = (readers for other, readers in self._readers.items() if other.topic_id == topic.id)
        old_partitions = range(addition.partitions.start)
        return {
            group_id for group_id in self._shard.groups if self._consumes_topic(group_id, topic, old_partitions)
        }.union(*earlier)

    def _consumes_topic(self, group_id: str, topic: TopicImage, old_partitions: range) -> bool:
        """Returns whether a group reads all partitions of a topic. Offsets that a link has copied do not count, because
        such a group reads at the other cluster."""
        group = self._shard.committing_group(group_id)
        if group is None or group_id.startswith((PROGRESS_GROUP, TABLE_GROUP)):
            return False
        if not group.is_empty:
            return topic.name in topics_of(group)
        offsets = self._shard.offsets(group_id)
        commits = {index: offsets.get(topic.name, index, topic.id) for index in offsets.partitions(topic.name)}
        committed_locally = {
            index for index, commit in commits.items() if commit and commit.origin is not OffsetOrigin.LINK
        }
        return bool(committed_locally) and (
            group.protocol_type in SUBSCRIBING_PROTOCOL_TYPES or committed_locally.issuperset(old_partitions)
        )
