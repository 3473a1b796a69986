"""Positions and file regions of recently written batches."""

from __future__ import annotations

from typing import Any, cast

from sprawl.storage.files.segment import Segment
from sprawl.storage.log.recent_places import RecentPositions

KB = 1024
MINUTE = 60_000
ALL = 1 << 40


def segment(base: int = 0) -> Segment:
    return Segment(base, cast(Any, None), 0, base)


def write(places: RecentPositions, to: Segment, batches: int, size: int, now_ms: int = 0) -> None:
    """Writes batches of ten records."""
    for _ in range(batches):
        places.observe(to, to.next_offset, to.size, now_ms)
        to.size += size
        to.next_offset += 10


def test_file_region_spans_recorded_positions() -> None:
    places, file = RecentPositions(), segment()
    write(places, file, 100, 64 * KB)
    part = places.part(0, 1024 * KB, ALL, 0)
    assert part is not None
    assert (part.position, part.size, part.next_offset) == (0, 1024 * KB, 160)
    part = places.part(160, 1000 * KB, ALL, 0)
    assert part is not None
    assert (part.position, part.size, part.next_offset) == (1024 * KB, 768 * KB, 280)


def test_file_region_ends_at_the_read_limit() -> None:
    places, file = RecentPositions(), segment()
    write(places, file, 8, 256 * KB)
    assert places.part(0, ALL, 9, 0) is None
    for until, size in ((10, 256), (39, 768), (80, 2048), (ALL, 2048)):
        part = places.part(0, ALL, until, 0)
        assert part is not None
        assert part.size == size * KB
        assert part.next_offset <= until


def test_file_region_starts_only_at_a_recorded_position() -> None:
    places, file = RecentPositions(), segment()
    write(places, file, 40, 64 * KB)
    assert places.part(10, ALL, ALL, 0) is None
    assert places.next_after(10) == 40
    assert places.next_after(199) == 200
    assert places.next_after(200) is None, "only a megabyte follows"
    assert RecentPositions().next_after(0) is None


def test_file_region_ends_at_the_segment_boundary() -> None:
    places, first = RecentPositions(), segment()
    write(places, first, 3, 256 * KB)
    second = segment(30)
    write(places, second, 3, 256 * KB)
    part = places.part(10, ALL, ALL, 0)
    assert part is not None
    assert part.segment is first
    assert (part.size, part.next_offset) == (512 * KB, 30)
    part = places.part(30, ALL, ALL, 0)
    assert part is not None
    assert part.segment is second


def test_old_batches_are_not_served_as_file_regions() -> None:
    places, file = RecentPositions(), segment()
    write(places, file, 4, 256 * KB, now_ms=MINUTE)
    assert places.part(0, ALL, ALL, 6 * MINUTE) is not None
    assert places.part(0, ALL, ALL, 6 * MINUTE + 1) is None
    assert places.part(0, ALL, ALL, 0) is None, "the clock was set back"


def test_oldest_positions_are_evicted() -> None:
    places, file = RecentPositions(), segment()
    write(places, file, 3000, 256 * KB)
    assert places.part(0, ALL, ALL, 0) is None
    assert places.part(29_990, ALL, ALL, 0) is not None
    places.clear()
    assert places.part(29_990, ALL, ALL, 0) is None


def test_expired_positions_are_dropped_on_a_low_traffic_log() -> None:
    recent, segment = RecentPositions(), Segment(0, None, size=1000 << 20, next_offset=1000)
    for minute in range(1000):
        recent.observe(segment, minute, minute << 20, minute * 60_000)
    assert [place.offset for place in recent._entries] == list(range(994, 1000))
