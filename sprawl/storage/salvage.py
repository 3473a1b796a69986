"""Discards the damaged records of a log with no complete replica, so that it is usable again. The broker is down.

Every intact batch keeps its offsets. An empty batch replaces the lost ones, as after compaction, so that consumers skip
past them, and new markers end the transactions that may have ended there (`lost_markers.py`). If the oldest segments
are lost entirely, the log starts after them, unless the cloud tier may have their records. If the tier has damaged
records, the local log starts at the tier's end instead, so that no empty batch hides them. Offsets that are known to
have been used are never reused.

The first pass reads the whole log and plans the changes. The second rewrites the affected segments, oldest first. The
damage markers are removed last, so that an interrupted run can be repeated.
"""

from __future__ import annotations

import errno
import logging
import posixpath
from bisect import bisect_right
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from sprawl.base.runtime import Buffer, File, FileSystem, Runtime
from sprawl.base.runtime.interface import is_damage, is_full, is_out_of_files
from sprawl.storage.files.damage_markers import forget_damage, lost_records, sole_replica_epoch
from sprawl.storage.files.directories import PartitionDirectory, partition_directories
from sprawl.storage.files.index import Checkpoint, IndexStore, LogIndex, log_id
from sprawl.storage.files.log_bounds import BoundsFile
from sprawl.storage.files.log_start_file import rewrite_start, saved_start, saved_tier_start
from sprawl.storage.files.producers import ProducerStates
from sprawl.storage.files.segment import base_offsets_in, file_name, size_at
from sprawl.storage.files.segments import MAX_OFFSET_DELTA
from sprawl.storage.files.transactions import AbortedBatches
from sprawl.storage.lost_markers import IndexedOutcomes, LostMarkers, MarkerPlan, TransactionSpan
from sprawl.storage.manager import INDEX_DIRECTORY
from sprawl.storage.wal.write_ahead_replay import Replay
from sprawl_protocol.batches import NO_TIMESTAMP, empty_batch, stamp_max_timestamp, stamped
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.primitives import INT64_MAX
from sprawl_protocol.records import HEADER_SIZE, MAGIC, BatchHeader, check_crc, read_header

log_ = logging.getLogger("sprawl.storage.salvage")

_MAGIC_POSITION: Final = 16
_CHUNK_BYTES: Final = 1 << 20
_PAGE_BYTES: Final = 4096


@dataclass(frozen=True, slots=True)
class LogLoss:
    directory: PartitionDirectory
    lost: list[range]
    """The offset ranges whose records are lost."""
    end_offset: int
    may_lack_end: bool
    """True if records from `end_offset` onward may also be lost, in which case new records reuse their offsets."""
    new_start: int | None
    """The log start offset, if it advances."""
    in_doubt: list[TransactionSpan]
    """Intact records that are aborted, because the outcome of their transaction is unknown."""


async def salvage_logs(runtime: Runtime, directory: str, *, dry_run: bool) -> list[LogLoss]:
    """Salvages the logs that the broker has marked as damaged and that have no complete replica. Raises `OSError`."""
    files = runtime.files
    epochs = {
        log: epoch
        for log in partition_directories(files, directory)
        if (epoch := sole_replica_epoch(files, log.path)) is not None
    }
    if not epochs:
        return []

    replay = Replay(runtime, directory)
    await replay.run()
    for log in epochs:
        await replay.finish(log.path)  # or the next start would write to old positions

    bounds_file = BoundsFile(runtime, directory)
    bounds_file.load()
    index = _SalvageIndex(runtime, f"{directory}/{INDEX_DIRECTORY}")
    indexed = await index.read(epochs)

    losses = []
    for log, epoch in epochs.items():
        salvage = _LogSalvage(files, bounds_file, log, epoch, indexed.get(log, _IndexedLog()))
        losses.append(await salvage.plan())
        if not dry_run:
            await index.forget(log)
            await salvage.apply()
    return losses


@dataclass(frozen=True, slots=True)
class _IndexedLog:
    stable_end: int = 0
    """Offset of the last checkpoint."""
    outcomes: IndexedOutcomes = field(default_factory=IndexedOutcomes)


class _SalvageIndex:
    """The data directory's index, which may be missing or damaged too. The methods raise other `OSError`s."""

    def __init__(self, runtime: Runtime, path: str) -> None:
        self._runtime = runtime
        self._files = runtime.files
        self._path = path
        self._is_damaged = False

    async def read(self, logs: Collection[PartitionDirectory]) -> dict[PartitionDirectory, _IndexedLog]:
        try:
            if self._files.exists(self._path):
                async with self._opened() as store:
                    return {log: self._read_log(store, log) for log in logs}
        except OSError as error:
            self._on_error(error)
        return {}

    async def forget(self, log: PartitionDirectory) -> None:
        """Durably removes a log's entries, or the whole index if it is damaged. The next start rebuilds them."""
        if not self._files.exists(self._path):
            return

        try:
            if not self._is_damaged:
                async with self._opened() as store:
                    LogIndex(store, log_id(log.topic_id, log.partition)).forget()
                    await store.flush()
        except OSError as error:
            self._on_error(error)

        if self._is_damaged:
            self._files.remove_tree(self._path)
            self._files.sync_dir(posixpath.dirname(self._path))

    @asynccontextmanager
    async def _opened(self) -> AsyncIterator[IndexStore]:
        store = IndexStore(lambda: self._runtime.open_kv(self._path), self._runtime.in_disk_thread)
        try:
            yield store
            if store.broken is not None:
                raise OSError(store.broken)
        finally:
            await store.close()

    def _on_error(self, error: OSError) -> None:
        if is_full(error) or is_out_of_files(error):
            raise error
        log_.warning("%s is damaged; continuing without it: %s", self._path, error)
        self._is_damaged = True

    def _read_log(self, store: IndexStore, log: PartitionDirectory) -> _IndexedLog:
        index = LogIndex(store, log_id(log.topic_id, log.partition))
        stored = index.last_checkpoint()
        if stored is None:
            return _IndexedLog()

        end, snapshot = self._complete_until(index, log.path, *stored)
        try:
            producers = ProducerStates.load(snapshot)
        except ValueError as error:
            raise OSError(errno.EBADMSG, str(error)) from error
        aborted = AbortedBatches(index.aborted_from(0, end, count=end))
        return _IndexedLog(stored[0].offset, IndexedOutcomes(end, aborted, producers.unstable.open))

    def _complete_until(
        self, index: LogIndex, directory: str, checkpoint: Checkpoint, producers: bytes
    ) -> tuple[int, bytes]:
        """Returns the offset below which the index lists every abort, and the producer states at that offset.

        If the checkpoint does not match its segment, recovery keeps it, but rebuilds the other entries only up to the
        damage. The states at the start of each segment are removed and rebuilt together with the aborts.
        """
        bases = base_offsets_in(self._files, directory)
        if bases[-1:] == [checkpoint.segment] and (len(bases) == 1 or index.producers_at(bases[-1]) is not None):
            with closing(self._files.open(f"{directory}/{file_name(checkpoint.segment)}")) as file:
                if file.size >= checkpoint.position:
                    return checkpoint.offset, producers

        for base in reversed(bases):
            if base <= checkpoint.segment and (snapshot := index.producers_at(base)) is not None:
                return base, snapshot
        return 0, b""


@dataclass(frozen=True, slots=True)
class _SegmentFindings:
    base: int
    """Base offset of the file. It is below `offsets` if the cloud tier ends within the segment."""
    offsets: range
    previous_epoch: int
    """Leader epoch of the last intact batch before the segment."""
    lost: list[range]
    max_timestamp: int | None
    """None if no batch is intact."""
    is_intact: bool
    lacks_end: bool


class _LogSalvage:
    """Salvages one log. The methods raise `OSError`."""

    def __init__(
        self,
        files: FileSystem,
        bounds_file: BoundsFile,
        log: PartitionDirectory,
        newest_epoch: int,
        indexed: _IndexedLog,
    ) -> None:
        self._files = files
        self._bounds_file = bounds_file
        self._log = log
        self._newest_epoch = newest_epoch
        self._outcomes = indexed.outcomes
        self._segments: list[_SegmentFindings] = []
        self._plan = MarkerPlan()

        bases = base_offsets_in(files, log.path)
        self._may_lack_end = not bases or lost_records(files, log.path) is not None
        self._recorded = bounds_file.get(log.topic_id, log.partition)
        if self._recorded is None:
            self._start, local_start = _unrecorded_starts(files, log.path, bases, indexed.stable_end)
            self._min_end = max(indexed.stable_end, local_start)
        else:
            self._start = self._recorded.start
            local_start = self._recorded.local_start
            self._min_end = max(indexed.stable_end, local_start, self._recorded.end)
        self._has_tiered_part = self._start < local_start
        self._is_tiered = self._recorded is not None and self._recorded.is_tiered
        self._bases = bases if bases and bases[0] <= local_start else [local_start, *bases]

        tier_end = None if self._recorded is None else self._recorded.tier_end
        self._tier_end = tier_end if tier_end is not None and tier_end.offset >= local_start else None

    async def plan(self) -> LogLoss:
        transactions = LostMarkers(self._outcomes)
        epoch = 0
        bases = self._bases
        if self._tier_end is not None:
            epoch = self._tier_end.leader_epoch
            bases = bases[bisect_right(bases, self._tier_end.offset) - 1 :]

        for base in bases:
            scan = await self._scan(base, epoch)
            for part in scan.parts:
                if isinstance(part, range):
                    transactions.observe_gap(part)
                else:
                    transactions.observe_batch(*part)
            self._segments.append(scan.findings)
            epoch = scan.epoch

        end = self._segments[-1].offsets.stop
        may_lack_end = self._may_lack_end or self._segments[-1].lacks_end
        if may_lack_end:
            transactions.observe_gap(range(end, INT64_MAX))
        self._plan = transactions.plan()

        first_kept = self._first_kept()
        return LogLoss(
            directory=self._log,
            lost=self._lost_offsets(),
            end_offset=end,
            may_lack_end=may_lack_end,
            new_start=first_kept if first_kept > max(self._start, self._bases[0]) and not self._is_tiered else None,
            in_doubt=self._plan.in_doubt,
        )

    async def apply(self) -> None:
        first_kept = self._first_kept()
        for segment in self._segments:
            if segment.offsets.start >= first_kept:
                await self._rewrite(segment)
        if first_kept > self._bases[0]:
            await self._remove_before(first_kept)

        forget_damage(self._files, self._log.path)
        self._files.sync_dir(self._log.path)

    def _path(self, base: int) -> str:
        return f"{self._log.path}/{file_name(base)}"

    async def _scan(self, base: int, previous_epoch: int) -> _SegmentScan:
        data, is_readable = await _read_file(self._files, self._path(base))
        return _SegmentScan(
            data,
            base=base,
            start=base if self._tier_end is None else max(base, self._tier_end.offset),
            next_base=next((later for later in self._bases if later > base), None),
            min_end=self._min_end,
            previous_epoch=previous_epoch,
            newest_epoch=self._newest_epoch,
            is_readable=is_readable,
        )

    def _lost_offsets(self) -> list[range]:
        """Merges adjacent gaps, and omits the offsets that were already deleted."""
        lost: list[range] = []
        for gap in (gap for segment in self._segments for gap in segment.lost if gap.stop > self._start):
            start = lost.pop().start if lost and lost[-1].stop == gap.start else max(gap.start, self._start)
            lost.append(range(start, gap.stop))
        return lost

    def _first_kept(self) -> int:
        """Returns the base offset of the salvaged log's first segment."""
        if self._tier_end is not None:
            return self._tier_end.offset
        if self._has_tiered_part and not self._is_tiered:
            return self._bases[0]  # a later log start would delete the records in the cloud tier
        with_batches = (segment.offsets.start for segment in self._segments if segment.max_timestamp is not None)
        return next(with_batches, self._segments[-1].offsets.stop)

    async def _remove_before(self, first_kept: int) -> None:
        """Records the new log start, and then removes the earlier segments."""
        files = self._files
        if not files.exists(self._path(first_kept)):
            files.write_atomic(self._path(first_kept), b"")

        start = self._start if self._is_tiered else max(self._start, first_kept)  # the tier reports any gap
        if self._recorded is not None:
            end = max(self._recorded.end, start, first_kept)
            self._bounds_file.put(replace(self._recorded, start=start, first_segment=first_kept, end=end))
            await self._bounds_file.store()
        rewrite_start(files, self._log.path, start, first_kept)

        for base in base_offsets_in(files, self._log.path):
            if base < first_kept:
                files.remove(self._path(base))
        files.sync_dir(self._log.path)

    async def _rewrite(self, segment: _SegmentFindings) -> None:
        offsets = segment.offsets
        path = self._path(offsets.start)
        end = offsets.stop
        if segment is self._segments[-1]:
            end = max(end, max(self._plan.markers, default=-1) + 1)
        loses_batches = any(
            span.offsets.start < end and offsets.start < span.offsets.stop for span in self._plan.removed
        )
        if segment.is_intact and end == offsets.stop and not loses_batches:
            with closing(self._files.open(path)) as file:
                await file.sync()  # without a checkpoint, the next start would take unsynced bytes for a torn end
            return

        scan = await self._scan(segment.base, segment.previous_epoch)
        if (scan.findings.offsets, scan.findings.lost) != (offsets, segment.lost):
            raise OSError(f"two reads of {path} returned different records: copy the data directory to a healthy disk")
        self._files.write_atomic(path, b"".join(self._repaired_batches(scan, end)))

    def _repaired_batches(self, scan: _SegmentScan, end: int) -> Iterator[Buffer]:
        segment = scan.findings
        batches = (part for part in scan.parts if not isinstance(part, range))
        kept = [batch for batch in batches if not any(span.contains(batch[0]) for span in self._plan.removed)]
        timestamp = NO_TIMESTAMP if kept else self._filler_timestamp(segment)

        offset = segment.offsets.start
        epoch = segment.previous_epoch
        for header, batch in kept:
            if offset < header.base_offset:
                yield from self._fill(range(offset, header.base_offset), epoch, timestamp)
            yield batch
            offset = header.next_offset
            epoch = header.partition_leader_epoch
        yield from self._fill(range(offset, end), epoch, timestamp)

    def _filler_timestamp(self, segment: _SegmentFindings) -> int:
        """Dates a segment without records just before its successor, because it would otherwise block retention."""
        for later in self._segments:
            if later.offsets.start > segment.offsets.start and later.max_timestamp is not None:
                return max(later.max_timestamp - 1, NO_TIMESTAMP)
        return NO_TIMESTAMP

    def _fill(self, offsets: range, epoch: int, timestamp: int) -> Iterator[Buffer]:
        """Yields the markers that are planned for these offsets, and empty batches for the rest."""
        start = offsets.start
        for offset in sorted(offset for offset in self._plan.markers if offset in offsets):
            yield from _empty_batches(start, offset, epoch, timestamp)
            yield stamped(self._plan.markers[offset], offset, epoch)
            start = offset + 1
        yield from _empty_batches(start, offsets.stop, epoch, timestamp)


class _SegmentScan:
    """Splits a segment's bytes into intact batches and lost offsets, and omits those before `start`."""

    def __init__(
        self,
        data: bytearray,
        *,
        base: int,
        start: int,
        next_base: int | None,
        min_end: int,
        previous_epoch: int,
        newest_epoch: int,
        is_readable: bool,
    ) -> None:
        self._min_end = min_end
        self._newest_epoch = newest_epoch
        self._next_offset = base
        self.epoch = previous_epoch
        """Leader epoch of the last intact batch."""
        self.parts: list[tuple[BatchHeader, memoryview] | range] = []

        kept_end = self._split(data, next_base)
        end = max(self._next_offset, start, min_end if next_base is None else next_base)
        self._lose_until(end)
        self._omit_before(start)

        headers = [part[0] for part in self.parts if not isinstance(part, range)]
        has_all_bytes = is_readable and sum(header.size for header in headers) == len(data)
        has_all_offsets = sum(header.last_offset_delta + 1 for header in headers) == end - base
        self.findings = _SegmentFindings(
            base=base,
            offsets=range(start, end),
            previous_epoch=previous_epoch,
            lost=[part for part in self.parts if isinstance(part, range)],
            max_timestamp=max((header.max_timestamp for header in headers), default=None),
            is_intact=has_all_bytes and has_all_offsets and start == base,
            lacks_end=kept_end < len(data) or self._next_offset < end,
        )

    def _split(self, data: bytearray, next_base: int | None) -> int:
        """Adds the parts up to the last intact batch, and returns the position after it."""
        batches = list(_intact_batches(data))
        headers: list[BatchHeader | None] = [header for _, header in batches]
        kept_end = 0
        for (position, header), next_header in zip(batches, [*headers[1:], None], strict=False):
            is_after_damage = position > kept_end
            if self._is_in_sequence(header, next_header, next_base, is_after_damage=is_after_damage):
                if is_after_damage:  # other gaps are left by compaction
                    self._lose_until(header.base_offset)
                kept_end = position + header.size
                self.parts.append((header, memoryview(data)[position:kept_end]))
                self._next_offset = header.next_offset
                self.epoch = header.partition_leader_epoch
        return kept_end

    def _lose_until(self, end: int) -> None:
        if self._next_offset < end:
            self.parts.append(range(self._next_offset, end))

    def _omit_before(self, start: int) -> None:
        self.parts = [
            range(max(part.start, start), part.stop) if isinstance(part, range) else part
            for part in self.parts
            if (part.stop if isinstance(part, range) else part[0].next_offset) > start
        ]

    def _is_in_sequence(
        self, header: BatchHeader, next_header: BatchHeader | None, next_base: int | None, *, is_after_damage: bool
    ) -> bool:
        """Returns whether a batch's offset and leader epoch, which no checksum covers, agree with its neighbors."""
        epoch = header.partition_leader_epoch
        if not self.epoch <= epoch <= self._newest_epoch:
            return False
        if next_header is not None and self.epoch <= next_header.partition_leader_epoch < epoch:
            return False

        if header.base_offset <= self._next_offset:
            return header.base_offset == self._next_offset
        if next_header is not None:
            return header.next_offset <= next_header.base_offset
        if next_base is not None:
            return header.next_offset <= next_base
        return is_after_damage or header.next_offset == self._min_end


def _unrecorded_starts(files: FileSystem, directory: str, bases: list[int], stable_end: int) -> tuple[int, int]:
    """Returns the log start offset and the first local offset of a log without recorded bounds."""
    start = saved_start(files, directory)
    tier_start = saved_tier_start(files, directory)
    if tier_start is None:
        start = max(start, min(bases, default=0))
        return start, start

    first_segment = min(bases, default=stable_end)
    return max(start, min(tier_start, first_segment)), max(start, first_segment)


def _empty_batches(start: int, end: int, epoch: int, timestamp: int) -> Iterator[Buffer]:
    for base in range(start, end, MAX_OFFSET_DELTA):
        batch = empty_batch(base, min(end, base + MAX_OFFSET_DELTA), epoch)
        stamp_max_timestamp(batch, 0, read_header(batch), timestamp)
        yield batch


async def _read_file(files: FileSystem, path: str) -> tuple[bytearray, bool]:
    """Returns a file's bytes with zeros for unreadable pages, and whether it was read completely. Raises `OSError`."""
    if not files.exists(path):
        return bytearray(), False

    is_readable = True
    with closing(files.open(path)) as file:
        data = bytearray(file.size)
        for chunk in range(0, len(data), _CHUNK_BYTES):
            if not await _read_into(data, file, chunk, _CHUNK_BYTES):
                for page in range(chunk, min(chunk + _CHUNK_BYTES, len(data)), _PAGE_BYTES):
                    is_readable &= await _read_into(data, file, page, _PAGE_BYTES)
    return data, is_readable


async def _read_into(data: bytearray, file: File, position: int, size: int) -> bool:
    """Copies a part of the file to the same position of `data`. Returns False if the disk cannot read all of it."""
    size = min(size, len(data) - position)
    try:
        part = await file.read(position, size)
    except OSError as error:
        if not is_damage(error):
            raise
        return False
    data[position : position + len(part)] = part
    return len(part) == size


def _intact_batches(data: bytearray) -> Iterator[tuple[int, BatchHeader]]:
    """Yields the position and header of each batch with a valid checksum."""
    view = memoryview(data)
    position = 0
    while (magic_at := data.find(MAGIC, position + _MAGIC_POSITION)) >= 0:
        position = magic_at - _MAGIC_POSITION
        header = _intact_header(view, position)
        if header is not None:
            yield position, header
        position += 1 if header is None else header.size


def _intact_header(view: memoryview, position: int) -> BatchHeader | None:
    if not HEADER_SIZE <= size_at(view, position) <= len(view) - position:
        return None
    try:
        header = read_header(view, position)
    except ProtocolError:
        return None
    return header if check_crc(view, position, header) else None
