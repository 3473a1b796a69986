"""Tracks where this process wrote batches in the last few minutes, so that they can be sent without being read.

Their checksums were valid then, and they are most likely still in the page cache. Older batches are read and verified
for each reader, because the disk may have corrupted them since.

One position is recorded per `_INTERVAL_BYTES` bytes, regardless of batch size, and a file region spans from one such
position to another. `LogWriter` records positions, and `LogReader` requests regions.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import attrgetter
from typing import Final, NamedTuple

from sprawl.storage.files.segment import Segment

_INTERVAL_BYTES: Final = 256 * 1024
_RETAINED_POSITIONS: Final = 1024
"""Positions that one log retains, which cover at least 256 MB."""
_MAX_AGE_MS: Final = 5 * 60 * 1000
_OFFSET: Final = attrgetter("offset")
_NEAR_END_POSITIONS: Final = 4


class _BatchPosition(NamedTuple):
    offset: int
    position: int
    segment: Segment
    recorded_ms: int


class SegmentPart(NamedTuple):
    """Whole batches in a segment file."""

    segment: Segment
    position: int
    size: int
    next_offset: int


class RecentPositions:
    def __init__(self) -> None:
        self._entries: list[_BatchPosition] = []

    def observe(self, segment: Segment, offset: int, position: int, now_ms: int) -> None:
        """Records that a batch with this base offset is about to be written at `position`."""
        entries = self._entries
        if entries and entries[-1].segment is segment and position - entries[-1].position < _INTERVAL_BYTES:
            return

        entries.append(_BatchPosition(offset, position, segment, now_ms))
        if len(entries) > 2 * _RETAINED_POSITIONS:
            del entries[:_RETAINED_POSITIONS]
        while now_ms - entries[0].recorded_ms > _MAX_AGE_MS:
            del entries[0]

    def clear(self) -> None:
        """Discards all positions, because segments were removed, replaced or truncated."""
        self._entries.clear()

    def next_after(self, offset: int) -> int | None:
        """Returns the offset of the first recorded position after `offset`, or None if only a few follow.

        A reader near the end of the log would need more requests if it stopped there.
        """
        index = bisect_right(self._entries, offset, key=_OFFSET)
        return self._entries[index].offset if 0 < index < len(self._entries) - _NEAR_END_POSITIONS else None

    def part(self, offset: int, max_bytes: int, until: int, now_ms: int) -> SegmentPart | None:
        """Returns the batches from `offset` up to `until`, or None if no recent position has exactly this offset."""
        entries = self._entries
        index = bisect_right(entries, offset, key=_OFFSET) - 1
        if index < 0 or entries[index].offset != offset or not 0 <= now_ms - entries[index].recorded_ms <= _MAX_AGE_MS:
            return None

        first = entries[index]
        segment = first.segment
        end = first.position
        next_offset = offset
        index += 1
        while index < len(entries) and (entry := entries[index]).segment is segment:
            if entry.offset > until or entry.position - first.position > max_bytes:
                return _part(first, end, next_offset)
            end = entry.position
            next_offset = entry.offset
            index += 1

        if segment.next_offset <= until and segment.size - first.position <= max_bytes:
            end = segment.size
            next_offset = segment.next_offset
        return _part(first, end, next_offset)


def _part(first: _BatchPosition, end: int, next_offset: int) -> SegmentPart | None:
    size = end - first.position
    return SegmentPart(first.segment, first.position, size, next_offset) if size else None
