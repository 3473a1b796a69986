"""Recovers one log from its files after a restart.

From the directory and the index, it returns the segments, epochs and producer states, and the position of any damage.
Recovery trusts only data that was fsynced before the last checkpoint, and verifies the checksum of every later batch.

- After `kill -9`, the page cache has every write, so recovery trusts the files up to the last written checkpoint,
  provided that the host has not rebooted and the directory is not a copy. It then fsyncs nothing, because `LogSync`
  does so later. Logs with `fsync` durability always start at the last synced checkpoint.
- After a clean shutdown, the checkpoint is at the end of the files, so nothing is read. `storage/manager.py` indicates
  that nothing needs to be fsynced.
- A file that ends inside a batch after the checkpoint has a torn tail, because the process died during a write. The
  tail is truncated, as are trailing bytes that are not a batch if there may have been a power failure.
- Any other corrupt or misplaced batch is damage, and so is a final batch after a gap unless a checkpoint confirms it
  (`syncing.py`). Nothing is truncated. The log is served up to the damage, and rejects appends until it is repaired.
- After a power failure, unsynced data may be torn anywhere, even before intact batches, and a segment may be missing
  its end. The log is therefore truncated at the first error after the checkpoint and the recorded end. With `fsync`
  durability, all acknowledged records precede it, and the other durability levels accept this risk.
- A log that starts later or ends earlier than its recorded bounds is damaged. If the index describes a closed segment
  that is short or missing, the log opens in full, and only that segment needs a repair.
- A missing or incorrect index is rebuilt from the files. Index entries after the checkpoint are never used, because
  that part of the log may have been truncated and rewritten.
- An unfinished reset (`files/log_start_file.py`) or segment replacement is completed first.
- A segment that overlaps its predecessor is not part of the log, but stays while the log is damaged. Whatever recovery
  removes is set aside, unless retention or compaction has expired it.
"""

from __future__ import annotations

import logging
from asyncio.tasks import sleep
from dataclasses import dataclass, field
from itertools import zip_longest
from typing import Final

from crc32c import crc32c

from sprawl.base.runtime import FileSystem
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.index import Change, Checkpoint, LogIndex, SegmentSummary
from sprawl.storage.files.intact_runs import end_of_intact_batches, scan_segment
from sprawl.storage.files.log_bounds import LogBounds
from sprawl.storage.files.log_start_file import finish_reset, has_reset
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.segment import (
    CLEANED,
    DELETED,
    DamagedError,
    Segment,
    TornError,
    UnreadableError,
    base_offsets_in,
    checked,
    size_at,
)
from sprawl.storage.files.stray_copies import StrayCopies
from sprawl.storage.files.transactions import AbortedTransactions
from sprawl.storage.log.missing_segments import discard_segment, finish_deletions, replace_missing
from sprawl.storage.log.reading import read_segment
from sprawl_protocol.contents import read_varint
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import HEADER_SIZE, MAGIC, BatchHeader, check_crc, newest_timestamp, read_header

log = logging.getLogger(__name__)

_CHUNK_BYTES: Final = 4 * 1024 * 1024
_LAST_OFFSET_DELTA_POSITION: Final = 23
"""Position of `lastOffsetDelta` in a batch header."""
_CRC_POSITION: Final = 17
"""Position of the checksum in a batch header. It covers the rest of the batch."""
_MAX_VARINT_BYTES: Final = 10
_MAX_PENDING_CHANGES: Final = 4096
_BATCHES_PER_ITERATION: Final = 500
"""Batches to read per event loop iteration. They take about 4 ms, however small they are."""


@dataclass(slots=True)
class Recovered:
    segments: list[Segment]
    epochs: LeaderEpochs
    producers: ProducerStates
    aborted: AbortedTransactions
    damaged: str | None = None
    """Description of the damage at which the log ends, or None if the log is intact."""
    truncated_bytes: int = 0
    read_bytes: int = 0
    stable_end: int = 0
    """The records below this offset were on stable storage before the restart."""
    suspect_from: int | None = None
    """Base offset of the last batch, if the damage may be in its leader epoch instead of after it."""

    def close(self) -> None:
        _close(self.segments)


@dataclass(slots=True)
class _RecoveryPoint:
    """The position from which recovery reads the files."""

    segment: int = -1
    position: int = 0
    offset: int = 0
    checkpoint: Checkpoint | None = None
    producers: ProducerStates = field(default_factory=ProducerStates)
    stable: tuple[int, int] | None = None
    """Segment and position of the last synced checkpoint, if recovery starts at a later, unsynced one."""
    stable_end: int = 0
    """The records below this offset must exist, whether or not recovery can start at a checkpoint."""

    def is_end_of(self, segments: list[Segment], clean_end: int | None) -> bool:
        if not segments or clean_end is None:
            return False
        last = segments[-1]
        return (self.segment, self.position, self.offset) == (last.base_offset, last.file.size, clean_end)


async def recover(
    files: FileSystem,
    disk: DiskWork,
    directory: str,
    index: LogIndex,
    index_interval: int,
    *,
    power_failed: bool | None,
    bounds: LogBounds | None,
    lost: str | None,
    clean_end: int | None,
    page_cache_id: str | None,
    strays: StrayCopies | None,
) -> Recovered:
    """Recovers a log. An empty directory is an empty log without segments. Raises `OSError`.

    `power_failed` is None if unknown. `clean_end` is the log's end at a clean shutdown, if there was one. See
    `LogIndex.mark_written` for `page_cache_id`, which is None if a written checkpoint must not be used. `strays` is
    None for a log whose records are never set aside. `lost` is the reason in its `records-lost` marker.
    """
    for name in files.list(directory):
        if name.endswith((DELETED, CLEANED)):
            files.remove(f"{directory}/{name}")
    if bounds is None and has_reset(files, directory):
        await disk.run(finish_reset, files, directory)

    bases = base_offsets_in(files, directory)
    if bases and bounds is not None:
        bases = await finish_deletions(files, directory, bases, bounds, strays)
        bases = replace_missing(files, directory, index, bases, bounds.local_start)

    segments: list[Segment] = []
    for base in bases:
        path = f"{directory}/{base:020d}.log"
        file = files.open(path)
        modified_ms = files.modified_ms(path)
        segments.append(Segment(base, file, file.size, base, created_ms=modified_ms, modified_ms=modified_ms))
    await _complete_swaps(files, directory, index, segments)
    if segments:
        _unindex_deleted_segments(directory, index, segments[0].base_offset, is_recorded=bounds is not None)

    start = await _from_written_checkpoint(index, segments, page_cache_id)
    if start is None:
        start = await _from_synced_checkpoint(index, segments)
    if bounds is not None:
        start.stable_end = max(start.stable_end, bounds.end)
    aborted = await _load_aborted(index, start.offset)
    clean = start.checkpoint is not None and start.is_end_of(segments, clean_end)
    if start.checkpoint is None:
        index.forget()
    elif clean:
        index.confirm(start.checkpoint)
    elif start.segment < 0:
        # The files may match it again, for example if one is restored, but the aborted transactions below it are gone.
        index.invalidate_checkpoint(start.checkpoint)
        index.truncate_from(0, 0)
    else:
        index.truncate_from(start.segment, start.offset)
        if page_cache_id is not None and start.stable is not None:
            index.mark_written(start.checkpoint, start.producers.dump(), page_cache_id)

    recovery = _Recovery(files, index, index_interval, start, aborted, power_failed, strays, clean=clean)
    recovered = await recovery.run(segments)
    recovered.damaged = lost or recovered.damaged
    if recovered.damaged is None:
        await _discard_overlapping(files, recovery.overlapping, recovered, bounds, strays)

    stable_segment, _ = start.stable or (start.segment, 0)
    if segments and segments[-1].base_offset > stable_segment:
        # Segments that were created or removed after the last checkpoint may not have durable names.
        await disk.run(files.sync_dir, directory)

    if recovered.truncated_bytes:
        log.warning("%s: removed an incomplete write of %d bytes at the end", directory, recovered.truncated_bytes)
    return recovered


async def _discard_overlapping(
    files: FileSystem, paths: list[str], recovered: Recovered, bounds: LogBounds | None, strays: StrayCopies | None
) -> None:
    """Discards the files that overlap an intact log. Compaction leaves some, if the index has lost its swap."""
    is_compacted = bounds is None or bounds.was_compacted
    for path in paths:
        is_replaced = is_compacted and await end_of_intact_batches(files, path) <= recovered.segments[-1].next_offset
        await discard_segment(files, path, None if is_replaced else strays)


def _unindex_deleted_segments(directory: str, index: LogIndex, first: int, *, is_recorded: bool) -> None:
    """Removes the index entries of segments before the first. Without recorded bounds, they may also have been lost."""
    missing = list(index.summaries_before(first))
    if missing and not is_recorded:
        log.warning(
            "%s: the files with offsets %d to %d are missing; continuing without them", directory, missing[0], first - 1
        )
    for base in missing:
        index.forget_segment(base)


async def _load_aborted(index: LogIndex, until: int) -> AbortedTransactions:
    aborted = AbortedTransactions()
    start = 0
    while page := index.aborted_from(start, until, _BATCHES_PER_ITERATION):
        for transaction in page:
            aborted.add(transaction)
        start = page[-1].last_offset + 1
        await sleep(0)
    return aborted


async def _complete_swaps(files: FileSystem, directory: str, index: LogIndex, segments: list[Segment]) -> None:
    """Finishes the segment replacements that a crash interrupted. Raises `OSError`."""
    for base, summary in index.swaps().items():
        swapped = next((segment for segment in segments if segment.base_offset == base), None)
        if swapped is None or swapped.file.size != summary.size or await _end_offset_of(swapped) != summary.next_offset:
            continue  # the new file was never installed, or has been truncated since

        index.write(index.closed(base, summary))
        for leftover in [segment for segment in segments if base < segment.base_offset < summary.next_offset]:
            log.info(
                "%s: removed duplicate offsets from %d onward, which the previous segment already contains",
                directory,
                leftover.base_offset,
            )
            leftover.file.close()
            files.remove(leftover.file.path)
            segments.remove(leftover)


async def _from_written_checkpoint(
    index: LogIndex, segments: list[Segment], page_cache_id: str | None
) -> _RecoveryPoint | None:
    stored = None if page_cache_id is None else index.written_checkpoint(page_cache_id)
    if stored is None:
        return None

    start = await _from_checkpoint(index, segments, stored)
    last = index.last_checkpoint()
    start.stable = (0, 0) if last is None else (last[0].segment, last[0].position)
    return start if start.segment >= 0 else None


async def _from_synced_checkpoint(index: LogIndex, segments: list[Segment]) -> _RecoveryPoint:
    stored = index.last_checkpoint()
    if stored is None:
        return _RecoveryPoint()

    start = await _from_checkpoint(index, segments, stored)
    start.stable_end = stored[0].offset
    return start


async def _from_checkpoint(
    index: LogIndex, segments: list[Segment], stored: tuple[Checkpoint, bytes]
) -> _RecoveryPoint:
    checkpoint, snapshot = stored
    for segment, next_segment in zip_longest(segments, segments[1:]):
        if segment.base_offset < checkpoint.segment:
            summary = index.summary(segment.base_offset)
            if summary is None or not await _describes(summary, segment):
                return _RecoveryPoint()
            if next_segment is not None and summary.next_offset != next_segment.base_offset:
                return _RecoveryPoint()
        elif segment.base_offset == checkpoint.segment:
            if not await _matches_segment(checkpoint, segment, next_segment):
                return _RecoveryPoint(checkpoint=checkpoint, segment=-1)  # read everything, and report missing records
            try:
                producers = ProducerStates.load(snapshot)
            except ValueError:
                return _RecoveryPoint()
            return _RecoveryPoint(segment.base_offset, checkpoint.position, checkpoint.offset, checkpoint, producers)
    return _RecoveryPoint(checkpoint=checkpoint, segment=-1)


async def _describes(summary: SegmentSummary, segment: Segment) -> bool:
    """Returns True if the file has the indexed size or has lost its end, as opposed to having been replaced."""
    if segment.file.size >= summary.size:
        return segment.file.size == summary.size
    return await _end_offset_of(segment) < summary.next_offset


async def _matches_segment(checkpoint: Checkpoint, segment: Segment, next_segment: Segment | None) -> bool:
    """Returns False if the checkpoint's offset may no longer be at its position.

    Releases up to 0.2.0 kept a checkpoint when compaction replaced its segment. Only closed segments are replaced.
    """
    if next_segment is None:
        return checkpoint.position <= segment.file.size
    if checkpoint.position >= segment.file.size:
        return (checkpoint.position, checkpoint.offset) == (segment.file.size, next_segment.base_offset)
    try:
        base_offset = int.from_bytes(await read_segment(segment, checkpoint.position, 8), "big")
        return base_offset == checkpoint.offset and await _is_batch_at(segment, checkpoint.position)
    except UnreadableError:
        return False


class _Recovery:
    def __init__(
        self,
        files: FileSystem,
        index: LogIndex,
        interval: int,
        start: _RecoveryPoint,
        aborted: AbortedTransactions,
        power_failed: bool | None,
        strays: StrayCopies | None,
        *,
        clean: bool,
    ) -> None:
        self.overlapping: list[str] = []
        """The files that start within an earlier segment."""
        self._files = files
        self._strays = strays
        self._clean = clean
        self._power_failed = power_failed
        self._index = index
        self._interval = interval
        self._start = start
        self._epochs = LeaderEpochs(start.checkpoint.epochs if start.checkpoint and start.segment >= 0 else ())
        self._producers = start.producers
        self._aborted = aborted
        self._changes: list[Change] = []
        self._read_bytes = 0
        self._required_end = max(start.stable_end, start.offset)
        self._unconfirmed = range(0)
        """Offsets of the latest batch that has begun a leader epoch without a successor in its segment."""
        self._suspect_from: int | None = None

    async def run(self, segments: list[Segment]) -> Recovered:
        kept: list[Segment] = []
        damaged = None
        truncated_bytes = 0
        for index, segment in enumerate(segments):
            expected_offset = kept[-1].next_offset if kept else segment.base_offset
            if segment.base_offset < expected_offset:
                segment.file.close()
                self.overlapping.append(segment.file.path)
                continue
            if segment.base_offset > expected_offset:
                damaged, truncated_bytes = await self._end_before(segments[index:], expected_offset)
                break

            kept.append(segment)
            next_base = segments[index + 1].base_offset if index + 1 < len(segments) else None
            try:
                if segment.base_offset < self._start.segment:
                    self._load_from_index(segment)
                else:
                    await self._read_segment(segment, next_base)
            except UnreadableError as error:
                segment.size = segment.synced = error.position
                damaged = str(error)
                _close(segments[index + 1 :])
                break
            except DamagedError as error:
                damaged, truncated_bytes = await self._end_within(segment, error, segments[index + 1 :])
                break

        if damaged is None:
            damaged = self._describe_missing(kept)
        await self._make_stable(kept)
        self._producers.commit()
        if not self._clean:
            self._index.write(self._changes)
        return Recovered(
            kept,
            self._epochs,
            self._producers,
            self._aborted,
            damaged,
            truncated_bytes=truncated_bytes,
            read_bytes=self._read_bytes,
            stable_end=self._start.stable_end,
            suspect_from=None if damaged is None else self._suspect_from,
        )

    async def _end_before(self, segments: list[Segment], expected_offset: int) -> tuple[str | None, int]:
        """Ends the log at `expected_offset`, where a gap starts. Returns any damage and the bytes truncated."""
        if self._may_truncate(expected_offset):
            return None, await self._remove(segments)
        _close(segments)
        return f"offsets {expected_offset} to {segments[0].base_offset - 1} are missing", 0

    async def _end_within(self, segment: Segment, error: DamagedError, later: list[Segment]) -> tuple[str | None, int]:
        """Ends the log at the error. Returns any damage and the bytes truncated."""
        if self._may_truncate(segment.next_offset):
            await self._copy_aside(segment, error.position)
            return None, self._truncate(segment, error.position) + await self._remove(later)
        if not later and await self._is_torn_tail(segment, error):
            return None, self._truncate(segment, error.position)
        _close(later)
        return str(error), 0

    async def _make_stable(self, kept: list[Segment]) -> None:
        """Fsyncs what was read, which may be only in the page cache, and any truncation. Raises `OSError`.

        The previous process may have exited because an fsync failed, possibly while recovering from a power failure.
        The kernel then marks those pages as clean and never writes them, so they must be rewritten. There is no written
        checkpoint after a failed fsync.
        """
        if self._start.stable is not None:
            return

        for segment in kept:
            if segment.synced != segment.size:
                begin = self._start.position if segment.base_offset == self._start.segment else 0
                if begin < segment.size:
                    await segment.file.rewrite(begin)
                await segment.file.sync()
                segment.synced = segment.size

    def _may_truncate(self, offset: int) -> bool:
        """Returns whether the power failure may have lost the records from `offset` onward."""
        return bool(self._power_failed) and offset >= self._required_end

    def _truncate(self, segment: Segment, position: int) -> int:
        size = segment.file.size - position
        segment.file.truncate(position)
        segment.synced = -1
        return size

    async def _copy_aside(self, segment: Segment, position: int) -> None:
        """Copies the intact batches after a torn write, which only `fsync` durability has never acknowledged."""
        if self._strays is not None and await _has_batch_after(segment, position):
            scanned = await scan_segment(self._files, segment.file.path)
            await self._strays.copy(run for run in scanned.all_runs if run.position > position)

    async def _remove(self, segments: list[Segment]) -> int:
        """Discards the segments after a gap that a power failure has left."""
        for segment in segments:
            has_records = await _has_batch_from(segment, 0)
            segment.file.close()
            await discard_segment(self._files, segment.file.path, self._strays if has_records else None)
        return sum(segment.size for segment in segments)

    def _describe_missing(self, kept: list[Segment]) -> str | None:
        """Describes any missing records that were on stable storage."""
        checkpoint = self._start.checkpoint
        if checkpoint is not None and (not kept or kept[-1].base_offset < checkpoint.segment):
            return f"the segment that began at offset {checkpoint.segment} is missing"
        if kept and (end := kept[-1].next_offset) < self._required_end:
            last = self._required_end - 1
            return f"records up to offset {last} were on stable storage, but the files end at offset {end}"
        return None

    def _load_from_index(self, segment: Segment) -> None:
        summary = self._index.summary(segment.base_offset)
        assert summary is not None, "checked by _from_checkpoint"
        segment.size = summary.size
        segment.next_offset = summary.next_offset
        segment.max_timestamp = summary.max_timestamp
        segment.max_timestamp_base = summary.max_timestamp_base
        segment.synced = self._synced_bytes(segment)

    def _synced_bytes(self, segment: Segment) -> int:
        """Returns the bytes of a trusted segment that were on stable storage at the last checkpoint."""
        stable, position = self._start.stable or (self._start.segment, 0)
        if segment.base_offset == stable:
            return position if position <= segment.file.size else 0
        return segment.size if segment.base_offset < stable else 0

    async def _read_segment(self, segment: Segment, next_base: int | None) -> None:
        """Reads every batch from the starting point. Raises `DamagedError` if they end before the file does.

        `next_base` is the next segment's base offset.
        """
        position = 0
        if segment.base_offset != self._start.segment or self._start.position == 0:
            self._changes += self._index.segment_started(segment.base_offset, self._producers.dump())

        if segment.base_offset == self._start.segment:
            checkpoint = self._start.checkpoint
            assert checkpoint is not None
            position = checkpoint.position
            segment.next_offset = checkpoint.offset
            segment.max_timestamp = checkpoint.max_timestamp
            segment.max_timestamp_base = checkpoint.max_timestamp_base
            segment.first_timestamp = checkpoint.max_timestamp
            segment.last_indexed = position
            if self._start.stable is not None:
                segment.synced = self._synced_bytes(segment)
            else:  # after `kill -9`, a truncation of the file may exist only in the page cache
                segment.synced = position if self._power_failed or self._clean else -1

        end = segment.file.size
        while position < end:
            data = memoryview(await read_segment(segment, position, _CHUNK_BYTES))
            used = 0
            while size := self._read_chunk(segment, data[used:], position + used, next_base, can_read_more=True):
                used += size
                await sleep(0)
            if used == 0:
                # The first batch is large, or verifying it requires the next one.
                batch_size = size_at(data, 0)
                if not HEADER_SIZE <= batch_size <= end - position:
                    segment.size = position
                    raise TornError(segment, position)
                data = memoryview(await read_segment(segment, position, min(batch_size + _CHUNK_BYTES, end - position)))
                used = self._read_chunk(segment, data, position, next_base, can_read_more=False)
            position += used

        segment.size = position
        summary = SegmentSummary.of(segment)
        self._changes += self._index.closed(segment.base_offset, summary)

    def _read_chunk(
        self, segment: Segment, data: memoryview, position: int, next_base: int | None, *, can_read_more: bool
    ) -> int:
        """Processes up to `_BATCHES_PER_ITERATION` whole batches of `data`, and returns their size in bytes.

        `can_read_more` is True if more of the file is available immediately.
        """
        pos = 0
        batches = 0
        while len(data) - pos >= HEADER_SIZE and batches < _BATCHES_PER_ITERATION:
            batches += 1
            size = size_at(data, pos)
            if len(data) - pos < size:
                break

            try:
                header = checked(segment, data, position, pos)
                batch_end = position + pos + size
                if not self._is_expected(segment, header):
                    is_near_end = len(data) - pos < size + _CHUNK_BYTES // 2
                    if can_read_more and is_near_end and position + len(data) < segment.file.size:
                        break  # verify it together with the next batch
                    successor = next_base if batch_end == segment.file.size else None
                    self._verify_discontinuity(segment, header, _header_at(data, pos + size), position + pos, successor)
            except DamagedError as error:
                segment.size = error.position
                raise

            start = position + pos
            if start - segment.last_indexed >= self._interval:
                self._changes += self._index.position_changes(
                    segment.base_offset, header.base_offset, start, segment.max_timestamp
                )
                segment.last_indexed = start
                if len(self._changes) > _MAX_PENDING_CHANGES:
                    self._index.write(self._changes)
                    self._changes = []

            if header.max_timestamp < header.base_timestamp:
                header.max_timestamp = newest_timestamp(data, pos, header)
            if header.producer_id >= 0:
                self._record_producer(segment, header, data, pos, start)
            segment.observe(header)
            self._epochs.assign(header.partition_leader_epoch, header.base_offset)
            pos += size

        self._producers.commit()
        self._read_bytes += pos
        return pos

    def _record_producer(
        self, segment: Segment, header: BatchHeader, data: memoryview, pos: int, position: int
    ) -> None:
        """Applies a batch to the producer states.

        Raises `DamagedError` for a transaction marker that cannot be read.
        """
        try:
            # The clock may have been wrong when the file was written. No batch came before its timestamp.
            aborted = self._producers.observe(header, data, pos, max(segment.modified_ms, header.max_timestamp))
        except ProtocolError as error:
            segment.size = position
            raise DamagedError(segment, position, str(error)) from None
        if aborted is not None:
            self._aborted.add(aborted)
            self._changes.append(self._index.aborted(aborted))

    def _is_expected(self, segment: Segment, header: BatchHeader) -> bool:
        """Returns whether the base offset and leader epoch, which the checksum does not cover, are as expected."""
        return header.base_offset == segment.next_offset and header.partition_leader_epoch == self._epochs.latest

    def _verify_discontinuity(
        self,
        segment: Segment,
        header: BatchHeader,
        next_header: BatchHeader | None,
        position: int,
        next_base: int | None,
    ) -> None:
        """Accepts a gap or a new epoch before a batch only if what follows agrees. Raises `DamagedError`.

        That is the next batch, or the next segment, which starts at `next_base`.
        """
        epoch = header.partition_leader_epoch
        expected_offset = segment.next_offset
        max_epoch = epoch if next_header is None else next_header.partition_leader_epoch
        if epoch < self._epochs.latest and self._unconfirmed and self._unconfirmed.stop == expected_offset:
            self._suspect_from = self._unconfirmed.start
        if next_header is None and epoch > self._epochs.latest:
            self._unconfirmed = range(header.base_offset, header.next_offset)
        if not self._epochs.latest <= epoch <= max_epoch:
            reason = f"leader epoch {epoch} between {self._epochs.latest} and {max_epoch}"
            raise DamagedError(segment, position, reason)

        if next_header is not None:
            next_base = next_header.base_offset
        is_unconfirmed_gap = header.base_offset > expected_offset and not _is_before(header, next_base)
        if header.base_offset < expected_offset or is_unconfirmed_gap:
            suffix = "" if next_base is None else f", followed by {next_base}"
            reason = f"offsets {header.base_offset} to {header.last_offset} instead of {expected_offset}{suffix}"
            raise DamagedError(segment, position, reason)

    async def _is_torn_tail(self, segment: Segment, error: DamagedError) -> bool:
        if segment.next_offset < self._required_end:
            return False

        if isinstance(error, TornError):
            if await _checksum_covers_rest(segment, error.position):
                return False  # the batch is complete, but its length field is corrupt
        elif self._power_failed is False or await _is_batch_at(segment, error.position):
            return False  # a process crash can omit bytes, but cannot corrupt them
        return not await _has_batch_after(segment, error.position)


def _is_before(header: BatchHeader, offset: int | None) -> bool:
    return offset is not None and header.last_offset < offset


def _close(segments: list[Segment]) -> None:
    for segment in segments:
        segment.file.close()


# -- whole batches in the unverified tail of a segment file; only checksums are trusted ----------------------------


async def _end_offset_of(segment: Segment) -> int:
    """Returns the offset after the last batch, according to the batch headers, or -1 if the file is damaged."""
    position = 0
    batches = 0
    end = segment.base_offset
    while position < segment.file.size:
        try:
            head = memoryview(await read_segment(segment, position, HEADER_SIZE))
        except UnreadableError:
            return -1
        size = size_at(head, 0)
        if len(head) < HEADER_SIZE or not HEADER_SIZE <= size <= segment.file.size - position:
            return -1
        base_offset = int.from_bytes(head[:8], "big")
        last_offset_delta = int.from_bytes(head[_LAST_OFFSET_DELTA_POSITION : _LAST_OFFSET_DELTA_POSITION + 4], "big")
        end = base_offset + last_offset_delta + 1
        position += size
        batches += 1
        if batches % _BATCHES_PER_ITERATION == 0:
            await sleep(0)
    return end


def _header_at(data: memoryview, pos: int) -> BatchHeader | None:
    """Returns the header of the batch at `pos` if it was read completely."""
    size = size_at(data, pos)
    if not HEADER_SIZE <= size <= len(data) - pos or not _is_batch(data[pos : pos + size], 0):
        return None
    return read_header(data, pos)


async def _is_batch_at(segment: Segment, position: int) -> bool:
    head = memoryview(await segment.file.read(position, HEADER_SIZE))
    return _header_at(memoryview(await segment.file.read(position, size_at(head, 0))), 0) is not None


async def _checksum_covers_rest(segment: Segment, position: int) -> bool:
    """Returns True if the rest of the file, read as one batch from `position`, matches that batch's checksum."""
    end = segment.file.size
    head = bytes(await segment.file.read(position, HEADER_SIZE))
    if len(head) < HEADER_SIZE:
        return False

    checksum = 0
    cursor = position + _CRC_POSITION + 4
    while cursor < end:
        data = await segment.file.read(cursor, _CHUNK_BYTES)
        checksum = crc32c(data, checksum)
        cursor = cursor + len(data)
    return checksum == int.from_bytes(head[_CRC_POSITION : _CRC_POSITION + 4], "big")


async def _has_batch_after(segment: Segment, position: int) -> bool:
    """Returns True if an intact batch may follow the invalid one at `position`, as opposed to being part of a value."""
    return await _has_batch_from(segment, position + 1) and not await _ends_within_records(segment, position)


async def _ends_within_records(segment: Segment, position: int) -> bool:
    """Returns True if a batch's header and the lengths of its records agree that the file ends within that batch.

    The header alone proves nothing, because its length may be damaged. Compressed records cannot confirm it.
    """
    end = segment.file.size
    data = await segment.file.read(position, _CHUNK_BYTES)
    header = BatchHeader(bytes(data[:HEADER_SIZE]))
    batch_end = position + header.size
    if (header.magic, header.base_offset, header.codec_number) != (MAGIC, segment.next_offset, 0) or batch_end <= end:
        return False

    cursor = position + HEADER_SIZE
    for remaining in range(header.record_count, 0, -1):
        if cursor + _MAX_VARINT_BYTES > position + len(data):
            position = cursor
            data = await segment.file.read(position, _CHUNK_BYTES)
        try:
            length, after_length = read_varint(data, cursor - position)
        except IndexError:
            return True
        except ProtocolError:
            return False

        cursor = position + after_length + length
        if length <= 0 or cursor > batch_end or (cursor == batch_end) != (remaining == 1):
            return False
        if cursor >= end:
            return True
        if remaining % _BATCHES_PER_ITERATION == 0:
            await sleep(0)
    return False


async def _has_batch_from(segment: Segment, position: int) -> bool:
    """Returns True if a whole batch with a valid checksum starts at or after `position`."""
    end = segment.file.size
    magic = bytes((MAGIC,))
    while position + HEADER_SIZE <= end:
        data = bytes(await segment.file.read(position, _CHUNK_BYTES))
        magic_pos = data.find(magic, 16)
        while magic_pos >= 0:
            pos = magic_pos - 16
            size = size_at(memoryview(data), pos)
            if HEADER_SIZE <= size <= end - position - pos:
                batch = data[pos : pos + size]
                if len(batch) < size:
                    batch = bytes(await segment.file.read(position + pos, size))
                if _is_batch(batch, segment.next_offset):
                    return True
            magic_pos = data.find(magic, magic_pos + 1)
        position += max(len(data) - HEADER_SIZE, 1)
    return False


def _is_batch(data: bytes | memoryview, min_offset: int) -> bool:
    try:
        header = read_header(data)
    except ProtocolError:
        return False
    return header.base_offset >= min_offset and check_crc(data, 0, header)
