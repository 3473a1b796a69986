"""Collects the surviving records of a partition whose only complete replica is damaged on this broker.

It downloads the segments that may have missing records from every other replica, whether that one is lagging or
damaged, and then asks the cloud tier for the rest. They go to the log's directory (`storage/files/log_copies.py`), and
the log itself does not change. An attempt repeats only the work that has become necessary since the last one.
"""

from __future__ import annotations

import errno
import logging
from collections.abc import Awaitable, Callable, Iterable
from contextlib import closing
from functools import partial
from typing import Final

from msgspec.structs import replace

from sprawl.base.contract.replica_copies import (
    LIST_COPIES,
    READ_COPY,
    TRANSACTION_OUTCOMES,
    CopiesQuery,
    CopyListing,
    OutcomesQuery,
    ReplicaOutcomes,
    SegmentQuery,
    SegmentVersion,
)
from sprawl.base.runtime import Buffer, Runtime
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.copy_server import UNLINKED
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.partitions.unified_log import RemoteLog
from sprawl.cluster.calls.node_calls import NodeCalls
from sprawl.cluster.metadata.image import MetadataImage
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.intact_runs import SegmentDraft
from sprawl.storage.files.log_bounds import TierEnd
from sprawl.storage.files.log_copies import (
    CopySources,
    broker_copy,
    bucket_copy,
    load_sources,
)
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.lost_markers import MarkerPlan
from sprawl.storage.manager import LogManager
from sprawl.storage.merge import pieces_within
from sprawl.storage.rebuilder import LogRebuilder
from sprawl.storage.survey import LogSurvey, LogSurveyor
from sprawl_protocol.errors import ApiError, ErrorCode
from sprawl_protocol.records import HEADER_SIZE, BatchHeader

log_ = logging.getLogger(__name__)

_BUCKET: Final = -1
"""The cloud tier's key among the brokers of `CopySources.outcomes`."""


class CopyCollector:
    """Collects the copies of one replica. The methods raise `ApiError` and `OSError`."""

    def __init__(
        self, node_id: int, runtime: Runtime, calls: NodeCalls, logs: LogManager, partition: Partition
    ) -> None:
        self.partition = partition
        self._node_id = node_id
        self._runtime = runtime
        self._files = runtime.files
        self._calls = calls
        self._logs = logs
        self._log = partition.log
        self._surveyor = LogSurveyor(runtime, self._log.directory, logs.volume)
        self._has_saved_unlinked = False

    async def collect(self, image: MetadataImage) -> LogSurvey:
        """Returns a survey after all copies that are available now have been collected."""
        partition = self.partition
        remote_log = partition.unified_log.remote_log if self._log.config.remote_storage_enable else None
        if remote_log is not None and not remote_log.is_loaded:
            raise ApiError(ErrorCode.KAFKA_STORAGE_ERROR, "the catalog of the cloud tier is not available yet")

        await self._log.generation.void()
        self._log.write_pending()
        await self._log.damage.check_files()
        await self._save_unlinked()

        stored = await self._runtime.in_disk_thread(partial(load_sources, self._files, self._log.directory))
        sources, listings = await self._list_replicas(image, stored or CopySources())
        sources = replace(sources, tier_end=0 if remote_log is None else remote_log.end_offset)
        await self._record(sources, stored)
        if not sources.replicas and remote_log is None:
            self._log.damage.permit_salvage(partition.leader_epoch)  # before the survey, which reads the whole log

        survey = await self._survey(sources)
        for broker, listing in listings:
            if wanted := survey.wanted_from(broker, listing):
                await self._download_all(broker, listing, wanted)
                survey = await self._survey(sources)
        if remote_log is not None and survey.missing:
            survey = await self._survey(replace(sources, is_bucket_read=await self._read_bucket(remote_log, survey)))
        final = survey.sources
        if survey.missing and not survey.is_compacted and any(piece.run.has_transactions for piece in survey.pieces):
            final = replace(final, outcomes=await self._transaction_outcomes(image, survey))
            if remote_log is not None and (uploaded := await self._uploaded_outcomes(remote_log, survey)):
                final = replace(final, outcomes={**final.outcomes, _BUCKET: uploaded})
        await self._record(final, sources)
        return survey

    def rebuilder(self, survey: LogSurvey) -> LogRebuilder:
        assert survey.is_complete, "no marker is lost"
        self._log.check_usable()
        return LogRebuilder(self._files, DiskWork(self._runtime), survey, MarkerPlan())

    async def _survey(self, sources: CopySources) -> LogSurvey:
        return await self._surveyor.survey(self._log.bounds.current, sources, self.partition.leader_epoch)

    async def _record(self, sources: CopySources, stored: CopySources | None) -> None:
        if sources != stored:
            await self._log.damage.copies.store_sources(sources)

    # -- replicas -------------------------------------------------------------------------------------------

    async def _save_unlinked(self) -> None:
        """Copies the segments that were deleted while they are open, because the broker's stop would lose them."""
        unlinked = self._log.damage.unlinked_segments()
        if not unlinked or self._has_saved_unlinked:
            return
        path = await self._log.damage.copies.begin()
        for segment in unlinked:
            version = SegmentVersion(segment.base_offset, segment.file.size, UNLINKED)
            await self._download(version, partial(self._read_replica, self._node_id, "", version), path)
        self._has_saved_unlinked = True

    async def _list_replicas(
        self, image: MetadataImage, earlier: CopySources
    ) -> tuple[CopySources, list[tuple[int, CopyListing]]]:
        """Returns the updated sources, and the copies that can be read now, the longest log first."""
        partition = self.partition
        state = image.partition(partition.topic_id, partition.index)
        others = [broker for broker in (state.replicas if state else ()) if broker != self._node_id]
        online = _online(image, others)
        query = CopiesQuery(partition.topic_id, partition.index)
        responses = (await self._calls.ask(LIST_COPIES, query, nodes=online)).by_node

        sources = replace(
            earlier,
            own=self._log.damage.listing(),
            replicas={broker: responses.get(broker, earlier.replicas.get(broker)) for broker in others},
            unclean_epoch=partition.replica.unclean_epoch,
        )
        listings = [(broker, listing) for broker, listed in responses.items() for listing in listed]
        return sources, sorted(listings, key=lambda item: item[1].end, reverse=True)

    async def _download_all(self, broker: int, listing: CopyListing, segments: list[SegmentVersion]) -> None:
        """Downloads segments until the broker fails. The survey then lists it as a replica that was not read."""
        self._log.damage.loss = None
        path = await self._log.damage.copies.create(broker_copy(broker, listing))
        log_.info("%s: collecting %d segments from broker %d", self.partition, len(segments), broker)
        try:
            for segment in segments:
                await self._download(segment, partial(self._read_replica, broker, listing.name, segment), path)
        except (ApiError, ClientError) as problem:
            log_.warning("%s: cannot read the replica on broker %d, retrying: %s", self.partition, broker, problem)

    async def _read_replica(self, broker: int, name: str, segment: SegmentVersion, position: int) -> Buffer:
        query = SegmentQuery(self.partition.topic_id, self.partition.index, name, segment, position)
        return await self._calls.ask_node(broker, READ_COPY, query)

    async def _download(
        self, segment: SegmentVersion, read: Callable[[int], Awaitable[Buffer]], directory: str
    ) -> None:
        self._check_room(segment.size)
        with closing(SegmentDraft(self._files, f"{directory}/{file_name(segment.base)}")) as draft:
            position = 0
            while position < segment.size and (data := await read(position)):
                await draft.write([data])
                position += len(data)
            await draft.finish()
        await self._runtime.in_disk_thread(partial(self._files.sync_dir, directory))

    async def _transaction_outcomes(self, image: MetadataImage, survey: LogSurvey) -> dict[int, ReplicaOutcomes]:
        """Asks all replicas how the transactions ended whose markers may be among the missing records."""
        online = _online(image, survey.sources.replicas)
        missing = [(gap.start, gap.stop) for gap in survey.missing]
        query = OutcomesQuery(self.partition.topic_id, self.partition.index, missing)
        responses = await self._calls.ask(TRANSACTION_OUTCOMES, query, nodes=[self._node_id, *online])
        return survey.sources.outcomes | {broker: known for broker, known in responses.by_node.items() if known}

    def _check_room(self, size: int) -> None:
        if not self._logs.has_room_for(size):
            raise OSError(errno.ENOSPC, f"the disk has no room for a copy of {size:,} bytes: free up space")

    # -- the cloud tier -------------------------------------------------------------------------------------

    async def _read_bucket(self, remote_log: RemoteLog, survey: LogSurvey) -> bool:
        """Gets the missing records that the cloud tier has. Returns False if the store is unavailable."""
        if survey.is_compacted and (tier_end := _tier_end(remote_log, survey)) is not None:
            await self._log.bounds.record_tier_end(tier_end)  # its batches cannot be mixed with local ones
            survey = await self._survey(survey.sources)

        try:
            for gap in survey.missing:
                for segment in await remote_log.objects_for(gap):
                    path = await self._log.damage.copies.create(bucket_copy(segment))
                    if not base_offsets_in(self._files, path):
                        read = partial(remote_log.read_object, segment)
                        await self._download(_from_first_batch(segment, await read(0)), read, path)
        except ApiError as problem:
            log_.warning("%s: cannot read missing records from the cloud tier: %s", self.partition, problem)
            return False
        return True

    async def _uploaded_outcomes(self, remote_log: RemoteLog, survey: LogSurvey) -> ReplicaOutcomes | None:
        """Returns the outcomes in the manifests, which have one for each uploaded record, even without its marker."""
        offsets = range(survey.offsets.start, min(remote_log.end_offset, survey.missing[-1].start))
        epochs = LeaderEpochs(remote_log.epochs_before(remote_log.end_offset))
        pieces = pieces_within(survey.pieces, offsets)
        if not pieces or epochs.epoch_of(min(pieces[-1].end, offsets.stop) - 1) != pieces[-1].run.epoch:
            return None  # the tier may have another history
        try:
            aborted = await remote_log.aborted_within(offsets)
        except ApiError as problem:
            log_.warning("%s: cannot read transaction outcomes from the cloud tier: %s", self.partition, problem)
            return None
        if aborted is None:
            return None
        return ReplicaOutcomes(
            start=offsets.start,
            end=offsets.stop,
            offsets=[(gap.start, gap.stop) for gap in survey.missing],
            aborted=[(entry.producer_id, entry.first_offset, entry.last_offset) for entry in aborted],
            open={},
        )


def _online(image: MetadataImage, brokers: Iterable[int]) -> list[int]:
    return [broker for broker in brokers if broker in image.brokers and not image.brokers[broker].fenced]


def _from_first_batch(uploaded: SegmentVersion, head: Buffer) -> SegmentVersion:
    """Returns the segment with its first batch's base offset. After a trim, an object's name is within that batch."""
    if len(head) < HEADER_SIZE:
        return uploaded
    first = BatchHeader(bytes(head[:HEADER_SIZE]))
    is_within_batch = 0 <= first.base_offset < uploaded.base < first.next_offset
    return replace(uploaded, base=first.base_offset) if is_within_batch else uploaded


def _tier_end(remote_log: RemoteLog, survey: LogSurvey) -> TierEnd | None:
    """Returns the end of the cloud tier, if it has missing records and can replace the local log up to there."""
    end = remote_log.end_offset
    if end <= survey.missing[0].start or not remote_log.can_replace(survey.offsets.start, end):
        return None
    return TierEnd(end, max((epoch for epoch, _ in remote_log.epochs_before(end)), default=0))
