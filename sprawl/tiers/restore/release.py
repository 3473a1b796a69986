"""Lists and releases the objects that a restore or a recovery has retained, for `sprawl-admin tier release`."""

from __future__ import annotations

from contextlib import suppress

from sprawl.base.contract.tiers import KeptObjects
from sprawl.tiers.backup.backup import NoBackup
from sprawl.tiers.backup.backup_reading import Backup, read_backup
from sprawl.tiers.bucket.former_objects import FormerObjects, former_backup, release
from sprawl.tiers.catalog.pages import CatalogReader
from sprawl.tiers.catalog.segments import SegmentName
from sprawl.tiers.objects.marker import Marker, read_marker
from sprawl.tiers.objects.store import ObjectStore


async def release_former_objects(store: ObjectStore, *, execute: bool) -> list[KeptObjects]:
    """Lists a former cluster's retained objects, and releases them if `execute`. Raises `BadBackup`, `StoreError`."""
    backup = await read_backup(store)
    former = await former_objects_of(store, backup)
    chains = {key: [backed.segment for backed in partition.segments] for key, partition in backup.tier.items()}
    reader = CatalogReader(store)

    async def is_used(name: SegmentName) -> bool:
        return await reader.has(chains.get(name.key, ()), name, if_lost=True)

    topics = list(backup.cluster.topics)
    with suppress(NoBackup):  # a restore loses no topic, and keeps no such backup
        topics += (await read_backup(store, former_backup(former.recovery_id()))).cluster.topics
    kept = await former.summary({topic.id: topic.name for topic in topics}, is_used, whole=True)
    if execute and former.recovery_id():
        await release(store, former.recovery_id())
    return kept


async def former_objects_of(store: ObjectStore, backup: Backup) -> FormerObjects:
    return FormerObjects.of_owner(store, await read_marker(store) or Marker(backup.cluster_id, 0))
