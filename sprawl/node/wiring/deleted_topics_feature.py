"""Restorable deleted topics: their logs on this broker, and the controller's requests about them."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Mapping
from typing import Any, Final

from sprawl.base.contract.deleted_topics import (
    KEPT_LOGS,
    LIST_DELETED,
    PURGE_TOPIC,
    UNDELETE_TOPIC,
    KeptLog,
    KeptLogsQuery,
)
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.security.access import Requester
from sprawl.broker.handlers.deleted_topic_orders import DeletedTopicOrders
from sprawl.broker.partitions.deleted_logs import DeletedLogs
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.metadata_feature import MetadataFeature
from sprawl.node.wiring.records_feature import RecordsFeature
from sprawl.node.wiring.tiers_feature import TiersFeature
from sprawl_protocol.errors import ApiError, ErrorCode

_ANSWER_SECONDS: Final = 5.0


class DeletedTopicsFeature(NodeFeature):
    def __init__(
        self, node: NodeParts, metadata: MetadataFeature, tiers: TiersFeature, records: RecordsFeature
    ) -> None:
        self._node = node
        self._partitions = records.partitions
        self._deleted_logs = DeletedLogs(
            node.identity.node_id,
            node.runtime,
            node.logs,
            metadata.events.record_stray_removal,
            node.image,
            records.partitions.settled,
        )
        node.quorum.subscribe(self._deleted_logs.image_changed)
        self.orders = DeletedTopicOrders(
            node.quorum,
            metadata.controller,
            node.runtime,
            metadata.authorizer,
            metadata.audit,
            metadata.calls,
            tiers.size_bytes,
        )
        metadata.calls.serve(LIST_DELETED, self.orders.describe)
        metadata.calls.serve(UNDELETE_TOPIC, self.orders.undelete)
        metadata.calls.serve(PURGE_TOPIC, self.orders.purge)
        metadata.calls.serve(KEPT_LOGS, self._kept_logs)

    async def _kept_logs(self, _: Requester, query: KeptLogsQuery) -> list[KeptLog]:
        """Reports the retained logs to the controller, which has already checked access. Raises `ApiError`."""
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                await self._partitions.settled(query.offset)
        except TimeoutError:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "it is still applying metadata changes") from None
        logs = self._node.logs
        if query.topic_id is not None:
            return await logs.confirm_kept(query.topic_id)
        return [kept async for kept_id in cooperatively(logs.kept_topics()) for kept in logs.kept(kept_id).values()]

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"logs of deleted topics": self._deleted_logs.run(), "deleted topics": self.orders.run()}
