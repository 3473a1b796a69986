"""Connects delay topics to a broker. The service is imported once the cluster has a delay topic."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Coroutine, Mapping
from typing import TYPE_CHECKING, Any, Final

from sprawl.base.config.delays import DELIVER_TO
from sprawl.base.contract.deliveries import DUE, WAITING_COUNT, DuePartition, DueQuery
from sprawl.base.contract.topics import OneTopic
from sprawl.base.reporting.metrics import Registry
from sprawl.base.runtime.late_imports import import_in_thread
from sprawl.base.security.access import Operation, Requester, check_access, topic
from sprawl.broker.coordinators.topic import CoordinatorKind
from sprawl.features.delays.metrics import measure_delays
from sprawl.node.services import OptionalFeature, Services

if TYPE_CHECKING:
    from sprawl.features.delays.service import DelayService

log: Final = logging.getLogger(__name__)


class DelaysFeature(OptionalFeature):
    def __init__(self, node: Services) -> None:
        super().__init__(node)
        metadata, records, groups = node.metadata, node.records, node.groups
        self._store_path = f"{node.config.data_dir}/delays.rocksdb"
        self._partitions = records.partitions
        self._coordinators = groups.coordinators
        self._topic_dependencies = metadata.topic_dependencies
        self.service: DelayService | None = None
        """Delivers delayed records; None if this cluster has no delay topics."""
        self._changed = asyncio.Event()
        self._authorizer = metadata.authorizer
        self._audit = metadata.audit
        node.quorum.subscribe(lambda before, after: self._changed.set())
        metadata.calls.serve(DUE, self._due)
        metadata.calls.serve(WAITING_COUNT, self._waiting_count)
        node.hooks.rebuild_delay_index = self._rebuild_index

    async def _rebuild_index(self) -> None:
        if self.service is not None:
            await self.service.rebuild_index()

    async def _due(self, requester: Requester, query: DueQuery) -> list[DuePartition]:
        """Describes the partitions of a delay topic that this node leads.

        With `now`, it then delivers their records immediately. Raises `ApiError`.
        """
        name, now = query.topic, query.now
        check_access(self._authorizer, requester, Operation.ALTER if now else Operation.DESCRIBE, topic(name))
        partitions = [] if self.service is None else await self.service.due(name, query.maximum, now=now)
        if now and (done := [f"{name}-{row.id}" for row in partitions if not row.problem]):
            self._audit.done(requester, "records-delivered", done)
        return partitions

    async def _waiting_count(self, _: Requester, query: OneTopic) -> list[tuple[int, int | None]]:
        """Counts the waiting records of each led partition. The controller calls this after its own authorization."""
        copiers = {} if self.service is None else self.service.copiers
        return [(led.partition, copier.records) for led, copier in copiers.items() if led.topic == query.topic]

    def register_metrics(self, registry: Registry) -> None:
        measure_delays(registry, self)

    def tasks(self) -> Mapping[str, Coroutine[Any, Any, None]]:
        return {"delays": self._run()}

    async def _remove_store(self) -> None:
        """Removes the index of delayed records, because its files keep deleted records for a long time."""
        runtime = self.services.runtime
        try:
            if runtime.files.exists(self._store_path):
                await runtime.in_disk_thread(lambda: runtime.files.remove_tree(self._store_path))
        except OSError as problem:
            log.warning("%s: cannot be removed, and may still contain deleted records: %s", self._store_path, problem)

    async def _run(self) -> None:
        node = self.services
        await self._remove_store()
        await node.until_topic(DELIVER_TO, lambda own: own.delivers_to)
        await import_in_thread(node.runtime.in_thread, "sprawl.features.delays.service")
        from sprawl.features.delays.service import DelayService  # few clusters have delay topics

        self.service = DelayService(
            node.runtime,
            self._store_path,
            self._remove_store,
            self._partitions,
            self._topic_dependencies,
            self._coordinators[CoordinatorKind.TRANSACTION],
            self._coordinators[CoordinatorKind.GROUP],
            node.settings.log_config,
            self._changed,
            node.logs.repairs,
            max(node.config.sprawl_tier_backup_age_ms, 0) / 1000,
        )
        await self.service.run()
