"""Facts that other nodes, the HTTP API and the monitoring ask this node for, and the metrics of its clients."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import asdict, replace
from functools import partial
from typing import Any, Final

from sprawl.client_metrics.service import ClientTelemetry
from sprawl.contract.topic_activity import TOPIC_ACTIVITY, TOPIC_WRITERS
from sprawl.contract.topics import SEGMENTS
from sprawl.handlers.api import ApiHandlers
from sprawl.handlers.local_queries import (
    BACKUP,
    BEFORE_SEEK,
    DELIVERIES,
    LAG_HISTORY,
    LAG_SECONDS,
    LAGS,
    LOAD,
    REBALANCE_NOW,
    REBALANCES,
    TRAFFIC,
    WAITING,
    HistoryQueries,
    LocalQueries,
)
from sprawl.handlers.telemetry import TelemetryHandlers
from sprawl.handlers.unread_queries import OPEN_TRANSACTIONS, UNREAD, UnreadQueries
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.groups_feature import GroupsFeature
from sprawl.node.metadata_feature import MetadataFeature
from sprawl.node.records_feature import RecordsFeature
from sprawl.node.shares_feature import SharesFeature
from sprawl.node.tiers_feature import TiersFeature
from sprawl.node.topic_queries import TopicQueries
from sprawl.node.transactions_feature import TransactionsFeature
from sprawl.quorum.image import ConfigKind
from sprawl.reporting.history import NodeHistory
from sprawl.security.access import CLUSTER, Operation, Requester, check_access
from sprawl_protocol.errors import ApiError, ErrorCode

_NODE_SECONDS: Final = 4.0


class MonitoringFeature(NodeFeature):
    def __init__(
        self,
        node: NodeParts,
        metadata: MetadataFeature,
        tiers: TiersFeature,
        records: RecordsFeature,
        shares: SharesFeature,
        groups: GroupsFeature,
        transactions: TransactionsFeature,
    ) -> None:
        access, rpc = metadata.authorizer, metadata.internal_rpc
        self.client_telemetry = ClientTelemetry(
            node.runtime,
            node.config.telemetry_max_bytes,
            lambda: node.image().configs.get(ConfigKind.CLIENT_METRICS, {}),
        )
        self.history = NodeHistory()
        history = HistoryQueries(self.history, access, node.identity.node_id, node.runtime.clock.monotonic)
        local = LocalQueries(
            groups.service.coordinator,
            shares.partitions,
            access,
            metadata.events.audit,
            node.runtime.in_thread,
        )
        topics = TopicQueries(node, metadata, tiers, records, self.history)
        metadata.calls.serve(TOPIC_ACTIVITY, topics.activity)
        metadata.calls.serve(TOPIC_WRITERS, topics.writers)
        metadata.calls.serve(SEGMENTS, topics.segments)
        self._node, self._authorizer = node, access
        self._tiers = tiers
        unread = UnreadQueries(records.partitions.find, tiers.segments, transactions.service.coordinator, node.runtime)
        self._for_nodes: Mapping[str, Callable[[Mapping[str, Any]], Awaitable[Any]]] = {
            UNREAD: unread.unread,
            OPEN_TRANSACTIONS: unread.open_transactions,
        }
        for name in self._for_nodes:
            rpc.add(name, partial(self._answer_node, name), any_node=True)
        for name, method in {
            TRAFFIC: history.traffic,
            LAGS: history.lags,
            LAG_HISTORY: history.lag_history,
            LAG_SECONDS: history.lag_seconds,
            LOAD: history.load,
            BACKUP: self._backup,
            REBALANCES: local.rebalances,
            REBALANCE_NOW: local.rebalance,
            BEFORE_SEEK: local.before_seek,
            DELIVERIES: local.deliveries,
            WAITING: local.waiting,
        }.items():
            rpc.add(name, method, any_node=True)

    async def _backup(self, requester: Requester, _: Mapping[str, Any]) -> dict[str, Any] | None:
        """Returns the fields of `NodeBackup`; None without a cloud tier. Raises `ApiError`."""
        check_access(self._authorizer, requester, Operation.DESCRIBE, CLUSTER)
        return None if self._tiers.service is None else asdict(replace(self._tiers.service.backup, left_out=()))

    async def _answer_node(self, name: str, requester: Requester, arguments: Mapping[str, Any]) -> Any:
        check_access(self._authorizer, requester, Operation.CLUSTER_ACTION, CLUSTER)
        return await self._for_nodes[name](arguments)

    async def ask_node(self, node: int, name: str, arguments: Mapping[str, Any]) -> Any:
        """Asks any node, including this one, about unread records. Raises `ApiError`, `ClientError`."""
        if node != self._node.identity.node_id:
            return await self._node.ask_node(node, name, arguments, _NODE_SECONDS, "unread records")
        try:
            async with asyncio.timeout(_NODE_SECONDS):
                return await self._for_nodes[name](arguments)
        except TimeoutError:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"this node did not answer in {_NODE_SECONDS:g} s") from None

    def handlers(self) -> Iterable[ApiHandlers]:
        return (TelemetryHandlers(self.client_telemetry),)
