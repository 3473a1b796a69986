"""Quotas on requests, bytes and changes of clients, and limits on their connections."""

from __future__ import annotations

import logging
from collections.abc import Iterable

from sprawl.handlers.api import ApiHandlers
from sprawl.handlers.local_queries import QUOTA_USE, QuotaQueries
from sprawl.handlers.quotas import QuotaHandlers
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.metadata_feature import MetadataFeature
from sprawl.node.records_feature import RecordsFeature
from sprawl.quorum.image import MetadataImage
from sprawl.quotas.client_quotas import ClientQuotas, QuotaUse
from sprawl.quotas.connection_rules import ConnectionRules
from sprawl.quotas.rates import Windows
from sprawl.quotas.request_throttle import RequestThrottle

log = logging.getLogger(__name__)


class QuotasFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature, records: RecordsFeature) -> None:
        self._node, self._metadata, self._records = node, metadata, records
        config = node.config
        self.client_quotas = ClientQuotas(
            Windows(config.quota_window_num, config.quota_window_size_seconds),
            Windows(config.controller_quota_window_num, config.controller_quota_window_size_seconds),
            _tell,
        )
        queries = QuotaQueries(node.identity.node_id, self.client_quotas, metadata.authorizer, node.runtime.clock)
        metadata.internal_rpc.add(QUOTA_USE, queries.uses, any_node=True)
        self._connection_rules = ConnectionRules(config, node.present, self.client_quotas, node.runtime)
        node.listeners.limit_connections(self._connection_rules)

    def handlers(self) -> Iterable[ApiHandlers]:
        return (QuotaHandlers(self._metadata.controller, self._node.image, self._metadata.authorizer),)

    async def start(self) -> None:
        """Lets requests pass without measurement as long as the cluster has no quotas."""
        node = self._node
        throttle = RequestThrottle(self.client_quotas, self._records.fetch_sessions, node.runtime.clock)

        def changed(before: MetadataImage | None, after: MetadataImage) -> None:
            quotas = after.security.quotas
            if before is None or before.security.quotas is not quotas:
                self.client_quotas.update(quotas)
                throttle.quotas_changed()
                node.listeners.throttle_clients(throttle if quotas else None)

        changed(None, node.image())
        node.quorum.subscribe(changed)

    async def stop(self) -> None:
        await self._connection_rules.close()


def _tell(use: QuotaUse) -> None:
    message = "quotas: %s is used up, responses ask to wait; raise it with `sprawl-admin quota alter`, or use less"
    log.info(message, use)
