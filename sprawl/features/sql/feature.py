"""SQL on topics: any node answers queries, and starts a process for them when it is asked."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.features.tables.feature import TablesFeature
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.wiring.registry_feature import RegistryFeature

if TYPE_CHECKING:
    from sprawl.features.sql.service import SqlService


class SqlFeature(NodeFeature):
    def __init__(self, node: NodeParts, registry: RegistryFeature, tables: TablesFeature) -> None:
        self._runtime, self._registry, self._tables = node.runtime, registry, tables
        self._budget = node.long_requests
        self._made: SqlService | None = None
        self._making = asyncio.Lock()

    async def service(self) -> SqlService:
        """Most nodes never get a query, and save the memory."""
        async with self._making:
            if self._made is None:
                await import_in_thread(self._runtime.in_thread, "sprawl.features.sql.service")
                from sprawl.features.sql.service import SqlService

                tables = self._tables
                self._made = SqlService(
                    tables.cluster, self._runtime, self._budget, self._registry.record_schemas, tables.begun
                )
            return self._made

    async def stop(self) -> None:
        if self._made is not None:
            await self._made.stop()
