"""Chooses segments to cache as a whole, by the number and time of their reads."""

from __future__ import annotations

from sprawl.tiers.read.hot_segments import HotSegmentChanges, HotSegments

HOUR = 3600.0


def passes(placement: HotSegments, segment: str, times: int, now: float, size: int = 100) -> None:
    """Read through from end to end, in pieces."""
    for _ in range(times):
        for _ in range(10):
            placement.read(segment, size, size // 10, now)


def test_one_reader_that_passes_through_brings_nothing_here() -> None:
    placement = HotSegments(1000)
    passes(placement, "a", 1, 0.0)
    assert placement.decide(0.0) == HotSegmentChanges((), ())


def test_segment_read_twice_is_cached_until_it_cools_down() -> None:
    placement = HotSegments(1000)
    passes(placement, "a", 2, 0.0)
    assert placement.decide(1.0) == HotSegmentChanges(("a",), ())
    assert placement.decide(2.0) == HotSegmentChanges((), ()), "it is fetched once"
    assert placement.decide(600.0) == HotSegmentChanges((), ()), "half as hot, and still kept"
    assert placement.decide(HOUR) == HotSegmentChanges((), ("a",))
    assert placement.placed_bytes == 0


def test_reads_long_ago_do_not_add_up() -> None:
    placement = HotSegments(1000)
    for hour in range(10):
        passes(placement, "a", 1, hour * HOUR)
        assert placement.decide(hour * HOUR).fetch == ()


def test_the_budget_holds_and_the_hottest_come_first() -> None:
    placement = HotSegments(250)
    for number, segment in enumerate("abc"):
        passes(placement, segment, 2 + number, 0.0)
    assert placement.decide(0.0) == HotSegmentChanges(("c", "b"), ())
    assert placement.placed_bytes == 200
    passes(placement, "large", 9, 0.0, size=300)
    assert placement.decide(0.0) == HotSegmentChanges((), ()), "larger than all there is room for"


def test_only_much_hotter_segment_replaces_cached_segment() -> None:
    placement = HotSegments(100)
    passes(placement, "a", 2, 0.0)
    placement.decide(0.0)
    passes(placement, "b", 3, 0.0)
    assert placement.decide(0.0) == HotSegmentChanges((), ())
    passes(placement, "b", 2, 0.0)
    assert placement.decide(0.0) == HotSegmentChanges(("b",), ("a",))


def test_removed_segment_is_cached_again_only_after_new_reads() -> None:
    placement = HotSegments(100)
    passes(placement, "a", 2, 0.0)
    placement.decide(0.0)
    placement.remove("a")
    assert placement.decide(1.0) == HotSegmentChanges((), ())
    passes(placement, "a", 2, 2.0)
    assert placement.decide(2.0) == HotSegmentChanges(("a",), ())


def test_hot_segments_remember_limited_number_of_segments() -> None:
    placement = HotSegments(100)
    for number in range(5000):
        placement.read(str(number), 100, 100, 0.0)
    assert (placement.heat("0", 0.0), placement.heat("4999", 0.0)) == (0.0, 1.0)
