"""Reads from a bucket what a restore of its cluster would have, and what it would lack.

In: an object store. Out: a `Restorable`. `cluster restore` refuses if records are missing, and `tier verify` reports
them while the cluster runs. Writes nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from sprawl.diskless.tails import LeftRecords, find_left_records
from sprawl.objects.contract import ListedObject
from sprawl.objects.store import ObjectStore
from sprawl.quorum.image import INTERNAL_TOPICS, METADATA_TOPIC, TopicIdPartition
from sprawl.tiers.backup_reading import Backup
from sprawl.tiers.later_segments import with_later_segments
from sprawl.tiers.restore import Loss, RestorePlan, plan_restore

_OWN_TOPICS: Final = INTERNAL_TOPICS | {METADATA_TOPIC}
"""A node without a volume has their records in journals, too."""


@dataclass(frozen=True, slots=True)
class RestoreGap:
    """Records of a partition that the bucket should have."""

    key: TopicIdPartition
    name: str
    loss: Loss
    diskless: bool


@dataclass(frozen=True, slots=True)
class Restorable:
    plan: RestorePlan
    gaps: tuple[RestoreGap, ...]
    unreadable: tuple[str, ...]
    """Damaged or missing objects of journals, and damaged manifests that the backup does not know yet."""
    new_topics: tuple[str, ...]
    """Topics whose records are in a journal, and that are too new for the backup."""
    has_journals: bool
    """False in a second region: only the first one has the newest records of diskless topics."""


async def read_restorable(
    store: ObjectStore, backup: Backup, segments: Mapping[str, ListedObject], *, deep: bool = True
) -> Restorable:
    """`segments`: all objects below `topics/`. `deep`: reads all records of journals. Raises `StoreError`."""
    left, unreadable = await find_left_records(store, deep=deep)
    backup, damaged = await with_later_segments(store, backup, segments)
    plan = plan_restore(backup, {key: each.size for key, each in segments.items()}, left)
    gaps = tuple(
        RestoreGap(
            (topic.topic.id, partition.index), f"{topic.topic.name}-{partition.index}", loss, topic.topic.diskless
        )
        for topic in plan.topics
        for partition in topic.partitions
        for loss in partition.losses
        if not loss.expected
    )
    return Restorable(plan, gaps, (*unreadable, *damaged), _new_topics(backup, left), bool(left or unreadable))


def _new_topics(backup: Backup, left: Mapping[TopicIdPartition, Sequence[LeftRecords]]) -> tuple[str, ...]:
    """A journal has records of deleted topics, too. Those are older than the backup's list of topics."""
    known = {each.id for each in backup.cluster.topics}
    newer = {
        each.topic
        for (topic_id, _), sections in left.items()
        for each in sections
        if topic_id not in known and each.topic not in _OWN_TOPICS and each.stored_ms > backup.topics_ms
    }
    return tuple(sorted(newer))
