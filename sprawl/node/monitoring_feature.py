"""Facts that other nodes, the HTTP API and the monitoring ask this node for, and the metrics of its clients."""

from __future__ import annotations

from collections.abc import Iterable

from sprawl.client_metrics.service import ClientTelemetry
from sprawl.handlers.api import ApiHandlers
from sprawl.handlers.local_queries import (
    ALERTS,
    BEFORE_SEEK,
    DELIVERIES,
    LAG_HISTORY,
    LAG_SECONDS,
    LAGS,
    LOAD,
    REBALANCES,
    SEGMENTS,
    TOPIC_ACTIVITY,
    TOPIC_WRITERS,
    TRAFFIC,
    WAITING,
    HistoryQueries,
    LocalQueries,
    TopicActivityQueries,
)
from sprawl.handlers.telemetry import TelemetryHandlers
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.groups_feature import GroupsFeature
from sprawl.node.metadata_feature import MetadataFeature
from sprawl.node.records_feature import RecordsFeature
from sprawl.node.shares_feature import SharesFeature
from sprawl.node.tiers_feature import TiersFeature
from sprawl.quorum.image import ConfigKind
from sprawl.reporting.history import NodeHistory


class MonitoringFeature(NodeFeature):
    def __init__(
        self,
        node: NodeParts,
        metadata: MetadataFeature,
        tiers: TiersFeature,
        records: RecordsFeature,
        shares: SharesFeature,
        groups: GroupsFeature,
    ) -> None:
        access, rpc = metadata.authorizer, metadata.internal_rpc
        self.client_telemetry = ClientTelemetry(
            node.runtime,
            node.config.telemetry_max_bytes,
            lambda: node.image().configs.get(ConfigKind.CLIENT_METRICS, {}),
        )
        self.history = NodeHistory()
        history = HistoryQueries(self.history, access, node.identity.node_id, node.runtime.clock.monotonic)
        local = LocalQueries(groups.service.coordinator, records.router, tiers.segments, shares.partitions, access)
        clock = node.runtime.clock
        activity = TopicActivityQueries(lambda: records.partitions, node.image, self.history, access, clock)
        for name, method in {
            TRAFFIC: history.traffic,
            LAGS: history.lags,
            LAG_HISTORY: history.lag_history,
            LAG_SECONDS: history.lag_seconds,
            ALERTS: history.alerts,
            LOAD: history.load,
            REBALANCES: local.rebalances,
            BEFORE_SEEK: local.before_seek,
            SEGMENTS: local.segments,
            DELIVERIES: local.deliveries,
            WAITING: local.waiting,
            TOPIC_ACTIVITY: activity.activity,
            TOPIC_WRITERS: activity.writers,
        }.items():
            rpc.add(name, method, any_node=True)

    def handlers(self) -> Iterable[ApiHandlers]:
        return (TelemetryHandlers(self.client_telemetry),)
