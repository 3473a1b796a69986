"""Derives the state of the tier from its records, in any order and from any writer."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sprawl.tiers.catalog.catalog import Catalog, SegmentState
from sprawl.tiers.catalog.records import RecordKind, TierRecord
from sprawl.tiers.catalog.segments import object_name, parse_object_name
from tests.tiers.catalog.segments import TOPIC, record, segment, uploaded


def test_a_journal_section_must_have_the_newest_records() -> None:
    """A leader that got no answer about section 1 copies section 0 again, while the record about section 1 arrives."""

    def named(section: str, former: str) -> TierRecord:
        return replace(record("journal"), section=section, replaces=former)

    catalog = Catalog()
    assert catalog.apply(named("a/0", "")) is None
    assert catalog.apply(named("b/1", "a/0")) is None
    refusal = catalog.apply(named("b/2", "a/0"))
    assert refusal is not None
    assert "the newest records are in 'b/1'" in refusal
    assert catalog.tail.section == "b/1"


def test_a_segment_can_be_read_once_its_copy_is_finished_and_until_its_deletion_begins() -> None:
    catalog, one = Catalog(), segment(0, 10)
    assert catalog.apply(record("copy-started", one)) is None
    assert catalog.at_or_after(0) is None
    assert catalog.apply(record("copy-finished", one)) is None
    found = catalog.at_or_after(5)
    assert found is not None
    assert found.segment == one
    assert (catalog.start_offset, catalog.end_offset) == (0, 10)
    assert catalog.apply(record("delete-started", one.id)) is None
    assert catalog.at_or_after(5) is None
    assert [entry.state for entry in catalog.entries] == [SegmentState.DELETE_STARTED]
    assert catalog.apply(record("delete-finished", one.id)) is None
    assert not len(catalog)


def test_a_leader_that_was_replaced_cannot_publish() -> None:
    catalog, one = Catalog(), segment(0, 10)
    assert catalog.apply(record("copy-started", one, epoch=1)) is None
    assert catalog.apply(record("claim", epoch=2)) is None
    assert catalog.apply(record("copy-finished", one, epoch=1)) is not None
    assert catalog.apply(record("copy-finished", one, epoch=2)) is not None, "it was not its copy"
    assert catalog.end_offset == -1
    assert catalog.apply(record("delete-started", one.id, epoch=1)) is not None
    assert catalog.apply(record("delete-started", one.id, epoch=2)) is None


def test_a_new_copy_takes_the_place_of_a_damaged_one_at_once() -> None:
    catalog = Catalog()
    for base in (0, 10, 20):
        assert uploaded(catalog, segment(base, base + 10)) is None
    anew = segment(10, 20, "anew")
    assert catalog.apply(record("copy-started", anew)) is None
    assert catalog.apply(record("copy-finished", anew)) is not None, "it must say what it replaces"
    assert catalog.apply(record("copy-finished", anew, replaces="id0")) is not None, "that has other offsets"
    finished = record("copy-finished", anew, replaces="id10")
    assert catalog.apply(finished) is None
    assert [entry.segment.id for entry in catalog.chain] == ["id0", "anew", "id20"]
    assert [entry.segment.id for entry in catalog.in_state(SegmentState.DELETE_STARTED)] == ["id10"]
    assert catalog.apply(finished) is None, "said twice"
    assert TierRecord.parse(finished.pack()) == finished


def test_several_that_follow_each_other_are_replaced_by_one() -> None:
    catalog = Catalog()
    for base in (0, 10, 20, 30):
        assert uploaded(catalog, segment(base, base + 10)) is None
    for end, refused in ((25, True), (30, False)):
        joined = segment(10, end, f"until{end}")
        assert catalog.apply(record("copy-started", joined)) is None
        assert (catalog.apply(record("copy-finished", joined, replaces="id10")) is not None) == refused
    assert [(each.segment.id, each.end_offset) for each in catalog.chain] == [
        ("id0", 10),
        ("until30", 30),
        ("id30", 40),
    ]
    assert {each.segment.id for each in catalog.in_state(SegmentState.DELETE_STARTED)} == {"id10", "id20"}


def test_replacement_of_truncated_tier_segment_needs_same_end_offset() -> None:
    catalog = Catalog()
    assert uploaded(catalog, segment(0, 10)) is None
    assert catalog.apply(record("cut", offset=6)) is None
    for id_, end, refused in (("whole", 10, True), ("cut", 6, False)):
        anew = segment(0, end, id_)
        assert catalog.apply(record("copy-started", anew)) is None
        assert (catalog.apply(record("copy-finished", anew, replaces="id0")) is not None) == refused
    assert catalog.end_offset == 6


def test_tier_catalog_refuses_overlapping_segment() -> None:
    catalog = Catalog()
    assert uploaded(catalog, segment(0, 10)) is None
    assert uploaded(catalog, segment(5, 15, "over")) is not None
    assert uploaded(catalog, segment(10, 15)) is None
    assert [entry.segment.base_offset for entry in catalog.chain] == [0, 10]


def test_records_that_come_twice_change_nothing() -> None:
    catalog, one = Catalog(), segment(0, 10)
    for kind in ("copy-started", "copy-finished"):
        assert catalog.apply(record(kind, one)) is None
        assert catalog.apply(record(kind, one)) is None
    assert catalog.apply(record("copy-started", one)) is not None
    assert len(catalog.chain) == 1
    for kind in ("delete-started", "delete-finished"):
        assert catalog.apply(record(kind, one.id)) is None
        assert catalog.apply(record(kind, one.id)) is None
    assert catalog.apply(record("copy-finished", one)) is not None


def test_after_an_unclean_election_what_differs_counts_no_more() -> None:
    catalog = Catalog()
    for base in (0, 10, 20):
        uploaded(catalog, segment(base, base + 10))
    assert catalog.apply(record("cut", epoch=2, offset=15)) is None
    assert catalog.end_offset == 15
    assert [entry.segment.base_offset for entry in catalog.in_state(SegmentState.DELETE_STARTED)] == [20]
    assert uploaded(catalog, segment(15, 30, "new"), epoch=2) is None
    found = catalog.at_or_after(16)
    assert found is not None
    assert found.segment.id == "new"


def test_tombstones_lose_their_horizon_where_older_records_may_have_come_back() -> None:
    catalog = Catalog()
    for start in (0, 10, 20):
        uploaded(catalog, segment(start, start + 10, f"s{start}"))
    assert catalog.apply(record("compacted", offset=30, dated=25)) is None
    assert (catalog.compacted_until, catalog.dated_until) == (30, 25)
    mended = segment(10, 20, "mended")
    assert catalog.apply(record("copy-started", mended)) is None
    assert catalog.apply(record("copy-finished", mended, replaces="s10", dated=10)) is None
    assert (catalog.compacted_until, catalog.dated_until) == (30, 10)


def test_tier_catalog_merges_leader_epochs_of_all_segments() -> None:
    catalog = Catalog()
    uploaded(catalog, segment(0, 10, epochs=((1, 0), (2, 4))))
    uploaded(catalog, segment(10, 20, epochs=((2, 10), (5, 12))))
    assert catalog.epochs() == [(1, 0), (2, 4), (5, 12)]


def test_records_and_names_survive_being_written() -> None:
    one = segment(123, 456)
    for each in (
        record("copy-finished", one, time=99),
        record("delete-started", "id1"),
        record("cut", offset=5),
        record("compacted", offset=9, dated=7),
    ):
        assert TierRecord.parse(each.pack()) == each
    assert parse_object_name(object_name(TOPIC, 3, one) + ".log") == (TOPIC, 3, one.id)
    assert parse_object_name("cluster.json") is None
    assert parse_object_name("topics/x/0/1-2.log") is None


@pytest.mark.parametrize("raw", [b"", b"{}", b"[]", b'{"version":2}', b'{"version":1,"kind":"x"}', b"\xff"])
def test_invalid_tier_record_is_refused(raw: bytes) -> None:
    with pytest.raises(ValueError):
        TierRecord.parse(raw)


steps = st.lists(
    st.tuples(st.sampled_from(list(RecordKind)), st.integers(0, 5), st.integers(1, 4), st.integers(1, 3)), max_size=40
)


@given(steps)
def test_whatever_is_written_no_offset_is_there_twice_and_epochs_never_go_back(
    script: list[tuple[RecordKind, int, int, int]],
) -> None:
    catalog = Catalog()
    for kind, base, length, epoch in script:
        one = segment(base, base + length, f"{base}-{length}")
        whole = kind in (RecordKind.COPY_STARTED, RecordKind.COPY_FINISHED)
        before = catalog.leader_epoch
        catalog.apply(record(kind.value, one if whole else one.id, epoch=epoch, offset=base))
        assert catalog.leader_epoch >= before
        chain = catalog.chain
        assert all(a.end_offset <= b.segment.base_offset for a, b in itertools.pairwise(chain))
        assert {id(each) for each in chain} == {id(each) for each in catalog.in_state(SegmentState.COPY_FINISHED)}


@given(steps)
def test_tier_catalog_tracks_unfinished_segments(
    script: list[tuple[RecordKind, int, int, int]],
) -> None:
    catalog = Catalog()
    for kind, base, length, epoch in script:
        one = segment(base, base + length, f"{base}-{length}")
        whole = kind in (RecordKind.COPY_STARTED, RecordKind.COPY_FINISHED)
        catalog.apply(record(kind.value, one if whole else one.id, epoch=epoch, offset=base))
        wanted = {id(each) for each in catalog.entries if each.state is not SegmentState.COPY_FINISHED}
        assert {id(each) for each in catalog.unfinished} == wanted
        assert catalog.first is (catalog.chain[0] if catalog.chain else None)
