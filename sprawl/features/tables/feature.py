"""Connects Iceberg tables to a broker. The leader of a topic's first partition writes its table."""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Coroutine, Mapping
from typing import TYPE_CHECKING, Any, Final

from sprawl.base.config.tables import TABLE_MODE, TABLES_FILE, can_write_tables
from sprawl.base.contract.nodes import COMMIT_TABLE
from sprawl.base.contract.topics import OneTopic
from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime.installation import is_installing
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.runtime.pauses import wait_for_event
from sprawl.base.runtime.tasks import cancel_all, restarting
from sprawl.base.security.access import Requester
from sprawl.cluster.metadata.own_settings import topics_that_set
from sprawl.cluster.metadata.recoveries import recoveries_of
from sprawl.features.tables.metrics import measure_tables
from sprawl.features.tables.unwritten_records import follow_table_offsets
from sprawl.features.tables.writer.node_requests import NodeRequests, kept_topics_with_tables, topics_with_tables
from sprawl.node.services import OptionalFeature, Services
from sprawl.tiers.objects.errors import StoreError
from sprawl_protocol.errors import ApiError, ErrorCode

if TYPE_CHECKING:
    from sprawl.features.tables.node_tables import NodeTables

log = logging.getLogger(__name__)

_WAIT_SECONDS: Final = 10.0
_LISTING_SECONDS: Final = 300.0


class TablesFeature(OptionalFeature):
    def __init__(self, node: Services) -> None:
        super().__init__(node)
        metadata = node.metadata
        self.service: NodeTables | None = None
        """Writes the tables of topics; None if this node writes none."""
        self.former: dict[str, str] = {}
        """On the controller: locations of the tables that a recovery or a restore has left behind, by name."""
        self._watching: asyncio.Task[None] | None = None
        self._begun = asyncio.Event()
        self.node_id = node.identity.node_id
        self._registry = node.registry
        self._record_event = metadata.events.record
        self.cluster = NodeRequests(metadata.topic_dependencies, node.groups.service.topic, node.records.partitions)
        self._tiers = node.tiers
        self._calls = metadata.calls
        self._calls.serve(COMMIT_TABLE, self._catch_up)
        self._changed = asyncio.Event()
        node.quorum.subscribe(lambda before, after: self._changed.set())

    def register_metrics(self, registry: Registry) -> None:
        measure_tables(registry, self)

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"tables": self._run()}

    async def start(self) -> None:
        node = self.services
        if recoveries_of(node.image()) and node.config.table_url and can_write_tables():
            self._watching = restarting(self._watch_former, "former tables")

    async def stop(self) -> None:
        await cancel_all([self._watching])

    async def _watch_former(self) -> None:
        """Lists the tables again while there are former ones, so that the alert ends after their deletion."""
        node = self.services
        may_have_some = True
        while may_have_some:
            await sleep(_LISTING_SECONDS if self.former else _WAIT_SECONDS)
            self.former = self.former if node.quorum.leading else {}
            if node.quorum.leading:
                try:
                    self.former = await self._list_former()
                    may_have_some = bool(self.former)
                except StoreError as problem:
                    log.warning("cannot list the tables of the former cluster, retrying: %s", problem)

    async def _list_former(self) -> dict[str, str]:
        """Lists the tables from before the last recovery or restore that have no topic. Raises `StoreError`."""
        node = self.services
        await import_in_thread(node.runtime.in_thread, "sprawl.features.tables.former_tables")
        from sprawl.features.tables.former_tables import former_tables  # few clusters had a recovery
        from sprawl.features.tables.iceberg.table_store import open_table_store

        image = node.image()
        url = node.config.table_url
        topic_ids = {str(topic.id) for topic, _ in topics_with_tables(image)}
        topic_ids |= {str(topic.id) for topic in kept_topics_with_tables(image)}
        store = await (node.open_store or open_table_store)(url, node.runtime)
        try:
            return await former_tables(store, url, node.runtime, topic_ids, recoveries_of(image)[-1].time_ms)
        finally:
            await store.close()

    async def _run(self) -> None:
        node = self.services
        if not node.runtime.files.exists(f"{node.config.data_dir}/{TABLES_FILE}"):
            await node.until_topic(TABLE_MODE, lambda own: own.has_table)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(follow_table_offsets(self.cluster, node.hooks.unwritten))
            while is_installing("tables"):
                await sleep(1)
            if node.config.sprawl_table_worker and can_write_tables():
                tasks.create_task(self._write())

    async def _write(self) -> None:
        node = self.services
        await import_in_thread(node.runtime.in_thread, "sprawl.features.tables.node_tables")  # takes 80 ms
        from sprawl.features.tables.iceberg.table_store import open_table_store
        from sprawl.features.tables.node_tables import NodeTables  # most nodes write no tables

        self.service = NodeTables(
            node.present,
            node.runtime,
            self.cluster,
            self._registry.record_schemas,
            self._record_event,
            lambda writer, topic: self._calls.ask_node(writer, COMMIT_TABLE, OneTopic(topic)),
            self._tiers.confirm_history,
            node.open_store or open_table_store,
            self._tiers.verify_table_store,
        )
        self._begun.set()
        await self.service.run(self._changed)

    async def begun(self) -> NodeTables | None:
        """Returns `service`, after waiting briefly for the writer of the cluster's first table to start."""
        node = self.services
        if (
            not self._begun.is_set()
            and node.config.sprawl_table_worker
            and any(own.has_table for _, own in topics_that_set(node.image(), TABLE_MODE))
            and can_write_tables()
        ):
            await wait_for_event(self._begun, _WAIT_SECONDS)
        return self.service

    async def _catch_up(self, requester: Requester, query: OneTopic) -> None:
        """Waits until a topic's table has caught up. Raises `ApiError`, `ClientError`."""
        tables = await self.begun()
        if tables is None:
            reason = f"broker {self.node_id} leads partition 0, but does not write tables (sprawl.table.worker)"
            raise ApiError(ErrorCode.BROKER_NOT_AVAILABLE, reason)
        await tables.catch_up_here(query.topic)
