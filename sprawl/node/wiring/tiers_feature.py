"""The cloud tier. It starts before the partitions, which may have records there."""

from __future__ import annotations

import logging
from collections.abc import Coroutine, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from uuid import UUID

from sprawl.base.config.definitions import ConfigError
from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.loads import BACKUP, NodeBackup
from sprawl.base.contract.tiers import COMPACTED_UNTIL, CompactedQuery
from sprawl.base.objects.errors import StoreError
from sprawl.base.security.access import CLUSTER, Operation, Requester, check_access
from sprawl.broker.internal_topics.keyed_log import KeyedLog
from sprawl.cluster.metadata.image import TIER_TOPIC
from sprawl.cluster.metadata.kept_settings import brokers_without_tier, differing_settings, kept_settings, tiered_topics
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.feature_hooks import UnwrittenRecords
from sprawl.node.wiring.metadata_feature import LaterFeatures, MetadataFeature

if TYPE_CHECKING:
    from sprawl.broker.tiers.catalog.catalog import Entry
    from sprawl.broker.tiers.service import TierService


log = logging.getLogger("sprawl.node.tiers_feature")


class TiersFeature(NodeFeature):
    def __init__(
        self,
        node: NodeParts,
        metadata: MetadataFeature,
        unwritten: UnwrittenRecords,
        later: LaterFeatures,
    ) -> None:
        self._node = node
        self._authorizer = metadata.authorizer
        metadata.calls.serve(BACKUP, self._backup)
        self.service: TierService | None = None
        """None if this cluster has no tier."""
        if node.tier_store is None:
            return
        from sprawl.broker.tiers.service import TierService  # 2 MB, which other nodes do not need

        self.service = TierService(
            node.config,
            node.identity,
            node.runtime,
            node.tier_store,
            node.stamps,
            metadata.topic_dependencies,
            lambda: later.records.partitions,
            node.present,
            lambda: KeyedLog(TIER_TOPIC, later.records.router, node.runtime.clock),
            lambda: later.groups.service.records(),
            metadata.events.note,
            lambda: later.records.lifecycle.surely_active,
            unwritten.begin,
            metadata.calls,
        )
        metadata.calls.serve(COMPACTED_UNTIL, self._compacted_until)

    async def _compacted_until(self, requester: Requester, query: CompactedQuery) -> list[int]:
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        assert self.service is not None, "only a node with a tier serves the call"
        return await self.service.compacted_replicas.answer(query)

    async def _backup(self, requester: Requester, _: NoQuery) -> NodeBackup | None:
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        return None if self.service is None else replace(self.service.report, left_out=())

    async def check_may_join(self) -> None:
        """Refuses a node that could neither read nor upload the cluster's tiered topics. Raises `ConfigError`.

        Another URL passes if it leads to the cluster's bucket, so that the URL can change node by node."""
        image, store, url = self._node.image(), self._node.tier_store, self._node.config.sprawl_tier_url
        others = image.brokers.keys() - {self._node.identity.node_id, *brokers_without_tier(image)}
        tiered = tiered_topics(image)
        if not others or not tiered:
            return
        urls = sorted({settings.tier for settings in kept_settings(image).values() if settings.tier})
        step = f"Start this node with the tier's settings of the others, or with --bucket {next(iter(urls), 'URL')}."
        if store is None:
            cause = f"the cluster has topics in the cloud tier, such as {tiered[0]}"
            raise ConfigError("remote.log.storage.system.enable", "false", f"{cause}. {step}")
        if urls and url not in urls:
            from sprawl.base.objects.marker import read_marker

            try:
                marker = await read_marker(store)
            except StoreError as problem:
                raise ConfigError(
                    "sprawl.tier.url", url, f"is new in the cluster, and fails: {problem}. {step}"
                ) from problem
            if marker is None or marker.cluster_id != image.cluster_id:
                raise ConfigError("sprawl.tier.url", url, f"is not the bucket of this cluster's tier. {step}")

    async def confirm_history(self) -> None:
        """Implements `ConfirmHistory`. Without a tier, only other nodes can tell an old directory."""
        if self.service is not None:
            await self.service.fence.confirm()

    def size_bytes(self, topic_id: UUID, partition: int) -> int:
        return 0 if self.service is None else self.service.catalogs[topic_id, partition].size_bytes

    async def segments(self, topic_id: UUID, partition: int, offsets: Sequence[int] | None = None) -> Sequence[Entry]:
        """Returns the segments of a partition in the tier, as `TieredRecords.chain_around` does."""
        return () if self.service is None else await self.service.cold(topic_id, partition).chain_around(offsets)

    def loading(self) -> str:
        """Names what clients need, and this node still loads; empty if there is nothing."""
        return "the catalog of the cloud tier" if self.service is not None and self.service.is_loading else ""

    async def start(self) -> None:
        for name, by_broker in differing_settings(self._node.image()).items():
            log.warning("the brokers differ in %s: %s. Give all the same value", name, by_broker)
        if self.service is not None:
            await self.service.start(self._node.open_store)

    async def stop(self) -> None:
        if self.service is not None:
            await self.service.stop()

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {} if self.service is None else {"cloud tier": self.service.run()}
