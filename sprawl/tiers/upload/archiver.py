"""Uploads a tiered partition and maintains its segments, on its leader. `archivers.py` schedules the rounds.

A failed round is retried with backoff, and only local retention waits for it. Each round has these steps:

1. Claim the partition once per leader epoch, which fences former leaders (`catalog/catalog.py`), and again after a
   failure, to learn the outcome of this leader's own writes. If an unclean election made the log diverge from the tier,
   truncate the tiered part if the topic allows such elections, and otherwise wait for an operator.
2. Apply retention to the log start offset (`trimming.py`).
3. Start deleting unfinished uploads, and segments that are past retention or below the log start offset. After the
   grace period, a separate task moves their objects to the trash (`delete_objects`), so that uploads never wait for
   that.
4. Fill the tier's gaps (`gap_repair.py`). Then upload closed segments that are due (`is_upload_due`) and below the last
   stable offset, so that their transactions are decided. They are uploaded in parallel and published in order
   (`ordered_uploads.py`), or one at a time after a failure. Also upload the start of the active segment before the
   backup gets too old (`backup/backup_age.py`). That segment stays open, to avoid small local files.
5. Move old segments to catalog pages, or open pages (`paging.py`).
6. Upload damaged segments again (`segment_repair.py`), compact (`compacting.py`), and merge small ones (`joining.py`).
"""

from __future__ import annotations

import asyncio
import logging
from asyncio.tasks import sleep
from collections.abc import Callable, Sequence, Set
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from sprawl.base.config.topics import TopicConfig
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.storage.files.segment import Segment
from sprawl.storage.log.log import Log
from sprawl.storage.log.log_reader import ClosedPart, SegmentEnd
from sprawl.tiers.backup.backup_age import BackupAges
from sprawl.tiers.bucket.bucket import TierBucket
from sprawl.tiers.catalog.catalog import Catalog, SegmentState
from sprawl.tiers.catalog.divergence import divergence_from
from sprawl.tiers.catalog.manifest import BadSegment
from sprawl.tiers.catalog.records import RecordKind
from sprawl.tiers.catalog.segments import SegmentName, TierSegment
from sprawl.tiers.objects.errors import StoreError
from sprawl.tiers.upload.compacting import TierCompaction
from sprawl.tiers.upload.gap_repair import GapRepair
from sprawl.tiers.upload.joining import SegmentJoining
from sprawl.tiers.upload.ordered_uploads import OrderedUploads, WaitForEarlier
from sprawl.tiers.upload.paging import CatalogPaging
from sprawl.tiers.upload.segment_repair import TierSegmentRepair
from sprawl.tiers.upload.trimming import TierTrimming, untiered_bytes
from sprawl.tiers.upload.uploads import Uploads
from sprawl_protocol.errors import ApiError, ErrorCode, ProtocolError

log = logging.getLogger(__name__)

_MIN_BACKOFF: Final = 0.5
_MAX_BACKOFF: Final = 60.0
_DELETION_BACKOFF: Final = 60.0
"""Retry delay after a failed deletion. Uploads continue meanwhile, because local retention depends only on them."""
_MAX_CONCURRENT_PAGES: Final = 4
_PAGES_PER_ROUND: Final = 8
_GAP_SEGMENTS_PER_ROUND: Final = 32
_COMPACTION_STEPS_PER_ROUND: Final = 4
"""A round uploads one segment, which takes two steps to compact. Compaction must be faster than that to catch up."""
_MAX_CONCURRENT_DELETIONS: Final = 4
"""Limits the partitions that delete concurrently, so that uploads get most of the store's request slots."""
_UPLOAD_AGE_FRACTION: Final = 0.9
"""Fraction of `sprawl.tier.backup.age.ms` after which an upload begins. The rest is for the upload itself."""
_STABLE_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.02
"""Poll interval while a stopping broker waits for open transactions and replicas."""


class ArchiverFenced(Exception):
    """The leadership has moved, or the catalog has rejected this leader's record."""


class TierDiverged(Exception):
    """The tier has committed records that the leader lacks. Only an operator may discard them."""

    def __init__(self, partition: Partition, diverging_offset: int, end: int) -> None:
        if partition.log.damaged is not None:
            super().__init__(
                f"the log is damaged, but the tier has intact records from offset {diverging_offset} to {end}, so "
                "uploads and deletions are suspended until it is repaired. See `sprawl-admin cluster doctor`"
            )
            return
        super().__init__(
            f"the tier has diverged from the leader's log at offsets {diverging_offset} to {end}, so uploads and "
            f"deletions are suspended. Start a replica of {partition} that has the tier's records, or discard "
            f"them with `sprawl-admin topic accept-loss {partition.topic}`"
        )


ROUND_ERRORS: Final = (StoreError, ApiError, ClientError, TimeoutError, OSError, ValueError, BadSegment, TierDiverged)
"""Errors after which a round is tried again."""


@dataclass(slots=True)
class ArchiverDependencies:
    """Services that all archivers of a broker share."""

    bucket: TierBucket
    uploads: Uploads
    repair: TierSegmentRepair
    gaps: GapRepair
    compaction: TierCompaction
    slots: asyncio.Semaphore
    """Limits the number of uploads at a time."""
    retention_seconds: float
    """Seconds between two checks of retention."""
    upload_seconds: float
    """The timeout of an upload. Older unfinished uploads may be deleted."""
    ages: BackupAges
    unwritten: Callable[[Log], int | None]
    """Returns the first offset that is not yet in the topic's Iceberg table, if it has one (see `RetentionLimits`)."""
    page_segments: int
    """Returns the number of segments per catalog page, or 0 while pages are disabled."""
    joining: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Lets one partition join segments at a time, so that uploads of new records have the other slots."""
    paging: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_MAX_CONCURRENT_PAGES))
    deleting: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_MAX_CONCURRENT_DELETIONS))


class Archiver:
    def __init__(self, partition: Partition, dependencies: ArchiverDependencies) -> None:
        self.partition = partition
        self._dependencies = dependencies
        self._bucket = dependencies.bucket
        self._clock = dependencies.bucket.runtime.clock
        self._key = (partition.topic_id, partition.index)
        self._joining = SegmentJoining(partition, dependencies.bucket, dependencies.uploads)
        self._paging = CatalogPaging(
            partition,
            dependencies.bucket,
            self._write,
            dependencies.uploads.new_id,
            dependencies.page_segments,
            lambda: dependencies.repair.damages.offsets(self._key),
        )
        self._trimming = TierTrimming(partition, dependencies.bucket, self._write, self._leads, dependencies.unwritten)
        self._changing = asyncio.Lock()
        """Held by a round and by an erasure, because each relies on an unchanged catalog."""
        self._claimed_epoch = -1
        self._failures = 0
        self._not_before = 0.0
        self._next_retention = 0.0
        self._active_end: SegmentEnd | None = None
        """The end of the next upload from the active segment. The upload waits until the records before are stable."""

    @property
    def _catalog(self) -> Catalog:
        return self._bucket.catalogs[self._key]

    @property
    def due(self) -> bool:
        """Returns True if a round has work. It is polled often, so it must stay cheap even for a large tier."""
        partition = self.partition
        if not partition.replica.established or self._clock.monotonic() < self._not_before:
            return False
        catalog = self._catalog
        if not partition.config.remote_storage_enable and not len(catalog):
            return False
        return (
            self._claimed_epoch != partition.leader_epoch
            or self._next_closed(catalog.end_offset) is not None
            or (self._is_backup_due() if self._active_end is None else self._is_stable(self._active_end))
            or self._clock.monotonic() >= self._next_retention
            or self._trimming.due
            or self._dependencies.repair.due(self._key)
            or self._dependencies.gaps.due(partition)
            or self._paging.due
            or self._may_compact()
            or self._may_join()
        )

    async def round(self) -> None:
        """Runs one round of tiering. Expected errors are logged and cause a backoff instead of being raised."""
        try:
            async with self._changing:
                await self._round()
            self._failures = 0
        except ArchiverFenced:
            self._claimed_epoch = -1
        except ROUND_ERRORS as problem:
            # An unacknowledged record may have taken effect. The next claim is read back after it.
            self._claimed_epoch = -1
            self._failures += 1
            backoff = backoff_delay(self._failures, _MIN_BACKOFF, _MAX_BACKOFF, self._bucket.runtime.rng)
            self._not_before = self._clock.monotonic() + backoff
            self._bucket.counters.copy_errors += 1
            retriable = self._failures == 1 and isinstance(problem, ApiError) and problem.code.retriable
            level = logging.INFO if retriable else logging.WARNING  # for example, during a leader election
            log.log(
                level,
                "%s: tiering failed; retrying in %.1f s: %s",
                self.partition,
                backoff,
                str(problem) or repr(problem),
            )

    async def _round(self) -> None:
        partition = self.partition
        epoch = partition.leader_epoch
        await self._claim(epoch)
        self._next_retention = self._clock.monotonic() + self._dependencies.retention_seconds
        self._trimming.advance_log_start()
        await partition.log.start.until_stored()  # or a restart would look for records that the tier has deleted
        await self._trimming.mark_for_deletion(epoch)
        await self._fill_gaps(epoch)
        if self._active_end is None and self._is_backup_due():
            await self._record_active_end()
        if self._has_part(self._catalog.end_offset):
            await self._upload(epoch)
        if self._active_end is not None and self._is_stable(self._active_end):
            self._active_end = None
        await self._page(epoch)
        if self._dependencies.repair.due(self._key) and self._leads(epoch):
            async with self._dependencies.slots, asyncio.timeout(self._dependencies.upload_seconds):
                await self._dependencies.repair.repair(self.partition, self._catalog, epoch)
        for _ in range(_COMPACTION_STEPS_PER_ROUND):
            if not (self._may_compact() and self._leads(epoch)):
                break
            await self._compact(epoch)
        if self._may_join() and self._leads(epoch):
            await self._join(epoch)

    async def _claim(self, epoch: int) -> None:
        if self._claimed_epoch != epoch:
            self._active_end = None  # the log may have been truncated since
            await self._write(epoch, RecordKind.CLAIM)
            await self._reconcile(epoch)
            self._dependencies.ages.disputed.discard(self._key)
            self._claimed_epoch = epoch

    def _leads(self, epoch: int) -> bool:
        return self.partition.leading and self.partition.leader_epoch == epoch

    async def _write(self, epoch: int, kind: RecordKind, **fields: Any) -> None:
        """Writes a catalog record.

        Raises `ArchiverFenced` if it is fenced or ignored, and the errors of `TierTopic.write`.
        """
        if not self._leads(epoch):
            raise ArchiverFenced
        rejection = await self._bucket.write(kind, self._key, epoch, **fields)
        if rejection is not None:
            log.info("%s: %s ignored: %s", self.partition, kind.value, rejection)
            raise ArchiverFenced

    async def _reconcile(self, epoch: int) -> None:
        """Reconciles the tier with the log. Call it after the claim, when all segments of former leaders are known."""
        catalog, local_log = self._catalog, self.partition.log
        if catalog.is_abandoned(self._bucket.fence.segment_tag):
            log.warning(
                "%s: uploading again from offset %d to the new bucket", self.partition, local_log.local_start_offset
            )
            await self._write(epoch, RecordKind.CUT, offset=0)
        if not catalog.chain:
            return
        diverging_offset = divergence_from(catalog, local_log)
        if diverging_offset is not None:
            if local_log.damaged is not None or not self.partition.replica.accepts_loss:
                self._dependencies.ages.disputed.add(self._key)
                raise TierDiverged(self.partition, diverging_offset, catalog.end_offset)
            log.error(
                "%s: the tier diverges from the leader at offset %d; truncating the tier",
                self.partition,
                diverging_offset,
            )
            if (page := catalog.page_at(diverging_offset)) is not None:
                await self._paging.open(page, epoch)
            await self._write(epoch, RecordKind.CUT, offset=diverging_offset)
        self.partition.unified_log.load_tiered_epochs()

    async def _fill_gaps(self, epoch: int) -> None:
        dependencies = self._dependencies
        for _ in range(_GAP_SEGMENTS_PER_ROUND):
            if not dependencies.gaps.due(self.partition) or not self._leads(epoch):
                return
            async with dependencies.slots, asyncio.timeout(dependencies.upload_seconds):
                await dependencies.gaps.step(self.partition, epoch)

    @property
    def _has_gaps(self) -> bool:
        """True if segments must not be rewritten, because compaction would miss the keys in a gap."""
        return bool(self._dependencies.gaps.gaps_of(self.partition))

    async def _page(self, epoch: int) -> None:
        for _ in range(_PAGES_PER_ROUND):
            if not self._paging.due:
                return
            async with self._dependencies.paging:
                await self._paging.step(epoch)
            self._next_retention = 0.0  # retention deletes only whole pages

    def _may_compact(self) -> bool:
        if not self.partition.config.compacts or self._catalog.pages or self._has_gaps:
            return False
        return self._dependencies.compaction.due(self.partition, self._catalog)

    async def _compact(self, epoch: int) -> None:
        async with self._dependencies.slots, asyncio.timeout(self._dependencies.upload_seconds):
            compacted = await self._dependencies.compaction.step(self.partition, self._catalog, epoch)
        if compacted is not None:
            await self._write(epoch, RecordKind.COMPACTED, offset=compacted.until, dated=compacted.dated_until)

    async def erase(self, name: SegmentName, offsets: Set[int]) -> None:
        """Replaces a segment with one that lacks these records, unless it was replaced meanwhile. Raises `ApiError`."""
        dependencies, epoch = self._dependencies, self.partition.leader_epoch
        try:
            async with self._changing, dependencies.slots, asyncio.timeout(dependencies.upload_seconds):
                await self._claim(epoch)
                if (page := self._catalog.page_at(name.base_offset)) is not None:
                    await self._paging.open(page, epoch)
                entry = self._catalog.get(name.id)
                if entry is None or entry.state is not SegmentState.COPY_FINISHED:
                    return
                self._claimed_epoch = -1  # after a failure or a cancellation, the outcome of the writes is unknown
                if not await dependencies.compaction.erase(self.partition, entry, epoch, offsets):
                    raise ArchiverFenced
                self._claimed_epoch = epoch
        except ArchiverFenced:
            self._claimed_epoch = -1
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"{self.partition} has a new leader") from None
        except (ProtocolError, *ROUND_ERRORS) as problem:
            raise ApiError(
                ErrorCode.KAFKA_STORAGE_ERROR, f"{self.partition}: {str(problem) or 'timed out'}"
            ) from problem

    def _may_join(self) -> bool:
        """Returns whether segments may be merged. Their boundaries must not change during a compaction run."""
        dependencies = self._dependencies
        is_free = not dependencies.joining.locked() and not dependencies.compaction.is_running(self._key)
        return is_free and not self._paging.due and self._joining.due(self._catalog) and not self._has_gaps

    async def _join(self, epoch: int) -> None:
        dependencies = self._dependencies
        async with dependencies.joining, dependencies.slots, asyncio.timeout(dependencies.upload_seconds):
            await self._joining.join(self._catalog, epoch)

    # -- deleting -------------------------------------------------------------------------------------------

    @property
    def has_objects_to_delete(self) -> bool:
        return self._claimed_epoch == self.partition.leader_epoch and self._trimming.has_objects_to_delete

    async def delete_objects(self) -> None:
        """Deletes due objects, concurrently with the rounds. Expected errors are logged instead of raised."""
        epoch = self._claimed_epoch
        try:
            async with self._dependencies.deleting:
                await self._trimming.delete_objects(epoch)
        except ArchiverFenced:
            log.debug("%s: deletions left to the next leader", self.partition)
        except ROUND_ERRORS as problem:
            backoff = _DELETION_BACKOFF if isinstance(problem, StoreError) else _MIN_BACKOFF
            self._trimming.postpone_deletions(backoff)
            cause = str(problem) or repr(problem)
            log.warning("%s: cannot delete old segments, retrying in %.0f s: %s", self.partition, backoff, cause)

    # -- uploading ------------------------------------------------------------------------------------------

    def _has_records_after(self, uploaded: int) -> bool:
        """Returns True if the local log has the records that follow this offset."""
        local_log = self.partition.log
        return local_log.local_start_offset <= max(uploaded, local_log.log_start_offset)

    def _next_closed(self, uploaded: int) -> Segment | None:
        """Returns the next closed segment that is due for upload, given that the tier ends at `uploaded`."""
        config, local_log = self.partition.config, self.partition.log
        if not config.remote_storage_enable or config.remote_log_copy_disable or local_log.damaged is not None:
            return None
        if not self._has_records_after(uploaded):
            return None
        closed = local_log.reader.next_closed(
            max(uploaded, local_log.log_start_offset), self.partition.last_stable_offset
        )
        is_due = closed is not None and is_upload_due(closed, local_log.segments.all, config, self._clock.agreed_ms())
        return closed if is_due else None

    @property
    def _uploads_active_segment(self) -> bool:
        config = self.partition.config
        is_wanted = self._dependencies.ages.target_seconds is not None and config.is_backed_up
        is_exempt = config.diskless_enable or self.partition.topic in STATE_TOPICS  # backed up by other means
        return is_wanted and not is_exempt and self.partition.log.is_steady()

    def _is_backup_due(self) -> bool:
        """Returns True if the bucket lacks records that are old, or of unknown age."""
        ages = self._dependencies.ages
        if ages.target_seconds is None or not self._uploads_active_segment:
            return False
        if not self._has_records_after(self._catalog.end_offset):
            return False
        age = ages.age(self.partition)
        return age is None or age > _UPLOAD_AGE_FRACTION * ages.target_seconds

    async def _record_active_end(self) -> None:
        """Sets the end of the next upload from the active segment.

        It syncs the log, because a power failure could otherwise leave the tier with records that the leader lacks.
        """
        local_log = self.partition.log
        end = local_log.reader.active_end()
        self._dependencies.ages.record_upload(self.partition, local_log.log_end_offset)
        await local_log.make_stable()
        self._active_end = end

    def _is_stable(self, end: SegmentEnd) -> bool:
        return end.offset <= self.partition.last_stable_offset

    def _has_part(self, uploaded: int) -> bool:
        if self._next_closed(uploaded) is not None:
            return True
        end, start = self._active_end, max(uploaded, self.partition.log.log_start_offset)
        if end is None or not self._uploads_active_segment or not self._has_records_after(uploaded):
            return False
        return self._is_stable(end) and end.position > 0 and start < end.offset

    async def _next_part(self, uploaded: int) -> ClosedPart | None:
        """Returns the next part to upload after `uploaded`: the rest of a closed segment, or else of the active one."""
        reader, start = self.partition.log.reader, max(uploaded, self.partition.log.log_start_offset)
        if not self._has_part(uploaded):
            return None
        if self._next_closed(uploaded) is not None or self._active_end is None:
            return await reader.closed_part(start, self.partition.last_stable_offset)
        return await reader.part_before(start, self._active_end)

    async def _upload(self, epoch: int) -> None:
        uploaded = self._catalog.end_offset
        async with OrderedUploads() as ordered:
            while self._has_part(uploaded) and self._leads(epoch) and not ordered.has_failed:
                await self._dependencies.slots.acquire()
                with ExitStack() as slot:
                    slot.callback(self._dependencies.slots.release)
                    part = await self._next_part(uploaded)
                    if part is None:
                        return
                    ordered.send(partial(self._copy, part, epoch), then=slot.pop_all().close)
                    uploaded = part.end_offset
                if self._failures:
                    return  # after a failure, one upload shows if the store works again

    @property
    def waiting_bytes(self) -> int:
        """Estimates the bytes that a stopping broker should upload; 0 if there are none."""
        if not self._uploads_active_segment or self._dependencies.ages.age(self.partition) == 0:
            return 0
        return max(untiered_bytes(self.partition.log.segments.all, self._catalog.chain), 1)

    async def upload_remaining(self, stored: list[TierSegment]) -> None:
        """Uploads all stable records for a stopping broker, and adds their segments to `stored`. No round may run.

        Raises the errors of `_round`."""
        epoch = self.partition.leader_epoch
        await self._claim(epoch)
        await self._record_active_end()
        deadline = self._clock.monotonic() + _STABLE_SECONDS
        while self._active_end is not None and not self._is_stable(self._active_end):
            if self._clock.monotonic() >= deadline:
                break
            await sleep(_POLL_SECONDS)
        uploaded = self._catalog.end_offset
        async with self._dependencies.slots:
            while self._leads(epoch) and (part := await self._next_part(uploaded)) is not None:
                stored.append(await self._dependencies.uploads.store(self.partition, part, epoch))
                uploaded = part.end_offset

    def has_records_beyond(self, stored: Sequence[TierSegment]) -> bool:
        return (stored[-1].end_offset if stored else self._catalog.end_offset) < self.partition.log.log_end_offset

    async def announce(self, stored: list[TierSegment]) -> None:
        """Publishes the segments of `upload_remaining`, so that the next leader need not upload them.

        Raises the same errors as `_round`.
        """
        for segment in stored:
            if not await self._dependencies.uploads.announce(self.partition, segment, self._claimed_epoch):
                return

    async def _copy(self, part: ClosedPart, epoch: int, wait_for_earlier: WaitForEarlier) -> None:
        async with asyncio.timeout(self._dependencies.upload_seconds):
            if not await self._dependencies.uploads.copy(self.partition, part, epoch, wait_for_earlier):
                raise ArchiverFenced


def is_upload_due(segment: Segment, segments: Sequence[Segment], config: TopicConfig, now_ms: int) -> bool:
    """Returns True if a closed segment has reached one of its limits, `remote.copy.lag.ms` or `remote.copy.lag.bytes`
    (KIP-1241). A late upload saves space, because the segment is in both places for a shorter time.

    `segments`: all segments of the log on the disk."""
    min_ms, min_bytes = config.copy_lag_ms, config.copy_lag_bytes
    if 0 in (min_ms, min_bytes):
        return True
    newest = segment.newest_ms
    if min_ms > 0 and not 0 <= now_ms - newest < min_ms:
        return True
    later_sizes = (later.size for later in segments if later.base_offset >= segment.next_offset)
    return min_bytes > 0 and sum(later_sizes) >= min_bytes
