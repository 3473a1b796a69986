"""Connects the load monitor, hotspots, the balancer and scaling advice to a broker."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from typing import Any

from sprawl.base.contract.balancer import (
    APPROVE,
    BALANCER_STATE,
    FORECAST,
    MOVES,
    PAUSE,
    PIN_TOPIC,
    PLAN_MOVES,
    RECENT_LOAD,
    UNDO_MOVES,
)
from sprawl.base.contract.hotspots import HOT_SAMPLES, HOTSPOTS
from sprawl.base.contract.traffic_drops import TRAFFIC_DROPS
from sprawl.base.reporting.metrics import Registry
from sprawl.broker.groups.health.consumer_lag import ConsumerLag
from sprawl.broker.internal_topics.common_topic import TopicDependencies
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.intelligence.balancer.orders import BalancerRequests
from sprawl.intelligence.balancer.service import BalancerService
from sprawl.intelligence.hotspots.hotspot_queries import HotspotQueries
from sprawl.intelligence.hotspots.hotspot_samples import HotspotSampler
from sprawl.intelligence.load.hottest import ForecastQueries
from sprawl.intelligence.load.meter import SPAN_SECONDS
from sprawl.intelligence.load.recent import RecentLoad
from sprawl.intelligence.load_monitor import LoadMonitor
from sprawl.intelligence.metrics import expected_core_shares, measure_balance, measure_forecast, measure_hottest
from sprawl.intelligence.scaling.service import ScalingService
from sprawl.intelligence.traffic_drops import TrafficDropWatch
from sprawl.node.feature import NodeParts
from sprawl.node.services import OptionalFeature, Services


class IntelligenceFeature(OptionalFeature):
    def __init__(self, node: Services) -> None:
        super().__init__(node)
        metadata, records, groups = node.metadata, node.records, node.groups
        topics, controller, events = metadata.topic_dependencies, metadata.controller, metadata.events
        settings, runtime = node.settings, node.runtime
        monitor = self.load_monitor = _load_monitor(node, topics, records.partitions, groups.consumer_lag)
        """Present and expected load of all partitions, on the active controller; None if forecasts are disabled."""
        self.scaling = ScalingService(
            node.quorum, controller, events, settings, runtime, dict if monitor is None else monitor.past
        )
        recent_load = RecentLoad(monitor, metadata.calls, metadata.authorizer, runtime)
        self.balancer = BalancerService(
            topics,
            controller,
            settings,
            events,
            runtime,
            (lambda: None) if monitor is None else monitor.outlook,
            self.scaling.evaluated,
            metadata.calls,
            recent_load.outlook,
            (lambda: None) if monitor is None else monitor.latest,
            _no_refresh if monitor is None else monitor.refresh_outlook,
        )
        requests = BalancerRequests(self.balancer, self.scaling, metadata.authorizer)
        metadata.calls.serve(BALANCER_STATE, requests.state)
        metadata.calls.serve(PLAN_MOVES, requests.plan)
        metadata.calls.serve(PAUSE, requests.pause)
        metadata.calls.serve(PIN_TOPIC, requests.pin)
        metadata.calls.serve(APPROVE, requests.approve)
        metadata.calls.serve(UNDO_MOVES, requests.undo)
        metadata.calls.serve(MOVES, requests.history)
        metadata.calls.serve(RECENT_LOAD, recent_load.report)
        metadata.calls.serve(FORECAST, ForecastQueries(monitor, node.image, metadata.authorizer).forecast)
        hotspots = HotspotQueries(
            monitor, requests, metadata.calls, node.image, node.present, runtime, metadata.authorizer
        )
        metadata.calls.serve(HOTSPOTS, hotspots.hotspots)
        metadata.calls.serve(HOT_SAMPLES, HotspotSampler(records.partitions.find, runtime, metadata.authorizer).samples)
        self.traffic_drops = TrafficDropWatch(node)
        metadata.calls.serve(TRAFFIC_DROPS, self.traffic_drops.visible_to)

    def hottest_partitions(self) -> Mapping[tuple[str, int], float]:
        """Returns the share of its leader's capacity that each of the busiest partitions is expected to need."""
        outlook = None if self.load_monitor is None else self.load_monitor.outlook()
        return {} if outlook is None else expected_core_shares(outlook, self.services.image())

    def register_metrics(self, registry: Registry) -> None:
        self.traffic_drops.register_metrics(registry)
        measure_balance(registry, self.balancer, self.scaling)
        if self.load_monitor is not None:
            measure_forecast(registry, self.load_monitor, self.services.image, self.services.runtime.clock.wall_ms)
            measure_hottest(registry, self.hottest_partitions)

    def monitoring_tasks(self) -> Mapping[str, Callable[[], Coroutine[Any, Any, None]]]:
        return {"traffic of topics": self.traffic_drops.run}

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {
            "balancer": self.balancer.run(),
            "scaling": self.scaling.run(),
            **({} if self.load_monitor is None else {"loads": self.load_monitor.run()}),
        }


async def _no_refresh() -> None:
    """Does nothing, because no load is collected while forecasts are disabled."""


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
