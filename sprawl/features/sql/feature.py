"""Connects SQL to a broker. Any broker answers queries, and starts a query process on demand."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.features.tables.feature import TablesFeature
from sprawl.node.services import OptionalFeature, Services

if TYPE_CHECKING:
    from sprawl.features.sql.service import SqlService


class SqlFeature(OptionalFeature):
    def __init__(self, node: Services) -> None:
        super().__init__(node)
        self._runtime, self._registry, self._tables = node.runtime, node.registry, node.feature(TablesFeature)
        self._budget = node.long_requests
        self._service: SqlService | None = None
        self._creation_lock = asyncio.Lock()

    async def service(self) -> SqlService:
        """Returns the service, which is created on first use, because most brokers never get a query."""
        async with self._creation_lock:
            if self._service is None:
                await import_in_thread(self._runtime.in_thread, "sprawl.features.sql.service")
                from sprawl.features.sql.service import SqlService

                tables = self._tables
                self._service = SqlService(
                    tables.cluster,
                    self._runtime,
                    self._budget,
                    self._registry.record_schemas,
                    tables.begun,
                    self.services.config.data_dir,
                )
            return self._service

    async def stop(self) -> None:
        if self._service is not None:
            await self._service.stop()
