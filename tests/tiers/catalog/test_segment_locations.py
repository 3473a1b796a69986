"""Locations of a log's parts, also if disk and tier divide it at different offsets."""

from __future__ import annotations

from typing import cast

from sprawl.base.runtime import File
from sprawl.storage.files.segment import Segment
from sprawl.tiers.catalog.catalog import Entry, SegmentState
from sprawl.tiers.catalog.segment_locations import locate_segments
from tests.tiers.catalog.segments import segment


def disk(base: int, end: int) -> Segment:
    return Segment(base, cast("File", None), 10 * (end - base), end, max_timestamp=end)


def cloud(base: int, end: int) -> Entry:
    return Entry(segment(base, end), SegmentState.COPY_FINISHED, 1, 0, end)


def places(here: list[Segment], chain: list[Entry]) -> list[tuple[int, int, str]]:
    return [(each.id, each.end_offset, each.tier.value) for each in locate_segments(here, chain)]


def test_without_a_cloud_all_is_on_disk_and_the_last_is_written_to() -> None:
    found = locate_segments([disk(0, 10), disk(10, 12)], [])
    assert [(each.tier.value, each.active, each.bytes) for each in found] == [("disk", False, 100), ("disk", True, 20)]


def test_tiered_segment_is_in_both_locations_until_local_deletion() -> None:
    assert places([disk(10, 20), disk(20, 30), disk(30, 31)], [cloud(0, 10), cloud(10, 20)]) == [
        (0, 10, "cloud"),
        (10, 20, "both"),
        (20, 30, "disk"),
        (30, 31, "disk"),
    ]


def test_segments_of_another_replica_are_cut_elsewhere() -> None:
    assert places([disk(10, 20), disk(20, 30), disk(30, 30)], [cloud(0, 15), cloud(15, 25)]) == [
        (0, 15, "cloud"),
        (10, 20, "both"),
        (20, 30, "disk"),
        (30, 30, "disk"),
    ], "the second is in the cloud to its half only"
