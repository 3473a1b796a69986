"""Automatic changes of the cluster: healing, the balancer, advice on its size, and the forecasts that both use."""

from __future__ import annotations

from collections.abc import Coroutine, Mapping
from typing import Any

from sprawl.base.contract.balancer import (
    APPROVE,
    BALANCER_STATE,
    FORECAST,
    MOVES,
    PAUSE,
    PLAN_MOVES,
    RECENT_LOAD,
    UNDO_MOVES,
)
from sprawl.base.contract.hotspots import HOT_SAMPLES, HOTSPOTS
from sprawl.base.contract.topics import GROW_TOPICS
from sprawl.broker.groups.health.consumer_lag import ConsumerLag
from sprawl.broker.healing.growth_orders import GrowthOrders
from sprawl.broker.healing.healing import Healing
from sprawl.broker.healing.healing_service import HealingService
from sprawl.broker.internal_topics.common_topic import TopicDependencies
from sprawl.broker.internal_topics.replication import own_replicas
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.cluster.metadata.addresses import host_label
from sprawl.intelligence.balancer.orders import Orders
from sprawl.intelligence.balancer.service import BalancerService
from sprawl.intelligence.hotspots.hotspot_queries import HotspotQueries
from sprawl.intelligence.hotspots.hotspot_samples import HotspotSampler
from sprawl.intelligence.load.hottest import ForecastQueries
from sprawl.intelligence.load.meter import SPAN_SECONDS
from sprawl.intelligence.load.recent import RecentLoad
from sprawl.intelligence.load_monitor import LoadMonitor
from sprawl.intelligence.scaling.service import ScalingService
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.groups_feature import GroupsFeature
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature


class BalancerFeature(NodeFeature):
    def __init__(
        self,
        node: NodeParts,
        metadata: MetadataFeature,
        records: RecordsFeature,
        groups: GroupsFeature,
    ) -> None:
        self._config = node.config
        topics, controller, events = metadata.topic_dependencies, metadata.controller, metadata.events
        settings, runtime = node.settings, node.runtime
        self._healing = HealingService(topics, controller, self._new_healing, events, runtime)
        monitor = self.load_monitor = _load_monitor(node, topics, records.partitions, groups.consumer_lag)
        """Present and expected load of all partitions, on the active controller; None if forecasts are disabled."""
        self.scaling = ScalingService(
            node.quorum, controller, events, settings, runtime, dict if monitor is None else monitor.past
        )
        recent_load = RecentLoad(monitor, metadata.calls, metadata.authorizer)
        self.service = BalancerService(
            topics,
            controller,
            settings,
            events,
            runtime,
            (lambda: None) if monitor is None else monitor.outlook,
            self.scaling.looked,
            metadata.calls,
            recent_load.outlook,
        )
        orders = Orders(self.service, self.scaling, metadata.authorizer)
        metadata.calls.serve(GROW_TOPICS, GrowthOrders(controller, metadata.authorizer, metadata.audit).grow)
        metadata.calls.serve(BALANCER_STATE, orders.state)
        metadata.calls.serve(PLAN_MOVES, orders.plan)
        metadata.calls.serve(PAUSE, orders.pause)
        metadata.calls.serve(APPROVE, orders.approve)
        metadata.calls.serve(UNDO_MOVES, orders.undo)
        metadata.calls.serve(MOVES, orders.history)
        metadata.calls.serve(RECENT_LOAD, recent_load.report)
        metadata.calls.serve(FORECAST, ForecastQueries(monitor, node.image, metadata.authorizer).forecast)
        hotspots = HotspotQueries(monitor, orders, node.image, node.present, runtime, metadata.authorizer)
        metadata.calls.serve(HOTSPOTS, hotspots.hotspots)
        metadata.calls.serve(HOT_SAMPLES, HotspotSampler(records.partitions.find, runtime, metadata.authorizer).samples)

    def _new_healing(self) -> Healing:
        config = self._config
        return Healing(
            host_label,
            grace=config.sprawl_rebuild_grace_ms / 1000,
            step=config.sprawl_weight_ramp_step_ms / 1000,
            at_once=config.sprawl_rebuild_partitions_max,
            weight=config.sprawl_weight,
            own_replicas=lambda topic: own_replicas(config, topic),
            min_in_sync=config.min_insync_replicas,
        )

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {
            "healing": self._healing.run(),
            "balancer": self.service.run(),
            "scaling": self.scaling.run(),
            **({} if self.load_monitor is None else {"loads": self.load_monitor.run()}),
        }


def _load_monitor(
    node: NodeParts, topics: TopicDependencies, partitions: PartitionManager, lag: ConsumerLag
) -> LoadMonitor | None:
    if not node.config.sprawl_forecast_enable:
        return None
    return LoadMonitor(
        node.runtime,
        topics,
        lambda: partitions,
        node.config.data_dir,
        node.config.sprawl_forecast_memory_bytes,
        node.used_capacity.seconds,
        lambda: lag.lags(SPAN_SECONDS),
    )
