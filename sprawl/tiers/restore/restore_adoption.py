"""Hands a bucket over to the cluster that was restored from it, or back to the former cluster.

A restore first writes a backup of the new cluster, so that the new cluster can be restored even before its own first
backup. It then replaces the marker conditionally, which stops the uploads of the former cluster. The former backup
stays. Until the restored cluster opens the bucket, the former one can reclaim it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from uuid import UUID

from sprawl.cluster.metadata.image import SCHEMAS_TOPIC, TopicIdPartition
from sprawl.tiers.backup.backup import (
    BACKUP,
    CLUSTER,
    GROUPS,
    NODE,
    SCHEMAS,
    SHARES,
    TIER,
    BackedPartition,
    BackedTopic,
    BadBackup,
    GroupsBody,
    LogExtent,
    NodeBody,
    SchemasBody,
    Section,
    SharesBody,
    TierBody,
    section_key,
)
from sprawl.tiers.bucket.former_objects import FormerObjects, mark_inherited
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.catalog.topic import catalog_partition_for
from sprawl.tiers.diskless.objects import journal_in, start_key
from sprawl.tiers.diskless.tails import LeftRecords, list_journals
from sprawl.tiers.diskless.writer import first_number, raise_start
from sprawl.tiers.objects.deletion import delete_objects, without_history
from sprawl.tiers.objects.errors import Corrupt, ForeignBucket, PreconditionFailed
from sprawl.tiers.objects.marker import MARKER, Marker, marker_etag, read_marker, write_marker
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.objects.streaming import list_all
from sprawl.tiers.restore.restorable import Restorable
from sprawl.tiers.restore.restore import GROUP_TOPICS, RestorePlan


async def adopt(
    store: ObjectStore,
    plan: RestorePlan,
    cluster_id: str,
    node_id: int,
    groups: Mapping[int, Sequence[tuple[bytes, bytes]]],
    shares: Mapping[int, SharesBody],
    *,
    etag: str | None,
    recovery_id: str,
    now_ms: int,
) -> None:
    """Writes the restored cluster's backup, and makes that cluster the bucket's owner.

    Raises `StoreError`, or `BadBackup` if a concurrent restore won.
    """
    for section in _sections(plan, cluster_id, node_id, groups, shares, now_ms):
        await store.put(section_key(cluster_id, section.name), section.pack())
    owner = await read_marker(store) or Marker(plan.backup.cluster_id, 0)
    former = tuple(dict.fromkeys((plan.backup.cluster_id, owner.cluster_id, *owner.former)))
    tails = [partition.left for topic in plan.topics for partition in topic.partitions if partition.left]
    starts = await _journal_starts(store, tails, dict(owner.journal_starts))
    try:
        await write_marker(store, Marker(cluster_id, now_ms, former, recovery_id, owner.bucket_id, True, starts), etag)
    except PreconditionFailed:
        raise BadBackup(
            f"{MARKER} in {store.url} was changed by another restore at the same time. First check the cluster that "
            "the other restore created"
        ) from None
    await rewind_journal_starts(store, tails)  # only now, because the marker has what a reclaim needs to undo it


async def _journal_starts(
    store: ObjectStore, sections: Iterable[LeftRecords], earlier: Mapping[str, int]
) -> tuple[tuple[str, int], ...]:
    """Returns the starts that a rewind will lower, and those that an `earlier` restore lowered. Raises `StoreError`."""
    starts = dict(earlier)
    for journal, first in _first_objects(sections).items():
        if (start := await first_number(store, journal)) > max(first, starts.get(journal, 0)):
            starts[journal] = start
    return tuple(starts.items())


async def reclaim_bucket(store: ObjectStore, own: Marker, *, execute: bool) -> str:
    """Undoes `adopt` for the cluster of `own`, and returns the ID of the restored cluster.

    Raises `ForeignBucket` if that cluster has used the bucket, and `StoreError`."""
    etag, marker = await marker_etag(store), await read_marker(store)
    if marker is None or own.cluster_id not in marker.former or len({own.bucket_id, marker.bucket_id} - {""}) > 1:
        raise ForeignBucket(
            f"no restore has taken over {store.url} from this cluster", "See its state with `sprawl-admin tier status`"
        )
    sections = [listed.key async for listed in list_all(store, BACKUP)]
    position = marker.former.index(own.cluster_id)
    successors = (marker.cluster_id, *marker.former[:position])
    unused = [key for key in sections if key.split("/")[1] in successors]
    written = [key for key in unused if key.rpartition("/")[2].startswith((CLUSTER, NODE))]
    # Version 0.6.0 neither sets nor clears `is_pending`, so the backups count too.
    is_used = bool(marker.bucket_id) and not marker.is_pending
    if is_used or not all([await _is_from_restore(store, key) for key in written]):
        raise ForeignBucket(
            f"the restored cluster {marker.cluster_id} has been started, and may have changed {store.url}",
            "Continue with that cluster, or give this one an empty bucket with `sprawl-admin tier reset`",
        )
    if execute:
        for journal, start in marker.journal_starts:  # their owners will still delete the objects below
            await raise_start(store, journal, start)
        await write_marker(store, replace(own, former=marker.former[position + 1 :]), etag)
        await delete_objects(store, unused, without_history)  # or they would count as the newest backup
    return marker.cluster_id


async def _is_from_restore(store: ObjectStore, key: str) -> bool:
    try:
        return (await store.in_thread(partial(Section.parse, await store.get(key), key))).is_from_restore
    except BadBackup as problem:
        raise Corrupt(str(problem)) from problem


async def inherit(
    store: ObjectStore,
    recovery_id: str,
    contents: Restorable,
    used: Mapping[TopicIdPartition, Sequence[TierSegment]],
    ends: Mapping[TopicIdPartition, int],
    deleted: Collection[str] = (),
) -> None:
    """Records which of the former cluster's objects the new cluster may eventually delete. Raises `StoreError`.

    These are the `used` segments, those that were about to be `deleted`, and journals without records past `ends`.
    """
    deletable = {*deleted, *await list_journals(store)}.difference(map(journal_in, contents.unreadable))
    for key, sections in contents.left.items():
        deletable -= {left.section.rpartition("/")[0] for left in sections if left.end_offset > ends.get(key, -1)}
    if (marker := await read_marker(store)) is not None:
        deletable -= await FormerObjects.of_owner(store, marker).kept(deletable)  # from an earlier recovery
    ids = {segment.id for chain in used.values() for segment in chain if not segment.paged}
    pages = {key: [segment for segment in chain if segment.paged] for key, chain in used.items()}
    await mark_inherited(store, recovery_id, ids | deletable, pages)


async def rewind_journal_starts(store: ObjectStore, sections: Iterable[LeftRecords]) -> None:
    """Moves each journal's start back to its oldest object, including those that were about to be deleted.

    The restored leaders need these objects, because their segments may be newer than the backup. Raises `StoreError`.
    """
    for journal, first in _first_objects(sections).items():
        await store.put(start_key(journal), b"%d" % first)


def _first_objects(sections: Iterable[LeftRecords]) -> dict[str, int]:
    return {left.section.rpartition("/")[0]: left.first for left in sections}


def _sections(
    plan: RestorePlan,
    cluster_id: str,
    node_id: int,
    groups: Mapping[int, Sequence[tuple[bytes, bytes]]],
    shares: Mapping[int, SharesBody],
    now_ms: int,
) -> list[Section]:
    """Returns the restored cluster's initial backup sections. They have epoch 0, so its brokers can replace them."""
    topics, extents = [], []
    tier: dict[int, list[BackedPartition]] = {}
    for restored in plan.topics:
        epochs = tuple(partition.leader_epoch for partition in restored.partitions)
        topics.append(
            BackedTopic(restored.topic.name, restored.topic.id, epochs, restored.topic.replicas, restored.topic.configs)
        )
        for partition in restored.partitions:
            key: tuple[UUID, int] = (restored.topic.id, partition.index)
            tier.setdefault(catalog_partition_for(*key), []).append(
                BackedPartition(key, partition.claimed_epoch, partition.segments)
            )
            extents.append(LogExtent(key, partition.leader_epoch, partition.start, partition.end))
    topics += [topic for topic in plan.backup.cluster.topics if topic.name in GROUP_TOPICS]
    bodies = {
        **{f"{TIER}{index}": TierBody(tuple(partitions)).to_json() for index, partitions in tier.items()},
        f"{NODE}{node_id}": NodeBody(tuple(extents)).to_json(),
        **{f"{GROUPS}{index}": GroupsBody(tuple(records)).to_json() for index, records in groups.items()},
        **{f"{SHARES}{index}": body.to_json() for index, body in shares.items()},
        CLUSTER: replace(plan.backup.cluster, topics=tuple(topics), metadata_offset=0).to_json(),
    }
    for topic in topics:
        if topic.name == SCHEMAS_TOPIC and plan.backup.schemas is not None:
            bodies[SCHEMAS] = SchemasBody(topic, plan.backup.schemas).to_json()
    return [Section(name, cluster_id, 0, now_ms, body) for name, body in bodies.items()]
