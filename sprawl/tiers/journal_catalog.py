"""Implements the diskless journal's catalog interface (`sprawl/tiers/diskless`) on top of `__sprawl_tier`.

It writes claims and sections as records, and reports where a partition's data is.
"""

from __future__ import annotations

import asyncio
from asyncio.tasks import sleep
from collections.abc import Callable
from typing import Any
from uuid import UUID

from sprawl.base.runtime import Runtime
from sprawl.broker.partitions.unified_log import ResumePoint
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.topic import PARTITIONS, TierTopic
from sprawl.tiers.diskless.catalog import LeaderReplaced, PartitionStanding
from sprawl.tiers.read.reading import TieredRecords


class JournalCatalog:
    """Implements `PartitionCatalog`."""

    def __init__(
        self,
        node_id: int,
        topic: TierTopic,
        catalogs: Catalogs,
        runtime: Runtime,
        remote_log: Callable[[UUID, int], TieredRecords],
        usable: asyncio.Event,
    ) -> None:
        """Wraps the tier's catalogs.

        `usable` is set while the store can take records and belongs to this cluster, because another cluster would
        delete them.
        """
        self._node_id = node_id
        self._topic = topic
        self._catalogs = catalogs
        self._runtime = runtime
        self._remote_log = remote_log
        self._usable = usable

    async def claim(self, key: TopicIdPartition, leader_epoch: int) -> PartitionStanding:
        await self._usable.wait()
        await self._write(key, leader_epoch, RecordKind.CLAIM)
        catalog = self._catalogs[key]
        tail, start = catalog.tail, catalog.start_offset
        if catalog.chain:
            resume_point = await self._remote_log(*key).beginning()
        else:
            resume_point = ResumePoint(tail.tiered, (), await self._remote_log(*key).producers_of_deleted(tail.tiered))
        log_start = max(tail.log_start, start if start >= 0 else tail.tiered)
        return PartitionStanding(tail.section, resume_point, log_start, tail.log_start, tail.restored)

    async def name_section(self, key: TopicIdPartition, leader_epoch: int, section: str, former: str) -> None:
        await self._write(key, leader_epoch, RecordKind.JOURNAL, section=section, replaces=former)

    async def leave_section(self, key: TopicIdPartition, leader_epoch: int, section: str, until: int) -> None:
        await self._write(key, leader_epoch, RecordKind.JOURNAL_LEFT, section=section, offset=until)

    async def record_start(self, key: TopicIdPartition, leader_epoch: int, log_start: int) -> None:
        if self._catalogs[key].tail.log_start < log_start:
            await self._write(key, leader_epoch, RecordKind.START, offset=log_start)

    def left_until(self, key: TopicIdPartition, section: str) -> int:
        tail = self._catalogs[key].tail
        return tail.until if tail.section == section else -1

    async def named_journals(self, exists: Callable[[TopicIdPartition], bool]) -> frozenset[str] | None:
        if not self._topic.leads(0):
            return None
        started_at = self._runtime.clock.monotonic()
        await sleep(self._topic.catch_up_seconds)
        if not all(self._topic.read_since(index, started_at) for index in range(PARTITIONS)):
            return None
        present = (key for key in self._catalogs.keys() if exists(key))  # noqa: SIM118 - not a mapping
        sections = (self._catalogs[key].tail.section for key in present)
        return frozenset(section.rpartition("/")[0] for section in sections)

    def needs(self, key: TopicIdPartition, section: str, end_offset: int, *, recent: bool) -> bool:
        catalog = self._catalogs[key]
        tail = catalog.tail
        return tail.section == section and end_offset > (tail.tiered if recent else tail.log_end)

    async def _write(self, key: TopicIdPartition, leader_epoch: int, kind: RecordKind, **fields: Any) -> None:
        record = TierRecord.now(self._runtime, self._node_id, kind, key, leader_epoch, **fields)
        rejection = await self._topic.write(record)
        if rejection is not None:
            raise LeaderReplaced(rejection)
