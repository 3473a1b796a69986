"""Extends a backup with the segments that were uploaded after it was written, for a restore and for `tier verify`.

A diskless partition's latest journal starts where the tier ended when its leader took over. If the backup has an
earlier end, only these segments have the records in between.

A manifest is used only if its leader had not been replaced when the backup was written, because `__sprawl_tier` rejects
the segments of replaced leaders, and their successors upload those records again.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from crc32c import crc32c

from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.backup.backup import BackedPartition, BackedSegment
from sprawl.tiers.backup.backup_reading import Backup
from sprawl.tiers.catalog.manifest import BadSegment, Manifest, Origin
from sprawl.tiers.catalog.segments import MANIFEST, parse_object_name
from sprawl.tiers.objects.contract import ListedObject
from sprawl.tiers.objects.errors import Corrupt, NotFound
from sprawl.tiers.objects.store import ObjectStore

_MAX_CONCURRENT_READS: Final = 16


@dataclass(frozen=True, slots=True)
class LaterSegments:
    backup: Backup
    """The backup, with the later segments appended to their partitions."""
    origins: Sequence[Origin]
    """The `Origin` of each of this cluster's manifests that the backup lacks. They may reveal newer topics and
    partitions."""
    damages: Mapping[str, str]
    """The error of each damaged manifest, by object key."""


async def find_later_segments(store: ObjectStore, backup: Backup, listed: Mapping[str, ListedObject]) -> LaterSegments:
    """Finds the segments that were uploaded after the backup was written. Raises `StoreError`.

    `listed` has all objects under `topics/`.
    """
    damages: dict[str, str] = {}
    uploaded: dict[TopicIdPartition, list[Manifest]] = defaultdict(list)
    candidates = await store.in_thread(partial(_candidates, backup, listed))
    for first in range(0, len(candidates), _MAX_CONCURRENT_READS):
        keys = candidates[first : first + _MAX_CONCURRENT_READS]
        for key, outcome in zip(keys, await asyncio.gather(*(_read_manifest(store, key) for key in keys)), strict=True):
            if isinstance(outcome, str) and _starts_after_backup(backup, key):
                damages[key] = outcome
            elif isinstance(outcome, Manifest) and outcome.origin.cluster_id == backup.cluster_id:
                uploaded[(outcome.origin.topic_id, outcome.origin.partition)].append(outcome)
    topics = {topic.id for topic in backup.cluster.topics}
    tier = dict(backup.tier)
    for partition, manifests in uploaded.items():
        if partition[0] in topics:
            extent = backup.extents.get(partition)
            known = tier.get(partition) or BackedPartition(partition, -1, ())
            tier[partition] = _extended(known, manifests, 0 if extent is None else extent.start)
    origins = [manifest.origin for manifests in uploaded.values() for manifest in manifests]
    return LaterSegments(replace(backup, tier=tier), origins, damages)


def _candidates(backup: Backup, listed: Mapping[str, ListedObject]) -> list[str]:
    """Returns the manifests that the backup does not reference, except those of previously deleted topics."""
    referenced_ids = {backed.segment.id for partition in backup.tier.values() for backed in partition.segments}
    topics = {topic.id for topic in backup.cluster.topics}
    keys = []
    for key, stored in listed.items():
        parsed = parse_object_name(key) if key.endswith(MANIFEST) else None
        if parsed is None or parsed[2] in referenced_ids:
            continue
        if parsed[0] in topics or backup.may_lack_topic_of(stored.modified_ms):
            keys.append(key)
    return keys


async def _read_manifest(store: ObjectStore, key: str) -> Manifest | str | None:
    """Returns the manifest, or what is wrong with it; None if its deletion was in progress. Raises `StoreError`."""
    try:
        raw = await store.get(key)
        manifest = Manifest.parse(raw)
    except NotFound:
        return None
    except (BadSegment, Corrupt) as problem:
        return f"{key} is damaged: {problem}"
    return replace(manifest, segment=replace(manifest.segment, manifest_crc32c=crc32c(raw)))


def _starts_after_backup(backup: Backup, key: str) -> bool:
    """Returns False for a segment that begins within the backup's segments, such as a damaged one that was replaced."""
    parsed = parse_object_name(key)
    known = None if parsed is None else backup.tier.get(parsed[:2])
    base_offset = int(key.rpartition("/")[2].partition("-")[0])
    return known is None or not known.segments or base_offset >= known.segments[-1].end_offset


def _extended(known: BackedPartition, manifests: Collection[Manifest], log_start: int) -> BackedPartition:
    """Extends a partition's segment list with the segments that were uploaded after the backup.

    It stops at a gap, because an upload between two others may not have finished. A new segment may also start at the
    base offset of a listed one. It then replaces that segment and all later ones.
    """
    chain = list(known.segments)
    usable = [manifest for manifest in manifests if manifest.origin.leader_epoch >= known.leader_epoch]
    while True:
        end = chain[-1].end_offset if chain else 0
        next_offset = max(end, log_start)  # records below the log's start may have been deleted before their upload
        following = [
            manifest
            for manifest in usable
            if manifest.segment.base_offset <= next_offset < manifest.segment.end_offset
            and _begins_between_segments(manifest.segment.base_offset, chain)
        ]
        if not following:
            return replace(known, segments=tuple(chain))
        newest = max(following, key=lambda manifest: (manifest.origin.leader_epoch, manifest.segment.end_offset))
        usable = [manifest for manifest in usable if not _is_superseded(manifest, newest)]
        while chain and chain[-1].segment.base_offset >= newest.segment.base_offset:
            chain.pop()
        chain.append(BackedSegment(newest.segment, newest.segment.end_offset))


def _is_superseded(manifest: Manifest, chosen: Manifest) -> bool:
    """Returns True for a former leader's segment that begins before the end of the chosen one."""
    is_former = manifest.origin.leader_epoch < chosen.origin.leader_epoch
    return is_former and manifest.segment.base_offset < chosen.segment.end_offset


def _begins_between_segments(offset: int, chain: Sequence[BackedSegment]) -> bool:
    before = next((backed for backed in reversed(chain) if backed.segment.base_offset < offset), None)
    return before is None or before.end_offset <= offset
