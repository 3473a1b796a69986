"""Finds and copies the intact batches of a segment file that may be damaged anywhere.

It needs neither an open log nor an index, and its memory does not grow with the file. The checksum of a batch does not
cover its offset, so a batch also has to agree with its neighbors. The functions raise `OSError`.

A record's value may itself contain batches, so a search after damage proves nothing. Adjacent batches count only if the
length fields lead to one of them from the file's start, or if they end with the file and no header claims their bytes.
Those inside a damaged batch are ignored, if its length or its checksum shows where it ends. Otherwise they must have
consecutive offsets, and leave at least one offset for the damaged batch.
"""

from __future__ import annotations

import posixpath
import re
import struct
from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Iterable
from contextlib import closing
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final

from crc32c import crc32c

from sprawl.base.runtime import Buffer, File, FileSystem
from sprawl.base.runtime.interface import is_damage
from sprawl.storage.files.segment import CLEANED, size_at
from sprawl.storage.files.segments import MAX_OFFSET_DELTA
from sprawl.storage.files.volume import SLICE_BYTES, Volume
from sprawl_protocol.batches import CRC_FROM
from sprawl_protocol.errors import ProtocolError
from sprawl_protocol.records import HEADER_SIZE, MAGIC, BatchHeader, check_crc, read_header

_MAGIC_POSITION: Final = 16
_HEADER_FIELDS: Final = struct.Struct(">q9xI2xi")
"""The base offset, the checksum and the last offset delta."""
_PAGE_BYTES: Final = 4096
_STEPS_PER_ITERATION: Final = 500


@dataclass(slots=True)
class IntactRun:
    """Adjacent batches of one file and one leader epoch."""

    path: str
    position: int
    start: int
    epoch: int
    end: int
    compacted_until: int
    """End of the last batch that lacks some of its records, or `start` if all are as their producers wrote them."""
    size: int = 0
    batches: int = 0
    max_timestamp: int = -1
    has_gaps: bool = False
    """True if some offsets have no batch, as after the compaction of early releases."""
    has_transactions: bool = False
    follows_damage: bool = False
    """True if the file is damaged before it, so that its first batches may be the last header of a lost record."""

    def extend(self, header: BatchHeader) -> None:
        if header.base_offset > self.end:
            self.has_gaps = True
            self.compacted_until = header.base_offset
        if header.record_count <= header.last_offset_delta:
            self.compacted_until = header.next_offset
        self.end = header.next_offset
        self.size += header.size
        self.batches += 1
        self.max_timestamp = max(self.max_timestamp, header.max_timestamp)
        self.has_transactions |= header.is_transactional


@dataclass(slots=True)
class ScannedSegment:
    path: str
    base: int
    size: int
    runs: list[IntactRun] = field(default_factory=list)
    is_readable: bool = True
    unproven_runs: list[IntactRun] = field(default_factory=list)
    """Batches that only a search has found. They may be set aside for an operator, but never become part of a log."""

    @property
    def all_runs(self) -> list[IntactRun]:
        return sorted([*self.runs, *self.unproven_runs], key=attrgetter("position"))

    @property
    def directory(self) -> str:
        return posixpath.dirname(self.path)

    @property
    def end(self) -> int:
        return self.runs[-1].end if self.runs else self.base

    @property
    def has_intact_end(self) -> bool:
        return sum(run.position + run.size for run in self.runs[-1:]) == self.size

    @property
    def is_intact(self) -> bool:
        """True if the runs have all of the file's bytes."""
        return self.is_readable and sum(run.size for run in self.runs) == self.size


class BatchScanner:
    """Yields each batch with a valid checksum, and searches for the next one after damage."""

    def __init__(self, file: File, volume: Volume | None = None) -> None:
        """With `volume`, reads yield to the acknowledgments of other logs."""
        self._file = file
        self._volume = volume
        base = _base_of(file.path)
        self._offsets = range(base, base + 2 * MAX_OFFSET_DELTA)
        self.is_readable = True

    async def batches(self, position: int, end: int) -> AsyncIterator[tuple[int, BatchHeader, memoryview]]:
        wanted_bytes = SLICE_BYTES
        steps = 0
        while position + HEADER_SIZE <= end:
            data = await self.read(position, min(wanted_bytes, end - position))
            view = memoryview(data)
            wanted_bytes = SLICE_BYTES
            at = 0
            while at + HEADER_SIZE <= len(data):
                size = size_at(view, at)
                is_plausible = self.is_plausible(view, at) and HEADER_SIZE <= size <= end - position - at
                if is_plausible and at + size > len(data):
                    wanted_bytes = max(size, SLICE_BYTES)
                    break

                if is_plausible and (header := _intact_header(view, at)) is not None:
                    yield position + at, header, view[at : at + size]
                    at += size
                else:
                    magic_at = data.find(MAGIC, at + _MAGIC_POSITION + 1)
                    at = (len(data) if magic_at < 0 else magic_at) - _MAGIC_POSITION
                steps += 1
                if steps % _STEPS_PER_ITERATION == 0:
                    await sleep(0)
            position += at
            await sleep(0)

    def is_plausible(self, view: memoryview, at: int) -> bool:
        """Rejects most random bytes before they cost a checksum, whose length could be that of the whole file."""
        return view[at + _MAGIC_POSITION] == MAGIC and int.from_bytes(view[at : at + 8], "big") in self._offsets

    async def read(self, position: int, size: int) -> bytes | bytearray:
        if self._volume is not None:
            await self._volume.prefetch(self._file, position, size)
        data, is_readable = await read_with_zeros(self._file, position, size)
        self.is_readable &= is_readable
        return data


async def read_with_zeros(file: File, position: int, size: int) -> tuple[bytes | bytearray, bool]:
    """Returns `size` bytes, with zeros for unreadable pages and after the file's end, and whether it read them all."""
    try:
        data = await file.read(position, size)
        return data.ljust(size, b"\0"), len(data) == size
    except OSError as error:
        if not is_damage(error):
            raise

    first_page = position - position % _PAGE_BYTES
    if position + size <= first_page + _PAGE_BYTES:
        return bytes(size), False
    starts = [position, *range(first_page + _PAGE_BYTES, position + size, _PAGE_BYTES)]
    ends = [*starts[1:], position + size]
    pages = [await read_with_zeros(file, start, end - start) for start, end in zip(starts, ends, strict=True)]
    return b"".join(page for page, _ in pages), False


@dataclass(slots=True)
class _BatchChain:
    """The positions of adjacent intact batches."""

    start: int
    end: int
    base_offset: int = 0
    next_offset: int = 0
    is_proven: bool = False

    def continues_with(self, position: int, header: BatchHeader) -> bool:
        return position == self.end and (self.is_proven or header.base_offset == self.next_offset)


class _DamagedBatch:
    """A batch that the length fields lead to, but that is not intact. Any field of its header may be wrong."""

    def __init__(self, scanner: BatchScanner, position: int, header: memoryview) -> None:
        self._scanner = scanner
        self.start = position
        self.claimed_end = position + size_at(header, 0)
        self.has_magic = header[_MAGIC_POSITION] == MAGIC
        self.is_plausible = scanner.is_plausible(header, 0)
        base_offset, stored_crc, last_offset_delta = _HEADER_FIELDS.unpack_from(header)
        self._stored_crc: int = stored_crc
        self._next_offset = base_offset + last_offset_delta + 1
        self._crc = 0
        self._crc_end = position + CRC_FROM

    async def ends_at(self, position: int, next_offset: int | None) -> bool:
        """Takes growing positions, each with the base offset of the batch there, or None at the end of the file."""
        if self.has_magic and position == self.claimed_end:
            return True
        is_claimed = self.is_plausible and position < self.claimed_end
        if not is_claimed and next_offset not in (None, self._next_offset):
            return False  # among millions of positions, the checksum could match by chance
        while self._crc_end < position:
            data = await self._scanner.read(self._crc_end, min(position - self._crc_end, SLICE_BYTES))
            self._crc = crc32c(data, self._crc)
            self._crc_end += len(data)
        return self._crc == self._stored_crc


class _ChainTracker:
    """Groups the batches of a scan into chains, and follows the length fields through damaged batches."""

    def __init__(self, file: File, scanner: BatchScanner) -> None:
        self._file = file
        self._scanner = scanner
        self.chains: list[_BatchChain] = []
        self.has_ignored_batches = False
        self._boundary = 0
        """The next position at which a batch must start, or the file's size if the length fields lead nowhere."""
        self._damaged: _DamagedBatch | None = None
        """The last damaged batch after the proven ones, which may contain the batches that were found since."""

    async def add(self, position: int, header: BatchHeader) -> None:
        await self._follow_lengths(position)
        await self._ignore_enclosed(position, header.base_offset)

        if not self.chains or not self.chains[-1].continues_with(position, header):
            self.chains.append(_BatchChain(position, position, header.base_offset))
        chain = self.chains[-1]
        chain.end += header.size
        chain.next_offset = header.next_offset
        if position == self._boundary or chain.is_proven:
            chain.is_proven = True
            self._boundary = chain.end
            self._damaged = None

    async def finish(self) -> None:
        """Decides on a chain that ends with the file, which may also have been shortened within a value."""
        size = self._file.size
        await self._ignore_enclosed(size, None)
        is_shortened = self._damaged is not None and self._damaged.is_plausible and self._damaged.claimed_end > size
        if self.chains and self.chains[-1].end == size and not is_shortened:
            proven_ends = [_base_of(self._file.path), *(chain.next_offset for chain in self.chains if chain.is_proven)]
            self.chains[-1].is_proven |= self.chains[-1].base_offset > proven_ends[-1]

    async def _follow_lengths(self, position: int) -> None:
        while self._boundary < position:
            header, _ = await read_with_zeros(self._file, self._boundary, HEADER_SIZE)
            batch = _DamagedBatch(self._scanner, self._boundary, memoryview(header))
            if self._damaged is None or batch.is_plausible:
                self._damaged = batch
            self._boundary = batch.claimed_end if batch.claimed_end >= batch.start + HEADER_SIZE else self._file.size

    async def _ignore_enclosed(self, position: int, next_offset: int | None) -> None:
        """Drops the chains inside the damaged batch, if that ends at `position`."""
        damaged = self._damaged
        if damaged is not None and await damaged.ends_at(position, next_offset):
            self._boundary = position
            while self.chains and self.chains[-1].start > damaged.start:
                self.chains.pop()
                self.has_ignored_batches = True


async def scan_segment(
    files: FileSystem, path: str, known_end: int | None = None, volume: Volume | None = None
) -> ScannedSegment:
    """Reads a whole file. `known_end` is the offset at which it should end, which confirms its last batch."""
    with closing(files.open(path)) as file:
        scanner = BatchScanner(file, volume)
        tracker = _ChainTracker(file, scanner)

        async def read(chains: Iterable[_BatchChain], tracker: _ChainTracker | None = None) -> ScannedSegment:
            segment = ScannedSegment(path, _base_of(path), file.size)
            previous: tuple[int, BatchHeader] | None = None
            for chain in chains:
                async for position, header, _ in scanner.batches(chain.start, chain.end):
                    if tracker is not None:
                        await tracker.add(position, header)
                    if previous is not None:
                        _add_if_in_sequence(segment, *previous, header.base_offset, is_last=False)
                    previous = position, header
            if previous is not None:
                _add_if_in_sequence(segment, *previous, known_end, is_last=True)
            return segment

        segment = await read([_BatchChain(0, file.size)], tracker)
        await tracker.finish()
        unproven = [chain for chain in tracker.chains if not chain.is_proven]
        if unproven or tracker.has_ignored_batches:
            segment = await read(chain for chain in tracker.chains if chain.is_proven)
            segment.unproven_runs = (await read(unproven)).runs
    segment.is_readable = scanner.is_readable
    return segment


def _add_if_in_sequence(
    segment: ScannedSegment, position: int, header: BatchHeader, limit: int | None, *, is_last: bool
) -> None:
    """Adds a batch, unless its offsets contradict those before it, or the `limit` at which later ones start."""
    last = segment.runs[-1] if segment.runs else None
    is_after_damage = position > (0 if last is None else last.position + last.size)
    is_gap_confirmed = (limit is not None and header.next_offset <= limit) or (is_last and is_after_damage)
    if header.base_offset < segment.end or (header.base_offset > segment.end and not is_gap_confirmed):
        return

    if last is None or is_after_damage or header.partition_leader_epoch != last.epoch:
        start = header.base_offset if is_after_damage else segment.end
        follows_damage = is_after_damage or (last is not None and last.follows_damage)
        last = IntactRun(segment.path, position, start, header.partition_leader_epoch, end=start, compacted_until=start)
        last.follows_damage = follows_damage
        segment.runs.append(last)
    last.extend(header)


async def end_of_intact_batches(files: FileSystem, path: str) -> int:
    """Returns the offset after a file's last intact batch, or its base offset. It usually reads only the file's end."""
    base = _base_of(path)
    with closing(files.open(path)) as file:
        scanner = BatchScanner(file)
        end = base
        chain_end = 0
        async for position, header, _ in scanner.batches(max(file.size - SLICE_BYTES, 0), file.size):
            # The read may have started within a batch, and found those in its values.
            end = max(end if position == chain_end else base, header.next_offset)
            chain_end = position + header.size
        if chain_end < file.size:
            end = max([header.next_offset async for _, header, _ in scanner.batches(0, file.size)], default=base)
    return end


async def batches_of(files: FileSystem, run: IntactRun) -> AsyncIterator[tuple[BatchHeader, memoryview]]:
    """Reads a run again. Raises `OSError` at its end if the file has returned other bytes this time."""
    size = 0
    with closing(files.open(run.path)) as file:
        async for _, header, batch in BatchScanner(file).batches(run.position, run.position + run.size):
            size += header.size
            yield header, batch
    if size != run.size:
        raise OSError(f"two reads of {run.path} returned different records: copy the data directory to a healthy disk")


class SegmentDraft:
    """Writes a segment file under a temporary name, so that no crash leaves a part of it. The caller closes it."""

    def __init__(self, files: FileSystem, path: str) -> None:
        self._files = files
        self._path = path
        self._file = files.open(path + CLEANED, create=True)
        self._file.truncate(0)
        self._pending: list[Buffer] = []
        self._pending_bytes = 0

    async def write(self, buffers: Iterable[Buffer]) -> None:
        """Appends to the file, and fsyncs it in slices that delay no producer for long."""
        for buffer in buffers:
            self._pending.append(buffer)
            self._pending_bytes += len(buffer)
        if self._pending_bytes >= SLICE_BYTES:
            await self._sync()

    async def finish(self) -> None:
        """Gives the file its name. The caller fsyncs the directory."""
        await self._sync()
        self._files.rename(self._path + CLEANED, self._path)

    async def _sync(self) -> None:
        self._file.append([b"".join(self._pending)])
        self._pending.clear()
        self._pending_bytes = 0
        await self._file.sync()

    def close(self) -> None:
        """Also removes the file, unless it is finished."""
        self._file.close()
        if self._files.exists(self._path + CLEANED):
            self._files.remove(self._path + CLEANED)


async def copy_run(files: FileSystem, run: IntactRun, path: str, start: int = 0) -> None:
    """Writes a run from offset `start` onward to a new file. The caller fsyncs the directory."""
    with closing(SegmentDraft(files, path)) as draft:
        async for header, batch in batches_of(files, run):
            if header.base_offset >= start:
                await draft.write([batch])
        await draft.finish()


def _base_of(path: str) -> int:
    """Returns the offset in the name of a segment, which may have a further suffix such as `.damaged`."""
    digits = re.search("[0-9]{20}", posixpath.basename(path))
    assert digits is not None, f"{path} is the name of a segment"
    return int(digits[0])


def _intact_header(view: memoryview, position: int) -> BatchHeader | None:
    try:
        header = read_header(view, position)
    except ProtocolError:
        return None
    return header if check_crc(view, position, header) else None
