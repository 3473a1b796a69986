"""Objects that the second region lacks, and the state that its backup may show meanwhile."""

from __future__ import annotations

from dataclasses import replace

from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.segments import epochs_of
from sprawl.tiers.region.mirror import Mirror, RegionLag
from tests.tiers.catalog.segments import TOPIC, record, segment

KEY = (TOPIC, 0)


def catalogs(*ends: int) -> Catalogs:
    made = Catalogs()
    publish(made, *ends)
    return made


def publish(made: Catalogs, *ends: int) -> None:
    for end in ends:
        made.apply(record("copy-started", segment(end - 10, end)))
        made.apply(record("copy-finished", segment(end - 10, end), time=end * 1000))


def spoken_of(mirror: Mirror) -> list[int]:
    return [each.end_offset for each in mirror.in_bucket(KEY)]


def test_mirror_copies_oldest_segment_first_and_each_only_once() -> None:
    mirror = Mirror(catalogs(10, 20))
    mirror.set_owned([KEY])
    assert mirror.next_due(0) is None, "nobody has looked what is there"
    mirror.record_listing(KEY, [])
    first = mirror.next_due(0)
    assert first is not None
    first.in_flight = True
    second = mirror.next_due(0)
    assert second is not None
    assert (first.entry.end_offset, second.entry.end_offset) == (10, 20)
    second.not_before = 5.0
    assert mirror.next_due(4.0) is None
    assert mirror.next_due(5.0) is second


def test_the_backup_there_speaks_of_no_segment_behind_one_that_is_missing() -> None:
    known = catalogs(10, 20, 30)
    mirror = Mirror(known)
    mirror.set_owned([KEY])
    mirror.record_listing(KEY, ["id0", "id20"])
    assert spoken_of(mirror) == [10]
    version = mirror.version(KEY)
    due = mirror.next_due(0)
    assert due is not None
    mirror.record_copy(due)
    assert spoken_of(mirror) == [10, 20, 30]
    assert mirror.version(KEY) != version
    mirror.record_loss(KEY, ["id0"])
    assert spoken_of(mirror) == []


def test_mirror_lag_counts_segments_not_yet_checked() -> None:
    known = catalogs(10, 20)
    mirror = Mirror(known)
    assert mirror.lag(50_000) == RegionLag(0, 0, 0.0), "others answer for it"
    mirror.set_owned([KEY])
    assert mirror.lag(50_000) == RegionLag(2, 200, 40.0)
    mirror.record_listing(KEY, ["id0"])
    assert mirror.lag(50_000) == RegionLag(1, 100, 30.0)
    publish(known, 30)
    known.apply(record("delete-started", "id10"))
    assert mirror.lag(50_000) == RegionLag(1, 100, 20.0)
    mirror.set_owned([])
    assert mirror.lag(50_000) == RegionLag(0, 0, 0.0)


def test_a_segment_deleted_while_it_was_copied_is_not_spoken_of() -> None:
    known = catalogs(10, 20)
    mirror = Mirror(known)
    mirror.set_owned([KEY])
    mirror.record_listing(KEY, [])
    due = mirror.next_due(0)
    assert due is not None
    known.apply(record("delete-started", "id0"))
    mirror.record_copy(due)
    assert spoken_of(mirror) == []
    assert mirror.lag(0).segments == 1


def test_a_replaced_segment_is_spoken_of_until_the_new_one_has_arrived() -> None:
    known = catalogs(10, 20)
    mirror = Mirror(known)
    mirror.set_owned([KEY])
    mirror.record_listing(KEY, ["id0", "id10"])
    assert spoken_of(mirror) == [10, 20]
    better = segment(0, 10, id_="better")
    known.apply(record("copy-started", better))
    known.apply(replace(record("copy-finished", better), replaces="id0"))
    assert [each.segment.id for each in mirror.in_bucket(KEY)] == ["id0", "id10"]
    due = mirror.next_due(0)
    assert due is not None
    mirror.record_copy(due)
    assert [each.segment.id for each in mirror.in_bucket(KEY)] == ["better", "id10"]


def test_segments_that_became_one_are_spoken_of_until_that_one_has_arrived() -> None:
    known = catalogs(10, 20, 30)
    mirror = Mirror(known)
    mirror.set_owned([KEY])
    mirror.record_listing(KEY, ["id0", "id10", "id20"])
    assert spoken_of(mirror) == [10, 20, 30]
    joined = segment(0, 20, "joined", epochs_of([segment(0, 10), segment(10, 20)]))
    assert joined.epochs == ((1, 0),)
    known.apply(record("copy-started", joined))
    known.apply(record("copy-finished", joined, replaces="id0"))
    assert spoken_of(mirror) == spoken_of(mirror) == [10, 20, 30]
    due = mirror.next_due(0)
    assert due is not None
    mirror.record_copy(due)
    assert spoken_of(mirror) == [20, 30]


def test_a_segment_without_its_tombstones_is_not_named_behind_one_that_still_has_their_values():
    known = catalogs(10, 20)
    mirror = Mirror(known)
    mirror.set_owned([KEY])
    mirror.record_listing(KEY, ["id0", "id10"])
    assert spoken_of(mirror) == [10, 20]
    for start in (0, 10):
        compacted = replace(segment(start, start + 10, id_=f"compacted{start}"), size=50)
        known.apply(record("copy-started", compacted))
        known.apply(record("copy-finished", compacted, replaces=f"id{start}"))
    slow = mirror.next_due(0)
    slow.in_flight = True
    mirror.record_copy(mirror.next_due(0))
    assert [entry.segment.id for entry in mirror.in_bucket(KEY)] == ["id0", "id10"]
    mirror.record_copy(slow)
    assert [entry.segment.id for entry in mirror.in_bucket(KEY)] == ["compacted0", "compacted10"]
