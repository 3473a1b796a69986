"""Decides how `salvage.py` ends the transactions whose markers may have been in a log's lost offsets. It does no I/O.

Without its marker, a transaction would stay open, or share the outcome of its producer's next transaction. A *fragment*
is a sequence of one producer's intact transactional batches without a marker or lost offsets between them, so it has
one outcome. That outcome is an abort, unless the log or an index proves a commit.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter

from sprawl.base.runtime import Buffer
from sprawl.storage.files.transactions import AbortedBatches
from sprawl_protocol.primitives import INT64_MAX
from sprawl_protocol.records import BatchHeader
from sprawl_protocol.transaction_markers import TransactionMarker, build_marker, read_marker


@dataclass(frozen=True, slots=True)
class IndexedOutcomes:
    """The index's transactions below the offset `end`. Those that are neither aborted nor open were committed."""

    end: int = 0
    aborted: AbortedBatches = field(default_factory=AbortedBatches)
    open: Mapping[int, int] = field(default_factory=dict)
    """First offsets of the transactions that were open at `end`, by producer ID."""
    start: int = 0
    """The index may lack the aborts of earlier records."""


@dataclass(frozen=True, slots=True)
class TransactionSpan:
    """The transactional records of one producer within an offset range."""

    producer_id: int
    offsets: range

    def contains(self, header: BatchHeader) -> bool:
        return header.is_transactional and header.producer_id == self.producer_id and header.base_offset in self.offsets


@dataclass(slots=True)
class MarkerPlan:
    markers: dict[int, bytearray] = field(default_factory=dict)
    """The new marker batches, by the lost offset that each one takes."""
    in_doubt: list[TransactionSpan] = field(default_factory=list)
    """Records that are aborted because their outcome is unknown."""
    removed: list[TransactionSpan] = field(default_factory=list)
    """Aborted records that must be removed, because no lost offset is left for their marker."""


@dataclass(slots=True)
class _Fragment:
    first_offset: int
    last_batch: BatchHeader
    coordinator_epoch: int
    next_offset: int = INT64_MAX
    """Offset of the producer's next intact batch or marker."""
    successor: _Fragment | TransactionMarker | None = None
    """The fragment or marker at `next_offset`."""
    commit: bool | None = None
    """The outcome. None before it is decided, and if the transaction is still running."""
    is_in_doubt: bool = False

    @property
    def span(self) -> TransactionSpan:
        return TransactionSpan(self.last_batch.producer_id, range(self.first_offset, self.last_batch.next_offset))


class LostMarkers:
    """Observes a log's intact batches and lost offsets in order, and then plans the markers."""

    def __init__(self, indexes: Sequence[IndexedOutcomes]) -> None:
        """Takes the outcomes that the indexes of several replicas have. The first that has one decides it."""
        self._indexes = indexes
        self._gaps: list[range] = []
        self._open: dict[int, _Fragment] = {}
        self._interrupted: dict[int, _Fragment] = {}
        """The fragments that are followed by lost offsets, by first offset."""
        self._coordinator_epochs: defaultdict[int, int] = defaultdict(int)

    def observe_gap(self, offsets: range) -> None:
        self._gaps.append(offsets)
        self._interrupted.update((fragment.first_offset, fragment) for fragment in self._open.values())

    def observe_batch(self, header: BatchHeader, batch: Buffer) -> None:
        producer_id = header.producer_id
        if producer_id < 0:
            return

        previous = self._open.pop(producer_id, None)
        successor: _Fragment | TransactionMarker | None = None
        if header.is_control and (marker := read_marker(batch, 0, header)) is not None:
            self._coordinator_epochs[producer_id] = marker.coordinator_epoch
            successor = marker
        elif header.is_transactional and not header.is_control:
            if previous is not None and previous.first_offset not in self._interrupted:
                previous.last_batch = header
                self._open[producer_id] = previous
                return
            successor = _Fragment(header.base_offset, header, self._coordinator_epochs[producer_id])
            self._open[producer_id] = successor

        if previous is not None:
            previous.next_offset = header.base_offset
            previous.successor = successor
            previous.commit = successor.commit if isinstance(successor, TransactionMarker) else None

    def plan(self) -> MarkerPlan:
        fragments = sorted(self._interrupted.values(), key=attrgetter("first_offset"))
        for fragment in reversed(fragments):
            self._decide(fragment)
        plan = MarkerPlan(in_doubt=[fragment.span for fragment in fragments if fragment.is_in_doubt])

        # A fragment needs no marker if its successor has the same outcome.
        unmarked = []
        for fragment in fragments:
            successor = fragment.successor
            if fragment.commit != (None if successor is None else successor.commit):
                unmarked.append(fragment)
            elif isinstance(successor, _Fragment):
                successor.first_offset = fragment.first_offset

        # Aborts come last, because removing their records has the same effect as a marker.
        for fragment in sorted(unmarked, key=lambda fragment: (not fragment.commit, fragment.next_offset)):
            self._place_marker(fragment, plan)
        return plan

    def _decide(self, fragment: _Fragment) -> None:
        if not any(self._decide_by(indexed, fragment) for indexed in self._indexes):
            fragment.commit = False
            fragment.is_in_doubt = True

    def _decide_by(self, indexed: IndexedOutcomes, fragment: _Fragment) -> bool:
        """Returns False if the index does not have the fragment's outcome."""
        batch = fragment.last_batch
        successor = fragment.successor
        if batch.base_offset < indexed.start:
            return False
        if indexed.aborted.transaction_of(batch) is not None:
            fragment.commit = False
        elif batch.base_offset < indexed.open.get(batch.producer_id, indexed.end):
            fragment.commit = True
        elif self._gaps_after(fragment)[-1].stop <= indexed.end:  # it was still open after these gaps
            fragment.commit = None if successor is None else successor.commit
            fragment.is_in_doubt = isinstance(successor, _Fragment) and successor.is_in_doubt
        else:
            return False
        return True

    def _place_marker(self, fragment: _Fragment, plan: MarkerPlan) -> None:
        free = (offset for gap in self._gaps_after(fragment) for offset in gap if offset not in plan.markers)
        offset = next(free, None)
        if offset is None:
            plan.removed.append(fragment.span)
            if fragment.commit:  # the index contradicts the log
                plan.in_doubt.append(fragment.span)
            return

        batch = fragment.last_batch
        marker = TransactionMarker(bool(fragment.commit), fragment.coordinator_epoch)
        plan.markers[offset] = build_marker(marker, batch.producer_id, batch.producer_epoch, batch.max_timestamp)

    def _gaps_after(self, fragment: _Fragment) -> Sequence[range]:
        """Returns the lost offsets between a fragment and its successor."""
        first = bisect_right(self._gaps, fragment.last_batch.base_offset, key=attrgetter("start"))
        end = bisect_right(self._gaps, fragment.next_offset, key=attrgetter("start"))
        return self._gaps[first:end]
