"""Chooses, from several damaged copies of a log, the records that form its most complete history. It does no I/O.

- **One history.** Leader epochs only grow along a log. A copy loses its records from the offset at which better
  evidence has another epoch, because its leader was replaced before they were committed. The best evidence is the
  epochs below a replica's high watermark, then the log's own records, and then the copy with the newest epoch.
- **One compaction.** Replicas compact independently, so mixing them could separate aborted records from their marker,
  or a value from its tombstone. A batch that compaction has changed may therefore follow only batches of its own copy,
  as on a follower. The result is the most complete copy, with unchanged batches of the others after its compacted part.
  Another copy takes its place only if that result has the same offsets and more, or is less compacted.
- **The first batches after damage** may be part of a record, so they yield to a run that starts before them.
- **A coordinator's state** is only in unchanged batches, because its compaction keeps nothing but tombstones. Its
  copies can therefore also be merged without their compacted parts (`merge_unchanged`).
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Final, Self

from sprawl.base.contract.replica_copies import CopyListing
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.storage.files.intact_runs import IntactRun
from sprawl_protocol.primitives import INT64_MAX

_START: Final = attrgetter("start")
_END: Final = attrgetter("end")


@dataclass(frozen=True, slots=True)
class LogCopy:
    runs: Sequence[IntactRun]
    """In the order of their offsets, without overlaps."""
    listing: CopyListing
    is_from_bucket: bool = False
    """True for an uploaded segment. Its records were committed, unless an unclean election has discarded them since."""

    @property
    def newest(self) -> tuple[int, int]:
        """The leader epoch and end offset of the last record that this copy has had."""
        listed = [(epoch, self.listing.end) for epoch, start in self.listing.epochs if start < self.listing.end]
        return max([*listed, *((run.epoch, run.end) for run in self.runs[-1:])], default=(-1, 0))


@dataclass(frozen=True, slots=True)
class RunPiece:
    """The part of a run that the merged log uses."""

    run: IntactRun
    start: int
    end: int
    is_proven: bool = True
    """False for records of another copy that may never have been committed."""

    @property
    def is_whole(self) -> bool:
        return (self.start, self.end) == (self.run.start, self.run.end)


def merge_copies(copies: Sequence[LogCopy], wanted: range, unclean_epoch: int, *, is_compacted: bool) -> list[RunPiece]:
    """Returns the pieces for the `wanted` offsets, in order. The first copy is the log's own, which wins a tie."""
    ranked = _ranked(copies)
    bases = [copy for copy in ranked if not copy.is_from_bucket] if is_compacted else ranked[:1]
    merges = [_Merge(ranked, wanted, unclean_epoch).around(base, is_compacted=is_compacted) for base in bases]
    required = max(merges, key=attrgetter("offsets_from_base")).pieces
    candidates = (merge.pieces for merge in merges if _covers(merge.pieces, required, wanted.start))
    return max(candidates, key=lambda pieces: (_offset_count(pieces, wanted.start), -_compacted_until(pieces)))


def merge_unchanged(copies: Sequence[LogCopy], wanted: range, unclean_epoch: int) -> list[RunPiece]:
    """Returns pieces like `merge_copies`, but leaves a gap wherever all copies are compacted."""
    return _Merge(_ranked(copies), wanted, unclean_epoch).of_unchanged_batches().pieces


def _ranked(copies: Sequence[LogCopy]) -> list[LogCopy]:
    return [copies[0], *sorted(copies[1:], key=attrgetter("newest"), reverse=True)]


def _covers(pieces: Sequence[RunPiece], required: Sequence[RunPiece], start: int) -> bool:
    return not any(gaps_between(pieces, range(max(piece.start, start), piece.end)) for piece in required)


def _offset_count(pieces: Sequence[RunPiece], start: int) -> int:
    return sum(piece.end - max(piece.start, start) for piece in pieces)


def _compacted_until(pieces: Sequence[RunPiece]) -> int:
    return max((piece.run.compacted_until for piece in pieces if piece.run.compacted_until > piece.start), default=0)


def pieces_within(pieces: Sequence[RunPiece], offsets: range) -> Sequence[RunPiece]:
    """Returns those of the ordered pieces that start before the range's end, and end after its start."""
    return pieces[bisect_right(pieces, offsets.start, key=_END) : bisect_left(pieces, offsets.stop, key=_START)]


def gaps_between(pieces: Sequence[RunPiece], wanted: range) -> list[range]:
    """Returns the `wanted` offsets that none of the ordered pieces has."""
    overlapping = pieces_within(pieces, wanted)
    starts = [wanted.start, *map(_END, overlapping)]
    stops = [*map(_START, overlapping), wanted.stop]
    return [range(start, stop) for start, stop in zip(starts, stops, strict=True) if start < stop]


def committed_end(listing: CopyListing, unclean_epoch: int) -> int:
    """Returns a replica's high watermark, or 0 if a recorded decision may have discarded records below it."""
    is_current = LeaderEpochs(listing.epochs).epoch_of(listing.high_watermark - 1) >= max(unclean_epoch, 0)
    return listing.high_watermark if is_current else 0


class _History:
    """The offsets that are known to belong to each leader epoch."""

    def __init__(self) -> None:
        self._epochs: dict[int, range] = {}

    def fitting_end(self, epoch: int, start: int, end: int) -> int:
        """Returns the offset up to which records of `epoch` agree with this history, which may be `start`."""
        for known_epoch, offsets in self._epochs.items():
            if known_epoch < epoch and offsets.stop > start:
                return start
            if known_epoch > epoch:
                end = min(end, offsets.start)
        return max(start, end)

    def end_of(self, epoch: int) -> int:
        """Returns the offset up to which the epoch's leader is known to have written this history, or 0."""
        return self._epochs[epoch].stop if epoch in self._epochs else 0

    def add(self, epoch: int, start: int, end: int) -> None:
        known = self._epochs.get(epoch, range(start, end))
        self._epochs[epoch] = range(min(known.start, start), max(known.stop, end))

    def add_listed(self, listing: CopyListing, until: int) -> None:
        """Adds a replica's epochs below `until`, up to the first one that contradicts this history."""
        for epoch, start, end in _listed_epochs(listing, until):
            fitting_end = self.fitting_end(epoch, start, end)
            if fitting_end > start:
                self.add(epoch, start, fitting_end)
            if fitting_end < end:
                return


class _Merge:
    def __init__(self, ranked: Sequence[LogCopy], wanted: range, unclean_epoch: int) -> None:
        self.pieces: list[RunPiece] = []
        self.offsets_from_base = 0
        self._ranked = ranked
        self._wanted = wanted
        self._history = _History()
        self._proven = _History()
        """The part of the history that does not depend on uncommitted records of other copies."""
        own = ranked[0]

        for history in (self._history, self._proven):
            for copy in ranked:
                history.add_listed(copy.listing, committed_end(copy.listing, unclean_epoch))
        for run in self._live_runs(own):
            if (end := self._history.fitting_end(run.epoch, run.start, run.end)) > run.start:
                for history in (self._history, self._proven):
                    history.add(run.epoch, run.start, end)
        for history in (self._history, self._proven):
            history.add_listed(own.listing, own.listing.end)
        for run in (run for copy in ranked if copy.is_from_bucket for run in copy.runs if run.epoch >= unclean_epoch):
            self._proven.add(run.epoch, run.start, run.end)

    def around(self, base: LogCopy, *, is_compacted: bool) -> Self:
        """Takes all records of the `base` copy, and fills its gaps from the others."""
        for run in self._live_runs(base):
            self._fill(run, run.start)
        self.offsets_from_base = _offset_count(self.pieces, self._wanted.start)
        compacted_until = _compacted_until(self.pieces)
        for copy in self._ranked:
            for run in self._live_runs(copy) if copy is not base else ():
                self._fill(run, max(run.compacted_until, compacted_until) if is_compacted else run.start)
        return self

    def of_unchanged_batches(self) -> Self:
        for copy in self._ranked:
            for run in self._live_runs(copy):
                self._fill(run, run.compacted_until)
        return self

    def _live_runs(self, copy: LogCopy) -> list[IntactRun]:
        """Returns the runs of the epochs that are part of the history, the most reliable ones first.

        No checksum covers a batch's epoch, so a single batch must not displace a longer run, or one that is indexed.
        """
        listed = _listed_epochs(copy.listing, copy.listing.end)
        dead = {epoch for epoch, start, end in listed if self._history.fitting_end(epoch, start, end) == start}
        epochs = LeaderEpochs(copy.listing.epochs)
        runs = (run for run in copy.runs if run.epoch not in dead and run.end > self._wanted.start)
        return sorted(runs, key=lambda run: (run.batches > 1, epochs.epoch_of(run.start) == run.epoch), reverse=True)

    def _fill(self, run: IntactRun, start: int) -> None:
        """Uses a run from `start` onward, wherever no piece has its offsets yet."""
        end = self._history.fitting_end(run.epoch, run.start, min(run.end, self._wanted.stop))
        proven_end = self._proven.end_of(run.epoch)
        for piece in pieces_within(self.pieces, range(start, end)):
            until = min(end, piece.end)
            is_doubtful = piece.run.follows_damage and start < piece.run.start
            is_unchanged = max(run.compacted_until, piece.run.compacted_until) <= piece.start
            if is_doubtful and is_unchanged and until <= proven_end:
                index = bisect_left(self.pieces, piece.start, key=_START)
                self.pieces[index : index + 1] = [replace(piece, start=until)] if until < piece.end else []

        for gap in gaps_between(self.pieces, range(start, end)):
            if gap.stop > self._wanted.start:
                middle = max(gap.start, min(proven_end, gap.stop))
                for piece in (RunPiece(run, gap.start, middle), RunPiece(run, middle, gap.stop, is_proven=False)):
                    if piece.end > max(piece.start, self._wanted.start):
                        insort(self.pieces, piece, key=_START)
                self._history.add(run.epoch, gap.start, gap.stop)


def _listed_epochs(listing: CopyListing, until: int) -> Iterator[tuple[int, int, int]]:
    """Yields each epoch with its start and end offset, below `until`."""
    ends: Iterable[int] = [*(start for _, start in listing.epochs[1:]), INT64_MAX]
    for (epoch, start), end in zip(listing.epochs, ends, strict=False):
        if start < until:
            yield epoch, start, min(end, until)
