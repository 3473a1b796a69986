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
from sprawl.broker.groups.subscription import SUBSCRIBING
from sprawl.cluster.metadata.image import MetadataImage, TopicImage

REMEMBERED_MS: Final = 3_600_000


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
        if self._additions and now_ms - self._additions[0].at_ms >= REMEMBERED_MS:
            self._additions = [addition for addition in self._additions if now_ms - addition.at_ms < REMEMBERED_MS]
        return self._additions


class StartPositions:
    """The start offsets in added partitions that one `__consumer_offsets` partition must still commit."""

    def __init__(self, shard: Shard, recent: RecentAdditions) -> None:
        self._shard = shard
        self._recent = recent
        self._readers: dict[PartitionAddition, set[str]] = {}
        """Groups that read the topic when the addition became known here, and that may still lack a position."""
        self._told: dict[PartitionAddition, dict[str, set[str]]] = {}
        """The members that each group had when it first got positions that are not stored."""

    def groups(self, image: MetadataImage, now: Instant) -> list[str]:
        """Returns the groups that may lack a position."""
        self._learn(image, now)
        return sorted(set[str]().union(*self._readers.values()))

    def missing(self, group_id: str, image: MetadataImage, now: Instant) -> Iterator[OffsetRecord]:
        """Yields the positions that a group lacks."""
        self._learn(image, now)
        for addition, readers in self._readers.items():
            topic = image.topics_by_id.get(addition.topic_id)
            if group_id not in readers or topic is None:
                continue
            offsets = self._shard.offsets(group_id)
            pending = {at.partition for at in self._shard.pending_offsets(group_id) if at.topic == topic.name}
            lacking = [index for index in addition.partitions if offsets.get(topic.name, index, topic.id) is None]
            if not lacking or self._shard.that_commits(group_id) is None:
                readers.remove(group_id)
                continue
            start = CommittedOffset(0, -1, "", now.wall_ms, topic_id=topic.id)
            yield from (OffsetRecord(group_id, topic.name, index, start) for index in lacking if index not in pending)

    def unstored(self, group_id: str, image: MetadataImage, now: Instant) -> list[OffsetRecord]:
        """Returns the positions of a group without commits. They end when a member that may have used them is gone,
        because its successor would read the partition again."""
        self._learn(image, now)
        group = self._shard.that_commits(group_id)
        for addition, readers in self._readers.items():
            if group is not None and group_id in readers:
                if isinstance(group, ClassicGroup):
                    members = {member.member_id for member in group.members}
                else:
                    members = set(group.members)
                told = self._told.setdefault(addition, {})
                told[group_id] = told.get(group_id) or members
                if not told[group_id] <= members:
                    readers.remove(group_id)
        return list(self.missing(group_id, image, now))

    def is_worth_storing(self, position: OffsetRecord) -> bool:
        """Returns False for a group that has committed nothing in the topic. Some groups never commit, and would read
        the partition from a stored position again after each restart."""
        return bool(self._shard.offsets(position.group_id).partitions(position.topic))

    def _learn(self, image: MetadataImage, now: Instant) -> None:
        additions = self._recent.at(now.monotonic_ms)
        if not additions and not self._readers:
            return
        self._told = {addition: told for addition, told in self._told.items() if addition in additions}
        known, self._readers = self._readers, {}
        for addition in additions:
            self._readers[addition] = known[addition] if addition in known else self._readers_of(addition, image)

    def _readers_of(self, addition: PartitionAddition, image: MetadataImage) -> set[str]:
        topic = image.topics_by_id.get(addition.topic_id)
        if topic is None:
            return set()
        earlier = (readers for other, readers in self._readers.items() if other.topic_id == topic.id)
        former = range(addition.partitions.start)
        return {group_id for group_id in self._shard.groups if self._reads(group_id, topic, former)}.union(*earlier)

    def _reads(self, group_id: str, topic: TopicImage, former: range) -> bool:
        """Returns whether a group reads all partitions of a topic. Offsets that a link has copied do not count, because
        such a group reads at the other cluster."""
        group = self._shard.that_commits(group_id)
        if group is None or group_id.startswith((PROGRESS_GROUP, TABLE_GROUP)):
            return False
        if not group.is_empty:
            return topic.name in topics_of(group)
        offsets = self._shard.offsets(group_id)
        commits = {index: offsets.get(topic.name, index, topic.id) for index in offsets.partitions(topic.name)}
        own = {index for index, commit in commits.items() if commit and commit.origin is not OffsetOrigin.LINK}
        return bool(own) and (group.protocol_type in SUBSCRIBING or own.issuperset(former))
