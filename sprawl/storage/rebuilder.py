"""Writes the segments of a rebuilt log from a survey, beside the damaged ones. `log/rebuild.py` then installs them.

Every surviving batch keeps its offsets, and a file that needs no change is only moved. An empty batch replaces lost
offsets, as after compaction, so that consumers skip past them. New markers end the transactions that may have ended
there (`lost_markers.py`). Offsets that are known to have been used are never reused.
"""

from __future__ import annotations

import posixpath
from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from itertools import pairwise
from operator import attrgetter

from msgspec.structs import replace

from sprawl.base.contract.replica_loss import AcceptedLoss
from sprawl.base.runtime import Buffer, FileSystem
from sprawl.storage.files.disk_work import DiskWork
from sprawl.storage.files.intact_runs import IntactRun, ScannedSegment, SegmentDraft
from sprawl.storage.files.log_bounds import LogBounds
from sprawl.storage.files.log_copies import create_copy
from sprawl.storage.files.segment import file_name
from sprawl.storage.files.segments import MAX_OFFSET_DELTA
from sprawl.storage.log.rebuild import REBUILT, RebuildPlan
from sprawl.storage.lost_markers import MarkerPlan
from sprawl.storage.merge import RunPiece, gaps_between, pieces_within
from sprawl.storage.survey import LogSurvey, batches_in
from sprawl_protocol.batches import NO_TIMESTAMP, empty_batch, stamp_max_timestamp, stamped
from sprawl_protocol.records import read_header


class LogRebuilder:
    def __init__(self, files: FileSystem, disk: DiskWork, survey: LogSurvey, markers: MarkerPlan) -> None:
        self._files = files
        self._disk = disk
        self._survey = survey
        self._markers = markers
        self._scanned = {segment.path: segment for segment in (*survey.own_segments, *survey.collected_segments)}

        bases = self._bases()
        skips_start = self._may_skip_lost_start()
        if skips_start:
            first = survey.pieces[0].start if survey.pieces else survey.offsets.stop
            bases = bases[bisect_right(bases, first) - 1 :] if survey.pieces else [first]
        end = max(survey.offsets.stop, max(markers.markers, default=-1) + 1)
        self._segments = [range(base, stop) for base, stop in pairwise([*bases, end])]

        former = survey.bounds
        skips_history = survey.offsets.start > former.local_start
        start = max(former.start, bases[0]) if (skips_start or skips_history) and not former.is_tiered else former.start
        has_lost_start = skips_start and start > former.start
        self.bounds: LogBounds = replace(
            former,
            start=start,
            first_segment=bases[0],
            end=end,
            was_compacted=survey.is_compacted,
            tier_end=None,
            is_sealed=False,
            in_segments=end,
            lost_from=former.start if former.lost_from is None and has_lost_start else former.lost_from,
            accepted_loss=self._accepted_loss(),
            expired_until=self._expired_until(),
            epochs=(),
        )
        """The bounds of the new log."""

    def _accepted_loss(self) -> AcceptedLoss | None:
        earlier = self._survey.bounds.accepted_loss
        changed = [gap.start for gap in self._survey.lost] + [span.offsets.start for span in self._markers.removed]
        if not changed:
            return earlier
        return AcceptedLoss(self._survey.newest_epoch, min(changed + ([earlier.offset] if earlier else [])))

    def _expired_until(self) -> int:
        """Assumes that a tombstone or marker has expired wherever compaction has changed another copy."""
        survey = self._survey
        collected = {segment.path for segment in survey.collected_segments} if survey.is_compacted else set()
        ends = (
            min(piece.run.compacted_until, piece.end)
            for piece in survey.pieces
            if piece.run.path in collected and piece.run.compacted_until > piece.start
        )
        return max([survey.bounds.expired_until, *ends])

    def _bases(self) -> list[int]:
        """Returns the new base offsets, which are those of the files that the records come from, where possible."""
        survey = self._survey
        bases = {min([survey.offsets.start, *(piece.start for piece in survey.pieces[:1])])}
        bases |= {piece.start for piece in survey.pieces if piece.start == self._scanned[piece.run.path].base}
        own_bases = (segment.base for segment in survey.own_segments if segment.directory == survey.directory)
        for base in own_bases:
            is_within_piece = bool(pieces_within(survey.pieces, range(base, base)))
            if survey.offsets.start <= base <= survey.offsets.stop and not is_within_piece:
                bases.add(base)
        return sorted(bases)

    def _may_skip_lost_start(self) -> bool:
        """Returns True if the log may start after its lost oldest segments. Other replicas then delete theirs."""
        survey = self._survey
        bounds = survey.bounds
        loss = survey.loss
        if not loss.lost or loss.lost[0][0] > survey.offsets.start or loss.unasked:
            return False
        if bounds.is_tiered:
            return loss.is_bucket_unread  # empty batches would hide the records that the tier may have
        start, end = loss.lost[0]
        runs = (run for segment in self._scanned.values() for run in segment.runs)
        return bounds.start == bounds.local_start and not any(run.start < end and start < run.end for run in runs)

    async def write(self) -> RebuildPlan:
        """Makes all segments of the new log durable, without changing the present log. Raises `OSError`."""
        directory = self._survey.directory
        if self._files.exists(f"{directory}/{REBUILT}"):
            await self._disk.run(self._files.remove_tree, f"{directory}/{REBUILT}")
        rebuilt = await self._disk.run(create_copy, self._files, directory, REBUILT)

        paths = {}
        for offsets in self._segments:
            path = paths[offsets.start] = self._unchanged_file(offsets) or f"{rebuilt}/{file_name(offsets.start)}"
            if path in self._scanned:
                with closing(self._files.open(path)) as file:
                    await file.sync()  # without a checkpoint, the next start would take unsynced bytes for a torn end
            else:
                with closing(SegmentDraft(self._files, path)) as draft:
                    async for batch in self._batches(offsets):
                        await draft.write([batch])
                    await draft.finish()
        await self._disk.run(self._files.sync_dir, rebuilt)

        unused = (segment for segment in self._survey.own_segments if paths.get(segment.base) != segment.path)
        return RebuildPlan(
            segments={base: posixpath.relpath(path, directory) for base, path in paths.items()},
            set_aside=[posixpath.relpath(segment.path, directory) for segment in unused if self._loses(segment)],
        )

    def _unchanged_file(self, offsets: range) -> str | None:
        """Returns the path of a file that is exactly the segment with these offsets."""
        pieces = pieces_within(self._survey.pieces, offsets)
        if not pieces or self._removes_records_in(offsets):
            return None
        segment = self._scanned[pieces[0].run.path]
        is_whole = all(piece.is_whole and not piece.run.has_gaps for piece in pieces)
        is_same = [piece.run for piece in pieces] == segment.runs and range(segment.base, segment.end) == offsets
        is_usable = segment.is_intact and not gaps_between(pieces, offsets)
        return segment.path if is_whole and is_same and is_usable else None

    def _removes_records_in(self, offsets: range) -> bool:
        spans = (span.offsets for span in self._markers.removed)
        return any(span.start < offsets.stop and offsets.start < span.stop for span in spans)

    def _loses(self, segment: ScannedSegment) -> bool:
        """Returns True if a file has records that the new log lacks, or damaged bytes that may be lost records."""
        if not segment.is_intact and self._survey.missing:
            return True
        return not all(map(self._keeps, segment.runs))

    def _keeps(self, run: IntactRun) -> bool:
        offsets = range(max(run.start, self._survey.offsets.start), run.end)
        if not offsets:
            return True
        if gaps_between(self._survey.pieces, offsets) or self._removes_records_in(offsets):
            return False
        return all(
            piece.run is run or (piece.run.epoch == run.epoch and piece.run.compacted_until <= piece.start)
            for piece in pieces_within(self._survey.pieces, offsets)
        )

    async def _batches(self, offsets: range) -> AsyncIterator[Buffer]:
        pieces = pieces_within(self._survey.pieces, offsets)
        filler = _Filler(self._markers, self._epoch_before(offsets.start), self._filler_timestamp(offsets, pieces))
        offset = offsets.start
        for piece in pieces:
            async for header, batch in batches_in(self._files, piece):
                if not any(span.contains(header) for span in self._markers.removed):
                    for filling in filler.batches(range(offset, header.base_offset)):
                        yield filling
                    yield batch
                    offset = header.next_offset
                    filler.epoch = header.partition_leader_epoch
        for filling in filler.batches(range(offset, offsets.stop)):
            yield filling

    def _epoch_before(self, offset: int) -> int:
        """Returns the epoch of the last record before `offset`, or one that is valid after the cloud tier's records."""
        survey = self._survey
        if earlier := bisect_left(survey.pieces, offset, key=attrgetter("start")):
            return survey.pieces[earlier - 1].run.epoch
        return survey.pieces[0].run.epoch if survey.pieces else survey.newest_epoch

    def _filler_timestamp(self, offsets: range, pieces: Sequence[RunPiece]) -> int:
        """Dates a segment without records just before its successor, because it would otherwise block retention."""
        later = next((piece for piece in self._survey.pieces if piece.start >= offsets.stop), None)
        return NO_TIMESTAMP if pieces or later is None else max(later.run.max_timestamp - 1, NO_TIMESTAMP)


@dataclass(slots=True)
class _Filler:
    markers: MarkerPlan
    epoch: int
    timestamp: int

    def batches(self, offsets: range) -> Iterator[Buffer]:
        """Yields the markers that are planned for these offsets, and empty batches for the rest."""
        start = offsets.start
        for offset in sorted(offset for offset in self.markers.markers if offset in offsets) if offsets else ():
            yield from self._empty(start, offset)
            yield stamped(self.markers.markers[offset], offset, self.epoch)
            start = offset + 1
        yield from self._empty(start, offsets.stop)

    def _empty(self, start: int, end: int) -> Iterator[Buffer]:
        for base in range(start, end, MAX_OFFSET_DELTA):
            batch = empty_batch(base, min(end, base + MAX_OFFSET_DELTA), self.epoch)
            stamp_max_timestamp(batch, 0, read_header(batch), self.timestamp)
            yield batch
