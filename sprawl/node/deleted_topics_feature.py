"""Deleted topics that can be brought back: their logs on this node, and the controller's orders about them."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Mapping
from typing import Any, Final
from uuid import UUID

import msgspec

from sprawl.handlers.deleted_topics import LIST_DELETED, PURGE_TOPIC, UNDELETE_TOPIC, DeletedTopicOrders
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.metadata_feature import MetadataFeature
from sprawl.node.records_feature import RecordsFeature
from sprawl.node.tiers_feature import TiersFeature
from sprawl.partitions.deleted_logs import DeletedLogs
from sprawl.runtime.turns import in_turns
from sprawl.security.access import Requester
from sprawl_protocol.errors import ApiError, ErrorCode

_KEPT_LOGS: Final = "kept-logs"
_ANSWER_SECONDS: Final = 5.0


class DeletedTopicsFeature(NodeFeature):
    def __init__(
        self, node: NodeParts, metadata: MetadataFeature, tiers: TiersFeature, records: RecordsFeature
    ) -> None:
        self._node = node
        self._partitions = records.partitions
        self._deleted_logs = DeletedLogs(node.identity.node_id, node.logs, node.image, records.partitions.settled)
        node.quorum.subscribe(self._deleted_logs.image_changed)
        self.orders = DeletedTopicOrders(
            node.quorum,
            metadata.controller,
            node.runtime,
            metadata.authorizer,
            metadata.audit,
            self._kept_logs_of,
            lambda topic_id, index: sum(entry.segment.size for entry in tiers.segments(topic_id, index)),
        )
        metadata.internal_rpc.add(LIST_DELETED, self.orders.describe)
        metadata.internal_rpc.add(UNDELETE_TOPIC, self.orders.undelete)
        metadata.internal_rpc.add(PURGE_TOPIC, self.orders.purge)
        metadata.internal_rpc.add(_KEPT_LOGS, self._serve_kept_logs, any_node=True)

    async def _kept_logs_of(self, node_id: int, offset: int, topic_id: UUID | None) -> Any:
        if node_id == self._node.identity.node_id:
            return await self._kept_logs(offset, topic_id)
        fields = {"offset": offset, "topic_id": None if topic_id is None else str(topic_id)}
        return await self._node.ask_node(node_id, _KEPT_LOGS, fields, _ANSWER_SECONDS + 1, _KEPT_LOGS)

    async def _serve_kept_logs(self, _: Requester, fields: Mapping[str, Any]) -> Any:
        """The controller asks, after its own check of access."""
        return await self._kept_logs(int(fields["offset"]), UUID(fields["topic_id"]) if fields["topic_id"] else None)

    async def _kept_logs(self, offset: int, topic_id: UUID | None) -> Any:
        """Raises `ApiError`."""
        try:
            async with asyncio.timeout(_ANSWER_SECONDS):
                await self._partitions.settled(offset)
        except TimeoutError:
            raise ApiError(ErrorCode.REQUEST_TIMED_OUT, "it is still applying changes of the metadata") from None
        logs = self._node.logs
        if topic_id is not None:
            return msgspec.to_builtins(await logs.confirm_kept(topic_id))
        return [
            msgspec.to_builtins(kept)
            async for kept_id in in_turns(logs.kept_topics())
            for kept in logs.kept(kept_id).values()
        ]

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"logs of deleted topics": self._deleted_logs.run(), "deleted topics": self.orders.run()}
