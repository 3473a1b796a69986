"""Continues a replica's log after the end of the cloud tier, before an operator's unclean election makes it the leader.

A leader whose log ends earlier would hide the uploaded records, and give their offsets to new ones. The replica
therefore restarts at the tier's end, as a lagging follower does (KIP-405). This is safe even if the election then
fails, because the tier has only committed records.
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable
from functools import partial
from typing import Any, Final
from uuid import UUID

from sprawl.base.contract.replica_status import TierResumption
from sprawl.base.runtime import Runtime
from sprawl.base.runtime.tasks import for_each_concurrently
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.manager import PartitionManager
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.image import TIER_TOPIC
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.intact_runs import scan_segment
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.log.log import Log
from sprawl.tiers.bucket.fence import BucketFence
from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.divergence import divergence
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.topic import TierTopic
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.read.reading import TieredRecords
from sprawl_protocol.errors import ApiError, ErrorCode

log = logging.getLogger(__name__)

_CONCURRENCY: Final = 32
_POLL_SECONDS: Final = 0.1
_REMOTE_SECONDS: Final = 10.0
"""Time for the catalog and the bucket, for all partitions of a call together. It is below the call's timeout."""


class TierResumer:
    def __init__(
        self,
        node_id: int,
        runtime: Runtime,
        partitions: Callable[[], PartitionManager],
        topic: TierTopic,
        catalogs: Catalogs,
        fence: BucketFence,
        remote_log: Callable[[UUID, int], TieredRecords],
    ) -> None:
        self._node_id = node_id
        self._runtime = runtime
        self._partitions = partitions
        self._topic = topic
        self._catalogs = catalogs
        self._fence = fence
        self._remote_log = remote_log

    async def answer(self, query: TierResumption) -> list[str]:
        """Returns for each partition why its replica cannot lead yet, or an empty string."""
        deadline = asyncio.get_running_loop().time() + _REMOTE_SECONDS
        obstacles = dict.fromkeys(query.partitions, "")

        async def resume(entry: tuple[UUID, int, int]) -> None:
            try:
                await self._resume(*entry, deadline)
            except TimeoutError:
                obstacles[entry] = f"the bucket or {TIER_TOPIC} has not responded in time"
            except ApiError as problem:
                obstacles[entry] = problem.message
            except (ClientError, StoreError, OSError, ValueError) as problem:
                obstacles[entry] = str(problem)

        await for_each_concurrently(list(obstacles), resume, _CONCURRENCY)
        return [obstacles[entry] for entry in query.partitions]

    async def _resume(self, topic_id: UUID, index: int, leader_epoch: int, deadline: float) -> None:
        partition = self._partitions().find_by_id(topic_id, index)
        if partition is None:
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, "the replica is not open")
        if not (partition.config.remote_storage_enable or self._catalogs[topic_id, index].length):
            return

        async with asyncio.timeout_at(deadline):
            while not self._topic.has_loaded(topic_id, index):
                await sleep(_POLL_SECONDS)
            try:
                async with asyncio.timeout(_REMOTE_SECONDS / 2):
                    await self._announce_last_uploads(partition)
            except (ApiError, StoreError, TimeoutError) as problem:
                if await self._needs_restart(self._catalogs[topic_id, index], partition):
                    raise
                log.warning("%s: cannot check the bucket for unrecorded uploads: %r", partition, problem)

            await self._claim(partition, leader_epoch)
            catalog = self._catalogs[topic_id, index]
            if catalog.is_abandoned(self._fence.segment_tag) or not await self._needs_restart(catalog, partition):
                return
            await self._fence.opened.wait()
            resume_point = await self._remote_log(topic_id, index).beginning()
        # Their markers are lost, but the manifests list the aborted transactions among the uploaded records.
        resume_point.producers.end_open_transactions()

        local_log = partition.log
        async with partition.replica.lock:
            partition.check_epoch(leader_epoch)
            start = max(local_log.log_start_offset, catalog.start_offset, catalog.tail.log_start)
            await _save_records_missing_from(catalog, partition, start)
            log.warning(
                "%s: continuing at offset %d after the cloud tier's records, because the log ends at offset %d",
                partition,
                resume_point.offset,
                local_log.log_end_offset,
            )
            await partition.replica.reset_to_tier_end(resume_point, min(start, resume_point.offset))

    async def _needs_restart(self, catalog: Catalog, partition: Partition) -> bool:
        """Returns True if the tier is ahead. Raises `OSError`.

        Nothing can be exported from a damaged log, so it is left to its repair if the tier lacks any of its records.
        """
        local_log = partition.log
        if local_log.damaged is None:
            return _is_ahead(catalog, partition)

        listing = local_log.damage.listing()
        start = max(local_log.log_start_offset, local_log.local_start_offset, catalog.start_offset)
        end = max(listing.end, local_log.bounds.current.end)
        if catalog.end_offset <= end or catalog.missing(start, catalog.end_offset):
            return False
        diverging_offset = divergence(catalog.epochs(), catalog.end_offset, listing.epochs, start, end)
        if diverging_offset is not None and diverging_offset < listing.high_watermark:
            return False
        return (LeaderEpochs(catalog.epochs()).latest, catalog.end_offset) > await self._last_in_files(local_log)

    async def _last_in_files(self, local_log: Log) -> tuple[int, int]:
        """Returns the leader epoch and the end offset of the last intact batch, which may be past the recorded end."""
        files = self._runtime.files
        for base in reversed(await self._runtime.in_disk_thread(partial(base_offsets_in, files, local_log.directory))):
            segment = await scan_segment(files, f"{local_log.directory}/{file_name(base)}", None, local_log.volume)
            if segment.runs:
                return segment.runs[-1].epoch, segment.runs[-1].end
        return -1, 0

    async def _announce_last_uploads(self, partition: Partition) -> None:
        """Adds the segments that the former leader has uploaded but not recorded, as at the stop of a whole cluster.

        The records have that leader's epoch, so the catalog rejects them if a later leader has claimed the partition.
        """
        key = (partition.topic_id, partition.index)
        remote_log = self._remote_log(*key)
        await self._fence.opened.wait()

        tried = -1
        while (end := max(self._catalogs[key].end_offset, self._catalogs[key].tail.log_end)) > tried:
            tried = end
            upload = await remote_log.uncatalogued_upload(end)
            if upload is None or not upload.segment.id.endswith(self._fence.segment_tag):
                return
            epoch = upload.origin.leader_epoch
            if await self._write(RecordKind.COPY_STARTED, partition, epoch, segment=upload.segment) is None:
                await self._write(RecordKind.COPY_FINISHED, partition, epoch, segment=upload.segment, offset=end)

    async def _claim(self, partition: Partition, leader_epoch: int) -> None:
        """Fences the uploads of former leaders, and brings this broker's catalog up to date."""
        if (rejection := await self._write(RecordKind.CLAIM, partition, leader_epoch)) is not None:
            raise ApiError(ErrorCode.FENCED_LEADER_EPOCH, rejection)

    async def _write(self, kind: RecordKind, partition: Partition, leader_epoch: int, **fields: Any) -> str | None:
        """Returns the reason if the catalog rejects the record."""
        key = (partition.topic_id, partition.index)
        try:
            return await self._topic.write(
                TierRecord.now(self._runtime, self._node_id, kind, key, leader_epoch, **fields)
            )
        except ApiError as problem:
            raise ApiError(problem.code, f"{TIER_TOPIC} must be online first ({problem.message})") from problem


def _is_ahead(catalog: Catalog, partition: Partition) -> bool:
    """Returns True if the tier is more complete than the local log, by last leader epoch and then by end offset."""
    local_log = partition.log
    if catalog.end_offset <= local_log.local_start_offset:
        return False
    tier = LeaderEpochs(catalog.epochs()).latest, catalog.end_offset
    return tier > (local_log.epochs.epoch_of(local_log.log_end_offset - 1), local_log.log_end_offset)


async def _save_records_missing_from(catalog: Catalog, partition: Partition, log_start: int) -> None:
    """Copies committed records that lie in a gap of the tier, or differ from it. Raises `ApiError`, `OSError`."""
    local_log = partition.log
    start = max(log_start, local_log.local_start_offset)
    gaps = catalog.missing(start, partition.high_watermark)
    diverging_offset = divergence(
        catalog.epochs(), catalog.end_offset, local_log.epochs.entries, start, local_log.log_end_offset
    )
    first = gaps[0].start if gaps else partition.high_watermark
    if diverging_offset is not None:
        first = min(first, diverging_offset)
    if first < partition.high_watermark:
        copy = await local_log.truncation.export_from(first)
        log.error(
            "%s: the cloud tier lacks records from offset %d onward. A copy for `sprawl-admin topic import` is in: %s",
            partition,
            first,
            copy,
        )
