"""Schedules the archivers of a broker, and uploads the newest records before the broker stops."""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from sprawl.base.contract.diagnosis import counted, some_names
from sprawl.base.contract.loads import BackupRisk
from sprawl.base.contract.tiers import DIVERGENCE_STEP
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.tasks import cancel_all, for_each_concurrently
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.tiers.catalog.segments import TierSegment
from sprawl.tiers.upload.archiver import ROUND_ERRORS, Archiver, ArchiverDependencies, ArchiverFenced

log = logging.getLogger(__name__)

_STOP_UPLOAD_SECONDS: Final = 5.0
_STOP_RECORD_SECONDS: Final = 1.0
"""Timeouts at shutdown: for the last uploads, and for their catalog records."""
_SHUTDOWN_CONCURRENCY: Final = 64
"""Partitions that are flushed concurrently at shutdown. The upload slots still limit how many of them upload."""


class Archivers:
    """Runs the archivers of a broker: one for each tiered partition that it leads."""

    def __init__(
        self, partitions: Callable[[], Iterable[Partition]], dependencies: ArchiverDependencies, interval: float
    ) -> None:
        """Checks the partitions every `interval` seconds."""
        self._partitions = partitions
        self._dependencies = dependencies
        self._interval = interval
        self._archivers: dict[TopicIdPartition, Archiver] = {}
        self._rounds: dict[TopicIdPartition, asyncio.Task[None]] = {}
        self._deletions: dict[TopicIdPartition, asyncio.Task[None]] = {}
        self._is_stopping = False

    async def run(self) -> None:
        """Polls the archivers for work, until the broker stops."""
        try:
            while True:
                self._update_archivers()
                await self._start_due_work()
                await sleep(self._interval)
        finally:
            await cancel_all([*self._rounds.values(), *self._deletions.values()])

    def of(self, key: TopicIdPartition) -> Archiver | None:
        """Returns a partition's archiver, or None if this broker does not lead the partition, or is stopping."""
        self._update_archivers()
        return None if self._is_stopping else self._archivers.get(key)

    @property
    def risks(self) -> list[BackupRisk]:
        """Reports the intact leaders whose tier has diverged. The doctor has other advice for damaged ones."""
        disputed = [self._archivers[key].partition for key in self._dependencies.ages.disputed & self._archivers.keys()]
        names = sorted(str(partition) for partition in disputed if partition.log.damaged is None)
        if not names:
            return []
        cause = f"uploads of {some_names(names, 5)} are suspended: the cloud tier has records that the leader lacks"
        return [BackupRisk(cause, DIVERGENCE_STEP)]

    def _update_archivers(self) -> None:
        """Keeps one archiver for each led partition."""
        led = {
            (partition.topic_id, partition.index): partition for partition in self._partitions() if partition.leading
        }
        for key in [key for key in self._archivers if key not in led]:
            del self._archivers[key]
        self._dependencies.repair.damages.keep(led)
        self._dependencies.compaction.keep(led)
        self._dependencies.gaps.keep(led)
        for key, partition in led.items():
            archiver = self._archivers.get(key)
            if archiver is None or archiver.partition is not partition:
                self._archivers[key] = Archiver(partition, self._dependencies)

    async def _start_due_work(self) -> None:
        async for partition in cooperatively(list(self._partitions())):
            key = partition.topic_id, partition.index
            archiver = self._archivers.get(key) if partition.leading else None
            if archiver is None or self._is_stopping:
                continue
            if key not in self._rounds and archiver.due:
                task = self._rounds[key] = asyncio.create_task(archiver.round(), name=f"tier {partition}")
                task.add_done_callback(partial(self._on_task_done, self._rounds, key))
            if key not in self._deletions and archiver.has_objects_to_delete:
                task = self._deletions[key] = asyncio.create_task(archiver.delete_objects(), name=f"trash {partition}")
                task.add_done_callback(partial(self._on_task_done, self._deletions, key))

    async def upload_before_stop(self) -> None:
        """Ends all rounds, and uploads the newest records of as many partitions as the time allows, the smallest
        first."""
        self._is_stopping = True
        await cancel_all([*self._rounds.values(), *self._deletions.values()])
        self._update_archivers()
        sizes = {archiver: archiver.waiting_bytes async for archiver in cooperatively(list(self._archivers.values()))}
        stored = {archiver: list[TierSegment]() for archiver in sorted(sizes, key=sizes.__getitem__) if sizes[archiver]}
        await _run_shutdown_step(_STOP_UPLOAD_SECONDS, stored, Archiver.upload_remaining)
        incomplete = [
            str(archiver.partition) for archiver, segments in stored.items() if archiver.has_records_beyond(segments)
        ]
        if incomplete:
            log.warning(
                "stopping while the bucket lacks records of %s, such as %s",
                counted(len(incomplete), "partition"),
                incomplete[0],
            )
        await _run_shutdown_step(_STOP_RECORD_SECONDS, stored, Archiver.announce)

    def _on_task_done(
        self, running: dict[TopicIdPartition, asyncio.Task[None]], key: TopicIdPartition, task: asyncio.Task[None]
    ) -> None:
        running.pop(key, None)
        if not task.cancelled() and task.exception() is not None:
            log.critical("%s: archiver failed; this is a bug, please report it", key, exc_info=task.exception())


async def _run_shutdown_step(
    seconds: float,
    stored: Mapping[Archiver, list[TierSegment]],
    step: Callable[[Archiver, list[TierSegment]], Awaitable[None]],
) -> None:
    """Runs one shutdown step for each partition. One partition's failure does not block the others."""

    async def run_step(archiver: Archiver) -> None:
        try:
            await step(archiver, stored[archiver])
        except (ArchiverFenced, *ROUND_ERRORS) as problem:
            log.info(
                "%s: the last upload did not finish; the next leader will repeat it: %r", archiver.partition, problem
            )

    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await for_each_concurrently(list(stored), run_step, _SHUTDOWN_CONCURRENCY)
