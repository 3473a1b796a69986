"""Tables of topics: this node writes those whose first partition it leads."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from sprawl.config.tables import TABLE_MODE, TABLES_FILE, can_write_tables
from sprawl.contract.nodes import COMMIT_TABLE
from sprawl.contract.topics import OneTopic
from sprawl.metadata.own_settings import topics_that_set
from sprawl.node.feature import NodeFeature, NodeParts
from sprawl.node.groups_feature import GroupsFeature
from sprawl.node.metadata_feature import MetadataFeature
from sprawl.node.records_feature import RecordsFeature
from sprawl.node.registry_feature import RegistryFeature
from sprawl.runtime.late_imports import import_in_thread
from sprawl.runtime.pauses import set_within
from sprawl.security.access import Requester
from sprawl.tables.node_requests import NodeRequests
from sprawl.tables.unwritten_records import UnwrittenRecords

if TYPE_CHECKING:
    from sprawl.tables.node_tables import NodeTables

_SECONDS: Final = 10.0


class TablesFeature(NodeFeature):
    def __init__(
        self,
        node: NodeParts,
        metadata: MetadataFeature,
        records: RecordsFeature,
        groups: GroupsFeature,
        registry: RegistryFeature,
        unwritten: UnwrittenRecords,
    ) -> None:
        self.service: NodeTables | None = None
        """Writes the tables of topics; None if this node writes none."""
        self._begun = asyncio.Event()
        self._node, self._registry, self._unwritten, self._note = node, registry, unwritten, metadata.events.note
        self.cluster = NodeRequests(metadata.topic_dependencies, groups.service.topic, records.partitions)
        self._calls = metadata.calls
        self._calls.serve(COMMIT_TABLE, self._catch_up)
        self._changed = asyncio.Event()
        node.quorum.subscribe(lambda before, after: self._changed.set())

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"tables": self._run()}

    async def _run(self) -> None:
        node = self._node
        if not node.runtime.files.exists(f"{node.config.data_dir}/{TABLES_FILE}"):
            await node.until_topic(TABLE_MODE, lambda own: own.has_table)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._unwritten.run(self.cluster))
            if node.config.sprawl_table_worker and can_write_tables():
                tasks.create_task(self._write())

    async def _write(self) -> None:
        node = self._node
        await import_in_thread(node.runtime.in_thread, "sprawl.tables.node_tables")  # takes 80 ms
        from sprawl.tables.node_tables import NodeTables  # most nodes write no tables
        from sprawl.tables.table_store import open_table_store

        self.service = NodeTables(
            node.present,
            node.runtime,
            self.cluster,
            self._registry.record_schemas,
            self._note,
            lambda writer, topic: self._calls.ask_node(writer, COMMIT_TABLE, OneTopic(topic)),
            node.open_store or open_table_store,
        )
        self._begun.set()
        await self.service.run(self._changed)

    async def begun(self) -> NodeTables | None:
        """Returns `service` once the first table of the cluster has begun, which takes a moment."""
        node = self._node
        if (
            not self._begun.is_set()
            and node.config.sprawl_table_worker
            and any(own.has_table for _, own in topics_that_set(node.image(), TABLE_MODE))
            and can_write_tables()
        ):
            await set_within(self._begun, _SECONDS)
        return self.service

    async def _catch_up(self, requester: Requester, query: OneTopic) -> None:
        """Raises `ApiError`, `ClientError`."""
        tables = await self.begun()
        if tables is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(_SECONDS):
                    await tables.catch_up_here(query.topic)
