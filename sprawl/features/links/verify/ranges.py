"""Compares one offset range, given the fetch responses of both clusters. It does no I/O.

Batches with the same checksum are equal and are not decoded.

The clusters compact independently. In a compacted topic, a record that only one of them has is therefore *unmatched*
until a later record has the same key. If none does before the end of both logs, consumers of the two clusters would
build different states.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, StrEnum
from hashlib import blake2b
from heapq import merge
from itertools import groupby
from typing import Final, NamedTuple

from sprawl.base.contract.link_findings import RecordRange
from sprawl.features.links.fetcher import whole_batches
from sprawl.features.links.old_formats import converted, has_old_format
from sprawl.records.reading.batches import whole_records
from sprawl_protocol.batches import BatchHeader, check_crc, headers
from sprawl_protocol.compression import MAX_DECOMPRESSED
from sprawl_protocol.records import Record

_MAX_UNMATCHED: Final = 100_000
"""Keys that one range remembers, in about 12 MB. With more, it first reads ahead until all of these are matched."""


class LinkSide(Enum):
    THERE = "the source"
    HERE = "this cluster"


class RecordMismatch(StrEnum):
    """The kinds of difference between two records. These values are persisted."""

    ONLY_THERE = "only-there"
    ONLY_HERE = "only-here"
    KEY = "key"
    VALUE = "value"
    HEADER = "header"
    TIMESTAMP = "timestamp"


_ONE_SIDED_MISMATCH: Final = {LinkSide.THERE: RecordMismatch.ONLY_THERE, LinkSide.HERE: RecordMismatch.ONLY_HERE}


class MissingRecordsError(Exception):
    """A cluster returned no records at an offset at which it must have some."""


@dataclass(frozen=True, slots=True)
class SideAnswer:
    records: bytes
    end: int
    """Offset up to which the side serves this kind of fetch."""
    aborted: Sequence[tuple[int, int]] = ()
    """Producer id and first offset of each aborted transaction."""


class _SideRecord(NamedTuple):
    side: LinkSide
    record: Record
    is_control: bool
    counts: bool
    """True if the record has a key and is visible to `read_committed` consumers."""


class _SideBatches:
    """The whole batches of a fetch response, from an offset on."""

    def __init__(self, side: LinkSide, answer: SideAnswer, start: int) -> None:
        self._side = side
        self._start = start
        self._aborted = answer.aborted
        self._data = converted(answer.records, start, 0) if has_old_format(answer.records) else answer.records
        whole = headers(whole_batches(memoryview(self._data)))
        self.batches = [(position, header) for position, header in whole if header.next_offset > start]
        self.reach = self.batches[-1][1].next_offset if self.batches else answer.end

    def fingerprints(self, end: int) -> set[tuple[int, int, int]]:
        return {
            (header.base_offset, header.crc, 0 if header.is_control else header.record_count)
            for position, header in self.batches
            if header.base_offset < end and check_crc(self._data, position, header)
        }

    def records(self, end: int, skipped: set[int]) -> Iterator[_SideRecord]:
        """Decompresses one piece at a time. `skipped`: base offsets. Raises `ProtocolError`."""
        markers: dict[int, int] = {}
        for position, header in self.batches:
            if header.base_offset >= end:
                return
            if header.is_control:
                markers[header.producer_id] = header.base_offset
            if header.base_offset in skipped or not header.record_count:
                continue
            counts = not header.is_control and not self._is_aborted(header, markers)
            batch = memoryview(self._data)[position : position + header.size]
            for record in whole_records(batch, header, MAX_DECOMPRESSED):
                if header.log_append_time:
                    record.timestamp = -1  # each cluster has its own time for a record that was written back
                if self._start <= record.offset < end:
                    yield _SideRecord(self._side, record, header.is_control, counts and record.key is not None)

    def _is_aborted(self, header: BatchHeader, markers: Mapping[int, int]) -> bool:
        """Returns True if a batch belongs to an aborted transaction.

        `markers` has the offset of each producer's latest marker, which ended its earlier transactions.
        """
        ended = markers.get(header.producer_id, -1)
        return header.is_transactional and any(
            producer == header.producer_id and ended < first <= header.last_offset for producer, first in self._aborted
        )


class RangeComparison:
    def __init__(self, offsets: RecordRange, *, compacted: bool) -> None:
        self.offsets = offsets
        self.compacted = compacted
        self.equal = 0
        """Number of records that are identical in both clusters."""
        self.difference: tuple[int, RecordMismatch] | None = None
        self._position = offsets.start
        self._unmatched: dict[LinkSide, dict[bytes, int]] = {side: {} for side in LinkSide}
        """Offsets by the digests of their keys, in the order of the offsets."""
        self._search_offsets: dict[LinkSide, int] = {}
        """Next offsets of the sides that are searched for the unmatched keys."""

    @property
    def equal_until(self) -> int:
        """Returns the offset below which all records are equal, and from which a new comparison could resume."""
        if self.difference is not None:
            return self.difference[0]
        return min([self._position, *(next(iter(keys.values())) for keys in self._unmatched.values() if keys)])

    @property
    def is_done(self) -> bool:
        return self.difference is not None or self.equal_until >= self.offsets.end

    @property
    def has_unmatched(self) -> bool:
        return any(self._unmatched.values())

    @property
    def is_searching(self) -> bool:
        return bool(self._search_offsets)

    def wanted(self) -> Mapping[LinkSide, int]:
        """Returns the offsets from which the sides must be read next."""
        return dict(self._search_offsets) or dict.fromkeys(LinkSide, self._position)

    def skip_to(self, offset: int) -> None:
        """Leaves out records that a side has deleted meanwhile."""
        if offset > self.equal_until:
            self._position = min(offset, self.offsets.end)
            self._unmatched = {side: {} for side in LinkSide}
            self._search_offsets = {}

    def take(self, answers: Mapping[LinkSide, SideAnswer]) -> None:
        """Processes the fetch responses for `wanted`. Raises `ProtocolError`, `MissingRecordsError`."""
        sides = {side: _SideBatches(side, answers[side], start) for side, start in self.wanted().items()}
        if self._search_offsets:
            self._search(sides, answers)
        else:
            self._compare(sides)
            count = sum(map(len, self._unmatched.values()))
            if count >= _MAX_UNMATCHED or (count and self._position >= self.offsets.end):
                self._search_offsets = dict.fromkeys(LinkSide, self._position)

    def _compare(self, sides: Mapping[LinkSide, _SideBatches]) -> None:
        for side, answer in sides.items():
            if answer.reach <= self._position or not (answer.batches or self.compacted):
                raise MissingRecordsError(f"{side.value} sends no records")
        there, here = sides[LinkSide.THERE], sides[LinkSide.HERE]
        end = min(self.offsets.end, there.reach, here.reach)
        theirs, ours = there.fingerprints(end), here.fingerprints(end)
        needs_all_keys = self.compacted and (theirs != ours or self.has_unmatched)
        alike = set() if needs_all_keys else theirs & ours
        self.equal += sum(count for _, _, count in alike)
        skipped = {offset for offset, _, _ in alike}
        both = merge(there.records(end, skipped), here.records(end, skipped), key=_offset_of)
        for offset, at_offset in groupby(both, key=_offset_of):
            if (mismatch := self._compare_offset(list(at_offset))) is not None:
                self.difference = offset, mismatch
                return
        self._position = end

    def _compare_offset(self, records: Sequence[_SideRecord]) -> RecordMismatch | None:
        """Compares the records of one offset."""
        first = records[0]
        if len(records) > 1:
            if (mismatch := _mismatch_of(first.record, records[1].record)) is not None:
                return mismatch
            self.equal += not first.is_control
        elif not self.compacted:
            return _ONE_SIDED_MISMATCH[first.side]
        if self.compacted and all(record.counts for record in records):
            key = _digest_of(first.record)
            if len(records) == 1 and first.record.value is None:
                self._unmatched[first.side].pop(key, None)  # a value that only the other side has stays there
            else:
                self._match(key)
                if len(records) == 1:
                    self._unmatched[first.side][key] = first.record.offset
        return None

    def _search(self, sides: Mapping[LinkSide, _SideBatches], answers: Mapping[LinkSide, SideAnswer]) -> None:
        for side, answer in sides.items():
            for later in answer.records(answer.reach, set()):
                if later.counts:
                    self._match(_digest_of(later.record))
            self._search_offsets[side] = answer.reach
            if answer.reach >= answers[side].end:
                del self._search_offsets[side]
        oldest = [
            (next(iter(keys.values())), _ONE_SIDED_MISMATCH[side]) for side, keys in self._unmatched.items() if keys
        ]
        if not oldest:
            self._search_offsets = {}
        elif not self._search_offsets:
            self.difference = min(oldest)

    def _match(self, key: bytes) -> None:
        for keys in self._unmatched.values():
            keys.pop(key, None)


def _offset_of(record: _SideRecord) -> int:
    return record.record.offset


def _digest_of(record: Record) -> bytes:
    return blake2b(record.key or b"", digest_size=12).digest()


def _mismatch_of(theirs: Record, ours: Record) -> RecordMismatch | None:
    times_differ = theirs.timestamp != ours.timestamp and -1 not in (theirs.timestamp, ours.timestamp)
    parts = {
        RecordMismatch.KEY: theirs.key != ours.key,
        RecordMismatch.VALUE: theirs.value != ours.value,
        RecordMismatch.HEADER: theirs.headers != ours.headers,
        RecordMismatch.TIMESTAMP: times_differ,
    }
    return next((mismatch for mismatch, differs in parts.items() if differs), None)
