"""Derives one partition's tiered segments from the records of `__sprawl_tier`, without I/O.

Each record either takes effect or is void for a stated reason. Every broker that reads the topic reaches the same state
and voids the same records, so a replaced leader cannot publish segments.

    state            record           written by                                      new state
    (unknown)        COPY_STARTED     the leader that claimed the partition last      COPY_STARTED
    COPY_STARTED     COPY_FINISHED    the leader that started it, if the segment      COPY_FINISHED
                                      continues the chain, lies within a gap, or
                                      replaces others, which become DELETE_STARTED
    COPY_STARTED     DELETE_STARTED   any leader that has not been replaced           DELETE_STARTED
    COPY_FINISHED    DELETE_STARTED   any leader that has not been replaced           DELETE_STARTED
    DELETE_STARTED   DELETE_FINISHED  any leader that has not been replaced           (unknown)

The *chain* is the readable segments, which are finished, in offset order, and do not overlap. A segment that would
leave a gap above the log start offset is void. Records of restores and of versions up to 0.7.0 have no log start
offset, so they can leave gaps, which `upload/gap_repair.py` closes.

An entry may be a page, which stands for many old segments (`upload/paging.py`). Deleting it deletes all of them, and
any other change within a page is void until the page is opened.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from hashlib import sha256
from operator import attrgetter
from typing import Final, Self

from sprawl.storage.cleanup.log_retention import SegmentExtent, aging_since
from sprawl.storage.files.epochs import LeaderEpochs
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import TierSegment


class SegmentState(Enum):
    """The lifecycle states of a remote segment (KIP-405)."""

    COPY_STARTED = "copy-started"
    COPY_FINISHED = "copy-finished"
    DELETE_STARTED = "delete-started"


@dataclass(slots=True)
class Entry:
    segment: TierSegment
    state: SegmentState
    leader_epoch: int
    """Epoch of the leader that wrote the last record about it."""
    since_ms: int
    end_offset: int
    """The end offset (exclusive). It is below the segment's own end if the log was truncated within the segment."""

    def member(self, segment: TierSegment) -> Entry:
        """Returns the catalog entry for one of the segments that this page lists."""
        return Entry(segment, self.state, self.leader_epoch, self.since_ms, segment.end_offset)

    def extent(self, now_ms: int) -> SegmentExtent:
        newest_ms = self.segment.max_timestamp
        since_ms = aging_since(newest_ms, self.since_ms, now_ms) if newest_ms > 0 else self.since_ms
        return SegmentExtent(self.segment.size, since_ms, self.end_offset)


@dataclass(frozen=True, slots=True)
class JournalTail:
    """The location of a diskless partition's newest records, and log state that its segments may not show."""

    section: str = ""
    """The section of a diskless journal that holds all records after the tier's end. Empty: it never had one."""
    until: int = -1
    """The section's end (exclusive) as a journal object number, or -1 while its owner is still writing."""
    log_start: int = 0
    """The log's start after the last DeleteRecords."""
    tiered: int = 0
    """The highest end offset ever uploaded, even if retention has since removed all segments."""
    restored: bool = False
    """True if a leader of the cluster that was lost wrote the section."""

    @property
    def log_end(self) -> int:
        """Returns a lower bound for the log end offset, which holds even if no record is left."""
        return max(self.log_start, self.tiered)


NO_JOURNAL: Final = JournalTail()
_BASE_OFFSET: Final = attrgetter("segment.base_offset")


def digest_of(entries: Iterable[Entry]) -> str:
    return sha256(" ".join(f"{entry.segment.id}:{entry.end_offset}" for entry in entries).encode()).hexdigest()


def uncovered(covered: Iterable[range], start: int, end: int) -> list[range]:
    """Returns the offsets from `start` up to `end` that are in none of the ascending ranges."""
    gaps = []
    for offsets in (*covered, range(end, end)):
        if gap := range(start, min(offsets.start, end)):
            gaps.append(gap)
        start = max(start, offsets.stop)
    return gaps


class Catalog:
    def __init__(self) -> None:
        self.leader_epoch = -1
        """The newest epoch whose leader has claimed the partition, or written a record."""
        self.compacted_until = 0
        """Up to this offset the tier has only the newest record of each key."""
        self.dated_until = 0
        """Below this offset, tombstones and transaction markers have a delete horizon, and no replica's disk has the
        records that they supersede."""
        self.tail = NO_JOURNAL
        self._entries: dict[str, Entry] = {}
        self._chain: list[Entry] = []
        self._unfinished: dict[str, Entry] = {}
        """Entries whose copy or deletion is in progress. There are few, even in a large tier."""
        self._pages: list[TierSegment] = []
        self._runs: list[range] | None = None
        """Caches `runs`."""

    @classmethod
    def of(
        cls,
        leader_epoch: int,
        entries: Iterable[Entry],
        compacted_until: int = 0,
        dated_until: int = 0,
        tail: JournalTail | None = None,
    ) -> Self:
        """Builds a catalog from the entries of another one."""
        catalog = cls()
        catalog.tail = tail or catalog.tail
        catalog.leader_epoch, catalog.compacted_until, catalog.dated_until = leader_epoch, compacted_until, dated_until
        catalog._entries = {entry.segment.id: entry for entry in entries}
        finished = catalog.in_state(SegmentState.COPY_FINISHED)
        catalog._chain = sorted(finished, key=_BASE_OFFSET)
        catalog._pages = [entry.segment for entry in catalog._chain if entry.segment.paged]
        catalog._unfinished = {
            id_: entry for id_, entry in catalog._entries.items() if entry.state is not SegmentState.COPY_FINISHED
        }
        return catalog

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def entries(self) -> list[Entry]:
        return list(self._entries.values())

    @property
    def first(self) -> Entry | None:
        """The chain's first entry."""
        return self._chain[0] if self._chain else None

    @property
    def unfinished(self) -> list[Entry]:
        """Entries whose copy or deletion was started, and not finished."""
        return list(self._unfinished.values())

    @property
    def chain(self) -> list[Entry]:
        """Readable segments and pages. `CatalogReader.walk` yields the segments of both."""
        return list(self._chain)

    @property
    def length(self) -> int:
        """Number of entries in the chain."""
        return len(self._chain)

    @property
    def pages(self) -> Sequence[TierSegment]:
        """The pages of the chain. The list is replaced on every change, and never modified."""
        return self._pages

    @property
    def start_offset(self) -> int:
        """The chain's first offset, or -1 if it is empty."""
        return self._chain[0].segment.base_offset if self._chain else -1

    @property
    def end_offset(self) -> int:
        """The chain's end offset (exclusive), or -1 if it is empty."""
        return self._chain[-1].end_offset if self._chain else -1

    @property
    def size_bytes(self) -> int:
        return sum(entry.segment.size for entry in self._chain)

    @property
    def runs(self) -> Sequence[range]:
        """The contiguous offset ranges of the chain. There are several only if it has gaps."""
        if self._runs is None:
            self._runs = []
            for entry in self._chain:
                start = entry.segment.base_offset
                if self._runs and self._runs[-1].stop == start:
                    start = self._runs.pop().start
                self._runs.append(range(start, entry.end_offset))
        return self._runs

    def missing(self, start: int, end: int) -> list[range]:
        """Returns the offsets from `start` up to `end` that no readable segment covers."""
        return uncovered(self.runs, start, end)

    def is_abandoned(self, segment_tag: str) -> bool:
        """Returns True if the chain lists segments of a bucket that `tier reset` has abandoned."""
        return bool(segment_tag) and not all(entry.segment.id.endswith(segment_tag) for entry in self._chain)

    def get(self, segment_id: str) -> Entry | None:
        return self._entries.get(segment_id)

    def page_at(self, offset: int) -> Entry | None:
        """Returns the readable page that has the offset."""
        entry = self.at_or_after(offset) if self._pages else None
        return entry if entry is not None and entry.segment.paged and entry.segment.base_offset <= offset else None

    def pages_over(self, offset: int) -> list[Entry]:
        """Returns the pages that contain the offset, including those that are being deleted."""
        pages = (entry for entry in (self.page_at(offset), *self._unfinished.values()) if entry and entry.segment.paged)
        return [page for page in pages if page.segment.base_offset <= offset < page.end_offset]

    def at_or_after(self, offset: int) -> Entry | None:
        """Returns the readable segment that has `offset`, or else the next one."""
        index = max(bisect_right(self._chain, offset, key=_BASE_OFFSET) - 1, 0)
        while index < len(self._chain) and self._chain[index].end_offset <= offset:
            index += 1
        return self._chain[index] if index < len(self._chain) else None

    def epochs(self) -> list[tuple[int, int]]:
        """Returns (leader epoch, start offset) of the readable segments, ascending."""
        epochs: list[tuple[int, int]] = []
        for entry in self._chain:
            for epoch, start in entry.segment.epochs:
                if start < entry.end_offset and (not epochs or epoch > epochs[-1][0]):
                    epochs.append((epoch, start))
        return epochs

    def epochs_before(self, offset: int) -> tuple[tuple[int, int], ...]:
        """Returns the epochs of the records that precede `offset` without a gap.

        Earlier epochs are omitted, because an epoch ends where the next one starts, which may be within the gap.
        """
        for run in self.runs:
            if offset - 1 in run:
                return LeaderEpochs(self.epochs()).within(run.start, offset)
        return ()

    def in_state(self, state: SegmentState) -> list[Entry]:
        return [entry for entry in self._entries.values() if entry.state is state]

    def apply(self, record: TierRecord) -> str | None:
        """Applies a record. Returns None if it takes effect or already has, and otherwise the reason why it is void."""
        if record.kind is RecordKind.JOURNAL_LEFT:
            if record.section == self.tail.section:
                self.tail = replace(self.tail, until=record.offset)
            return None
        if record.leader_epoch < self.leader_epoch:
            return (
                f"the record has leader epoch {record.leader_epoch}, but epoch {self.leader_epoch} has already started"
            )
        self.leader_epoch = record.leader_epoch
        match record.kind:
            case RecordKind.CLAIM:
                return None
            case RecordKind.COPY_STARTED:
                return self._copy_started(record)
            case RecordKind.COPY_FINISHED:
                return self._copy_finished(record)
            case RecordKind.DELETE_STARTED:
                return self._delete_started(record)
            case RecordKind.DELETE_FINISHED:
                return self._delete_finished(record)
            case RecordKind.COMPACTED:
                self.compacted_until = max(self.compacted_until, min(record.offset, self.end_offset))
                self.dated_until = max(self.dated_until, min(record.dated, self.end_offset))
                return None
            case RecordKind.CUT:
                return self._cut(record)
            case RecordKind.PAGE_WRITTEN:
                return self._page_written(record)
            case RecordKind.PAGE_OPENED:
                return self._page_opened(record)
            case RecordKind.START:
                self.tail = replace(self.tail, log_start=max(self.tail.log_start, record.offset))
                return None
            case RecordKind.JOURNAL:
                return self._journal(record)
            case RecordKind.JOURNAL_RESTORED:
                self.tail = replace(self.tail, section=record.section, until=record.offset, restored=True)
                return None

    def _page_written(self, record: TierRecord) -> str | None:
        page = record.segment
        if page is None or not page.paged:
            return "it refers to no page"
        if page.id in self._entries:
            return None
        sources = self._chain[self._index_of(page.base_offset) : self._index_of(page.end_offset)]
        if not sources or digest_of(sources) != record.replaces:
            return "the page's segments have changed"
        self._exchange(sources, [page], record)
        return None

    def _page_opened(self, record: TierRecord) -> str | None:
        page = self._entries.get(record.subject)
        if page is None or page.state is not SegmentState.COPY_FINISHED:
            return "the page was deleted from the tier"
        ids = {segment.id for segment in record.segments if segment.id not in self._entries}
        if not 0 < page.segment.paged == len(ids) == len(record.segments):
            return "its segments differ from those of the page"
        self._exchange([page], record.segments, record)
        return None

    def _exchange(self, replaced: Sequence[Entry], segments: Sequence[TierSegment], record: TierRecord) -> None:
        """Replaces segments with the page that lists them, or a page with its segments. No object is deleted."""
        entries = [
            Entry(segment, SegmentState.COPY_FINISHED, record.leader_epoch, record.time_ms, segment.end_offset)
            for segment in segments
        ]
        for entry in replaced:
            del self._entries[entry.segment.id]
        self._entries.update((entry.segment.id, entry) for entry in entries)
        begin = self._index_of(replaced[0].segment.base_offset)
        self._splice(begin, begin + len(replaced), entries)

    def _index_of(self, offset: int) -> int:
        return bisect_left(self._chain, offset, key=_BASE_OFFSET)

    def _splice(self, begin: int, end: int, entries: Sequence[Entry]) -> None:
        """Replaces a slice of the chain. All changes go through here, to keep `pages` and `runs` consistent."""
        removed_ids = {entry.segment.id for entry in self._chain[begin:end] if entry.segment.paged}
        added_pages = [entry.segment for entry in entries if entry.segment.paged]
        self._chain[begin:end] = entries
        self._runs = None
        if removed_ids or added_pages:
            self._pages = sorted(
                [page for page in self._pages if page.id not in removed_ids] + added_pages,
                key=attrgetter("base_offset"),
            )

    def _journal(self, record: TierRecord) -> str | None:
        """Switches the partition to a new journal section, unless the record's predecessor is not the current section.

        That can happen if a leader's earlier write timed out, and it then recorded another section.
        """
        if record.section == self.tail.section:
            return None
        if record.replaces != self.tail.section:
            return f"it continues section {record.replaces!r}, but the newest records are in {self.tail.section!r}"
        self.tail = replace(self.tail, section=record.section, until=-1, restored=False)
        return None

    def _copy_started(self, record: TierRecord) -> str | None:
        segment = record.segment
        if segment is None or segment.end_offset <= segment.base_offset:
            return "it refers to no segment"
        entry = self._entries.get(segment.id)
        if entry is not None:
            return None if entry.state is SegmentState.COPY_STARTED else f"the segment is {entry.state.value}"
        if self.page_at(segment.base_offset) is not None:  # otherwise a late retry would delete its segment
            return "a page already covers its offsets"
        self._entries[segment.id] = self._unfinished[segment.id] = Entry(
            segment, SegmentState.COPY_STARTED, record.leader_epoch, record.time_ms, segment.end_offset
        )
        return None

    def _copy_finished(self, record: TierRecord) -> str | None:
        segment = record.segment
        entry = None if segment is None else self._entries.get(segment.id)
        if segment is None or entry is None:
            return "its upload was not started, or was deleted"
        if entry.state is SegmentState.COPY_FINISHED and entry.segment == segment:
            return None
        if entry.state is not SegmentState.COPY_STARTED:
            return f"the segment is {entry.state.value}"
        if entry.leader_epoch != record.leader_epoch:
            return f"its upload was started in leader epoch {entry.leader_epoch}"
        if (segment.base_offset, segment.end_offset) != (entry.segment.base_offset, entry.segment.end_offset):
            return "its offsets have changed since the upload started"
        rejection = self._replace(record, entry) if record.replaces else self._add(entry, log_start=record.offset)
        if rejection is None:
            if record.dated >= 0:
                self.dated_until = min(self.dated_until, record.dated)
            entry.segment, entry.state, entry.since_ms = segment, SegmentState.COPY_FINISHED, record.time_ms
            self.tail = replace(self.tail, tiered=max(self.tail.tiered, entry.end_offset))
            del self._unfinished[segment.id]
        return rejection

    def _add(self, entry: Entry, *, log_start: int) -> str | None:
        """Appends a segment, or inserts it into a gap. Without a `log_start`, the rules of 0.7.0 apply."""
        base = entry.segment.base_offset
        expected = max(self.end_offset, log_start)
        if log_start >= 0 and base > expected:
            return f"it would leave a gap at offsets {expected} to {base - 1}"

        if (following := self.at_or_after(base)) is not None:
            if log_start < 0 or following.segment.base_offset < entry.end_offset:
                return f"the tier already has offsets up to {self.end_offset}"
            self.compacted_until = min(self.compacted_until, base)

        index = self._index_of(base)
        self._splice(index, index, [entry])
        return None

    def _replace(self, record: TierRecord, replacement: Entry) -> str | None:
        """Replaces one or more consecutive segments, starting with `record.replaces`."""
        first = self._entries.get(record.replaces)
        if first is None or first.state is not SegmentState.COPY_FINISHED:
            return "the segment that it replaces was deleted from the tier"
        begin = end = self._index_of(first.segment.base_offset)
        while end < len(self._chain) and self._chain[end].segment.base_offset < replacement.end_offset:
            end += 1
        replaced = self._chain[begin:end]
        if not replaced or (replacement.segment.base_offset, replacement.end_offset) != (
            first.segment.base_offset,
            replaced[-1].end_offset,
        ):
            return "its offsets differ from those of the segments that it replaces"
        self._splice(begin, end, [replacement])
        for entry in replaced:
            self._begin_deletion(entry, record)
        return None

    def _delete_started(self, record: TierRecord) -> str | None:
        entry = self._entries.get(record.subject)
        if entry is None:
            return "there is no such segment"
        if entry.state is SegmentState.DELETE_STARTED:
            return None
        if entry.state is SegmentState.COPY_FINISHED:
            index = self._index_of(entry.segment.base_offset)
            self._splice(index, index + 1, [])
        self._begin_deletion(entry, record)
        return None

    def _delete_finished(self, record: TierRecord) -> str | None:
        entry = self._entries.get(record.subject)
        if entry is None:
            return None
        if entry.state is not SegmentState.DELETE_STARTED:
            return f"the segment is {entry.state.value}"
        del self._entries[record.subject], self._unfinished[record.subject]
        return None

    def _cut(self, record: TierRecord) -> str | None:
        if (page := self.page_at(record.offset)) is not None and page.segment.base_offset < record.offset:
            return "the offset is within a page"
        self.compacted_until = min(self.compacted_until, record.offset)
        self.dated_until = min(self.dated_until, record.offset)
        index = self._index_of(record.offset)
        for entry in reversed(self._chain[index:]):
            self._begin_deletion(entry, record)
        self._splice(index, self.length, [])
        if self._chain:
            self._chain[-1].end_offset = min(self._chain[-1].end_offset, record.offset)
        return None

    def _begin_deletion(self, entry: Entry, record: TierRecord) -> None:
        self._unfinished[entry.segment.id] = entry
        entry.state = SegmentState.DELETE_STARTED
        entry.leader_epoch = record.leader_epoch
        entry.since_ms = record.time_ms
