"""Uploads and trims a tiered partition, on its leader.

A failed round is retried with backoff, and only local retention waits for it. Each round has these steps:

1. Claim the partition once per leader epoch, which fences former leaders (`catalog/catalog.py`), and again after a
   failure, to learn the outcome of this leader's own writes. If an unclean election made the log diverge from the tier,
   truncate the tiered part if the topic allows such elections, and otherwise wait for an operator.
2. Apply retention to the log start offset.
3. Start deleting unfinished uploads, and segments that are past retention or below the log start offset. After the
   grace period, a separate task moves their objects to the trash (`delete_objects`), so that uploads never wait for
   that.
4. Fill the tier's gaps (`gap_repair.py`). Then upload closed segments that are due (`is_ripe`) and below the last
   stable offset, so that their transactions are decided. They are uploaded in parallel and published in order
   (`ordered_uploads.py`), or one at a time after a failure. Also upload the start of the active segment before the
   backup gets too old (`backup/backup_age.py`). That segment stays open, to avoid small local files.
5. Move old segments to catalog pages, or open pages (`paging.py`).
6. Upload damaged segments again (`segment_repair.py`), compact (`compacting.py`), and merge small ones (`joining.py`).
"""

from __future__ import annotations

import asyncio
import itertools
import logging
from asyncio.tasks import sleep
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from sprawl.base.config.topics import TopicConfig
from sprawl.base.contract.tiers import TrashReason
from sprawl.base.objects.errors import StoreError
from sprawl.base.runtime.cooperative import cooperatively
from sprawl.base.runtime.pauses import backoff_delay
from sprawl.base.runtime.tasks import cancel_all, for_each_concurrently
from sprawl.base.wire.client import ClientError
from sprawl.broker.partitions.partition import Partition
from sprawl.broker.tiers.backup.backup_age import BackupAges
from sprawl.broker.tiers.bucket.bucket import TierBucket
from sprawl.broker.tiers.catalog.catalog import Catalog, Entry, SegmentState
from sprawl.broker.tiers.catalog.manifest import BadSegment
from sprawl.broker.tiers.catalog.records import RecordKind
from sprawl.broker.tiers.catalog.segments import TierSegment, object_name
from sprawl.broker.tiers.cleanup.trash_keeper import must_be_erased
from sprawl.broker.tiers.upload.compacting import TierCompaction
from sprawl.broker.tiers.upload.gap_repair import GapRepair
from sprawl.broker.tiers.upload.joining import SegmentJoining
from sprawl.broker.tiers.upload.ordered_uploads import OrderedUploads, Turn
from sprawl.broker.tiers.upload.paging import CatalogPaging
from sprawl.broker.tiers.upload.segment_repair import TierSegmentRepair
from sprawl.broker.tiers.upload.uploads import Uploads
from sprawl.cluster.metadata.cluster_state import STATE_TOPICS
from sprawl.cluster.metadata.image import TopicIdPartition
from sprawl.storage.cleanup.log_retention import RetentionHold, expired, retention_hold_of
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.segment import Segment
from sprawl.storage.log.log import Log
from sprawl.storage.log.log_reader import ClosedPart, SegmentEnd
from sprawl_protocol.errors import ApiError

log = logging.getLogger("sprawl.tiers.archiver")

_MIN_PAUSE: Final = 0.5
_MAX_PAUSE: Final = 60.0
_DELETION_PAUSE: Final = 60.0
"""Seconds after a failed deletion of objects. Uploads go on meanwhile, because the disk waits for them only."""
_PAGES_AT_ONCE: Final = 4
_PAGES_A_ROUND: Final = 8
_GAP_SEGMENTS_PER_ROUND: Final = 32
_COMPACTION_STEPS_PER_ROUND: Final = 4
"""A round uploads one segment, which takes two steps to compact. Compaction must be faster than that to catch up."""
_DELETING_AT_ONCE: Final = 4
"""Partitions at a time, so that uploads have most of the store's request slots."""
_DELETED_PER_ITERATION: Final = 100
"""Segments to delete before yielding to other partitions."""
_PART_OF_AGE: Final = 0.9
"""Fraction of `sprawl.tier.backup.age.ms` after which an upload begins. The rest is for the upload itself."""
_STOP_UPLOAD_SECONDS: Final = 5.0
_STOP_RECORD_SECONDS: Final = 1.0
"""Timeouts at shutdown: for the last uploads, and for their catalog records."""
_AT_ONCE_AT_STOP: Final = 64
"""Partitions at a time. Fewer of them upload, the others sync or wait."""
_STABLE_SECONDS: Final = 1.0
_POLL_SECONDS: Final = 0.02
"""Poll interval while a stopping broker waits for open transactions and replicas."""


class Superseded(Exception):
    """Another node leads the partition by now."""


class Disputed(Exception):
    """The tier has committed records that the leader lacks. Only an operator may discard them."""

    def __init__(self, partition: Partition, split: int, end: int) -> None:
        if partition.log.damaged is not None:
            super().__init__(
                f"the log is damaged, but the tier has intact records from offset {split} to {end}, so uploads and "
                f"deletions are suspended. Start a replica of {partition} that has these records"
            )
            return
        super().__init__(
            f"the tier has diverged from the leader's log at offsets {split} to {end}, so uploads and deletions are "
            f"suspended. Start a replica of {partition} that has the tier's records, or set "
            "unclean.leader.election.enable=true on the topic to discard the tier's conflicting records"
        )


ROUND_ERRORS: Final = (StoreError, ApiError, ClientError, TimeoutError, OSError, ValueError, BadSegment, Disputed)
"""Errors after which a round is tried again."""


@dataclass(slots=True)
class ArchiverDependencies:
    """Services that all archivers of a node share."""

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
    """Longest time of an upload. Older unfinished uploads may be deleted."""
    ages: BackupAges
    unwritten: Callable[[Log], int | None]
    """See `RetentionLimits`."""
    page_segments: Callable[[], int]
    """Returns 0 while the cluster writes no pages."""
    joining: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Lets one partition join segments at a time, so that uploads of new records have the other slots."""
    paging: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_PAGES_AT_ONCE))
    deleting: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(_DELETING_AT_ONCE))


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
        self._claimed = -1
        self._failures = 0
        self._not_before = 0.0
        self._next_retention = 0.0
        self._next_deletion = 0.0
        self._active_end: SegmentEnd | None = None
        """The end of the next upload from the active segment. The upload waits until the records before are stable."""

    @property
    def _catalog(self) -> Catalog:
        return self._bucket.catalogs[self._key]

    @property
    def due(self) -> bool:
        """Returns True if a round has work. Called often, so it is cheap also for a large tier."""
        partition = self.partition
        if not partition.replica.established or self._clock.monotonic() < self._not_before:
            return False
        catalog = self._catalog
        if not partition.config.remote_storage_enable and not len(catalog):
            return False
        return (
            self._claimed != partition.leader_epoch
            or self._next_closed(catalog.end_offset) is not None
            or (self._is_aging() if self._active_end is None else self._is_stable(self._active_end))
            or self._clock.monotonic() >= self._next_retention
            or (catalog.first is not None and self._is_deletable(catalog.first))
            or self._dependencies.repair.due(self._key)
            or self._dependencies.gaps.due(partition)
            or self._paging.due
            or self._may_compact()
            or self._may_join()
            or self._has_unnoted_trim
            or any(map(self._is_deletable, catalog.unfinished))
        )

    async def round(self) -> None:
        """Runs one round of tiering. Expected errors are logged and cause a backoff instead of being raised."""
        try:
            await self._round()
            self._failures = 0
        except Superseded:
            self._claimed = -1
        except ROUND_ERRORS as problem:
            self._claimed = -1  # An unacknowledged record may have taken effect. The next claim is read back after it.
            self._failures += 1
            pause = backoff_delay(self._failures, _MIN_PAUSE, _MAX_PAUSE, self._bucket.runtime.rng)
            self._not_before = self._clock.monotonic() + pause
            self._bucket.counters.copy_errors += 1
            retriable = self._failures == 1 and isinstance(problem, ApiError) and problem.code.retriable
            level = logging.INFO if retriable else logging.WARNING  # for example, during a leader election
            log.log(
                level,
                "%s: tiering failed; retrying in %.1f s: %s",
                self.partition,
                pause,
                str(problem) or repr(problem),
            )

    async def _round(self) -> None:
        partition = self.partition
        epoch = partition.leader_epoch
        await self._claim(epoch)
        self._move_start()
        await partition.log.start.until_stored()  # or a restart would look for records that the tier has deleted
        await self._trim(epoch)
        await self._fill_gaps(epoch)
        if self._active_end is None and self._is_aging():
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
        if self._claimed != epoch:
            self._active_end = None  # the log may have been truncated since
            await self._write(epoch, RecordKind.CLAIM)
            await self._reconcile(epoch)
            self._dependencies.ages.disputed.discard(self._key)
            self._claimed = epoch

    def _leads(self, epoch: int) -> bool:
        return self.partition.leading and self.partition.leader_epoch == epoch

    async def _write(self, epoch: int, kind: RecordKind, **fields: Any) -> None:
        """Writes a catalog record.

        Raises `Superseded` if it is fenced or ignored, and the errors of `TierTopic.write`.
        """
        if not self._leads(epoch):
            raise Superseded
        refusal = await self._bucket.write(kind, self._key, epoch, **fields)
        if refusal is not None:
            log.info("%s: %s ignored: %s", self.partition, kind.value, refusal)
            raise Superseded

    async def _reconcile(self, epoch: int) -> None:
        """Reconciles the tier with the log. Call it after the claim, when all segments of former leaders are known."""
        catalog, here = self._catalog, self.partition.log
        if catalog.is_abandoned(self._bucket.fence.segment_tag):
            log.warning("%s: uploading again from offset %d to the new bucket", self.partition, here.local_start_offset)
            await self._write(epoch, RecordKind.CUT, offset=0)
        if not catalog.chain:
            return
        split = _divergence_from(catalog, here)
        if split is not None:
            if here.damaged is not None or not self.partition.config.unclean_leader_election_enable:
                self._dependencies.ages.disputed.add(self._key)
                raise Disputed(self.partition, split, catalog.end_offset)
            log.error("%s: the tier diverges from the leader at offset %d; truncating the tier", self.partition, split)
            if (page := catalog.page_at(split)) is not None:
                await self._paging.open(page, epoch)
            await self._write(epoch, RecordKind.CUT, offset=split)
        here.epochs.precede(catalog.epochs())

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
        for _ in range(_PAGES_A_ROUND):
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
            done = await self._dependencies.compaction.step(self.partition, self._catalog, epoch)
        if done is not None:
            await self._write(epoch, RecordKind.COMPACTED, offset=done.until, dated=done.dated_until)

    def _may_join(self) -> bool:
        """Returns whether segments may be merged. Their boundaries must not change during a compaction run."""
        dependencies = self._dependencies
        is_free = not dependencies.joining.locked() and not dependencies.compaction.is_running(self._key)
        return is_free and not self._paging.due and self._joining.due(self._catalog) and not self._has_gaps

    async def _join(self, epoch: int) -> None:
        dependencies = self._dependencies
        async with dependencies.joining, dependencies.slots, asyncio.timeout(dependencies.upload_seconds):
            await self._joining.join(self._catalog, epoch)

    # -- trimming -------------------------------------------------------------------------------------------

    def _move_start(self) -> None:
        here, catalog = self.partition.log, self._catalog
        self._next_retention = self._clock.monotonic() + self._dependencies.retention_seconds
        start = self._log_start(catalog, self._clock.expiry_ms())
        if start > here.log_start_offset:
            log.info("%s: log start moved to %d", self.partition, start)
            here.start.advance(start)

    def _log_start(self, catalog: Catalog, now_ms: int) -> int:
        """Returns the offset at which the log should begin now."""
        here, config = self.partition.log, self.partition.config
        start = here.log_start_offset
        if start < here.local_start_offset and not config.remote_storage_enable:  # otherwise `GapRepair` decides
            start = max(
                start, min(catalog.start_offset if catalog.chain else here.local_start_offset, here.local_start_offset)
            )
        if self._is_given_up:
            return max(start, here.local_start_offset)
        untiered = untiered_bytes(here.segments.all, catalog.chain)
        table_end_offset = self._dependencies.unwritten(here)
        start = start_after_retention(
            catalog.chain, untiered, config, now_ms, start, table_end_offset, retention_hold_of(here)
        )
        return min(start, self.partition.high_watermark)

    @property
    def _is_given_up(self) -> bool:
        """True if the topic is no longer tiered, and its segments must be deleted."""
        config = self.partition.config
        return not config.remote_storage_enable and config.remote_log_delete_on_disable

    def _is_deletable(self, entry: Entry) -> bool:
        """Returns True if the segment's deletion is to begin.

        An unfinished upload is a former leader's, because this leader's own uploads end within a round.
        """
        if entry.state is SegmentState.COPY_FINISHED:
            return self._is_given_up or entry.end_offset <= self.partition.log.log_start_offset
        return entry.state is SegmentState.COPY_STARTED

    def _is_due(self, entry: Entry, now_ms: int) -> bool:
        """Returns True if the segment's objects are to be deleted now."""
        return (
            entry.state is SegmentState.DELETE_STARTED
            and now_ms - entry.since_ms >= self._bucket.delete_grace_ms
            and self._clock.monotonic() >= self._next_deletion
        )

    @property
    def _has_unnoted_trim(self) -> bool:
        """True if the catalog lacks a trim of uploaded records, which it needs because these skip the trash."""
        tail = self._catalog.tail
        return tail.log_start < min(self.partition.trimmed_until, tail.tiered)

    async def _trim(self, epoch: int) -> None:
        if self._has_unnoted_trim:
            await self._write(epoch, RecordKind.START, offset=self.partition.trimmed_until)
        catalog = self._catalog
        for entry in [*itertools.takewhile(self._is_deletable, catalog.chain), *catalog.unfinished]:
            if self._is_deletable(entry):
                await self._write(epoch, RecordKind.DELETE_STARTED, segment_id=entry.segment.id)

    @property
    def has_objects_to_delete(self) -> bool:
        if self._claimed != self.partition.leader_epoch:
            return False
        now_ms = self._clock.expiry_ms()
        return any(self._is_due(entry, now_ms) for entry in self._catalog.unfinished)

    async def delete_objects(self) -> None:
        """Deletes due objects, concurrently with the rounds. Expected errors are logged instead of raised."""
        epoch = self._claimed
        try:
            async with self._dependencies.deleting:
                await self._delete_objects(epoch)
        except Superseded:
            log.debug("%s: deletions left to the next leader", self.partition)
        except ROUND_ERRORS as problem:
            pause = _DELETION_PAUSE if isinstance(problem, StoreError) else _MIN_PAUSE
            self._next_deletion = self._clock.monotonic() + pause
            cause = str(problem) or repr(problem)
            log.warning("%s: cannot delete old segments, retrying in %.0f s: %s", self.partition, pause, cause)

    async def _delete_objects(self, epoch: int) -> None:
        """Deletes the objects of segments whose grace time has passed. Raises `StoreError`, and as `_write`."""
        now_ms = self._clock.expiry_ms()
        due = [entry for entry in self._catalog.unfinished if self._is_due(entry, now_ms)]
        deleted = 0
        for entry in due:
            if deleted >= _DELETED_PER_ITERATION or not self._leads(epoch):
                return
            if (members := await self._bucket.released_segments(self._key, entry)) is not None:
                for member in members:
                    await self._remove(member)
                await self._write(epoch, RecordKind.DELETE_FINISHED, segment_id=entry.segment.id)
                self._bucket.counters.deleted_segments += len(members)
                deleted += len(members)

    async def _remove(self, entry: Entry) -> None:
        name = object_name(*self._key, entry.segment)
        if must_be_erased(self.partition.config, self._catalog, entry.end_offset):
            await self._bucket.erase_segment(name)
            return
        reason = self._reason_for(entry)
        was_compacted = self.partition.config.compacts or entry.segment.base_offset < self._catalog.compacted_until
        has_successor = reason is TrashReason.REPLACED and not was_compacted
        await self._bucket.discard_segment(name, reason, -1 if has_successor else entry.segment.max_timestamp)

    def _reason_for(self, entry: Entry) -> TrashReason:
        if self._is_given_up:
            return TrashReason.DISABLED
        if entry.end_offset <= self.partition.log.log_start_offset:
            return TrashReason.RETENTION
        here = self.partition.log
        start = max(entry.segment.base_offset, here.log_start_offset)
        split = divergence(entry.segment.epochs, entry.end_offset, here.epochs.entries, start, here.log_end_offset)
        return TrashReason.REPLACED if split is None else TrashReason.CUT

    # -- uploading ------------------------------------------------------------------------------------------

    def _continues(self, uploaded: int) -> bool:
        """Returns True if the local log has the records that follow this offset."""
        here = self.partition.log
        return here.local_start_offset <= max(uploaded, here.log_start_offset)

    def _next_closed(self, uploaded: int) -> Segment | None:
        """Returns the next segment to upload, after all records below that offset."""
        config, here = self.partition.config, self.partition.log
        if not config.remote_storage_enable or config.remote_log_copy_disable or here.damaged is not None:
            return None
        if not self._continues(uploaded):
            return None
        closed = here.reader.next_closed(max(uploaded, here.log_start_offset), self.partition.last_stable_offset)
        ripe = closed is not None and is_ripe(closed, here.segments.all, config, self._clock.agreed_ms())
        return closed if ripe else None

    @property
    def _uploads_active_segment(self) -> bool:
        config = self.partition.config
        is_wanted = self._dependencies.ages.target_seconds is not None and config.is_backed_up
        is_exempt = config.diskless_enable or self.partition.topic in STATE_TOPICS  # the bucket has these in other ways
        return is_wanted and not is_exempt and self.partition.log.is_steady()

    def _is_aging(self) -> bool:
        """Returns True if the bucket lacks records that are old, or of unknown age."""
        ages = self._dependencies.ages
        if ages.target_seconds is None or not self._uploads_active_segment:
            return False
        if not self._continues(self._catalog.end_offset):
            return False
        age = ages.age(self.partition)
        return age is None or age > _PART_OF_AGE * ages.target_seconds

    async def _record_active_end(self) -> None:
        """Sets the end of the next upload from the active segment.

        It syncs the log, because a power failure could otherwise leave the tier with records that the leader lacks.
        """
        here = self.partition.log
        end = here.reader.active_end()
        self._dependencies.ages.record_upload(self.partition, here.log_end_offset)
        await here.make_stable()
        self._active_end = end

    def _is_stable(self, end: SegmentEnd) -> bool:
        return end.offset <= self.partition.last_stable_offset

    def _has_part(self, uploaded: int) -> bool:
        if self._next_closed(uploaded) is not None:
            return True
        end, start = self._active_end, max(uploaded, self.partition.log.log_start_offset)
        if end is None or not self._uploads_active_segment or not self._continues(uploaded):
            return False
        return self._is_stable(end) and end.position > 0 and start < end.offset

    async def _next_part(self, uploaded: int) -> ClosedPart | None:
        """Returns the part past that offset: the rest of a closed segment, or else of the active one."""
        reader, start = self.partition.log.reader, max(uploaded, self.partition.log.log_start_offset)
        if not self._has_part(uploaded):
            return None
        if self._next_closed(uploaded) is not None or self._active_end is None:
            return await reader.closed_part(start, self.partition.last_stable_offset)
        return await reader.part_before(start, self._active_end)

    async def _upload(self, epoch: int) -> None:
        uploaded = self._catalog.end_offset
        async with OrderedUploads() as ordered:
            while self._has_part(uploaded) and self._leads(epoch) and not ordered.broken:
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
        """Estimates the bytes that a stopping node should upload; 0 if there are none."""
        if not self._uploads_active_segment or self._dependencies.ages.age(self.partition) == 0:
            return 0
        return max(untiered_bytes(self.partition.log.segments.all, self._catalog.chain), 1)

    async def store_rest(self, stored: list[TierSegment]) -> None:
        """Uploads all stable records for a stopping node, and adds their segments to `stored`. No round may run.

        Raises as `_round`."""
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

    def lacks_after(self, stored: Sequence[TierSegment]) -> bool:
        return (stored[-1].end_offset if stored else self._catalog.end_offset) < self.partition.log.log_end_offset

    async def announce(self, stored: list[TierSegment]) -> None:
        """Publishes the segments of `store_rest`, so that the next leader need not upload them. Raises as `_round`."""
        for segment in stored:
            if not await self._dependencies.uploads.announce(self.partition, segment, self._claimed):
                return

    async def _copy(self, part: ClosedPart, epoch: int, turn: Turn) -> None:
        async with asyncio.timeout(self._dependencies.upload_seconds):
            if not await self._dependencies.uploads.copy(self.partition, part, epoch, turn):
                raise Superseded


def is_ripe(segment: Segment, segments: Sequence[Segment], config: TopicConfig, now_ms: int) -> bool:
    """Returns True if a closed segment has reached one of its limits, `remote.copy.lag.ms` or `remote.copy.lag.bytes`
    (KIP-1241). A late upload saves space, because the segment is in both places for a shorter time.

    `segments`: all segments of the log on the disk."""
    min_ms, min_bytes = config.copy_lag_ms, config.copy_lag_bytes
    if 0 in (min_ms, min_bytes):
        return True
    newest = segment.newest_ms
    if min_ms > 0 and not 0 <= now_ms - newest < min_ms:
        return True
    behind = (later.size for later in segments if later.base_offset >= segment.next_offset)
    return min_bytes > 0 and sum(behind) >= min_bytes


def untiered_bytes(segments: Sequence[Segment], chain: Sequence[Entry]) -> int:
    """Returns the bytes of a log past the tier's end, which may be within a segment.

    They may be too few if a segment of the tier begins before that one.
    """
    end = chain[-1].end_offset if chain else -1
    behind = [segment for segment in segments if segment.next_offset > end]
    if not behind:
        return 0
    in_both = itertools.takewhile(lambda entry: entry.end_offset > behind[0].base_offset, reversed(chain))
    return sum(segment.size for segment in behind) - min(sum(entry.segment.size for entry in in_both), behind[0].size)


@dataclass(frozen=True, slots=True)
class _Extent:
    size: int
    newest_ms: int
    next_offset: int


def start_after_retention(
    chain: Sequence[Entry],
    untiered: int,
    config: TopicConfig,
    now_ms: int,
    log_start: int,
    table_end_offset: int | None = None,
    wait: RetentionHold | None = None,
) -> int:
    """Returns the new start of the log; `log_start` if nothing is past retention.

    `untiered`: size of the log past the tier's end. It counts for the log's size, but is not deleted here.
    `table_end_offset`: the first offset that the topic's table lacks.
    """
    if not config.deletes or not chain:
        return log_start
    extents = _extents(chain, now_ms)
    end = extents[-1].next_offset
    count = expired(
        [*extents, _Extent(untiered, now_ms, end + 1)],
        retention_ms=config.retention_ms,
        retention_bytes=config.retention_bytes,
        now_ms=now_ms,
        high_watermark=end,
        log_start_offset=log_start,
        table_end_offset=table_end_offset,
        wait=wait,
    )
    return max(log_start, extents[count - 1].next_offset) if count else log_start


def _extents(chain: Sequence[Entry], now_ms: int) -> list[_Extent]:
    """Gives each segment a time. Records without a timestamp count from their upload, but never as newer than the
    next segment, because compaction uploads old segments again.
    """
    extents: list[_Extent] = []
    following = now_ms
    for entry in reversed(chain):
        newest = entry.segment.max_timestamp
        following = newest if newest > 0 else min(entry.since_ms, following)
        extents.append(_Extent(entry.segment.size, following, entry.end_offset))
    return extents[::-1]


Entries = Sequence[tuple[int, int]]


def divergence(tier: Entries, tier_end: int, here: Entries, here_start: int, here_end: int) -> int | None:
    """Returns the first offset at which the tier diverges from the leader's log, or None.

    Only an unclean election causes this. Compares leader epochs (KIP-101).
    Does not compare records below `here_start`, which the leader has no longer.
    """
    uploaded, kept = LeaderEpochs(tier), LeaderEpochs(here)
    end = min(tier_end, here_end)
    starts = {start for _, start in [*tier, *here] if here_start < start < end} | {here_start}
    for start in sorted(starts):
        if start < end and kept.epoch_of(start) >= 0 and uploaded.epoch_of(start) not in (-1, kept.epoch_of(start)):
            return start
    return here_end if here_end < tier_end else None


def _divergence_from(catalog: Catalog, local: Log) -> int | None:
    """Applies `divergence` to each contiguous part of the tier, because the leader epochs within gaps are unknown."""
    epochs = catalog.epochs()
    for run in catalog.runs:
        start = max(run.start, local.local_start_offset)
        if (split := divergence(epochs, run.stop, local.epochs.entries, start, local.log_end_offset)) is not None:
            return split
    return None


def uploaded_until(catalog: Catalog, local: Log) -> int:
    """Returns the offset below which the tier has every record of the local log."""
    gaps = catalog.missing(local.local_start_offset, catalog.end_offset)
    end = gaps[0].start if gaps else catalog.end_offset
    split = _divergence_from(catalog, local)
    return end if split is None else min(end, split)


class Archivers:
    """Runs the archivers of a node: one for each tiered partition that it leads."""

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
                self.poll()
                await sleep(self._interval)
        finally:
            await cancel_all([*self._rounds.values(), *self._deletions.values()])

    def poll(self) -> None:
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
                archiver = self._archivers[key] = Archiver(partition, self._dependencies)
            if not self._is_stopping and key not in self._rounds and archiver.due:
                task = self._rounds[key] = asyncio.create_task(archiver.round(), name=f"tier {partition}")
                task.add_done_callback(partial(self._ended, self._rounds, key))
            if not self._is_stopping and key not in self._deletions and archiver.has_objects_to_delete:
                task = self._deletions[key] = asyncio.create_task(archiver.delete_objects(), name=f"trash {partition}")
                task.add_done_callback(partial(self._ended, self._deletions, key))

    async def upload_before_stop(self) -> None:
        """Ends all rounds, and uploads the newest records of as many partitions as the time allows, the smallest
        first."""
        self._is_stopping = True
        await cancel_all([*self._rounds.values(), *self._deletions.values()])
        self.poll()
        sizes = {archiver: archiver.waiting_bytes async for archiver in cooperatively(list(self._archivers.values()))}
        stored = {archiver: list[TierSegment]() for archiver in sorted(sizes, key=sizes.__getitem__) if sizes[archiver]}
        await _each_within(_STOP_UPLOAD_SECONDS, stored, Archiver.store_rest)
        table_end_offset = [
            str(archiver.partition) for archiver, segments in stored.items() if archiver.lacks_after(segments)
        ]
        if table_end_offset:
            log.warning(
                "stopping while the bucket lacks records of %d partitions, such as %s",
                len(table_end_offset),
                table_end_offset[0],
            )
        await _each_within(_STOP_RECORD_SECONDS, stored, Archiver.announce)

    def _ended(
        self, running: dict[TopicIdPartition, asyncio.Task[None]], key: TopicIdPartition, task: asyncio.Task[None]
    ) -> None:
        running.pop(key, None)
        if not task.cancelled() and task.exception() is not None:
            log.critical("%s: archiver failed; this is a bug, please report it", key, exc_info=task.exception())


async def _each_within(
    seconds: float,
    stored: Mapping[Archiver, list[TierSegment]],
    step: Callable[[Archiver, list[TierSegment]], Awaitable[None]],
) -> None:
    """Runs one shutdown step for each partition. One partition's failure does not block the others."""

    async def take(archiver: Archiver) -> None:
        try:
            await step(archiver, stored[archiver])
        except (Superseded, *ROUND_ERRORS) as problem:
            log.info(
                "%s: the last upload did not finish; the next leader will repeat it: %r", archiver.partition, problem
            )

    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await for_each_concurrently(list(stored), take, _AT_ONCE_AT_STOP)
