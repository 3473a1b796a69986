"""The cloud tier. It starts before the partitions, which may have records there."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from uuid import UUID

from sprawl.contract.calls import NoQuery
from sprawl.contract.loads import BACKUP, NodeBackup
from sprawl.internal_topics.keyed_log import KeyedLog
from sprawl.metadata.image import TIER_TOPIC
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.metadata_feature import MetadataFeature
from sprawl.partitions.manager import PartitionManager
from sprawl.routing.router import Router
from sprawl.security.access import CLUSTER, Operation, Requester, check_access
from sprawl.tables.unwritten_records import UnwrittenRecords

if TYPE_CHECKING:
    from sprawl.tiers.backups import GroupRecords
    from sprawl.tiers.catalog import Entry
    from sprawl.tiers.service import TierService


class TiersFeature(NodeFeature):
    def __init__(
        self,
        node: NodeParts,
        metadata: MetadataFeature,
        unwritten: UnwrittenRecords,
        partitions: Callable[[], PartitionManager],
        router: Callable[[], Router],
        group_records: GroupRecords,
        surely_leading: Callable[[], bool],
    ) -> None:
        self._open_store = node.open_store
        self._authorizer = metadata.authorizer
        metadata.calls.serve(BACKUP, self._backup)
        self.service: TierService | None = None
        """None if this cluster has no tier."""
        if node.tier_store is None:
            return
        from sprawl.tiers.service import TierService  # 2 MB, which other nodes do not need

        self.service = TierService(
            node.config,
            node.identity,
            node.runtime,
            node.tier_store,
            node.stamps,
            metadata.topic_dependencies,
            partitions,
            node.present,
            lambda: KeyedLog(TIER_TOPIC, router(), node.runtime.clock),
            group_records,
            metadata.events.note,
            surely_leading,
            unwritten.begin,
        )

    async def _backup(self, requester: Requester, _: NoQuery) -> NodeBackup | None:
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        return None if self.service is None else replace(self.service.backup, left_out=())

    async def confirm_history(self) -> None:
        """Implements `ConfirmHistory`. Without a tier, only other nodes can tell an old directory."""
        if self.service is not None:
            await self.service.fence.confirm()

    def segments(self, topic_id: UUID, partition: int) -> Sequence[Entry]:
        """Returns the segments of a partition in the tier, in order."""
        return () if self.service is None else self.service.catalogs[(topic_id, partition)].chain

    async def start(self) -> None:
        if self.service is not None:
            await self.service.start(self._open_store)

    async def stop(self) -> None:
        if self.service is not None:
            await self.service.stop()

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {} if self.service is None else {"cloud tier": self.service.run()}
