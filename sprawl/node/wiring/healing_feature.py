"""Rebuilds lost replicas, and adds replicas as the cluster grows. The active controller does the work."""

from __future__ import annotations

from collections.abc import Coroutine, Mapping
from functools import partial
from typing import Any

from sprawl.base.contract.topics import GROW_TOPICS
from sprawl.broker.healing.growth_orders import GrowthOrders
from sprawl.broker.healing.healing import Healing
from sprawl.broker.healing.healing_service import HealingService
from sprawl.broker.internal_topics.replication import own_replicas, topics_with_configured_min_isr
from sprawl.cluster.metadata.addresses import host_label
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature


class HealingFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature) -> None:
        self._config = node.config
        self._service = HealingService(
            metadata.topic_dependencies, metadata.controller, self._new_healing, metadata.events, node.runtime
        )
        metadata.calls.serve(GROW_TOPICS, GrowthOrders(metadata.controller, metadata.authorizer, metadata.audit).grow)

    def _new_healing(self) -> Healing:
        config = self._config
        return Healing(
            host_label,
            grace=config.sprawl_rebuild_grace_ms / 1000,
            step=config.sprawl_weight_ramp_step_ms / 1000,
            at_once=config.sprawl_rebuild_partitions_max,
            weight=config.sprawl_weight,
            own_replicas=partial(own_replicas, config),
            min_in_sync=config.min_insync_replicas,
            configured_topics=topics_with_configured_min_isr(config),
        )

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"healing": self._service.run()}
