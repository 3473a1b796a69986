"""A snapshot of the tier's topic gives a late node the same state."""

from __future__ import annotations

import random
from dataclasses import replace
from uuid import UUID

import pytest

from sprawl.tiers.catalog.catalog import Catalog
from sprawl.tiers.catalog.catalogs import Catalogs
from sprawl.tiers.catalog.records import TierRecord
from sprawl.tiers.catalog.snapshot import SnapshotPart, split
from sprawl.tiers.catalog.topic import SnapshotLoader
from tests.tiers.catalog.segments import record, segment

KEYS = [(UUID(int=number), number % 3) for number in range(1, 5)]


def history(seed: int, length: int) -> list[TierRecord]:
    """Leaders that copy, delete, cut and are replaced; much of it void."""
    rng = random.Random(seed)
    made = []
    for _ in range(length):
        topic, partition = rng.choice(KEYS)
        kind = rng.choice(["claim", "copy-started", "copy-finished", "copy-started", "copy-finished", "delete-started"])
        kind = rng.choice([kind] * 8 + ["delete-finished", "delete-finished", "cut", "compacted"])
        number = rng.randrange(12)
        of = segment(10 * number, 10 * number + 10, id_=f"s{number}-{rng.randrange(3)}")
        subject = of if kind.startswith("copy") else None if kind in ("claim", "cut", "compacted") else of.id
        offset = 10 * number + 5 if kind in ("cut", "compacted") else -1
        dated = 10 * number if kind == "compacted" else -1
        told = record(kind, subject, epoch=rng.choice([1, 1, 1, 2]), time=len(made), offset=offset, dated=dated)
        made.append(replace(told, topic_id=topic, partition=partition))
    return made


def known(catalogs: Catalogs) -> dict[object, object]:
    return {key: _state(catalogs[key]) for key in KEYS}


def _state(catalog: Catalog) -> object:
    compacted = catalog.compacted_until, catalog.dated_until
    return catalog.leader_epoch, compacted, catalog.chain, sorted(catalog.entries, key=lambda each: each.segment.id)


@pytest.mark.parametrize("seed", range(30))
def test_a_node_that_begins_behind_the_first_records_comes_to_the_same_catalogs(seed: int) -> None:
    records = history(seed, 400)
    rng = random.Random(seed)
    start = rng.randrange(300)
    as_of = start + rng.randrange(50)
    ends = as_of + rng.randrange(50)
    early = Catalogs()
    for each in records[:as_of]:
        early.apply(each)
    parts = [SnapshotPart.parse(part.pack()) for part in split("t", as_of, early.parts_of(early.keys()))]
    for each in records[as_of:]:
        early.apply(each)

    late, catching_up = Catalogs(), SnapshotLoader(start)
    older = SnapshotPart("old", start - 1, 0, 1, ())
    assert catching_up.take(older) is None, "what came after it is gone in part"
    for offset in range(start, ends):
        catching_up.observe(offset, records[offset])
    for part in parts[:-1]:
        assert catching_up.take(part) is None
    caught = catching_up.take(parts[-1])
    assert caught is not None
    late.load_snapshot([], caught.catalogs)
    for each in [*caught.records, *records[ends:]]:
        late.apply(each)
    assert known(late) == known(early)


def test_many_segments_are_told_in_several_parts_and_nothing_in_one() -> None:
    catalogs = Catalogs()
    for number in range(1000):
        of = segment(10 * number, 10 * number + 10)
        catalogs.apply(record("copy-started", of))
        catalogs.apply(record("copy-finished", of))
    parts = split("t", 2000, catalogs.parts_of(catalogs.keys()))
    assert len(parts) == 3
    assert max(len(part.pack()) for part in parts) < 200_000
    assert [part.count for part in split("t", 0, [])] == [1]
