"""Tracks where this process wrote batches in the last few minutes, so that they can be sent without being read.

Their checksums were valid then, and they are most likely still in the page cache. Older batches are read and verified
for each reader, because the disk may have corrupted them since.

One position is recorded per `_STEP` bytes, regardless of batch size, and a file region spans from one such position to
another. `LogWriter` records positions, and `LogReader` requests regions.
"""

from __future__ import annotations

from bisect import bisect_right
from operator import attrgetter
from typing import Final, NamedTuple

from sprawl.storage.files.segment import Segment

_STEP: Final = 256 * 1024
_MAXIMUM: Final = 1024
"""Places that one log remembers: 256 MB or more."""
_TRUSTED_MS: Final = 5 * 60 * 1000
_OFFSET: Final = attrgetter("offset")
_FEW: Final = 4


class _Place(NamedTuple):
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


class RecentPlaces:
    def __init__(self) -> None:
        self._places: list[_Place] = []

    def observe(self, segment: Segment, offset: int, position: int, now_ms: int) -> None:
        """Records that a batch with this base offset is about to be written at `position`."""
        places = self._places
        if places and places[-1].segment is segment and position - places[-1].position < _STEP:
            return
        places.append(_Place(offset, position, segment, now_ms))
        if len(places) > 2 * _MAXIMUM:
            del places[:_MAXIMUM]
        while now_ms - places[0].recorded_ms > _TRUSTED_MS:
            del places[0]

    def clear(self) -> None:
        """Discards all positions, because segments were removed, replaced or truncated."""
        self._places.clear()

    def next_after(self, offset: int) -> int | None:
        """Returns the offset of the first recorded position after `offset`, or None if only a few follow.

        A reader near the end of the log would need more requests if it stopped there.
        """
        at = bisect_right(self._places, offset, key=_OFFSET)
        return self._places[at].offset if 0 < at < len(self._places) - _FEW else None

    def part(self, offset: int, max_bytes: int, until: int, now_ms: int) -> SegmentPart | None:
        """Returns the batches from `offset` up to `until`, or None if no recent position has exactly this offset."""
        places = self._places
        at = bisect_right(places, offset, key=_OFFSET) - 1
        if at < 0 or places[at].offset != offset or not 0 <= now_ms - places[at].recorded_ms <= _TRUSTED_MS:
            return None
        first = places[at]
        segment, end, next_offset = first.segment, first.position, offset
        at += 1
        while at < len(places) and (place := places[at]).segment is segment:
            if place.offset > until or place.position - first.position > max_bytes:
                return _part(first, end, next_offset)
            end, next_offset = place.position, place.offset
            at += 1
        if segment.next_offset <= until and segment.size - first.position <= max_bytes:
            end, next_offset = segment.size, segment.next_offset
        return _part(first, end, next_offset)


def _part(first: _Place, end: int, next_offset: int) -> SegmentPart | None:
    size = end - first.position
    return SegmentPart(first.segment, first.position, size, next_offset) if size else None
