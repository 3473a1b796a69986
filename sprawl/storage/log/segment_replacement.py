"""Atomically replaces consecutive closed segments of a log with one compacted file.

The file must be fsynced, and span exactly their offsets. Readers continue meanwhile. A concurrent truncation, deletion
or upload takes precedence, and cancels the swap.

After a crash at any point, the log is either the old one or the new one, because the steps are ordered:

1. Remove all stored references to positions in the segments. The log voids its WAL entries, the checkpoint moves past
   the segments, and the index drops the first one's positions. The index also drops aborted transactions whose markers
   are not in the new file, and records the pending swap. This step is durable.
2. Durably rename the file to the first segment's name. This is the commit point.
3. Remove the other segments' files.
4. Index the new positions, and mark the swap as complete.

After a crash between steps 2 and 3, `recovery.py` removes the remaining segments, whose offsets are within the first
one's. After a crash before step 4, lookups scan the segment from its start until `reindex_swapped` has indexed it.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from collections.abc import Sequence
from dataclasses import dataclass, field

from sprawl.base.runtime import Buffer, File
from sprawl.storage.files.index import Change, Checkpoint, LogIndex, SegmentSummary
from sprawl.storage.files.segment import CLEANED, DamagedError, Segment
from sprawl.storage.files.volume import SLICE_BYTES
from sprawl.storage.log.damage import LogDamage
from sprawl.storage.log.log_core import LogCore
from sprawl.storage.log.log_state import LogState
from sprawl.storage.log.reading import SCAN_CHUNK, LogFiles
from sprawl.storage.log.syncing import LogSync
from sprawl.storage.log.writing import LogWriter
from sprawl_protocol.errors import ApiError
from sprawl_protocol.records import BatchHeader

log_ = logging.getLogger(__name__)


@dataclass(slots=True)
class Replacement:
    """The file that replaces a run of segments, during and after writing."""

    segment: Segment
    position_changes: list[Change] = field(default_factory=list)
    markers: set[int] = field(default_factory=set)
    """Offsets of the transaction markers in the file."""

    def record_batch(self, header: BatchHeader, index: LogIndex, interval: int) -> None:
        """Accounts for the next batch in the file, including its size."""
        segment = self.segment
        if segment.size - segment.last_indexed >= interval:
            self.position_changes += index.position_changes(
                segment.base_offset, header.base_offset, segment.size, segment.max_timestamp
            )
            segment.last_indexed = segment.size
        if header.is_control and header.record_count:
            self.markers.add(header.base_offset)
        segment.observe(header)
        segment.size += header.size

    @property
    def summary(self) -> SegmentSummary:
        return SegmentSummary.of(self.segment)


class SegmentReplacement:
    def __init__(
        self, log: LogCore, state: LogState, log_files: LogFiles, sync: LogSync, writer: LogWriter, damage: LogDamage
    ) -> None:
        self._log = log
        self._writer = writer
        self._damage = damage
        self._state = state
        self._files = state.files
        self._segments = state.segments
        self._index = state.index
        self._aborted = state.aborted
        self._log_files = log_files
        self._tail = log.tail
        self._sync = sync

    def begin(self, run: Sequence[Segment]) -> Replacement:
        """Returns an empty file that can replace `run`. Raises `OSError`."""
        first = run[0]
        path = first.file.path + CLEANED
        if self._files.exists(path):
            self._files.remove(path)
        file: File = self._files.open(path, create=True)

        modified_ms = max(segment.modified_ms for segment in run)
        new = Segment(
            first.base_offset, file, 0, first.base_offset, created_ms=first.created_ms, modified_ms=modified_ms
        )
        return Replacement(new)

    async def write(self, new: Replacement, batches: Sequence[Buffer]) -> None:
        """Appends to the new file, and fsyncs it in slices that delay no producer for long. Raises `OSError`."""
        segment = new.segment
        segment.file.append(batches)
        if (unsynced := segment.file.size - segment.synced) >= SLICE_BYTES // 2:
            async with self._log.volume.background(unsynced):
                await segment.file.sync()
            segment.synced += unsynced

    def drop(self, new: Replacement) -> None:
        """Discards an unused replacement file. Raises `OSError`."""
        new.segment.file.close()
        self._files.remove(new.segment.file.path)

    async def swap(self, run: Sequence[Segment], new: Replacement, *, is_repair: bool = False) -> bool:
        """Replaces `run` with the fsynced file `new`. Returns False, and drops `new`, if that is not possible now.

        With `is_repair`, `run` is a damaged segment and `new` is its repaired copy. After an `OSError`, the log is
        either unchanged or `failed`.

        An aborted transaction is dropped from the index if its marker is not in `new`, because a consumer would wait
        for the marker and skip the producer's later records. A marker must therefore stay until all records of its
        transaction are gone.
        """
        if await self._void_entries():
            await self._sync.until_synced()
            async with self._state.lock:
                if await self._prepare(run, new, is_repair=is_repair):
                    await self._install(run, new, is_repair=is_repair)
                    return True

        self.drop(new)
        return False

    async def _prepare(self, run: Sequence[Segment], new: Replacement, *, is_repair: bool) -> bool:
        """Durably drops all stored positions in `run` (step 1). Returns False if it cannot be replaced."""
        if not self._may_swap(run, new.segment, is_repair=is_repair):
            return False

        self._writer.write_index()
        base = run[0].base_offset
        self._move_checkpoint_to(run[-1].next_offset)
        self._index.forget_positions(base)
        if is_repair:
            self._index.forget_compacted(base)
        self._index.forget_aborted(self._aborted.keep_only(base, new.segment.next_offset, new.markers))
        self._index.swapping(base, new.summary)

        await self._index.flush()
        return not self._index.broken and self._may_swap(run, new.segment, is_repair=is_repair)

    def _move_checkpoint_to(self, base_offset: int) -> None:
        """Moves an earlier checkpoint to the start of a segment. All segments before that one must be synced."""
        last = self._index.last_checkpoint()
        if last is not None and last[0].segment >= base_offset:
            return

        producers = self._index.producers_at(base_offset)
        if producers is None:
            self._index.forget_checkpoints()
        else:
            checkpoint = Checkpoint(base_offset, base_offset, 0, -1, -1, self._state.epochs.before(base_offset))
            self._index.checkpoint(checkpoint, producers, self._aborted)

    async def _void_entries(self) -> bool:
        """Prevents a WAL replay from writing old batches into the new file. Returns False on a disk error."""
        try:
            await self._log.generation.void()
        except (ApiError, OSError) as error:
            log_.warning("%s: cannot replace segments, retrying later: %s", self._log, error)
            return False
        return True

    def _may_swap(self, run: Sequence[Segment], new: Segment, *, is_repair: bool) -> bool:
        """Returns whether the log still has exactly these segments, and no fsync of their files is pending."""
        is_unchanged = self._segments.has(run) and run[-1].next_offset == new.next_offset
        return self._log.may_replace(is_repair=is_repair) and is_unchanged and self._sync.is_synced_through(run[-1])

    async def _install(self, run: Sequence[Segment], new: Replacement, *, is_repair: bool) -> None:
        """Renames the new file, removes the old segments, and updates the index (steps 2 to 4)."""
        segment = new.segment
        path = run[0].file.path
        try:
            self._files.rename(segment.file.path, path)
            segment.file.close()
            segment.file = self._files.open(path)
            segment.synced = segment.size
            self._segments.replace(run, segment)
            self._log_files.invalidate_reads()
            self._tail.forget_before(segment.next_offset)
            await self._state.sync_directory()
        except OSError as error:
            self._log.fail(f"cannot replace segments by a compacted one: {error}")
            raise

        if self._log.closed:
            return  # its directory may have another name by now, and recovery takes the other steps

        for replaced in run[1:]:
            if self._files.exists(replaced.file.path):  # another program may have removed it
                self._files.remove(replaced.file.path)
            self._index.forget_segment(replaced.base_offset)
        base = segment.base_offset
        self._index.write([*new.position_changes, *self._index.closed(base, new.summary), *self._index.swapped(base)])
        if is_repair:
            await self._damage.mark_repaired(base)

    async def reindex_swapped(self, interval: int) -> None:
        """Indexes the segments whose swap was interrupted by a crash.

        Raises `DamagedError`, `OSError`, `ReadInvalidatedError`.
        """
        for base in self._index.swaps():
            segment = self._segments[self._segments.index_for_offset(base)]
            if segment.base_offset != base or segment is self._segments.active:
                self._index.write(self._index.swapped(base))
                continue

            scanned = Replacement(Segment(base, segment.file, 0, base))
            async for _, header, _ in self._log_files.walk(segment, (0, base)):
                scanned.record_batch(header, self._index, interval)
            self._index.write(
                [*scanned.position_changes, *self._index.closed(base, scanned.summary), *self._index.swapped(base)]
            )

    async def reindex(self) -> None:
        """Indexes all segments after the index was lost, newest first. Raises `OSError`, and `ValueError` once closed.

        A segment's summary is written last, so a restart in between reads the whole log.
        """
        committed = self._log.high_watermark
        self._index.write([self._index.committed(committed, self._state.epochs.epoch_of(committed - 1))])
        for segment in reversed(list(self._segments)):
            try:
                while not await self._reindex_segment(segment):
                    await sleep(0)
            except DamagedError as error:
                self._damage.observe(error)

    async def _reindex_segment(self, segment: Segment) -> bool:
        """Returns False if the segment was truncated meanwhile."""
        base = segment.base_offset
        scanned = Replacement(Segment(base, segment.file, 0, base))
        truncations = segment.truncations
        end = segment.size  # the log indexes later batches itself
        while scanned.segment.size < end:
            await sleep(0)
            async with self._state.lock:
                if self._log.closed or not self._segments.has([segment]):
                    return True
                if segment.truncations != truncations:
                    return False

                position = scanned.segment.size
                await self._log.volume.prefetch(segment.file, position, SCAN_CHUNK)
                batches = (await self._log_files.batches_at(segment, position, scanned.segment.next_offset))[1]
                for _, header in batches:
                    scanned.record_batch(header, self._index, self._log.config.index_interval_bytes)
                self._index.write(scanned.position_changes)
                scanned.position_changes.clear()

        self._index.write(self._index.closed(base, SegmentSummary.of(segment)))
        return True
