"""Pages list the same segments in another way, whatever records come late or twice."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from sprawl.tiers.catalog.catalog import Catalog, Entry, digest_of
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.pages import list_outside, pack_page, page_of, parse_page
from sprawl.tiers.catalog.records import TierRecord
from sprawl.tiers.catalog.segments import TierSegment, objects_of
from sprawl.tiers.catalog.snapshot import SnapshotPart, join, split
from sprawl.tiers.objects.store import ObjectStore
from sprawl.tiers.region.mirror import Mirror
from sprawl.tiers.upload.paging import entries_to_page
from tests.tiers.catalog.segments import TOPIC, record, segment
from tools.simulate.objects import Bucket, InMemory
from tools.simulated_runtime import Simulation

KEY = (TOPIC, 0)


def numbered(first: int, end: int) -> list[TierSegment]:
    return [segment(number, number + 1) for number in range(first, end)]


def upload(catalog: Catalog | Catalogs, segments: Sequence[TierSegment]) -> None:
    for uploaded in segments:
        assert catalog.apply(record("copy-started", uploaded)) is None
        assert catalog.apply(record("copy-finished", uploaded)) is None


def written(sources: Sequence[Entry]) -> TierRecord:
    first, end = sources[0].segment.base_offset, sources[-1].end_offset
    page, _ = page_of(f"page{first}to{end}", numbered(first, end))
    return TierRecord.parse(record("page-written", page, replaces=digest_of(sources)).pack())


def opened(page: TierSegment) -> TierRecord:
    segments = tuple(numbered(page.base_offset, page.end_offset))
    return TierRecord.parse(replace(record("page-opened", page.id), segments=segments).pack())


def with_page() -> Catalogs:
    catalogs = Catalogs()
    upload(catalogs, numbered(0, 10))
    catalogs.apply(written(catalogs[KEY].chain[2:8]))
    return catalogs


def test_the_bytes_of_a_page_never_change() -> None:
    packed = b'{"format":1,"segments":[["id3",3,4,100,1000,[[1,3]],5]]}'
    assert pack_page(numbered(3, 4)) == packed
    assert list(parse_page(packed)) == numbered(3, 4)


def test_a_page_keeps_all_sums_outlives_a_snapshot_and_opens_again() -> None:
    parts = split("token", 1, with_page().parts_of([KEY]))
    catalog = join(SnapshotPart.parse(part.pack()) for part in parts)[KEY]
    assert (len(catalog), catalog.size_bytes, catalog.epochs(), catalog.unfinished) == (5, 1000, [(1, 0)], [])
    assert catalog.apply(opened(catalog.pages[0])) is None
    assert ([entry.segment for entry in catalog.chain], catalog.pages) == (numbered(0, 10), [])


@pytest.mark.parametrize(
    "late", [record("copy-started", segment(4, 5)), record("delete-started", "id4"), record("cut", offset=4)]
)
def test_a_change_within_a_page_is_void(late: TierRecord) -> None:
    catalog = with_page()[KEY]
    assert catalog.apply(late)
    assert (catalog.length, catalog.end_offset, catalog.unfinished) == (5, 10, [])


def test_a_page_is_void_if_one_of_its_segments_was_replaced() -> None:
    catalog = Catalog()
    upload(catalog, numbered(0, 10))
    late, repaired = written(catalog.chain[2:8]), segment(4, 5, "repaired")
    catalog.apply(record("copy-started", repaired))
    catalog.apply(record("copy-finished", repaired, replaces="id4"))
    assert catalog.apply(late) == "the page's segments have changed"


def test_a_growing_catalog_keeps_few_entries_and_fills_each_page_in_eight_writes() -> None:
    catalog, writes = Catalog(), 0
    for uploaded in numbered(0, 1500):
        upload(catalog, [uploaded])
        while sources := entries_to_page(catalog.chain, 480):
            assert catalog.apply(written(sources)) is None
            writes += 1
        assert len(catalog) - len(catalog.pages) < 120
    assert ([page.paged for page in catalog.pages], writes) == ([480] * 3, 24)


@pytest.mark.parametrize("obstacle", ["gap", "cut", "no time", "damage"])
def test_a_page_ends_before(obstacle: str) -> None:
    catalog = Catalog()
    upload(catalog, numbered(0, 30))
    chain = catalog.chain
    if obstacle == "gap":
        del chain[9]
    elif obstacle != "damage":
        changes = {"end_offset": 11} if obstacle == "cut" else {"max_timestamp": -1}
        chain[9].segment = replace(chain[9].segment, **changes)
    assert entries_to_page(chain, 8, [9] * (obstacle == "damage")) == chain[4:9]


def test_the_second_region_s_backup_does_not_shrink_while_a_page_changes() -> None:
    catalogs = with_page()
    mirror = Mirror(catalogs)
    mirror.set_owned([KEY])
    mirror.record_listing(KEY, [entry.segment.id for entry in catalogs[KEY].chain])
    before = mirror.in_bucket(KEY)
    catalogs.apply(opened(catalogs[KEY].pages[0]))
    while due := mirror.next_due(0):
        assert mirror.in_bucket(KEY) == before
        mirror.record_copy(due)
    assert [entry.segment for entry in mirror.in_bucket(KEY)] == numbered(0, 10)


def test_a_list_jumps_over_pages() -> None:
    segments = numbered(0, 1600)
    pages = [page_of("first", segments[5:800])[0], page_of("second", segments[800:1590])[0]]

    async def story(store: ObjectStore) -> list[list[str]]:
        for name in (name for part in segments for name in objects_of(KEY, part)):
            await store.put(name, b"")
        return [[listed.key for listed in objects] async for objects in list_outside(store, lambda _: pages)]

    with Simulation(1) as world:
        runtime = world.driver.runtime
        requests = world.run(story(ObjectStore(InMemory(Bucket(), runtime), runtime)))
    assert requests == [
        [name for part in end for name in objects_of(KEY, part)] for end in (segments[:5], segments[1590:])
    ]
