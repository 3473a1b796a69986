"""Finds out which records of a damaged log survive, in its segments and in the copies in its directory.

The broker surveys a log to decide what to fetch from other replicas, and `sprawl accept-loss` to list what is lost.
Both therefore see the same files, and reach the same result.

A coordinator's log is judged by the state that it can load. Records before its newest complete snapshot are not needed,
and compacted records without such a snapshot after them count as lost.
"""

from __future__ import annotations

from asyncio.tasks import sleep
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from sprawl.base.contract.replica_copies import CopyListing, SegmentVersion
from sprawl.base.contract.replica_loss import ReplicaLoss
from sprawl.base.runtime import Buffer, FileSystem, Runtime
from sprawl.storage.cleanup.snapshots import SNAPSHOT_TOPICS, batches_with_load_offsets
from sprawl.storage.files.damage_markers import lost_records
from sprawl.storage.files.intact_runs import IntactRun, ScannedSegment, batches_of, scan_segment
from sprawl.storage.files.log_bounds import LogBounds
from sprawl.storage.files.log_copies import CopySources, broker_copy, collected_copies, former_copies, is_bucket_copy
from sprawl.storage.files.segment import base_offsets_in, file_name
from sprawl.storage.files.volume import Volume
from sprawl.storage.merge import LogCopy, RunPiece, committed_end, gaps_between, merge_copies, merge_unchanged
from sprawl_protocol.batches import empty_batch
from sprawl_protocol.primitives import INT64_MAX
from sprawl_protocol.records import BatchHeader, read_header


@dataclass(frozen=True, slots=True)
class LogSurvey:
    directory: str
    bounds: LogBounds
    sources: CopySources
    newest_epoch: int
    own_segments: Sequence[ScannedSegment]
    """The replica's present and former segments."""
    collected_segments: Sequence[ScannedSegment]
    pieces: Sequence[RunPiece]
    """Only records that are known to belong to this log. Others may never have been committed, and count as lost."""
    offsets: range
    """The offsets that the local log must cover. Its first piece may start earlier."""
    is_end_known: bool
    is_compacted: bool

    @property
    def lost(self) -> list[range]:
        return gaps_between(self.pieces, self.offsets)

    @property
    def missing(self) -> list[range]:
        """The lost offsets, and those after an unknown end."""
        return gaps_between(self.pieces, self.offsets if self.is_end_known else range(self.offsets.start, INT64_MAX))

    @property
    def is_complete(self) -> bool:
        """True if the log can be rebuilt without an operator's decision."""
        return not self.missing

    @property
    def loss(self) -> ReplicaLoss:
        unasked = (
            broker
            for broker, listings in sorted(self.sources.replicas.items())
            if listings is None or any(self.wanted_from(broker, listing) for listing in listings)
        )
        return ReplicaLoss(
            lost=tuple((gap.start, gap.stop) for gap in self.lost),
            uncertain_from=None if self.is_end_known else self.offsets.stop,
            unasked=tuple(unasked) if self.missing else (),
            is_bucket_unread=bool(self.missing) and self.bounds.is_tiered and not self.sources.is_bucket_read,
        )

    def wanted_from(self, broker: int, listing: CopyListing) -> list[SegmentVersion]:
        """Returns another replica's segments that may have missing records, and are not collected yet."""
        missing = self.missing
        if self.is_compacted and self.lost:  # its copy may have to replace this one
            missing = [range(self.offsets.start, INT64_MAX)]

        copy = f"{self.directory}/{broker_copy(broker, listing)}"
        collected = {segment.path for segment in self.collected_segments}
        segments = [segment for segment in listing.segments if segment.size]
        ends = [*(segment.base for segment in segments[1:]), INT64_MAX]
        return [
            segment
            for segment, end in zip(segments, ends, strict=False)
            if f"{copy}/{file_name(segment.base)}" not in collected
            if any(segment.base < gap.stop and gap.start < end for gap in missing)
        ]


@dataclass(slots=True)
class _CachedScan:
    identity: tuple[str, int]
    segment: ScannedSegment
    aligned: dict[tuple[int, int], range] = field(default_factory=dict)
    """The offsets of the whole batches within each range that a piece has had."""
    snapshots: dict[int, list[range]] = field(default_factory=dict)
    """The offsets of the coordinator's snapshots that end in each run, by the run's position."""


class LogSurveyor:
    """Surveys one log, and reads a file again only if it has changed. The methods raise `OSError`."""

    def __init__(self, runtime: Runtime, directory: str, volume: Volume | None = None) -> None:
        self._runtime = runtime
        self._files = runtime.files
        self._directory = directory
        self._volume = volume
        self._scans: dict[str, _CachedScan] = {}

    async def survey(self, bounds: LogBounds, sources: CopySources, newest_epoch: int) -> LogSurvey:
        """`newest_epoch` is the partition's leader epoch, which no intact batch exceeds."""
        files = self._files
        min_end = max(bounds.end, bounds.local_start, sources.own.end)
        former = await self._runtime.in_disk_thread(partial(former_copies, files, self._directory))
        collected = await self._runtime.in_disk_thread(partial(collected_copies, files, self._directory))
        scanned = {"": await self._scan(self._directory, min_end)}
        for name in (*former, *collected):
            scanned[name] = await self._scan(f"{self._directory}/{name}", None)

        listings = {"": sources.own}
        for broker, listed in sources.replicas.items():
            listings |= {broker_copy(broker, listing): listing for listing in listed or ()}
        copies = [
            replace(copy, is_from_bucket=is_bucket_copy(name))
            for name in scanned | listings
            for copy in _without_overlaps(scanned.get(name, ()), listings.get(name, CopyListing()), newest_epoch)
        ]
        is_compacted = bounds.was_compacted or any(listing.was_compacted for listing in listings.values())

        known_end = self._known_end(bounds, sources, scanned[""], min_end, newest_epoch)
        committed = max(committed_end(listing, sources.unclean_epoch) for listing in listings.values())
        committed = max(committed, sources.tier_end)
        stop = INT64_MAX if known_end is None or known_end < committed else known_end
        merge = partial(merge_copies, copies, unclean_epoch=sources.unclean_epoch, is_compacted=is_compacted)

        start = bounds.local_start
        pieces = await self._merged(merge, range(start, stop))
        if bounds.tier_end is not None and gaps_between(pieces, range(start, bounds.tier_end.offset)):
            start = bounds.tier_end.offset  # consumers read the earlier records from the tier
            pieces = await self._merged(merge, range(start, stop), is_clipped=True)

        end = max(min_end, committed, start, known_end or 0, *(piece.end for piece in pieces[-1:]))
        if bounds.topic in SNAPSHOT_TOPICS and gaps_between(_proven(pieces), range(start, max(end, stop))):
            unchanged = partial(merge_unchanged, copies, unclean_epoch=sources.unclean_epoch)
            start, pieces = await self._loadable(pieces, unchanged, range(start, stop))
            end = max([end, *(piece.end for piece in pieces[-1:])])
        return LogSurvey(
            directory=self._directory,
            bounds=bounds,
            sources=sources,
            newest_epoch=newest_epoch,
            own_segments=[segment for name in ("", *former) for segment in scanned[name]],
            collected_segments=[segment for name in collected for segment in scanned[name]],
            pieces=_proven(pieces),
            offsets=range(start, end),
            is_end_known=stop != INT64_MAX,
            is_compacted=is_compacted,
        )

    def _known_end(
        self, bounds: LogBounds, sources: CopySources, segments: list[ScannedSegment], min_end: int, newest_epoch: int
    ) -> int | None:
        """Returns the log's end offset, or None if the damage may hide later records."""
        if bounds.is_sealed:
            return bounds.end
        if segments and lost_records(self._files, self._directory) is None:
            last = segments[-1]
            if last.has_intact_end and last.end >= min_end and all(run.epoch <= newest_epoch for run in last.runs[-1:]):
                return last.end
        return min_end if sources.own.is_end_known else None

    async def _loadable(
        self, pieces: list[RunPiece], unchanged: Callable[[range], list[RunPiece]], wanted: range
    ) -> tuple[int, list[RunPiece]]:
        """Returns the start and the pieces of a coordinator's log. Keeps `pieces` if they load the same state."""
        load_offset = await self._load_offset(await self._merged(unchanged, wanted), wanted.start)
        has_history = not gaps_between(_proven(pieces), range(wanted.start, load_offset))
        if has_history and all(piece.run.compacted_until <= max(piece.start, load_offset) for piece in pieces):
            return wanted.start, pieces
        return load_offset, await self._merged(unchanged, range(load_offset, wanted.stop), is_clipped=True)

    async def _load_offset(self, unchanged: list[RunPiece], start: int) -> int:
        """Returns the start of the newest snapshot of which the pieces have every record, or else `start`."""
        proven = _proven(unchanged)
        for piece in reversed(proven):
            for snapshot in reversed(await self._snapshots_in(piece.run)):
                if piece.start < snapshot.stop <= piece.end and not gaps_between(proven, snapshot):
                    return max(snapshot.start, start)
        return start

    async def _snapshots_in(self, run: IntactRun) -> list[range]:
        cached = self._scans[run.path].snapshots
        if run.position not in cached:
            cached[run.position] = [
                range(load_offset, header.next_offset)
                async for _, batch in batches_of(self._files, run)
                for header, load_offset in batches_with_load_offsets(batch)
                if load_offset is not None
            ]
        return cached[run.position]

    async def _scan(self, directory: str, end: int | None) -> list[ScannedSegment]:
        """Returns a directory's segments. `end` is where the last one should end, if the directory has all of them."""
        bases = base_offsets_in(self._files, directory)
        segments = []
        for base, next_base in zip(bases, [*bases[1:], end], strict=False):
            path = f"{directory}/{file_name(base)}"
            identity = self._files.identity(path), self._files.modified_ms(path)
            cached = self._scans.get(path)
            if cached is None or cached.identity != identity or not cached.segment.is_readable:
                segment = await scan_segment(self._files, path, None if end is None else next_base, self._volume)
                cached = self._scans[path] = _CachedScan(identity, segment)
            segments.append(cached.segment)
            await sleep(0)
        return segments

    async def _merged(
        self, merge: Callable[[range], list[RunPiece]], wanted: range, *, is_clipped: bool = False
    ) -> list[RunPiece]:
        """Returns pieces that consist of whole batches. Unless `is_clipped`, the first may start before `wanted`."""
        pieces = []
        for merged in await self._runtime.in_thread(partial(merge, wanted)):
            piece = replace(merged, start=max(merged.start, wanted.start)) if is_clipped else merged
            if piece.is_whole:
                pieces.append(piece)
            elif offsets := await self._whole_batches(piece):
                pieces.append(replace(piece, start=offsets.start, end=offsets.stop))
        return pieces

    async def _whole_batches(self, piece: RunPiece) -> range:
        """Returns a piece's offsets without those of any batch that crosses its start or its end."""
        aligned = self._scans[piece.run.path].aligned
        if (piece.start, piece.end) not in aligned:
            start = piece.start
            end = piece.end
            async for header, _ in batches_of(self._files, piece.run):
                if not _is_divisible(header) and header.base_offset < start < header.next_offset:
                    start = header.next_offset
                if not _is_divisible(header) and header.base_offset < end < header.next_offset:
                    end = header.base_offset
            aligned[piece.start, piece.end] = range(start, end)
        return aligned[piece.start, piece.end]


async def batches_in(files: FileSystem, piece: RunPiece) -> AsyncIterator[tuple[BatchHeader, Buffer]]:
    """Yields a piece's batches. Raises `OSError`."""
    async for header, batch in batches_of(files, piece.run):
        start = max(header.base_offset, piece.start)
        end = min(header.next_offset, piece.end)
        if (start, end) == (header.base_offset, header.next_offset):
            yield header, batch
        elif start < end:
            assert _is_divisible(header), "a survey's pieces consist of whole batches"
            part = empty_batch(start, end, header.partition_leader_epoch)
            yield read_header(part), part


def _proven(pieces: Sequence[RunPiece]) -> list[RunPiece]:
    return [piece for piece in pieces if piece.is_proven]


def _is_divisible(header: BatchHeader) -> bool:
    """Returns True for the empty batch that stands for removed ones."""
    return header.record_count == 0 and header.producer_id < 0


def _without_overlaps(segments: Sequence[ScannedSegment], listing: CopyListing, newest_epoch: int) -> list[LogCopy]:
    """Returns a directory as one copy, and as further ones if some files are left over from another time."""
    chains: list[list[ScannedSegment]] = [[]]
    for segment in segments:
        if segment.runs:
            fitting = (chain for chain in chains if not chain or chain[-1].end <= segment.runs[0].start)
            if (chain := next(fitting, None)) is None:
                chains.append([segment])
            else:
                chain.append(segment)

    return [
        LogCopy(
            [run for segment in chain for run in segment.runs if 0 <= run.epoch <= newest_epoch],
            listing if chain is chains[0] else CopyListing(),
        )
        for chain in chains
    ]
