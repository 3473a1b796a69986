"""Hands a bucket over to the cluster that was restored from it.

In: the plan, and the new cluster's id. First writes a backup of the new cluster, so that it can be restored before it
has written one itself. Then replaces the marker `cluster.json`, if it is still the one that was read. Nodes of the
former cluster stop when they read the new marker. The former cluster's backup stays.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from uuid import UUID

from sprawl.base.objects.errors import NotFound, PreconditionFailed
from sprawl.base.objects.probe import MARKER, Marker, read_marker
from sprawl.base.objects.store import ObjectStore
from sprawl.broker.diskless.objects import journal_in, start_key
from sprawl.broker.diskless.tails import LeftRecords, list_journals
from sprawl.broker.tiers.backup.backup import (
    CLUSTER,
    GROUPS,
    NODE,
    SCHEMAS,
    TIER,
    BackedPartition,
    BackedTopic,
    BadBackup,
    GroupsBody,
    LogExtent,
    NodeBody,
    SchemasBody,
    Section,
    TierBody,
    section_key,
)
from sprawl.broker.tiers.bucket.former_objects import FormerObjects, note_inherited
from sprawl.broker.tiers.catalog.segments import TierSegment
from sprawl.broker.tiers.catalog.topic import home_of
from sprawl.broker.tiers.restore.restorable import Restorable
from sprawl.broker.tiers.restore.restore import OFFSETS_TOPIC, RestorePlan
from sprawl.cluster.metadata.image import SCHEMAS_TOPIC, TopicIdPartition


async def marker_etag(store: ObjectStore) -> str | None:
    """Returns the etag of the marker that names the present cluster; None if it is gone. Raises `StoreError`."""
    await store.list(limit=1)  # S3 gives a reason if it refuses a list, but none if it refuses a lookup
    try:
        return (await store.head(MARKER)).etag
    except NotFound:
        return None


async def _lineage(store: ObjectStore, plan: RestorePlan) -> tuple[str, ...]:
    """Returns the clusters that the new one comes from. It may take over their second regions."""
    marker = await read_marker(store)
    former = () if marker is None else (marker.cluster_id, *marker.former)
    return tuple(dict.fromkeys((plan.backup.cluster_id, *former)))


async def adopt(
    store: ObjectStore,
    plan: RestorePlan,
    cluster_id: str,
    node_id: int,
    groups: Mapping[int, Sequence[tuple[bytes, bytes]]],
    *,
    etag: str | None,
    recovery_id: str,
    now_ms: int,
) -> None:
    """Raises `StoreError`; `BadBackup` if another restore was first."""
    await uncover_journals(store, (each.left for topic in plan.topics for each in topic.partitions if each.left))
    for section in _sections(plan, cluster_id, node_id, groups, now_ms):
        await store.put(section_key(cluster_id, section.name), section.pack())
    former = await _lineage(store, plan)
    try:
        await store.put(
            MARKER, Marker(cluster_id, now_ms, former, recovery_id).pack(), if_absent=etag is None, if_match=etag
        )
    except PreconditionFailed:
        raise BadBackup(
            f"{MARKER} in {store.url} was changed by another restore at the same time. Check that cluster first"
        ) from None


async def inherit(
    store: ObjectStore,
    recovery_id: str,
    contents: Restorable,
    used: Mapping[TopicIdPartition, Sequence[TierSegment]],
    ends: Mapping[TopicIdPartition, int],
    deleted: Collection[str] = (),
) -> None:
    """Notes the objects that the new cluster may delete in time: the segments that it has `used`, those that the former
    cluster was about to delete, and journals without a record behind the `ends`. Raises `StoreError`."""
    needless = {*deleted, *await list_journals(store)}.difference(map(journal_in, contents.unreadable))
    for key, sections in contents.left.items():
        needless -= {left.section.rpartition("/")[0] for left in sections if left.end_offset > ends.get(key, -1)}
    if (marker := await read_marker(store)) is not None:
        needless -= await FormerObjects.of_owner(store, marker).kept(needless)  # from an earlier recovery
    ids = {segment.id for chain in used.values() for segment in chain if not segment.paged}
    pages = {key: [segment for segment in chain if segment.paged] for key, chain in used.items()}
    await note_inherited(store, recovery_id, ids | needless, pages)


async def uncover_journals(store: ObjectStore, sections: Iterable[LeftRecords]) -> None:
    """Lets the first leaders read also the objects that the former owner was about to delete. Their segments may be
    younger than the backup. Raises `StoreError`."""
    journals = {left.section.rpartition("/")[0]: left.first for left in sections}
    for journal, first in journals.items():
        await store.put(start_key(journal), b"%d" % first)


def _sections(
    plan: RestorePlan,
    cluster_id: str,
    node_id: int,
    groups: Mapping[int, Sequence[tuple[bytes, bytes]]],
    now_ms: int,
) -> list[Section]:
    """Returns sections of epoch 0, which the cluster's own sections replace."""
    topics, extents = [], []
    tier: dict[int, list[BackedPartition]] = {}
    for each in plan.topics:
        epochs = tuple(one.leader_epoch for one in each.partitions)
        topics.append(BackedTopic(each.topic.name, each.topic.id, epochs, each.topic.replicas, each.topic.configs))
        for one in each.partitions:
            key: tuple[UUID, int] = (each.topic.id, one.index)
            tier.setdefault(home_of(*key), []).append(BackedPartition(key, one.claimed_epoch, one.segments))
            extents.append(LogExtent(key, one.leader_epoch, one.start, one.end))
    topics += [each for each in plan.backup.cluster.topics if each.name == OFFSETS_TOPIC]
    bodies = {
        **{f"{TIER}{index}": TierBody(tuple(partitions)).to_json() for index, partitions in tier.items()},
        f"{NODE}{node_id}": NodeBody(tuple(extents)).to_json(),
        **{f"{GROUPS}{index}": GroupsBody(tuple(records)).to_json() for index, records in groups.items()},
        CLUSTER: replace(plan.backup.cluster, topics=tuple(topics), metadata_offset=0).to_json(),
    }
    for topic in topics:
        if topic.name == SCHEMAS_TOPIC and plan.backup.schemas is not None:
            bodies[SCHEMAS] = SchemasBody(topic, plan.backup.schemas).to_json()
    return [Section(name, cluster_id, 0, now_ms, body) for name, body in bodies.items()]
