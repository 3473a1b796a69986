"""A bucket of the tier, with the services that all work on it needs. A node has one for each region."""

from __future__ import annotations

from typing import Any

from sprawl.metadata.image import TopicIdPartition
from sprawl.objects.store import ObjectStore
from sprawl.runtime import Runtime
from sprawl.tiers.backup_references import BackupReferences
from sprawl.tiers.catalogs import Catalogs
from sprawl.tiers.counters import TierCounters
from sprawl.tiers.former_objects import FormerObjects
from sprawl.tiers.records import RecordKind, TierRecord
from sprawl.tiers.segments import LOG, MANIFEST
from sprawl.tiers.topic import TierTopic


class TierBucket:
    def __init__(
        self,
        cluster_id: str,
        node_id: int,
        store: ObjectStore,
        topic: TierTopic,
        catalogs: Catalogs,
        runtime: Runtime,
        counters: TierCounters,
        delete_grace_ms: int,
        former: FormerObjects,
    ) -> None:
        self.former = former
        self.cluster_id = cluster_id
        self.node_id = node_id
        self.store = store
        self.topic = topic
        self.catalogs = catalogs
        self.runtime = runtime
        self.counters = counters
        self.delete_grace_ms = delete_grace_ms
        """Time for which the objects of a segment stay after its deletion has begun."""
        self.references = BackupReferences(cluster_id, store, topic, runtime.clock, delete_grace_ms)

    async def write(self, kind: RecordKind, key: TopicIdPartition, leader_epoch: int, **fields: Any) -> str | None:
        """Writes a record of this node. Returns and raises as `TierTopic.write`. `fields`: see `TierRecord.now`."""
        return await self.topic.write(TierRecord.now(self.runtime, self.node_id, kind, key, leader_epoch, **fields))

    async def delete_segment(self, name: str) -> None:
        """Deletes both objects, and unfinished uploads of them. Leaves objects that are kept of a former cluster.

        `OrphanedObjects` does not find all unfinished uploads, because MinIO lists them by the whole key only.
        """
        if await self.former.kept([name.rpartition("-")[2]]):
            return
        await self.store.abort_uploads(name + LOG)
        await self.store.delete_many([name + MANIFEST, name + LOG])
