"""Client quotas on requests, bytes and controller mutations, and connection limits."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from heapq import nlargest
from typing import Final

from sprawl.base.contract.calls import NoQuery
from sprawl.base.contract.quotas import QUOTA_USE, NodeQuotaUse
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import CLUSTER, Operation, Requester, check_access
from sprawl.broker.handlers.api import ApiHandlers
from sprawl.broker.handlers.quotas import QuotaHandlers
from sprawl.broker.quotas.client_quotas import ClientQuotas, QuotaUse
from sprawl.broker.quotas.connection_rules import ConnectionRules
from sprawl.broker.quotas.rates import Windows
from sprawl.broker.quotas.request_throttle import RequestThrottle
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature

log = logging.getLogger(__name__)

_MAX_QUOTAS: Final = 500


class QuotasFeature(NodeFeature):
    def __init__(self, node: NodeParts, metadata: MetadataFeature, records: RecordsFeature) -> None:
        self._node, self._metadata, self._records = node, metadata, records
        config = node.config
        self.client_quotas = ClientQuotas(
            Windows(config.quota_window_num, config.quota_window_size_seconds),
            Windows(config.controller_quota_window_num, config.controller_quota_window_size_seconds),
            _tell,
        )
        metadata.calls.serve(QUOTA_USE, self._uses)
        self._connection_rules = ConnectionRules(config, node.present, self.client_quotas, node.runtime)
        node.listeners.limit_connections(self._connection_rules)

    async def _uses(self, requester: Requester, _: NoQuery) -> list[NodeQuotaUse]:
        """Returns the most utilized quotas, throttled clients first. Raises `ApiError`."""
        check_access(self._metadata.authorizer, requester, Operation.DESCRIBE_CONFIGS, CLUSTER)
        uses = [use async for use in cooperatively(self.client_quotas.uses(self._node.runtime.clock.monotonic()))]
        return [
            NodeQuotaUse(
                node=self._node.identity.node_id,
                quota=str(use.key),
                user=use.user,
                client_id=use.client_id,
                limit=use.limit,
                used=round(use.used, 3),
                throttle_seconds=round(use.throttle_seconds, 3),
                throttled_for=round(use.throttled_for, 3),
            )
            for use in nlargest(_MAX_QUOTAS, uses, key=lambda use: (use.throttled_for > 0, use.used / use.limit))
        ]

    def handlers(self) -> Iterable[ApiHandlers]:
        return (QuotaHandlers(self._metadata.controller, self._node.image, self._metadata.authorizer),)

    async def start(self) -> None:
        """Starts applying quotas. Requests are not measured while the cluster has none."""
        node = self._node
        throttle = RequestThrottle(
            self.client_quotas, self._records.fetch_sessions, node.runtime.clock, self._metadata.client_counters
        )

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
    message = (
        "quotas: %s is exceeded, so its clients are throttled; raise the quota with `sprawl-admin quota alter`, or "
        "reduce the traffic"
    )
    log.info(message, use)
