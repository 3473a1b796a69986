"""Finds segments that were uploaded after a cluster's backup was written, for a restore and for `tier verify`.

In: a backup, and the list of objects. Out: the same backup, with these segments at the ends of their partitions. The
last leader's journal of a diskless partition begins where the tier ended when it took over. The backup may know an
earlier end, and then only these segments have the records between.

A manifest counts if its leader was not replaced when the backup was written. `__sprawl_tier` refuses segments of
replaced leaders, and their successors upload the records again.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection
from dataclasses import replace
from typing import Final

from crc32c import crc32c

from sprawl.objects.errors import Corrupt, NotFound
from sprawl.objects.store import ObjectStore
from sprawl.quorum.image import TopicIdPartition
from sprawl.tiers.backup import BackedPartition, BackedSegment
from sprawl.tiers.backup_reading import Backup
from sprawl.tiers.manifest import BadSegment, Manifest
from sprawl.tiers.segments import MANIFEST, parse_object_name

_AT_ONCE: Final = 16


async def with_later_segments(store: ObjectStore, backup: Backup, keys: Collection[str]) -> tuple[Backup, list[str]]:
    """`keys`: of all objects below `topics/`. Also returns what is damaged. Raises `StoreError`."""
    damages: list[str] = []
    found: dict[TopicIdPartition, list[Manifest]] = defaultdict(list)
    candidates = _candidates(backup, keys)
    for at in range(0, len(candidates), _AT_ONCE):
        for read in await asyncio.gather(*(_read(store, key) for key in candidates[at : at + _AT_ONCE])):
            if isinstance(read, str):
                damages.append(read)
            elif read is not None and read.origin.cluster_id == backup.cluster_id:
                found[(read.origin.topic_id, read.origin.partition)].append(read)
    tier = dict(backup.tier)
    for partition, manifests in found.items():
        extent = backup.extents.get(partition)
        known = tier.get(partition) or BackedPartition(partition, -1, ())
        tier[partition] = _extended(known, manifests, 0 if extent is None else extent.start)
    return replace(backup, tier=tier), damages


def _candidates(backup: Backup, keys: Collection[str]) -> list[str]:
    """Returns the manifests of segments that may continue a partition of the backup."""
    ends = {each.key: each.segments[-1].end_offset for each in backup.tier.values() if each.segments}
    topics = {each.id for each in backup.cluster.topics}
    found = []
    for key in keys:
        named = parse_object_name(key) if key.endswith(MANIFEST) else None
        if named is not None and named[0] in topics and _base_offset(key) >= ends.get(named[:2], 0):
            found.append(key)
    return found


async def _read(store: ObjectStore, key: str) -> Manifest | str | None:
    """Returns the manifest, or what is wrong with it; None if its deletion was under way. Raises `StoreError`."""
    try:
        raw = await store.get(key)
        manifest = Manifest.parse(raw)
    except NotFound:
        return None
    except (BadSegment, Corrupt) as problem:
        return f"{key} is damaged: {problem}"
    return replace(manifest, segment=replace(manifest.segment, manifest_crc32c=crc32c(raw)))


def _base_offset(key: str) -> int:
    return int(key.rpartition("/")[2].partition("-")[0])


def _extended(known: BackedPartition, manifests: Collection[Manifest], log_start: int) -> BackedPartition:
    """Stops before a gap, because the upload between two others may not have been finished."""
    chain = list(known.segments)
    usable = [each for each in manifests if each.origin.leader_epoch >= known.leader_epoch]
    while True:
        end = chain[-1].end_offset if chain else 0
        due = max(end, log_start)  # records below the log's start may have been deleted before their upload
        following = [each for each in usable if end <= each.segment.base_offset <= due < each.segment.end_offset]
        if not following:
            return replace(known, segments=tuple(chain))
        newest = max(following, key=lambda each: (each.origin.leader_epoch, each.segment.end_offset))
        chain.append(BackedSegment(newest.segment, newest.segment.end_offset))
