"""Segments past retention."""

from __future__ import annotations

from dataclasses import dataclass

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.storage.cleanup.log_retention import expired


@dataclass(frozen=True)
class Kept:
    size: int
    newest_ms: int
    next_offset: int


FOUR = [Kept(100, 1_000 * n, 10 * n) for n in range(1, 5)]
"""Segments of 100 bytes and 10 records each, one second apart."""


def gone(
    segments: list[Kept] = FOUR, *, ms: int = -1, size: int = -1, now: int = 4_000, committed: int = 40, start: int = 0
) -> int:
    return expired(
        segments, retention_ms=ms, retention_bytes=size, now_ms=now, high_watermark=committed, log_start_offset=start
    )


def test_unlimited_retention_deletes_nothing() -> None:
    assert gone(now=1 << 60) == 0
    assert gone([]) == 0


@pytest.mark.parametrize(("ms", "count"), [(5_000, 0), (3_000, 0), (2_999, 1), (1_500, 2), (0, 3)])
def test_retention_ms_deletes_segments_by_their_newest_timestamp(ms: int, count: int) -> None:
    assert gone(ms=ms) == count


@pytest.mark.parametrize(("size", "count"), [(1_000, 0), (400, 0), (301, 0), (300, 1), (299, 1), (100, 3), (0, 4)])
def test_retention_bytes_deletes_a_segment_only_if_the_rest_reaches_the_limit(size: int, count: int) -> None:
    assert gone(size=size) == count


@pytest.mark.parametrize(("start", "count"), [(0, 0), (9, 0), (10, 1), (25, 2), (40, 4)])
def test_retention_deletes_segments_below_log_start_offset(start: int, count: int) -> None:
    assert gone(start=start) == count


@pytest.mark.parametrize(("committed", "count"), [(0, 0), (9, 0), (10, 1), (39, 3), (40, 4)])
def test_retention_never_deletes_uncommitted_records(committed: int, count: int) -> None:
    assert gone(ms=0, size=0, now=1 << 60, committed=committed) == count


def test_retention_stops_at_the_first_unexpired_segment() -> None:
    segments = [Kept(100, 9_000, 10), Kept(100, 1_000, 20)]
    assert gone(segments, ms=5_000, now=10_000, committed=20) == 0
    assert gone(segments, ms=5_000, now=15_000, committed=20) == 2


segments_of = st.lists(st.tuples(st.integers(1, 300), st.integers(0, 10_000)), max_size=12)


@given(segments_of, st.integers(-1, 10_000), st.integers(-1, 2_000), st.integers(0, 130), st.integers(0, 130))
def test_retention_deletes_oldest_segments_and_no_more_than_needed(
    sizes: list[tuple[int, int]], ms: int, size: int, committed: int, start: int
) -> None:
    segments = [Kept(one, time, 10 * n) for n, (one, time) in enumerate(sizes, 1)]
    count = gone(segments, ms=ms, size=size, now=12_000, committed=committed, start=start)
    left = segments[count:]
    for one in segments[:count]:
        assert one.next_offset <= committed
    if ms < 0 and start == 0 and size >= 0 and count:
        assert sum(one.size for one in left) >= size
    assert gone(left, ms=ms, size=size, now=12_000, committed=committed, start=start) == 0, "once is enough"
