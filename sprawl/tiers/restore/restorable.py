"""Reads from a bucket what a restore would recover and what it would lose, without writing anything.

If records are missing, `cluster restore` rejects the restore, and `tier verify` reports them while the cluster is still
running.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final
from uuid import UUID

from crc32c import crc32c

from sprawl.cluster.metadata.image import INTERNAL_TOPICS, METADATA_TOPIC, TopicIdPartition
from sprawl.tiers.backup.backup import BackedSegment, BackedTopic
from sprawl.tiers.backup.backup_reading import Backup
from sprawl.tiers.backup.later_segments import find_later_segments
from sprawl.tiers.catalog.manifest import BadSegment, Manifest, Origin
from sprawl.tiers.catalog.pages import CatalogReader
from sprawl.tiers.catalog.segments import MANIFEST, TierSegment, object_name
from sprawl.tiers.diskless.tails import LeftRecords, find_left_records
from sprawl.tiers.objects.contract import ListedObject
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.restore.restore import Damage, Loss, RestoredPartition, RestorePlan, plan_restore

_SYSTEM_TOPICS: Final = INTERNAL_TOPICS | {METADATA_TOPIC}
"""A diskless broker also stores these topics in journals."""


@dataclass(frozen=True, slots=True)
class RestoreGap:
    """A range of records that is unexpectedly missing from the bucket."""

    key: TopicIdPartition
    name: str
    loss: Loss
    diskless: bool


@dataclass(frozen=True, slots=True)
class Restorable:
    plan: RestorePlan
    gaps: tuple[RestoreGap, ...]
    unreadable: Mapping[str, str]
    """Reasons by key, for damaged or missing objects of journals, and damaged manifests newer than the backup."""
    new_topics: tuple[str, ...]
    """Topics with records in the bucket that are too new for the backup."""
    grown_topics: tuple[str, ...]
    """Topics that got partitions after the backup was written. They are restored with all partitions found in the
    bucket."""
    has_journals: bool
    """False in a second region: only the first one has the newest records of diskless topics."""
    left: Mapping[TopicIdPartition, Sequence[LeftRecords]]
    """All sections of all journals."""


async def read_restorable(
    store: ObjectStore, backup: Backup, segments: Mapping[str, ListedObject], *, deep: bool = True
) -> Restorable:
    """Determines what a restore would recover and lose. Raises `StoreError`.

    `segments` comes from `list_backed`. With `deep`, all journal records are read.
    """
    left, unreadable = await find_left_records(store, deep=deep)
    later = await find_later_segments(store, backup, segments)
    last_partitions = [(origin.topic_id, origin.partitions - 1) for origin in later.origins]
    grown = _grown_topics(backup, [*later.backup.tier, *backup.extents, *left, *last_partitions])
    topics = tuple(grown.get(topic.id, topic) for topic in backup.cluster.topics)
    completed = replace(later.backup, cluster=replace(backup.cluster, topics=topics))
    plan = await store.in_thread(lambda: plan_restore(completed, segments, left))
    gaps = tuple(
        RestoreGap(
            (topic.topic.id, partition.index), f"{topic.topic.name}-{partition.index}", loss, topic.topic.diskless
        )
        for topic in plan.topics
        for partition in topic.partitions
        for loss in partition.losses
        if not loss.expected
    )
    return Restorable(
        plan,
        gaps,
        unreadable={**unreadable, **later.damages},
        new_topics=_new_topics(backup, left, later.origins),
        grown_topics=tuple(sorted(topic.name for topic in grown.values())),
        has_journals=bool(left or unreadable),
        left=left,
    )


async def read_manifest(store: ObjectStore, key: TopicIdPartition, segment: TierSegment) -> Manifest:
    """Reads the manifest of the last segment of a chain's entry. Raises `BadSegment`, `StoreError`."""
    segment = (await CatalogReader(store).segments(key, segment))[-1]
    raw = await store.get(object_name(*key, segment) + MANIFEST)
    if crc32c(raw) != segment.manifest_crc32c:
        raise BadSegment("wrong checksum")
    return await store.in_thread(lambda: Manifest.parse(raw))


async def open_damaged_pages(store: ObjectStore, plan: RestorePlan, damages: Sequence[Damage]) -> RestorePlan:
    """Expands the pages that list damaged segments, for `without_damaged_segments`. Raises `StoreError`."""

    async def opened(topic_id: UUID, partition: RestoredPartition) -> RestoredPartition:
        key, chain = (topic_id, partition.index), list[BackedSegment]()
        offsets = [damage.base_offset for damage in damages if damage.key == key]
        for backed in partition.segments:
            if any(backed.segment.base_offset <= offset < backed.end_offset for offset in offsets):
                chain += [member async for member in CatalogReader(store).walk(key, [backed])]
            else:
                chain.append(backed)
        return replace(partition, segments=tuple(chain))

    topics = [
        replace(topic, partitions=tuple([await opened(topic.topic.id, part) for part in topic.partitions]))
        for topic in plan.topics
    ]
    return replace(plan, topics=tuple(topics))


def _grown_topics(backup: Backup, partitions: Iterable[TopicIdPartition]) -> dict[UUID, BackedTopic]:
    """Returns the backup's topics that lack some of these partitions, extended to include them."""
    known = {topic.id: topic for topic in backup.cluster.topics if topic.name not in _SYSTEM_TOPICS}
    grown: dict[UUID, BackedTopic] = {}
    for topic_id, index in partitions:
        topic = grown.get(topic_id) or known.get(topic_id)
        if topic is not None and (added := index + 1 - len(topic.leader_epochs)) > 0:
            grown[topic_id] = replace(topic, leader_epochs=topic.leader_epochs + (0,) * added)
    return grown


def _new_topics(
    backup: Backup, left: Mapping[TopicIdPartition, Sequence[LeftRecords]], origins: Iterable[Origin]
) -> tuple[str, ...]:
    """Returns the topics that are newer than the backup.

    Journal records that predate the backup's topic list belong to deleted topics.
    """
    known = {topic.id for topic in backup.cluster.topics}
    in_journals = {
        section.topic
        for (topic_id, _), sections in left.items()
        for section in sections
        if topic_id not in known and backup.may_lack_topic_of(section.stored_ms)
    }
    in_segments = {origin.topic for origin in origins if origin.topic_id not in known}
    return tuple(sorted((in_journals | in_segments) - _SYSTEM_TOPICS))
